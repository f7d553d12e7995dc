//! Pure. The observed state of nodes, and which storage pods share a node or a zone.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Node, NodeSelector, Taint};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use placement::Site;

use super::ObservedState;

/// The zone label of a node or pod.
pub(crate) const ZONE: &str = "topology.kubernetes.io/zone";

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ObservedNode {
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) taints: Vec<Taint>,
    /// Whether the node is unschedulable, as it is during a drain.
    pub(crate) is_cordoned: bool,
    pub(crate) health: NodeHealth,
    /// The resources that are available to pods.
    pub(crate) allocatable: BTreeMap<String, Quantity>,
}

/// The `Ready` condition of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum NodeHealth {
    #[default]
    Ready,
    /// Its kubelet reports a problem, as it does while the node boots. Its disks are still there.
    NotReady,
    /// Its kubelet has stopped reporting.
    Unreachable,
}

impl ObservedNode {
    pub(crate) fn of(node: &Node) -> Self {
        let (spec, status) = (node.spec.as_ref(), node.status.as_ref());
        let mut conditions = status.into_iter().flat_map(|it| it.conditions.iter().flatten());
        let health = match conditions.find(|it| it.type_ == "Ready").map(|it| &*it.status) {
            Some("True") => NodeHealth::Ready,
            Some("Unknown") => NodeHealth::Unreachable,
            _ => NodeHealth::NotReady,
        };
        Self {
            labels: node.labels().clone(),
            taints: spec.and_then(|spec| spec.taints.clone()).unwrap_or_default(),
            is_cordoned: spec.and_then(|spec| spec.unschedulable) == Some(true),
            health,
            allocatable: status.and_then(|status| status.allocatable.clone()).unwrap_or_default(),
        }
    }
}

impl ObservedState {
    /// Whether the operator has no current view of the nodes and volumes.
    pub(crate) fn lacks_infrastructure(&self) -> bool {
        self.is_infrastructure_stale || self.nodes.is_empty()
    }

    /// The node that a storage pod is scheduled on.
    pub(crate) fn node(&self, pod: &str) -> Option<&ObservedNode> {
        self.nodes.get(self.pods.get(pod)?.node_name.as_ref()?)
    }

    /// The name of a storage pod's node, if that node is unreachable.
    pub(crate) fn unreachable_node(&self, pod: &str) -> Option<&String> {
        self.node(pod).filter(|it| it.health == NodeHealth::Unreachable)?;
        self.pods.get(pod)?.node_name.as_ref()
    }

    /// The node and zone of a storage pod, once it is scheduled.
    pub(crate) fn site(&self, name: &str) -> Option<Site> {
        let pod = self.pods.get(name).filter(|pod| pod.node_name.is_some())?;
        let zone = pod.zone.as_ref().or_else(|| self.node(name)?.labels.get(ZONE));
        Some(Site { node: pod.node_name.clone(), zone: zone.cloned() })
    }

    /// The sites of all scheduled storage pods, by name.
    pub(crate) fn sites(&self) -> impl Iterator<Item = (String, Site)> {
        self.pods.keys().filter_map(|pod| Some((pod.clone(), self.site(pod)?)))
    }

    /// The number of storage pods in each zone that has any.
    pub(crate) fn zone_populations(&self) -> BTreeMap<String, usize> {
        let mut populations = BTreeMap::new();
        for zone in self.sites().filter_map(|(_, site)| site.zone) {
            *populations.entry(zone).or_default() += 1;
        }
        populations
    }

    /// Whether the places of the pods cost fault tolerance, or room that a move could regain.
    pub(crate) fn are_zones_lopsided(&self) -> bool {
        let populations = self.zone_populations();
        let extremes = populations.values().min().zip(populations.values().max());
        !self.colocated_pods().is_empty()
            || self.replication.advice.is_some()
                && extremes.is_some_and(|(min, max)| min + 1 < *max)
    }

    /// The number of pods that share a zone with another replica, although there are enough zones.
    pub(crate) fn n_pods_sharing_a_zone(&self, replication_factor: usize) -> usize {
        let zones =
            BTreeSet::from_iter(self.nodes.values().filter_map(|node| node.labels.get(ZONE)));
        if zones.len() < replication_factor { 0 } else { self.colocated_pods().len() }
    }

    /// Selects each node with which a volume would be lost.
    pub(crate) fn nodes_with_volumes(&self) -> Vec<&NodeSelector> {
        let mut nodes = Vec::new();
        let volumes = self.volumes.values().filter(|volume| volume.is_node_bound());
        for node in volumes.filter_map(|volume| volume.affinity.as_ref()) {
            if !nodes.contains(&node) {
                nodes.push(node);
            }
        }
        nodes
    }

    /// Whether a placeholder pod runs on each of those nodes.
    pub(crate) fn are_nodes_held(&self) -> bool {
        usize::try_from(self.placeholders.unwrap_or(0)) == Ok(self.nodes_with_volumes().len())
    }

    /// The storage pods on a node.
    pub(crate) fn pods_on<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a String> {
        let pods = self.pods.iter().filter(move |(_, pod)| pod.node_name.as_deref() == Some(node));
        pods.map(|(name, _)| name)
    }

    /// The storage pods that share their node with another, if any node has none.
    pub(crate) fn crowded_pods(&self) -> Vec<&str> {
        let is_shared = |node: &str| self.pods_on(node).nth(1).is_some();
        let crowded =
            self.pods.iter().filter(|(_, it)| it.node_name.as_deref().is_some_and(is_shared));
        let crowded = Vec::from_iter(crowded.map(|(name, _)| name.as_str()));
        let is_any_free = || self.nodes.keys().any(|node| self.pods_on(node).next().is_none());
        if !crowded.is_empty() && is_any_free() { crowded } else { Vec::new() }
    }

    /// Whether every pod that should have a replica is scheduled, so that any colocation is known.
    pub(crate) fn are_all_placed(&self) -> bool {
        let mut hosts = self.replication.groups.values().flat_map(|group| &group.desired_hosts);
        hosts.all(|host| self.site(host).is_some())
    }

    /// The pods that share a node or zone with another replica of one of their shards. The value is
    /// true for a shared node, and false if only the zone is shared.
    pub(crate) fn colocated_pods(&self) -> BTreeMap<&str, bool> {
        let mut colocated = BTreeMap::new();
        for hosts in self.replication.groups.values().map(|group| &group.desired_hosts) {
            let sites = || hosts.iter().filter_map(|host| Some((host, self.site(host)?)));
            for (host, site) in sites() {
                let others = sites().filter(|(other, _)| *other != host);
                // Pairs of (same node, same zone), so the maximum prefers a shared node.
                let shared = others.map(|(_, other)| site.shares_node_and_zone(&other)).max();
                if let Some((node, _)) = shared.filter(|shared| *shared != (false, false)) {
                    *colocated.entry(host.as_str()).or_default() |= node;
                }
            }
        }
        colocated
    }
}
