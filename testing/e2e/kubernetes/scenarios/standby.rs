//! Shell. Leader election: a standby operator takes over when the leader is killed. An operator in
//! another namespace stands back until a cluster is handed over.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::{slow, small};
use crate::harness::cluster::Cluster;
use crate::harness::helm::helm;
use crate::harness::kubectl::Kubectl;
use crate::harness::load::{self, Load};
use crate::harness::namespace::exclusive_scenario;
use crate::harness::pod::{self, is_ready};
use crate::harness::settings::Settings;
use crate::harness::undo::Undo;
use crate::harness::{operator, wait};

const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);
const BYTES_PER_SECOND: u32 = 60_000;
const LOAD: load::Settings = load::Settings { keys: 6_000, value_bytes: 400, rate: 300 };

#[test]
fn a_standby_operator_takes_over_during_a_rebalance() -> anyhow::Result<()> {
    exclusive_scenario("standby", |namespace| {
        let settings = namespace.settings;
        let cluster = Cluster::start(namespace, "demo", &slow(2, BYTES_PER_SECOND))?;
        let load = Load::start(&cluster, LOAD, None)?;
        let one_again = move || {
            scale(settings, 1)?;
            operator::wait_ready(settings).map(drop)
        };
        let _one_again = Undo::new("cannot scale the operator back to one", one_again);
        scale(settings, 2)?;
        wait::until("two operators are ready", TAKEOVER_TIMEOUT, || {
            let ready = operator::pods(settings)?.iter().filter(|pod| is_ready(pod)).count();
            ensure!(ready == 2, "{ready} are ready");
            Ok(())
        })?;
        let first = leader(settings)?;
        cluster.scale(3)?;
        cluster.wait_rebalancing()?;
        pod::kill(settings, &Kubectl::of(settings, operator::NAMESPACE), &first)?;
        let next = wait::until("the standby is the leader", TAKEOVER_TIMEOUT, || {
            let leader = leader(settings)?;
            ensure!(pod::name(&leader) != pod::name(&first), "the killed pod holds the Lease");
            Ok(leader)
        })?;
        println!("    {} was killed, {} leads", pod::name(&first), pod::name(&next));
        cluster.wait_settled(3)?;
        load.finish().map(drop)
    })
}

#[test]
fn a_second_operator_stands_back_until_the_cluster_is_handed_over() -> anyhow::Result<()> {
    exclusive_scenario("second-operator", |namespace| {
        let (settings, own) = (namespace.settings, namespace.name.clone());
        let cluster = Cluster::start(namespace, "demo", &small(1))?;
        // The policy admits the operator's namespace, so two operators would take turns writing it.
        let policies = || namespace.kubectl.list(&["networkpolicies", &cluster.selector()]);
        let before = policies()?;
        let off = json!({ "enabled": false });
        let values = json!({ "watchNamespaces": [own], "crds": off, "admissionPolicy": off });
        operator::install(settings, &own, &values)?;
        let _installed = Undo::new("cannot uninstall the second operator", move || {
            helm(settings, &["uninstall", operator::RELEASE, "--namespace", &own]).map(drop)
        });
        cluster.wait_warning("ManagedByAnotherOperator")?;
        let status = &cluster.get()?["status"];
        ensure!(status["operatorNamespace"] == operator::NAMESPACE, "{status}");
        ensure!(policies()? == before, "the second operator has written a NetworkPolicy");

        let patch = json!({ "status": { "operatorNamespace": namespace.name } });
        cluster.kubectl.patch(&["kvcluster", "demo", "--subresource=status"], &patch)?;
        cluster.patch_spec(&json!({ "replaceAfterSeconds": 77 }))?;
        let status = &cluster.wait_settled(1)?["status"];
        ensure!(status["operatorNamespace"] == namespace.name, "{status}");
        ensure!(policies()? != before, "the policies do not admit the second operator");
        cluster.delete()
    })
}

/// Scales the operator's Deployment.
fn scale(settings: &'static Settings, replicas: usize) -> anyhow::Result<()> {
    let deployment = format!("deployment/{}", operator::RELEASE);
    let replicas = format!("--replicas={replicas}");
    let kubectl = Kubectl::of(settings, operator::NAMESPACE);
    kubectl.run(&["scale", &deployment, &replicas]).map(drop)
}

/// Returns the pod that holds the Lease.
fn leader(settings: &'static Settings) -> anyhow::Result<Value> {
    let leases = Kubectl::of(settings, operator::NAMESPACE).list(&["leases"])?;
    ensure!(leases.len() == 1, "{} leases", leases.len());
    let holder = &leases[0]["spec"]["holderIdentity"];
    let mut pods = operator::pods(settings)?.into_iter();
    let leader = pods.find(|pod| pod["metadata"]["name"] == *holder);
    leader.with_context(|| format!("the Lease holder {holder} is not an operator pod"))
}
