//! Pure. Finds evidence that a volume is unreachable, and the nodes that its pod could move to.

use std::collections::{BTreeMap, BTreeSet};

use crate::observed::{NodeHealth, ObservedNode, ReplacementCause, ZONE};
use crate::replicas::scheduling::{feasible_nodes, selects};
use crate::view::ClusterView;

type Nodes<'a> = Vec<(&'a String, &'a ObservedNode)>;

impl<'a> ClusterView<'a> {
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
            }
        }
        for pod_name in self.pods_in_fullest_zones() {
            nodes.extend(self.nodes_in_emptier_zones(pod_name));
        }
        nodes.extend(self.crowding().into_iter().flat_map(|(_, free)| free));
        nodes
    }

    /// The pods that share a node, each with the free nodes of its zone that would accept it. No
    /// shard need have two replicas there, but the node's failure would take several hosts down.
    ///
    /// During a scale-in, there are some only if it [would lack nodes](Self::would_lack_nodes).
    /// Any zone will then do.
    pub(crate) fn crowding(&self) -> Vec<(&'a str, Nodes<'a>)> {
        let observed = self.observed;
        let would_lack_nodes = self.would_lack_nodes();
        let is_scaled = observed.pods.keys().all(|it| self.is_desired(it));
        if observed.is_infrastructure_stale || !(is_scaled || would_lack_nodes) {
            return Vec::new();
        }
        let remaining = observed.crowded_pods().into_iter().filter(|it| self.is_desired(it));
        let crowded = remaining.filter_map(|pod_name| {
            let site = observed.site(pod_name)?;
            observed.pods_on(site.node.as_ref()?).filter(|it| self.is_desired(it)).nth(1)?;
            let mut nodes = feasible_nodes(observed, &self.cluster.spec.node.pod, pod_name);
            nodes.retain(|(name, node)| {
                (would_lack_nodes || node.labels.get(ZONE) == site.zone.as_ref())
                    && observed.pods_on(name).next().is_none()
            });
            (!nodes.is_empty()).then_some((pod_name, nodes))
        });
        crowded.collect()
    }

    /// Whether the node that runs a pod would accept it again.
    pub(super) fn may_return_to_node(&self, pod_name: &str) -> bool {
        let own = self.observed.pods.get(pod_name).and_then(|pod| pod.node_name.as_ref());
        let nodes = feasible_nodes(self.observed, &self.cluster.spec.node.pod, pod_name);
        !self.observed.is_infrastructure_stale && nodes.iter().any(|(name, _)| Some(*name) == own)
    }

    /// If the zones are lopsided, the last pod of each of the fullest. Moving an earlier one
    /// would shift the replicas of all that follow it.
    fn pods_in_fullest_zones(&self) -> Vec<&'a str> {
        let observed = self.observed;
        let mut zones: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for shard in self.cluster.shards() {
            let pod = observed.pods.get_key_value(&shard).zip(observed.site(&shard));
            let Some(((pod_name, _), site)) = pod else { return Vec::new() };
            site.zone.into_iter().for_each(|zone| zones.entry(zone).or_default().push(pod_name));
        }
        let most = zones.values().map(Vec::len).max();
        let is_scaled = observed.pods.keys().all(|pod| self.is_desired(pod));
        let most = most.filter(|_| is_scaled && observed.are_zones_lopsided());
        zones
            .values()
            .filter(|pods| Some(pods.len()) == most)
            .filter_map(|pods| pods.last().copied())
            .collect()
    }

    /// The nodes without a storage pod whose zone has at least two fewer than that of this one.
    fn nodes_in_emptier_zones(&self, pod_name: &str) -> Nodes<'a> {
        let populations = self.observed.zone_populations();
        let population = |zone: &String| populations.get(zone).copied().unwrap_or(0);
        let own = self.observed.site(pod_name).and_then(|site| site.zone);
        let n_own = own.as_ref().map_or(0, population);
        let mut nodes = self.nodes_without_peers(pod_name);
        nodes.retain(|(name, node)| {
            node.labels.get(ZONE).is_some_and(|zone| population(zone) + 1 < n_own)
                && self.observed.pods_on(name).next().is_none()
        });
        nodes
    }

    /// Finds a pod whose move would even out the zones, and the untried zones with room for it.
    fn zone_move(
        &self,
        chosen: Option<&'a str>,
        keeps_volume: bool,
    ) -> Option<(&'a str, Vec<String>)> {
        let observed = self.observed;
        let is_settled = keeps_volume || observed.replication.is_settled();
        let others = self.pods_in_fullest_zones().into_iter().filter(|_| is_settled);
        chosen.into_iter().chain(others).find_map(|pod_name| {
            observed.volumes.get(pod_name).filter(|_| !observed.is_infrastructure_stale)?;
            let nodes = self.nodes_in_emptier_zones(pod_name).into_iter().filter(|node| {
                observed.nodes_with_room.contains(node.0)
                    && self.can_volume_follow(pod_name, *node) == keeps_volume
            });
            let mut zones =
                BTreeSet::from_iter(nodes.filter_map(|(_, node)| node.labels.get(ZONE)));
            zones.retain(|zone| {
                observed.replication.tried_moves.iter().all(|(_, place)| place != *zone)
            });
            (!zones.is_empty()).then(|| (pod_name, zones.into_iter().cloned().collect()))
        })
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
    pub(crate) fn can_volume_follow(
        &self,
        pod_name: &str,
        (name, node): (&String, &ObservedNode),
    ) -> bool {
        let volume = self.observed.volumes.get(pod_name);
        volume.is_some_and(|volume| selects(volume.affinity.as_ref(), name, node))
    }

    /// Whether a pod may still try to move to this node. If that costs a volume, only one pod may.
    pub(crate) fn is_untried(&self, pod_name: &str, node: (&String, &ObservedNode)) -> bool {
        let keeps_volume = self.can_volume_follow(pod_name, node);
        let mut tried = self.observed.replication.tried_moves.iter();
        !tried.any(|(pod, place)| place == node.0 && (pod == pod_name || !keeps_volume))
    }

    /// Finds a colocated pod that can move without a new volume, and its untried nodes or zones.
    pub(crate) fn relocation(&self) -> Option<(&'a str, Vec<String>)> {
        let observed = self.observed;
        let sharing =
            observed.colocated_pods().into_iter().rev().filter(|(_, shares_node)| *shares_node);
        let sharing = sharing.map(|(pod_name, _)| (pod_name, self.emptier_nodes(pod_name)));
        let crowded = self.crowding().into_iter().rev();
        let crowded = crowded.filter(|_| self.cluster.replication_factor > 1);
        let node_move = sharing.chain(crowded).find_map(|(pod_name, nodes)| {
            let reachable = nodes.into_iter().filter(|node| {
                observed.nodes_with_room.contains(node.0)
                    && self.can_volume_follow(pod_name, *node)
                    && self.is_untried(pod_name, *node)
            });
            let places: Vec<String> = reachable.map(|(name, _)| name.clone()).collect();
            (!places.is_empty()).then_some((pod_name, places))
        });
        node_move.or_else(|| self.zone_move(None, true))
    }

    /// Finds a pod that can leave a shared node or a crowded zone only with a new volume.
    /// `chosen` is the previously selected pod, whose replicas may have moved away since.
    pub(super) fn separation(&self, chosen: Option<&str>) -> Option<(&'a str, ReplacementCause)> {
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
        let crowded = self.crowding().into_iter().rev().map(|(pod_name, _)| pod_name);
        let sharing = colocated.map(|(pod_name, _)| pod_name).chain(crowded);
        // Replicas may share a node temporarily while they are being placed.
        let sharing = sharing.filter(|_| observed.replication.is_settled());
        let node_move = chosen.into_iter().chain(sharing).find_map(|pod_name| {
            observed.volumes.get(pod_name).filter(|_| self.is_desired(pod_name))?;
            let untried = self.emptier_nodes(pod_name).into_iter().filter(|node| {
                !self.can_volume_follow(pod_name, *node) && self.is_untried(pod_name, *node)
            });
            let nodes: Vec<String> = untried.map(|(name, _)| name.clone()).collect();
            (!nodes.is_empty()).then_some((pod_name, ReplacementCause::SharedNode(nodes)))
        });
        node_move.or_else(|| {
            // Its replicas might not fit on the new volume.
            if self.ring.volumes.iter().any(|volume| volume.usage.disk_full) {
                return None;
            }
            let (pod_name, zones) = self.zone_move(chosen, false)?;
            Some((pod_name, ReplacementCause::SharedZone(zones)))
        })
    }
}
