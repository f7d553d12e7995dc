//! Shell. Reverted and redundant scaling: a scale-down cancelled midway, a scale-up that is
//! corrected immediately, and scaling to the current size.

use std::collections::BTreeMap;

use anyhow::ensure;
use serde_json::{Value, json};

use super::slow;
use crate::harness::cluster::Cluster;
use crate::harness::load::{Load, Settings};
use crate::harness::namespace::{exclusive_scenario, scenario};
use crate::harness::operator;

const BYTES_PER_SECOND: u32 = 60_000;
const LOAD: Settings = Settings { keys: 6_000, value_bytes: 400, rate: 400 };

#[test]
fn scaling_can_be_reverted() -> anyhow::Result<()> {
    scenario("revert", |namespace| {
        let cluster = Cluster::start(namespace, "demo", &slow(4, BYTES_PER_SECOND))?;
        let load = Load::start(&cluster, LOAD, None)?;
        let before = uids(&cluster)?;

        cluster.scale(2)?;
        let half = cluster.wait_rebalancing()?;
        println!("    reverting at {}", half["status"]["rebalance"]);
        cluster.scale(4)?;
        cluster.wait_settled(4)?;
        ensure!(uids(&cluster)? == before, "a pod was replaced although the change was reverted");

        cluster.scale(9)?;
        cluster.scale(4)?;
        cluster.wait_settled(4)?;
        cluster.wait_pvcs(0..4)?;
        ensure!(uids(&cluster)? == before, "a pod was replaced by a change that was corrected");

        load.finish().map(drop)
    })
}

#[test]
fn scaling_to_the_current_size_writes_nothing() -> anyhow::Result<()> {
    exclusive_scenario("same-size", |namespace| {
        let cluster = Cluster::start(namespace, "demo", &super::small(2))?;
        let mut before = versions(&cluster)?;
        let requests = operator::requests(cluster.settings)?;
        cluster.scale(2)?;
        let applied = cluster.get()?["spec"].clone();
        cluster.patch_spec(&applied)?;
        // A new label triggers a reconcile. Once that completes, the operator has seen the changes
        // above.
        let reconciles = operator::reconciles(cluster.settings)?;
        cluster.kubectl.run(&["label", "kvcluster", "demo", "seen=yes"])?;
        operator::wait_reconciled(cluster.settings, reconciles)?;
        let reads = ["\"read\"", "\"watch\""];
        let writes = operator::requests_since(cluster.settings, &requests, &reads)?;
        ensure!(writes.is_empty(), "the operator wrote: {writes:?}");

        let mut after = versions(&cluster)?;
        before.remove("kvcluster/demo");
        after.remove("kvcluster/demo");
        ensure!(before == after, "something was written: {before:#?} became {after:#?}");
        let labels = &cluster.get()?["metadata"]["labels"];
        ensure!(labels == &json!({ "seen": "yes" }), "unexpected labels: {labels}");
        Ok(())
    })
}

fn uids(cluster: &Cluster) -> anyhow::Result<BTreeMap<String, String>> {
    let pods = cluster.pods("node")?;
    let uid = |pod: &Value| pod["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
    Ok(pods.iter().map(|(name, pod)| (name.clone(), uid(pod))).collect())
}

/// Returns a version for each of the cluster's objects: the generation, which ignores status
/// updates by other controllers, or else the `resourceVersion`.
fn versions(cluster: &Cluster) -> anyhow::Result<BTreeMap<String, String>> {
    let kinds = "kvclusters,statefulsets,deployments,services,secrets,serviceaccounts,\
        roles,rolebindings,poddisruptionbudgets,networkpolicies,persistentvolumeclaims";
    let objects = cluster.kubectl.list(&[kinds])?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let entries = objects.iter().map(|object| {
        let kind = text(&object["kind"]).to_lowercase();
        let name = format!("{kind}/{}", text(&object["metadata"]["name"]));
        let metadata = &object["metadata"];
        let generation = metadata["generation"].as_u64().map(|count| format!("change {count}"));
        (name, generation.unwrap_or_else(|| text(&metadata["resourceVersion"])))
    });
    Ok(entries.collect())
}
