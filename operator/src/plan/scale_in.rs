//! Pure. Holds a scale-in while the replication factor is being lowered, or while moving a pod can
//! keep it from putting a quorum on one node.
//!
//! A lost zone cannot be prevented in this way: as long as the leaving pods exist, the scheduler
//! sees no reason to prefer their zone. Such a pod is moved after the scale-in.

use std::collections::BTreeSet;

use crd::{FORCE_SCALE_IN, PvcRetention};

use crate::factor::FactorDelay;
use crate::validate::ValidCluster;
use crate::view::ClusterView;

impl<'a> ClusterView<'a> {
    fn is_scale_in_pending(&self) -> bool {
        self.document.is_some_and(|document| {
            document.leaving.is_empty()
                && document.members.iter().any(|member| !self.is_desired(&member.name))
        })
    }

    /// Whether a scale-in has not started, and would leave too few nodes for a shard's replicas.
    pub(crate) fn would_lack_nodes(&self) -> bool {
        // An unscheduled pod is assumed to get a node of its own.
        let node = |pod: String| self.observed.site(&pod).and_then(|site| site.node).ok_or(pod);
        self.is_scale_in_pending()
            && BTreeSet::from_iter(self.cluster.shards().into_iter().map(node)).len()
                < self.cluster.replication_factor
    }

    /// Explains why the scale-in waits, if it does.
    pub(crate) fn scale_in_hold(&self) -> Option<String> {
        let ValidCluster { name, namespace, spec, .. } = self.cluster;
        let why = self.why_scale_in_waits()?;
        Some(format!(
            "scaling to {0} shards {why}. To scale at once: kubectl annotate kvcluster {name} \
             --namespace {namespace} --overwrite {FORCE_SCALE_IN}={0}",
            spec.replicas
        ))
    }

    fn why_scale_in_waits(&self) -> Option<String> {
        // This hold has no exceptions, because the remaining pods are too few for the replicas.
        if let Some(FactorDelay::NoRoom(until)) = &self.observed.factor_delay {
            return Some(format!("waits, and the replicas are kept, until {until}"));
        }
        // No pod moves while another is down, and one that is leaving is never repaired.
        let mut leaving = self.observed.pods.iter().filter(|(name, _)| !self.is_desired(name));
        if self.cluster.is_scale_in_forced
            || !self.is_scale_in_pending()
            || leaving.any(|(_, pod)| !pod.is_ready)
        {
            return None;
        }
        if self.is_lowering_factor() {
            let why = "starts once two of the three replicas of each shard have been deleted";
            return Some(why.to_owned());
        }
        let pod = self.moving_pod().or_else(|| self.pod_to_move())?;
        Some(format!(
            "would put a quorum on one node, so it waits until {pod} has a node of its own"
        ))
    }

    /// Whether replicas are being deleted, which frees the room that a scale-in may need. A shard
    /// keeps its replicas while its own pod cannot hold the last one, and must still be able to
    /// leave.
    pub(crate) fn is_lowering_factor(&self) -> bool {
        let replication = &self.observed.replication;
        let mut members = self.document.into_iter().flat_map(|document| &document.members);
        self.cluster.replication_factor == 1
            && replication.groups.keys().any(|shard| self.is_listed(shard))
            && replication.rejections.is_empty()
            && members.all(|member| {
                !self.observed.is_unreachable(&member.name)
                    && !self.is_pvc_terminating(&member.name)
            })
    }

    /// A remaining pod that is on its way to another node.
    fn moving_pod(&self) -> Option<&'a str> {
        let observed = self.observed;
        let mut tried = observed.replication.tried_moves.iter().map(|(name, _)| name.as_str());
        tried.find(|name| {
            let pod = observed.pods.get(*name);
            let has_left = pod.is_none_or(|pod| pod.is_terminating || pod.node_name.is_none());
            self.is_desired(name) && (has_left || self.is_pvc_terminating(name))
        })
    }

    /// A remaining pod that has to leave its node, and may be able to.
    fn pod_to_move(&self) -> Option<&'a str> {
        let observed = self.observed;
        if !self.would_lack_nodes() {
            return None;
        }
        if observed.is_infrastructure_stale {
            return observed.crowded_pods().into_iter().rfind(|pod| self.is_desired(pod));
        }
        let policy = self.cluster.spec.pvc_retention_policy.when_replaced;
        let movable = self.crowding().into_iter().rfind(|(pod, nodes)| {
            nodes.iter().any(|node| {
                observed.nodes_with_room.contains(node.0)
                    && (policy == PvcRetention::Delete || self.can_volume_follow(pod, *node))
                    && self.is_untried(pod, *node)
            })
        });
        movable.map(|(pod, _)| pod)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::ObservedVolume;
    use crate::tests::{Case, HOSTNAME, pod_name, replicated_cluster, volume_on};

    /// Six pods that are being scaled to three. `demo-2` shares the node of `demo-1`, and the two
    /// have no shard in common.
    fn crowded() -> Case {
        let mut case = replicated_cluster(6);
        case.cluster.spec.replicas = 3;
        case.pod("demo-2").node_name = Some("m1".to_owned());
        case.observed
            .replication
            .groups
            .retain(|_, group| !(group.is_in_sync_on("demo-1") && group.is_in_sync_on("demo-2")));
        case.observed.volumes =
            (0..6).map(|it| (pod_name(it), ObservedVolume::default())).collect();
        case
    }

    fn n_members(change: impl FnOnce(&mut Case)) -> usize {
        let mut case = crowded();
        change(&mut case);
        case.view(|view| view.plan().members.len())
    }

    #[test]
    fn the_remaining_pods_are_moved_apart_first() {
        let case = crowded();
        assert_eq!(case.steps(), ["replace colocated pod demo-2"]);
        let hold = case.view(|view| view.scale_in_hold()).unwrap();
        assert!(hold.contains("until demo-2") && hold.ends_with("force-scale-in=3"), "{hold}");
        assert_eq!(n_members(|_| {}), 6);
        assert_eq!(n_members(|case| case.observed.is_infrastructure_stale = true), 6);
        let while_unscheduled = n_members(|case| {
            case.observed.replication.tried_moves.insert((pod_name(2), "m2".to_owned()));
            case.pod("demo-2").node_name = None;
        });
        assert_eq!(while_unscheduled, 6);
        assert_eq!(n_members(|case| case.pod("demo-2").node_name = Some("m2".to_owned())), 3);
    }

    #[test]
    fn a_scale_in_waits_only_for_a_move_that_is_needed_and_possible() {
        assert_eq!(n_members(|case| case.cluster.spec.replicas = 4), 4);
        assert_eq!(n_members(|case| case.cluster.is_scale_in_forced = true), 3);
        assert_eq!(n_members(|case| case.pod("demo-5").is_ready = false), 3);
        assert_eq!(n_members(|case| case.node("m2").is_cordoned = true), 3);
        assert_eq!(n_members(|case| case.observed.nodes_with_room.clear()), 3);
        let tried = [1, 2].map(|number| (pod_name(number), "m2".to_owned()));
        assert_eq!(n_members(|case| case.observed.replication.tried_moves.extend(tried)), 3);
        for (policy, expected) in [(PvcRetention::Delete, 6), (PvcRetention::Retain, 3)] {
            let found = n_members(|case| {
                case.observed.volumes.values_mut().for_each(|it| *it = volume_on(HOSTNAME, "m1"));
                case.cluster.spec.pvc_retention_policy.when_replaced = policy;
            });
            assert_eq!(found, expected, "{policy:?}");
        }
    }

    #[test]
    fn a_scale_in_on_a_single_node_does_not_wait() {
        let found = n_members(|case| {
            case.observed.pods.values_mut().for_each(|pod| pod.node_name = Some("m0".to_owned()));
            case.nodes().retain(|name, _| name == "m0");
        });
        assert_eq!(found, 3);
    }
}
