//! Shell. A KvCluster is created on the volumes of an earlier one.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::drain::node_of;
use super::{replication, small};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, condition};
use crate::harness::namespace::{exclusive_scenario, scenario};
use crate::harness::{nodes, operator, wait};

const OTHER_ID: &str = "0123456789abcdef0123456789abcdef";

#[test]
fn the_status_names_the_cure_for_volumes_with_another_id() -> anyhow::Result<()> {
    scenario("other-id", |namespace| {
        let cluster = Cluster::start(namespace, "demo", &small(1))?;
        cluster.require_replies(&[("SET a 1", "OK")])?;
        delete_with_pods(&cluster)?;
        // A new PVC that is bound to a retained PersistentVolume has such a label.
        let label = format!("ringkv.dev/cluster-id={OTHER_ID}");
        cluster.kubectl.run(&["label", "pvc", "data-demo-0", "--overwrite", &label])?;

        Cluster::apply(namespace, "demo", &small(1))?;
        let blocked = cluster.wait("a cure is named", SETTLE_TIMEOUT, |it| cure(it).is_some())?;
        delete_with_pods(&cluster)?;
        cluster.kubectl.run(&cure(&blocked).context("no cure")?)?;
        Cluster::start(namespace, "demo", &small(1))?;
        ensure!(condition(&cluster.get()?, "StartedEmpty").is_none(), "the data was not noticed");
        cluster.require_replies(&[("GET a", "1")])
    })
}

#[test]
fn pvcs_without_their_contents_wait_for_consent() -> anyhow::Result<()> {
    scenario("empty-pvcs", |namespace| {
        let labels = json!({ "ringkv.dev/cluster": "demo", "ringkv.dev/cluster-id": OTHER_ID });
        let resources = json!({ "requests": { "storage": "256Mi" } });
        namespace.kubectl.apply(&json!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": { "name": "data-demo-0", "labels": labels },
            "spec": { "accessModes": ["ReadWriteOnce"], "resources": resources },
        }))?;
        let cluster = Cluster::apply(namespace, "demo", &small(1))?;
        let advice = cluster.wait_data_lost()?;
        let replies =
            wait::until("a router replies", SETTLE_TIMEOUT, || cluster.redis(&["GET a"]))?;
        ensure!(replies[0].starts_with("-LOADING"), "{replies:?}");

        cluster.kubectl.run(&Vec::from_iter(advice.split(' ')))?;
        wait::until("the router serves clients", SETTLE_TIMEOUT, || {
            cluster.require_replies(&[("SET a 1", "OK")])
        })?;
        cluster.wait_condition("StartedEmpty", "True", SETTLE_TIMEOUT)?;
        cluster.wait_warning("EmptyVolumes")
    })
}

#[test]
fn a_replicated_cluster_is_recreated_while_a_node_is_dead() -> anyhow::Result<()> {
    exclusive_scenario("recreate-dead", |namespace| {
        let settings = namespace.settings;
        let spec = replication::healing_spec(namespace, replication::Volumes::NodeBound)?;
        let Some(mut spec) = spec.filter(|_| settings.can_kill("a node dies")) else {
            return Ok(());
        };
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        cluster.wait_condition("Spread", "True", SETTLE_TIMEOUT)?;
        cluster.wait_settled(3)?;
        cluster.require_replies(&[("SET a 1", "OK")])?;
        let operator = operator::wait_ready(settings)?;
        let pods = cluster.pods("node")?;
        let victim = pods.values().map(node_of).find(|node| *node != node_of(&operator));
        let victim = victim.context("all pods are on the operator's node")?;
        delete_with_pods(&cluster)?;

        let _cordoned = nodes::cordon(settings, victim)?;
        let _dead = nodes::power_off(settings, victim)?;
        spec["pvcRetentionPolicy"] = json!({ "whenReplaced": "Retain" });
        Cluster::apply(namespace, "demo", &spec)?;
        cluster.wait_condition("Available", "True", SETTLE_TIMEOUT)?;
        cluster.require_replies(&[("GET a", "1"), ("SET a 2", "OK")])
    })
}

/// The arguments of the kubectl command that the status advises.
fn cure(resource: &Value) -> Option<Vec<&str>> {
    let message = condition(resource, "Degraded")?["message"].as_str()?;
    Some(message.split_once("again: kubectl ")?.1.split(' ').collect())
}

fn delete_with_pods(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.delete()?;
    wait::until("the pods are gone", SETTLE_TIMEOUT, || {
        ensure!(cluster.pods("node")?.is_empty() && cluster.pods("router")?.is_empty());
        Ok(())
    })
}
