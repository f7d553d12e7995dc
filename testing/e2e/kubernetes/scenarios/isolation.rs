//! Shell. Clusters in different namespaces are independent, storage pods expose only their metrics,
//! and a namespaced installation of the chart needs no cluster-wide permissions.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::small;
use crate::harness::cluster::{AVAILABLE_TIMEOUT, Cluster};
use crate::harness::helm::helm;
use crate::harness::kubectl::Kubectl;
use crate::harness::namespace::{CRD_NAME, Namespace, exclusive_scenario, scenario};
use crate::harness::operator;
use crate::harness::undo::Undo;

#[test]
fn clusters_in_two_namespaces_are_independent() -> anyhow::Result<()> {
    scenario("isolation-a", |ours| {
        let theirs = Namespace::create(ours.settings, "isolation-b")?;
        let (mine, yours) =
            (Cluster::start(ours, "demo", &small(2))?, Cluster::start(&theirs, "demo", &small(2))?);
        let ids = (id(&mine)?, id(&yours)?);
        ensure!(ids.0 != ids.1, "both clusters have the id {}", ids.0);
        mine.require_replies(&[("SET a mine", "OK"), ("GET a", "mine")])?;
        yours.require_replies(&[("GET a", "(nil)"), ("SET a yours", "OK")])?;
        require_only_metrics_open(ours)?;
        mine.scale(3)?;
        mine.wait_settled(3)?;
        yours.wait_settled(2)?;
        mine.delete()?;
        yours.require_replies(&[("GET a", "yours")])?;
        theirs.delete()
    })
}

/// Checks that the storage pods' NetworkPolicy admits strangers only to the metrics port, and that
/// this port has no admin API. Where policies are enforced, the API server's proxy is a stranger.
fn require_only_metrics_open(namespace: &Namespace) -> anyhow::Result<()> {
    let Namespace { kubectl, name, .. } = namespace;
    let policy = kubectl.get(&["networkpolicy", "demo-nodes"])?;
    let rules = policy["spec"]["ingress"].as_array().into_iter().flatten();
    let open: Value = rules.filter(|rule| rule["from"].is_null()).cloned().collect();
    ensure!(open == json!([{ "ports": [{ "port": 6403, "protocol": "TCP" }] }]), "{open}");
    let port = format!("/api/v1/namespaces/{name}/pods/demo-0:6403/proxy");
    let metrics = kubectl.raw(&format!("{port}/metrics"))?;
    ensure!(metrics.contains("ringkv_keys{server=\"demo-0\"} "), "{metrics}");
    let refusal = kubectl.refused(&["get", "--raw", &format!("{port}/admin/v1/state")], None)?;
    ensure!(refusal.contains("NotFound"), "{refusal}");
    Ok(())
}

fn id(cluster: &Cluster) -> anyhow::Result<Value> {
    Ok(cluster.get()?["status"]["clusterId"].clone())
}

#[test]
fn a_namespaced_installation_needs_no_cluster_role() -> anyhow::Result<()> {
    exclusive_scenario("one-namespace", |namespace| {
        let outside = Namespace::create(namespace.settings, "elsewhere")?;
        operator::uninstall(namespace.settings)?;
        let installed = install(namespace)?;
        let manifest = ["get", "manifest", operator::RELEASE, "--namespace", &namespace.name];
        let manifest = helm(namespace.settings, &manifest)?;
        let mut kinds = manifest.lines().filter_map(|line| line.strip_prefix("kind: "));
        ensure!(kinds.clone().any(|kind| kind == "Role"), "no Role: {manifest}");
        let wide = kinds.find(|kind| kind.starts_with("Cluster"));
        ensure!(wide.is_none(), "the release has a {wide:?}");

        let ignored = Cluster::apply(&outside, "demo", &small(1))?;
        let cluster = Cluster::start(namespace, "demo", &small(1))?;
        cluster.scale(2)?;
        cluster.wait_settled(2)?;
        let status = &ignored.get()?["status"];
        ensure!(status["conditions"].is_null(), "an unwatched namespace was reconciled: {status}");
        cluster.delete()?;
        drop(installed);
        operator::ensure(namespace.settings)?;
        ignored.wait_condition("Available", "True", AVAILABLE_TIMEOUT)?;
        outside.delete()
    })
}

/// Installs an operator that watches only its own namespace, until the guard is dropped.
fn install(namespace: &Namespace) -> anyhow::Result<Undo> {
    let (settings, name) = (namespace.settings, namespace.name.clone());
    let installed = Undo::new("cannot uninstall the release", move || {
        let uninstall = ["uninstall", operator::RELEASE, "--namespace", &name, "--wait"];
        helm(settings, &uninstall).map(drop)
    });
    let values = json!({
        "watchNamespaces": [namespace.name],
        "crds": { "enabled": false },
        "admissionPolicy": { "enabled": false },
    });
    operator::install(settings, &namespace.name, &values)?;
    Ok(installed)
}

/// Checks that the CRD exists. It must outlive every Helm release.
pub(super) fn require_crd(namespace: &Namespace) -> anyhow::Result<()> {
    let kubectl = Kubectl::cluster(namespace.settings);
    let definition = kubectl.find(&["customresourcedefinition", CRD_NAME])?;
    definition.map(drop).context("the CRD is gone")
}
