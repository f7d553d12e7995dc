//! Pure. Finds evidence that a volume is unreachable, and the nodes that its pod could move to.

use std::collections::BTreeMap;

use crate::observed::{NodeHealth, ObservedNode, ReplacementCause, ZONE};
use crate::replicas::scheduling::{feasible_nodes, selects};
use crate::view::View;

type Nodes<'a> = Vec<(&'a String, &'a ObservedNode)>;

impl<'a> View<'a> {
    /// Returns positive evidence that a pod cannot reach its volume. A pod that merely fails to
    /// start is not evidence, whatever the scheduler or the kubelet reports.
    pub(super) fn volume_loss(&self, pod_name: &str) -> Option<ReplacementCause> {
        let observed = self.observed;
        if !observed.is_unreachable(pod_name) {
            return None;
        }
        if observed.pvcs.get(pod_name)?.is_lost {
            return Some(ReplacementCause::VolumeLost);
        }
        if observed.lacks_infrastructure() {
            return None;
        }
        // Kubernetes does not detach a volume from a pod on an unreachable node.
        if let Some(node) = observed.unreachable_node(pod_name) {
            return Some(ReplacementCause::NodeUnreachable(node.clone()));
        }
        let volume = observed.volumes.get(pod_name)?;
        let mut nodes: Nodes<'_> = observed.nodes.iter().collect();
        nodes.retain(|(name, node)| selects(volume.affinity.as_ref(), name, node));
        match nodes.first() {
            None => Some(ReplacementCause::NodeGone),
            Some((name, _)) if nodes.iter().all(|(_, it)| it.health == NodeHealth::Unreachable) => {
                Some(ReplacementCause::NodeUnreachable((*name).clone()))
            }
            Some(_) => volume.attach_error.clone().map(ReplacementCause::AttachFailed),
        }
    }

    /// The nodes that a pod might move to, whose free capacity must therefore be measured.
    pub(crate) fn possible_destinations(&self) -> BTreeMap<&'a String, &'a ObservedNode> {
        let observed = self.observed;
        let mut nodes = BTreeMap::new();
        let colocated = observed.colocated_pods();
        let shares_node = colocated.values().any(|shares_node| *shares_node);
        let changing = self.class_change().map(|(pod_name, _)| pod_name);
        for pod_name in observed.pvcs.keys().filter(|_| !observed.replication.groups.is_empty()) {
            let must_move =
                changing == Some(pod_name.as_str()) && !self.may_return_to_node(pod_name);
            if shares_node || must_move || self.volume_loss(pod_name).is_some() {
                nodes.extend(self.nodes_without_peers(pod_name));
            } else if colocated.contains_key(pod_name.as_str()) {
                let candidates = self.nodes_without_peers(pod_name).into_iter();
                nodes.extend(candidates.filter(|(_, node)| self.free_zone(node).is_some()));
            }
        }
        nodes
    }

    /// Whether the node that runs a pod would accept it again.
    pub(super) fn may_return_to_node(&self, pod_name: &str) -> bool {
        let own = self.observed.pods.get(pod_name).and_then(|pod| pod.node_name.as_ref());
        let nodes = feasible_nodes(self.observed, &self.cluster.spec.node.pod, pod_name);
        !self.observed.is_infrastructure_stale && nodes.iter().any(|(name, _)| Some(*name) == own)
    }

    /// The zone of a node, if no storage pod is in that zone.
    fn free_zone(&self, node: &'a ObservedNode) -> Option<&'a String> {
        let mut sites = self.observed.pods.keys().filter_map(|pod| self.observed.site(pod));
        node.labels.get(ZONE).filter(|zone| !sites.any(|site| site.zone.as_ref() == Some(zone)))
    }

    /// The nodes that have room for a pod, and have no other replica of any of the pod's shards.
    pub(super) fn destinations(&self, pod_name: &str) -> Nodes<'a> {
        let mut nodes = self.nodes_without_peers(pod_name);
        nodes.retain(|(name, _)| {
            !self.observed.is_infrastructure_stale && self.observed.nodes_with_room.contains(*name)
        });
        nodes
    }

    /// The nodes that would accept a pod and run no other replica of its shards, even if full.
    fn nodes_without_peers(&self, pod_name: &str) -> Nodes<'a> {
        let is_peer = |pod: &String| {
            let mut groups = self.observed.replication.groups_on(pod_name);
            pod != pod_name && groups.any(|group| group.status.hosts.contains_key(pod))
        };
        let mut nodes = feasible_nodes(self.observed, &self.cluster.spec.node.pod, pod_name);
        nodes.retain(|(name, _)| !self.observed.pods_on(name).any(is_peer));
        nodes
    }

    /// The destinations that would spread the pods more evenly than now. The scheduler prefers
    /// these nodes, and no pod ever has a reason to move back.
    fn emptier_nodes(&self, pod_name: &str) -> Nodes<'a> {
        let own = self.observed.pods.get(pod_name).and_then(|pod| pod.node_name.as_deref());
        let n_own = own.map_or(0, |own| self.observed.pods_on(own).count());
        let mut nodes = self.destinations(pod_name);
        nodes.retain(|(name, _)| self.observed.pods_on(name).count() + 1 < n_own);
        nodes
    }

    /// Whether a pod's volume can be used on this node.
    fn can_volume_follow(&self, pod_name: &str, (name, node): (&String, &ObservedNode)) -> bool {
        let volume = self.observed.volumes.get(pod_name);
        volume.is_some_and(|volume| selects(volume.affinity.as_ref(), name, node))
    }

    /// Finds a colocated pod that can move without a new volume, and its untried nodes or zones.
    pub(crate) fn relocation(&self) -> Option<(&'a str, Vec<String>)> {
        let observed = self.observed;
        observed.colocated_pods().into_iter().rev().find_map(|(pod_name, shares_node)| {
            let nodes = if shares_node {
                self.emptier_nodes(pod_name)
            } else {
                self.destinations(pod_name)
            };
            let reachable =
                nodes.into_iter().filter(|node| self.can_volume_follow(pod_name, *node));
            let places = reachable.filter_map(|(name, node)| match shares_node {
                true => Some(name),
                false => self.free_zone(node),
            });
            let mut places: Vec<String> = places.cloned().collect();
            places.retain(|place| {
                !observed.replication.tried_moves.contains(&(pod_name.to_owned(), place.clone()))
            });
            (!places.is_empty()).then_some((pod_name, places))
        })
    }

    /// Finds a pod that can leave a shared node only with a new volume, and the nodes it could move
    /// to. `chosen` is the previously selected pod, whose replicas may have moved away since.
    pub(super) fn separation(&self, chosen: Option<&str>) -> Option<(&'a str, Vec<String>)> {
        let observed = self.observed;
        let is_healthy =
            observed.pods.keys().all(|pod| !self.is_desired(pod) || !observed.is_unreachable(pod))
                && observed.pvcs.values().all(|pvc| !pvc.is_terminating);
        if self.cluster.replication_factor == 1 || !is_healthy || self.relocation().is_some() {
            return None;
        }
        let chosen =
            chosen.and_then(|it| observed.pods.get_key_value(it)).map(|(it, _)| it.as_str());
        let colocated =
            observed.colocated_pods().into_iter().rev().filter(|(_, shares_node)| *shares_node);
        // Replicas may share a node temporarily while they are being placed.
        let colocated =
            colocated.filter(|_| observed.replication.is_settled()).map(|(pod_name, _)| pod_name);
        chosen.into_iter().chain(colocated).find_map(|pod_name| {
            observed.volumes.get(pod_name)?;
            let untried = self.emptier_nodes(pod_name).into_iter().filter(|node| {
                !self.can_volume_follow(pod_name, *node)
                    && !observed.replication.tried_moves.iter().any(|(_, place)| place == node.0)
            });
            let nodes: Vec<String> = untried.map(|(name, _)| name.clone()).collect();
            (!nodes.is_empty()).then_some((pod_name, nodes))
        })
    }
}
