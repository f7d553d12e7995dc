//! Shell. `kubectl drain` under load respects the disruption budgets and loses nothing. Also checks
//! that the pods are spread over the nodes initially.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use e2e::history::unix_ms;
use e2e::outage::Victim;
use serde_json::Value;

use super::small;
use crate::harness::cluster::Cluster;
use crate::harness::load::{Load, Settings};
use crate::harness::namespace::exclusive_scenario;
use crate::harness::nodes;
use crate::harness::watch::{Watch, require_one_at_a_time};

#[test]
fn a_node_is_drained_under_load() -> anyhow::Result<()> {
    exclusive_scenario("drain", |namespace| {
        let nodes = nodes::names(namespace.settings)?;
        let [client_node, _, ..] = nodes.as_slice() else {
            stages::skips::record("a drain needs two nodes");
            return Ok(());
        };
        let shards = nodes.len().min(3);
        let cluster = Cluster::start(namespace, "demo", &small(shards))?;
        let places = cluster.pods("node")?;
        let spread: BTreeSet<&str> = places.values().map(node_of).collect();
        ensure!(spread.len() == shards, "the storage pods are not spread: {spread:?}");
        let routers = cluster.pods("router")?;
        let spread: BTreeSet<&str> = routers.values().map(node_of).collect();
        ensure!(spread.len() == routers.len(), "the routers are not spread: {spread:?}");

        let drained = places.values().map(node_of).find(|node| node != client_node);
        let drained = drained.context("all storage pods are on the client's node")?;
        let mut load = Load::start(&cluster, Settings::default(), Some(client_node))?;
        let watch = Watch::storage_pods(&cluster)?;
        let statuses = Watch::resource(&cluster)?;
        let started_at = unix_ms();
        let node = nodes::drain(namespace.settings, drained)?;
        let left = cluster.pods("node")?.values().filter(|pod| node_of(pod) == drained).count();
        ensure!(left == 0, "{left} storage pods are left on the drained node");
        // Uncordon first, because a pod with a node-bound volume waits for its node.
        drop(node);
        cluster.wait_settled(shards)?;
        cluster.wait_routers()?;
        for (name, pod) in &places {
            if node_of(pod) == drained {
                load.record_outage(Victim::Shard(name.clone()), started_at);
            }
        }
        load.record_outage(Victim::Router, started_at);
        cluster.require_never_degraded(&statuses.stop()?)?;
        require_one_at_a_time(&watch.stop()?)?;
        load.finish().map(drop)
    })
}

/// Returns the name of a pod's node, or an empty string if it is unscheduled.
pub(super) fn node_of(pod: &Value) -> &str {
    pod["spec"]["nodeName"].as_str().unwrap_or_default()
}
