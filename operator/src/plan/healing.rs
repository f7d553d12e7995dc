//! Pure. Plans the steps on pods and PVCs that are safe only because the data is replicated.

use super::{PodReplacement, Step};
use crate::observed::{NodeHealth, ObservedPod, VolumeDecision};
use crate::view::ClusterView;

impl<'a> ClusterView<'a> {
    /// Replaces a pod whose PVC is terminating, or otherwise deletes a PVC whose timer has expired.
    pub(super) fn healing_step(&self) -> Option<Step<'a>> {
        let observed = self.observed;
        let mut losing = observed.pods.iter().filter(|(pod_name, _)| {
            self.is_desired(pod_name)
                && self.is_pvc_terminating(pod_name)
                && self.has_quorum_without(pod_name)
        });
        let replacement = losing.find_map(|(pod_name, pod)| {
            let why = match self.is_stranded(pod_name, pod) {
                true => PodReplacement::Stranded,
                false if pod.is_terminating => return None,
                false => PodReplacement::PvcTerminating,
            };
            Some(Step::ReplacePod { pod_name, pod, why })
        });
        replacement.or_else(|| self.missing_pvc_step()).or_else(|| {
            observed.replication.volume_decisions.iter().find_map(|(pod_name, decision)| {
                let VolumeDecision::Delete(cause, _) = decision else { return None };
                Some(Step::DiscardPvc { pod_name, pvc: observed.pvcs.get(pod_name)?, cause })
            })
        })
    }

    /// An unscheduled pod does not delay the deletion of its PVC, so that PVC may never be seen
    /// terminating. The StatefulSet does not watch PVCs, and creates one only once a pod changes.
    fn missing_pvc_step(&self) -> Option<Step<'a>> {
        let observed = self.observed;
        let (pod_name, pod) = observed.pods.iter().find(|(pod_name, pod)| {
            pod.node_name.is_none()
                && !pod.is_terminating
                && !observed.pvcs.contains_key(*pod_name)
                && self.is_desired(pod_name)
                && self.has_quorum_without(pod_name)
        })?;
        Some(Step::ReplacePod { pod_name, pod, why: PodReplacement::PvcMissing })
    }

    /// Whether no kubelet can be expected to confirm that a pod has terminated.
    fn is_stranded(&self, pod_name: &str, pod: &ObservedPod) -> bool {
        self.observed.is_unreachable(pod_name)
            && match self.observed.node(pod_name) {
                Some(node) => node.health == NodeHealth::Unreachable,
                // Its Node was deleted, or the operator may not read it.
                None => pod.is_terminating,
            }
    }

    /// The scheduler spreads new pods but never moves a running one. So a pod that was placed next
    /// to another replica is restarted once its volume can follow it to a better node or zone.
    pub(super) fn spreading_step(&self) -> Option<Step<'a>> {
        let is_stable = self.observed.replication.is_settled() && self.is_stable();
        let (pod_name, places) = self.relocation().filter(|_| is_stable)?;
        let pod = self.observed.pods.get(pod_name)?;
        Some(Step::ReplacePod { pod_name, pod, why: PodReplacement::Colocated(places) })
    }

    /// Whether every shard of the ring has a quorum of in-sync replicas on other pods. All shards
    /// are checked, because the replicas on an unreachable pod are not known for certain.
    pub(crate) fn has_quorum_without(&self, pod: &str) -> bool {
        let (groups, gone) =
            (&self.observed.replication.groups, self.observed.terminating_pods().chain([pod]));
        let gone: Vec<&str> = gone.collect();
        let is_safe = |shard: &str| match groups.get(shard) {
            Some(group) => group.has_quorum_without(&gone),
            None => shard != pod && self.shard(shard).is_some_and(|status| status.ready),
        };
        // A lost shard has a new, empty group, and any pod may still hold its data.
        let document = self.document.filter(|_| !groups.is_empty() && self.ring.lost.is_empty());
        document.is_some_and(|document| document.listed().all(|one| is_safe(&one.name)))
    }

    /// Whether a replica group may still need this pod.
    pub(super) fn hosts_replicas(&self, pod: &str) -> bool {
        let replication = &self.observed.replication;
        let is_known = replication.reachable.contains_key(pod) || replication.is_in_sync();
        !is_known || replication.groups_on(pod).next().is_some()
    }
}
