//! Pure. Finds evidence that a volume is unreachable, and the nodes that its pod could move to.

use std::collections::BTreeMap;

use crate::facts::{Cause, Health, MachineFacts, ZONE};
use crate::scheduling::{feasible_nodes, selects};
use crate::view::View;

type Nodes<'a> = Vec<(&'a String, &'a MachineFacts)>;

impl<'a> View<'a> {
    /// Returns positive evidence that a pod cannot reach its volume. A pod that merely fails to
    /// start is not evidence, whatever the scheduler or the kubelet reports.
    pub(super) fn loss_of_volume(&self, server: &str) -> Option<Cause> {
        let facts = self.facts;
        if !facts.is_silent(server) {
            return None;
        }
        if facts.claims.get(server)?.is_lost {
            return Some(Cause::VolumeLost);
        }
        if facts.lacks_infrastructure() {
            return None;
        }
        // Kubernetes does not detach a volume from a pod on an unreachable node.
        if let Some(node) = facts.unreachable_machine(server) {
            return Some(Cause::NodeUnreachable(node.clone()));
        }
        let volume = facts.volumes.get(server)?;
        let mut nodes: Nodes<'_> = facts.machines.iter().collect();
        nodes.retain(|(name, node)| selects(volume.affinity.as_ref(), name, node));
        match nodes.first() {
            None => Some(Cause::NodeGone),
            Some((name, _)) if nodes.iter().all(|(_, it)| it.health == Health::Unreachable) => {
                Some(Cause::NodeUnreachable((*name).clone()))
            }
            Some(_) => volume.attach_error.clone().map(Cause::AttachFailed),
        }
    }

    /// The nodes that a pod might move to, whose free capacity must therefore be measured.
    pub(crate) fn possible_destinations(&self) -> BTreeMap<&'a String, &'a MachineFacts> {
        let facts = self.facts;
        let mut nodes = BTreeMap::new();
        let crowded = facts.crowded();
        let shares_node = crowded.values().any(|shares_node| *shares_node);
        for server in facts.claims.keys().filter(|_| !facts.copies.groups.is_empty()) {
            if shares_node || self.loss_of_volume(server).is_some() {
                nodes.extend(self.nodes_apart(server));
            } else if crowded.contains_key(server.as_str()) {
                let apart = self.nodes_apart(server).into_iter();
                nodes.extend(apart.filter(|(_, node)| self.free_zone(node).is_some()));
            }
        }
        nodes
    }

    /// The zone of a node, if no storage pod is in that zone.
    fn free_zone(&self, node: &'a MachineFacts) -> Option<&'a String> {
        let mut sites = self.facts.pods.keys().filter_map(|pod| self.facts.site(pod));
        node.labels.get(ZONE).filter(|zone| !sites.any(|site| site.zone.as_ref() == Some(zone)))
    }

    /// The nodes that can run a pod, and have no other replica of any shard that it hosts.
    pub(super) fn destinations(&self, server: &str) -> Nodes<'a> {
        let mut nodes = self.nodes_apart(server);
        nodes.retain(|(name, _)| {
            !self.facts.is_infrastructure_stale && self.facts.nodes_with_room.contains(*name)
        });
        nodes
    }

    fn nodes_apart(&self, server: &str) -> Nodes<'a> {
        let is_peer = |pod: &String| {
            let mut groups = self.facts.copies.of_pod(server);
            pod != server && groups.any(|group| group.copies.hosts.contains_key(pod))
        };
        let mut nodes = feasible_nodes(self.facts, &self.cluster.spec.node.pod, server);
        nodes.retain(|(name, _)| !self.facts.pods_on(name).any(is_peer));
        nodes
    }

    /// The destinations that would spread the pods more evenly than now. The scheduler prefers
    /// these nodes, and no pod ever has a reason to move back.
    fn emptier_nodes(&self, server: &str) -> Nodes<'a> {
        let own = self.facts.pods.get(server).and_then(|pod| pod.machine.as_deref());
        let n_own = own.map_or(0, |own| self.facts.pods_on(own).count());
        let mut nodes = self.destinations(server);
        nodes.retain(|(name, _)| self.facts.pods_on(name).count() + 1 < n_own);
        nodes
    }

    /// Whether a pod's volume can be used on this node.
    fn can_follow(&self, server: &str, (name, node): (&String, &MachineFacts)) -> bool {
        let volume = self.facts.volumes.get(server);
        volume.is_some_and(|volume| selects(volume.affinity.as_ref(), name, node))
    }

    /// Finds a colocated pod whose volume can follow it, and the better nodes or zones for it.
    pub(crate) fn relocation(&self) -> Option<(&'a str, Vec<String>)> {
        let facts = self.facts;
        facts.crowded().into_iter().rev().find_map(|(server, shares_node)| {
            let nodes =
                if shares_node { self.emptier_nodes(server) } else { self.destinations(server) };
            let reachable = nodes.into_iter().filter(|node| self.can_follow(server, *node));
            let places = reachable.filter_map(|(name, node)| match shares_node {
                true => Some(name),
                false => self.free_zone(node),
            });
            let mut places: Vec<String> = places.cloned().collect();
            places
                .retain(|place| !facts.copies.moved.contains(&(server.to_owned(), place.clone())));
            (!places.is_empty()).then_some((server, places))
        })
    }

    /// Finds a pod that can leave a shared node only with a new volume, and the nodes it could move
    /// to. `chosen` is the previously selected pod, whose replicas may have moved away since.
    pub(super) fn separation(&self, chosen: Option<&str>) -> Option<(&'a str, Vec<String>)> {
        let facts = self.facts;
        let is_whole = facts.pods.keys().all(|pod| !self.is_wanted(pod) || !facts.is_silent(pod))
            && facts.claims.values().all(|claim| !claim.is_terminating);
        if self.cluster.copies == 1 || !is_whole || self.relocation().is_some() {
            return None;
        }
        let chosen = chosen.and_then(|it| facts.pods.get_key_value(it)).map(|(it, _)| it.as_str());
        let crowded = facts.crowded().into_iter().rev().filter(|(_, shares_node)| *shares_node);
        // Replicas may share a node temporarily while they are being placed.
        let crowded = crowded.filter(|_| facts.copies.are_settled()).map(|(server, _)| server);
        chosen.into_iter().chain(crowded).find_map(|server| {
            facts.volumes.get(server)?;
            let untried = self.emptier_nodes(server).into_iter().filter(|node| {
                !self.can_follow(server, *node)
                    && !facts.copies.moved.iter().any(|(_, place)| place == node.0)
            });
            let nodes: Vec<String> = untried.map(|(name, _)| name.clone()).collect();
            (!nodes.is_empty()).then_some((server, nodes))
        })
    }
}
