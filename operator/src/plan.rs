//! Pure. Compares the observed with the desired state, and plans the next steps on pods and PVCs.
//!
//! Every reconcile plans from scratch. The plan determines the desired members of the ring, the
//! number of storage pods, which pod to replace now, and which PVC to delete. Moving data between
//! shards is planned separately, by the coordinator.

mod admission;
mod finalization;
mod healing;
mod scale_in;

use std::collections::BTreeSet;
use std::fmt;

use crd::PvcRetention;
use planted::Bug;
use rebalance::{ClusterState, ShardRole};

use crate::observed::{ObservedPod, ObservedPvc, ObservedStatefulSet, ReplacementCause};
use crate::pvc_metadata::PvcMetadata;
use crate::quantity::bytes;
use crate::view::ClusterView;

/// The value of the retirement annotation if the shard never joined the ring.
const UNUSED: &str = "unused";

/// The decisions of one reconcile.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Plan<'a> {
    /// The desired members of the ring.
    pub(crate) members: Vec<String>,
    /// The desired number of pods in the StatefulSet.
    pub(crate) n_pods: i32,
    /// Steps that do not depend on each other.
    pub(crate) steps: Vec<Step<'a>>,
    /// The number of pods that still have an older revision.
    pub(crate) outdated_pods: usize,
}

/// One action on one object.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Step<'a> {
    /// Annotate the PVC with the incarnation (volume ID) of its retired shard, or as never used.
    MarkRetired { pod_name: &'a str, pvc: &'a ObservedPvc, incarnation: String },
    /// Remove that annotation, because the shard is desired again.
    Unmark { pvc: &'a ObservedPvc },
    /// Add or remove the owner reference through which the PVC is deleted with the KvCluster.
    SetPvcOwner { pvc: &'a ObservedPvc, is_owned: bool },
    /// Give the PVC the labels and annotations in the spec.
    SetPvcMetadata { pvc: &'a ObservedPvc },
    /// Expand the PVC to this size in bytes, which may correct a larger request.
    ExpandPvc { pod_name: &'a str, pvc: &'a ObservedPvc, size: u128 },
    /// Delete the PVC of a shard that retired or never joined.
    DeletePvc { pod_name: &'a str, pvc: &'a ObservedPvc },
    /// Delete the pod, so that the StatefulSet recreates it from the current template.
    ReplacePod { pod_name: &'a str, pod: &'a ObservedPod, why: PodReplacement },
    /// Delete a PVC by the rule in [`crate::replicas::healing`]. Other pods have all of its data.
    DiscardPvc { pod_name: &'a str, pvc: &'a ObservedPvc, cause: &'a ReplacementCause },
    /// Delete the StatefulSet without its pods, so that it is created with a new PVC template.
    RecreateSet { set: &'a ObservedStatefulSet },
}

/// Why a pod is replaced.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PodReplacement {
    /// It has an older revision.
    Outdated,
    /// It has an older revision, and cannot run, or not in this namespace.
    Broken,
    /// Its PVC is being deleted.
    PvcTerminating,
    /// Its PVC was deleted before the pod was scheduled.
    PvcMissing,
    /// Its PVC is being deleted, and its node may never confirm that the pod has terminated.
    Stranded,
    /// It shares a node or zone with another replica, while these nodes or zones are free.
    Colocated(Vec<String>),
}

impl<'a> Step<'a> {
    /// If this step restarts a pod that could keep serving, returns that pod with its name.
    const fn restart(&self) -> Option<(&'a str, &'a ObservedPod)> {
        use PodReplacement::{Colocated, Outdated};
        match *self {
            Self::ReplacePod { pod_name, pod, why: Outdated | Colocated(_) } if pod.is_ready => {
                Some((pod_name, pod))
            }
            _ => None,
        }
    }

    /// If this step moves a pod, returns that pod paired with each intended node or zone.
    pub(crate) fn moves(&self) -> Vec<(String, String)> {
        use ReplacementCause::{SharedNode, SharedZone};
        match self {
            Self::ReplacePod { pod_name, why: PodReplacement::Colocated(places), .. }
            | Self::DiscardPvc {
                pod_name, cause: SharedNode(places) | SharedZone(places), ..
            } => places.iter().map(|place| ((*pod_name).to_owned(), place.clone())).collect(),
            _ => Vec::new(),
        }
    }
}

/// Formats the step as a verb phrase that can follow "cannot".
impl fmt::Display for Step<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (action, pvc) = match self {
            Self::MarkRetired { pvc, .. } => ("annotate retired", pvc),
            Self::Unmark { pvc } => ("remove the annotation from", pvc),
            Self::SetPvcOwner { pvc, is_owned: true } => ("set the owner of", pvc),
            Self::SetPvcOwner { pvc, .. } => ("remove the owner of", pvc),
            Self::SetPvcMetadata { pvc } => ("update the metadata of", pvc),
            Self::ExpandPvc { pvc, .. } => ("expand", pvc),
            Self::DeletePvc { pvc, .. } => ("delete", pvc),
            Self::DiscardPvc { pvc, .. } => ("discard", pvc),
            Self::RecreateSet { .. } => return write!(f, "recreate the StatefulSet"),
            Self::ReplacePod { pod_name, why, .. } => {
                let which = match why {
                    PodReplacement::Outdated | PodReplacement::PvcTerminating => "",
                    PodReplacement::PvcMissing => "unschedulable ",
                    PodReplacement::Broken => "broken ",
                    PodReplacement::Stranded => "stranded ",
                    PodReplacement::Colocated(_) => "colocated ",
                };
                return write!(f, "replace {which}pod {pod_name}");
            }
        };
        write!(f, "{action} PVC {}", pvc.name)
    }
}

impl<'a> ClusterView<'a> {
    /// Plans the next steps towards the desired state.
    pub(crate) fn plan(&self) -> Plan<'a> {
        let (n_pods, mark) = self.plan_pod_count();
        let pvcs = self.observed.pvcs.iter().filter(|(_, pvc)| !pvc.is_terminating);
        let size = self.volume_bytes();
        let steps = pvcs.flat_map(|(pod_name, pvc)| {
            [self.metadata_step(pod_name, pvc), self.pvc_step(pod_name, pvc, n_pods, size)]
        });
        let pod_step = self.pod_step().filter(|step| self.admits(step));
        let steps = steps.chain([mark, pod_step]).flatten().collect();
        Plan { members: self.members(), n_pods, steps, outdated_pods: self.outdated_pods().count() }
    }

    /// The steps while the cluster is hibernated. The retention policy can still change, and the
    /// cluster can be deleted.
    pub(crate) fn hibernated_steps(&self) -> Vec<Step<'a>> {
        let pvcs = self.observed.pvcs.iter().filter(|(_, pvc)| !pvc.is_terminating);
        pvcs.filter_map(|(pod_name, pvc)| self.metadata_step(pod_name, pvc)).collect()
    }

    fn pod_step(&self) -> Option<Step<'a>> {
        self.healing_step().or_else(|| self.rollout_step()).or_else(|| self.spreading_step())
    }

    /// The serving pod that is restarted now, provided that its successor can be expected to run.
    pub(crate) fn next_restart(&self) -> Option<(&'a str, &'a ObservedPod)> {
        self.pod_step()?.restart()
    }

    /// The image that storage pods are to be updated to, if no pod has become ready with it yet. A
    /// router tries it at no cost, and fails as a storage pod would if the image does not exist, or
    /// is too old for the cluster's formats or for TLS.
    pub(crate) fn unproven_image(&self) -> Option<&'a String> {
        let image = self.observed.stateful_set.as_ref()?.image.as_ref()?;
        let is_proven = self.observed.rollout.proven_images.contains(image);
        (!is_proven && self.outdated_pods().next().is_some()).then_some(image)
    }

    /// Whether the StatefulSet lacks a pod, other than one that waits for its PVC to be deleted.
    pub(crate) fn is_pod_missing(&self) -> bool {
        let n_pods = self.observed.stateful_set.as_ref().map_or(0, |set| set.replicas);
        let mut pods = (0..n_pods).map(|ordinal| self.cluster.names().shard(ordinal));
        pods.any(|pod| !self.observed.pods.contains_key(&pod) && !self.is_pvc_terminating(&pod))
    }

    /// The desired members of the ring. A shard with a retired or terminating PVC cannot join.
    fn members(&self) -> Vec<String> {
        if let Some(document) = self.document.filter(|_| self.scale_in_hold().is_some()) {
            return document.members.iter().map(|member| member.name.clone()).collect();
        }
        let can_join = |shard: &String| {
            let pvc = self.observed.pvcs.get(shard);
            pvc.is_none_or(|pvc| !pvc.is_terminating && pvc.retired_annotation.is_none())
        };
        let desired = self.cluster.shards().into_iter();
        desired.filter(|shard| self.is_listed(shard) || can_join(shard)).collect()
    }

    /// Returns how many pods are needed for the desired shards and for those that may still own
    /// data. Pods are removed from the highest ordinal down. If a pod's PVC will be deleted too, it
    /// must be annotated first; that step is returned as well. So is the step that gives new pods a
    /// new PVC template.
    fn plan_pod_count(&self) -> (i32, Option<Step<'a>>) {
        let needed = self.cluster.spec.replicas.max(self.n_pods_for_data());
        let needed = needed.max(self.n_pods_before_restart());
        let Some(set) = &self.observed.stateful_set else { return (needed, None) };
        let may_recreate = !set.is_terminating && (1..=needed).contains(&set.replicas);
        if set.is_terminating || may_recreate && self.is_pvc_template_outdated() {
            return (set.replicas, may_recreate.then_some(Step::RecreateSet { set }));
        }
        // A deliberate bug that tests must detect. Always false without the `planted` feature.
        if planted::is(Bug::ScaleSetBeforeDrainReport) {
            return (self.cluster.spec.replicas, None);
        }
        let pod_name = |ordinal| self.cluster.names().shard(ordinal);
        let mut pods = set.replicas;
        // Stop at a terminating PVC: a new pod cannot use it.
        while pods < needed && !self.is_pvc_terminating(&pod_name(pods)) {
            pods += 1;
        }
        while pods > needed
            && self.has_desired_members()
            && self.may_remove_pod(&pod_name(pods - 1))
        {
            if let Some(mark) = self.retirement_step(&pod_name(pods - 1)) {
                return (pods, Some(mark));
            }
            pods -= 1;
        }
        (pods, None)
    }

    /// The number of pods up to the highest shard that may own data, according to the ring
    /// document. Without a document, every existing volume must be read, since any may hold the
    /// latest one.
    fn n_pods_for_data(&self) -> i32 {
        let ordinal = |shard: &String| self.cluster.names().ordinal(shard);
        let highest = match self.document {
            Some(document) => document.listed().filter_map(|one| ordinal(&one.name)).max(),
            None => self.observed.pods_with_volume().filter_map(ordinal).max(),
        };
        highest.map_or(0, |highest| highest.saturating_add(1))
    }

    /// The number of pods that a StatefulSet had before it was deleted or scaled to zero. A pod
    /// whose shard has left the ring may still hold replicas of other shards.
    fn n_pods_before_restart(&self) -> i32 {
        let observed = self.observed;
        let ordinal = |pod_name: &String| self.cluster.names().ordinal(pod_name);
        let highest = match &observed.stateful_set {
            Some(set) if set.replicas > 0 => None,
            Some(_) => {
                let is_kept = |pod: &&String| {
                    observed.pvcs.get(*pod).is_some_and(|pvc| pvc.retired_annotation.is_none())
                };
                observed.pods_with_volume().filter(is_kept).filter_map(ordinal).max()
            }
            None => {
                let staying = observed.pods.iter().filter(|(_, pod)| !pod.is_terminating);
                staying.filter_map(|(pod_name, _)| ordinal(pod_name)).max()
            }
        };
        highest.map_or(0, |highest| highest.saturating_add(1))
    }

    /// Whether a shard's pod may be removed. A shard that is not in the ring document owns nothing,
    /// because it is dropped from the document only once it has retired or was declared lost. The
    /// operator still waits for a reachable shard to retire. It does not wait for a pod that never
    /// ran.
    fn may_remove_pod(&self, pod_name: &str) -> bool {
        if self.document.is_none() || self.is_listed(pod_name) || self.is_desired(pod_name) {
            return false;
        }
        if self.hosts_replicas(pod_name) {
            return false;
        }
        // Once the ring has converged, every range is known to be owned by another shard.
        let is_settled = self.ring.state == ClusterState::Converged && self.ring.lost.is_empty();
        match self.shard(pod_name) {
            Some(status) if status.role == ShardRole::Retired => true,
            Some(status) => status.incarnation.is_none() && is_settled,
            None => {
                let pod = self.observed.pods.get(pod_name);
                let is_empty = self.observed.replication.reachable.get(pod_name) == Some(&0);
                (is_empty || pod.is_none_or(|pod| pod.address.is_none())) && is_settled
            }
        }
    }

    /// Whether the coordinator has received the desired members. Until then, it may still commit a
    /// ring document that lists other shards.
    pub(crate) fn has_desired_members(&self) -> bool {
        let desired: BTreeSet<&String> = self.ring.desired_members.iter().collect();
        self.members().iter().collect::<BTreeSet<_>>() == desired
    }

    /// Returns the step that annotates a PVC for deletion, if its shard has retired, or if its
    /// shard never joined and the PVC was created empty for this cluster.
    fn retirement_step(&self, pod_name: &str) -> Option<Step<'a>> {
        let (pod_name, pvc) = self.observed.pvcs.get_key_value(pod_name)?;
        let retired = self.shard(pod_name).filter(|one| one.role == ShardRole::Retired);
        let incarnation = match retired {
            Some(status) => status.incarnation.clone()?,
            None if pvc.has_source => return None,
            None if self.is_ours(pvc) && pvc.retired_annotation.is_none() => UNUSED.to_owned(),
            None => return None,
        };
        let is_due = self.cluster.spec.pvc_retention_policy.when_scaled == PvcRetention::Delete
            && !pvc.is_terminating
            && pvc.retired_annotation.as_ref() != Some(&incarnation);
        is_due.then_some(Step::MarkRetired { pod_name, pvc, incarnation })
    }

    fn is_ours(&self, pvc: &ObservedPvc) -> bool {
        pvc.cluster_id == Some(self.cluster.id.to_string())
    }

    pub(crate) fn is_pvc_terminating(&self, pod_name: &str) -> bool {
        self.observed.pvcs.get(pod_name).is_some_and(|pvc| pvc.is_terminating)
    }

    /// Returns the next step for a PVC, given the planned number of pods and size of volumes.
    fn pvc_step(
        &self,
        pod_name: &'a str,
        pvc: &'a ObservedPvc,
        pods: i32,
        size: u128,
    ) -> Option<Step<'a>> {
        let ordinal = self.cluster.names().ordinal(pod_name)?;
        let is_marked = pvc.retired_annotation.is_some();
        let set_replicas = self.observed.stateful_set.as_ref().map(|set| set.replicas);
        if self.is_desired(pod_name) || self.is_listed(pod_name) {
            // Kubernetes lets a request be lowered, but only to more than the capacity.
            let is_short = bytes(&pvc.capacity).is_some_and(|capacity| capacity < size);
            let needs_request = bytes(&pvc.size)
                .is_some_and(|requested| requested < size || requested > size && is_short)
                && !self.grows_by_replacement(pvc);
            return match is_marked {
                // A bound PVC is annotated only when its pod is removed. Wait until the StatefulSet
                // includes the pod, or a reverted spec would leave the PVC behind for good.
                true => set_replicas.is_some_and(|n| ordinal < n).then_some(Step::Unmark { pvc }),
                false => (pvc.is_bound && needs_request).then_some(Step::ExpandPvc {
                    pod_name,
                    pvc,
                    size,
                }),
            };
        }
        if ordinal < pods || self.document.is_none() {
            return None;
        }
        if !is_marked {
            // The PVC was created too late to be annotated before its pod was removed. It holds no
            // data yet, but may still get bound.
            return if pvc.is_bound { None } else { self.retirement_step(pod_name) };
        }
        // Delete the PVC only once nothing uses it.
        let is_due = self.cluster.spec.pvc_retention_policy.when_scaled == PvcRetention::Delete
            && !self.observed.pods.contains_key(pod_name)
            && set_replicas.is_some_and(|n| ordinal >= n);
        is_due.then_some(Step::DeletePvc { pod_name, pvc })
    }

    /// Makes a PVC's owner reference, labels and annotations match the spec. Waits while its pod is
    /// being scheduled, to avoid conflicts with the scheduler's writes to the PVC.
    fn metadata_step(&self, pod_name: &str, pvc: &'a ObservedPvc) -> Option<Step<'a>> {
        let pod = self.observed.pods.get(pod_name);
        let is_at_rest = pvc.is_bound || pod.is_none_or(|pod| pod.failure.is_some());
        let is_owned = self.cluster.spec.pvc_retention_policy.when_deleted == PvcRetention::Delete;
        if !self.is_ours(pvc) || !is_at_rest {
            None
        } else if pvc.owners.contains(&self.cluster.uid) == is_owned {
            let desired = PvcMetadata::desired(&self.cluster.spec.storage);
            (pvc.metadata != desired).then_some(Step::SetPvcMetadata { pvc })
        } else {
            Some(Step::SetPvcOwner { pvc, is_owned })
        }
    }

    /// Whether every storage pod and router runs the same image, and has been restarted since
    /// the spec changed, in case the image's tag was reused.
    pub(crate) fn is_rolled_out(&self) -> bool {
        let set = self.observed.stateful_set.as_ref();
        self.observed.images.len() == 1
            && self.observed.are_routers_current
            && set.is_some_and(|set| set.update_revision.is_some())
            && self.outdated_pods().next().is_none()
    }

    fn outdated_pods(&self) -> impl Iterator<Item = (&'a String, &'a ObservedPod)> {
        let set = self.observed.stateful_set.as_ref();
        let revision = set.and_then(|set| set.update_revision.as_deref());
        let pods = self.observed.pods.iter();
        pods.filter(move |(_, pod)| revision.is_some_and(|revision| pod.revision != revision))
    }

    /// Picks the pod to replace now, if any. Outdated pods that cannot run are replaced at once;
    /// the others one at a time, and only while every shard is serving and no data is moving.
    fn rollout_step(&self) -> Option<Step<'a>> {
        // Skip a pod whose PVC is terminating: deleting the pod would delete its data.
        let spared = |pod_name: &str, pod: &ObservedPod| {
            pod.is_terminating || self.is_pvc_terminating(pod_name)
        };
        let outdated = || self.outdated_pods().filter(|(pod_name, pod)| !spared(pod_name, pod));
        // Replacing a pod that cannot run costs no availability. A pod that is merely unready may
        // be recovering, so it is given time.
        let is_broken = |pod: &ObservedPod| {
            pod.is_foreign || !pod.is_ready && !pod.is_running && pod.failure.is_some()
        };
        if let Some((pod_name, pod)) = outdated().find(|(_, pod)| is_broken(pod)) {
            return Some(Step::ReplacePod { pod_name, pod, why: PodReplacement::Broken });
        }
        // It is also safe to replace an unready pod if every group has a quorum without it.
        if let Some((pod_name, pod)) =
            outdated().find(|(it, pod)| !pod.is_ready && self.has_quorum_without(it))
        {
            return Some(Step::ReplacePod { pod_name, pod, why: PodReplacement::Outdated });
        }
        // A pod that is being scaled away needs no update.
        let staying = outdated().filter(|(pod_name, _)| self.is_desired(pod_name));
        let (pod_name, pod) =
            staying.max_by_key(|(pod_name, _)| self.cluster.names().ordinal(pod_name))?;
        let why = PodReplacement::Outdated;
        self.is_stable().then_some(Step::ReplacePod { pod_name, pod, why })
    }

    /// Whether a pod may be restarted now: all shards and replicas are healthy, no data moves, and
    /// no backup is running.
    pub(crate) fn is_stable(&self) -> bool {
        let handoffs = self.ring.rebalance.iter().flat_map(|rebalance| &rebalance.handoffs);
        let serves = |name: &String| {
            self.shard(name).is_some_and(|one| one.ready)
                && self.observed.pods.get(name).is_some_and(|pod| pod.is_ready)
        };
        // On a failed node, the pod of a removed shard never finishes terminating.
        let has_left =
            |pod| !self.is_desired(pod) && !self.is_listed(pod) && !self.hosts_replicas(pod);
        handoffs.into_iter().all(|handoff| handoff.state.is_finished())
            && !self.ring.shards.iter().any(|shard| shard.has_open_snapshot)
            && self.observed.terminating_pods().all(has_left)
            && self.observed.replication.is_in_sync()
            && self.document.is_some_and(|document| {
                // A ring document always has at least one member.
                document.leaving.is_empty() && document.members.iter().all(|one| serves(&one.name))
            })
    }
}

#[cfg(test)]
mod tests;
