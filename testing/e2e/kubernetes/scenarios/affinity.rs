//! Shell. Storage pods are still spread when the user sets a `nodeAffinity`, even on nodes without
//! zones, where the scheduler ignores the default spread constraints.

use std::collections::BTreeSet;

use anyhow::ensure;
use serde_json::json;

use super::drain::node_of;
use super::small;
use crate::harness::cluster::Cluster;
use crate::harness::kubectl::Kubectl;
use crate::harness::namespace::exclusive_scenario;
use crate::harness::nodes::{self, ZONE};
use crate::harness::pool::Pool;
use crate::harness::settings::Settings;
use crate::harness::undo::Undo;

#[test]
fn pods_with_a_node_affinity_are_spread_without_zones() -> anyhow::Result<()> {
    exclusive_scenario("affinity", |namespace| {
        if !namespace.settings.can_kill("nodes lose their zones") {
            return Ok(());
        }
        let nodes = nodes::names(namespace.settings)?;
        let zones = nodes.iter().map(|node| remove_zone(namespace.settings, node));
        let _zones = zones.collect::<anyhow::Result<Vec<Undo>>>()?;
        // Fill all nodes but one with another cluster, so that the scheduler prefers the free one.
        let (busy, mut ballast) = (Pool::of(namespace, &nodes[1..])?, small(nodes.len() - 1));
        let resources = json!({ "requests": { "cpu": "800m", "memory": "1Gi" } });
        ballast["node"] = json!({ "nodeSelector": busy.selector(), "resources": resources });
        Cluster::start(namespace, "ballast", &ballast)?;

        let linux = json!({ "key": "kubernetes.io/os", "operator": "In", "values": ["linux"] });
        let mut spec = small(nodes.len());
        spec["node"] = json!({ "affinity": { "nodeAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": {
                "nodeSelectorTerms": [{ "matchExpressions": [linux] }],
            },
        } } });
        let pods = Cluster::start(namespace, "demo", &spec)?.pods("node")?;
        let used: BTreeSet<&str> = pods.values().map(node_of).collect();
        ensure!(used.len() == nodes.len(), "the storage pods are on {used:?}");
        Ok(())
    })
}

/// Removes a node's zone label, if it has one, until the guard is dropped.
fn remove_zone(settings: &'static Settings, node: &str) -> anyhow::Result<Undo> {
    let (kubectl, node) = (Kubectl::cluster(settings), node.to_owned());
    let zone = kubectl.get(&["node", &node])?["metadata"]["labels"][ZONE].clone();
    let set = move |zone| {
        kubectl.patch(&["node", &node], &json!({ "metadata": { "labels": { ZONE: zone } } }))
    };
    set(json!(null))?;
    Ok(Undo::new("cannot restore the zone label", move || set(zone.clone())))
}
