//! Pure. Compares the observed with the desired state, and plans the next steps on pods and PVCs.
//!
//! Every reconcile plans from scratch. The plan determines the desired members of the ring, the
//! number of storage pods, which pod to replace now, and which PVC to delete. Moving data between
//! shards is planned separately, by the coordinator.

mod healing;

use std::collections::BTreeSet;
use std::fmt;

use crd::PvcRetention;
use planted::Bug;
use rebalance::{ClusterState, ServerRole};

use crate::facts::{Cause, ClaimFacts, PodFacts};
use crate::quantity::bytes;
use crate::view::View;

/// Replaces the incarnation in the retirement annotation if the shard never joined the ring.
const UNUSED: &str = "unused";

/// The decisions of one reconcile.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Plan<'a> {
    /// The desired members of the ring.
    pub(crate) members: Vec<String>,
    /// The desired number of pods in the StatefulSet.
    pub(crate) pods: i32,
    /// Steps that do not depend on each other.
    pub(crate) steps: Vec<Step<'a>>,
    /// The number of pods that still have an older revision.
    pub(crate) outdated_pods: usize,
}

/// One action on one pod or PVC.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Step<'a> {
    /// Annotate the PVC with the incarnation of its retired shard, or as never used.
    MarkRetired { server: &'a str, claim: &'a ClaimFacts, incarnation: String },
    /// Remove that annotation, because the shard is desired again.
    Unmark { claim: &'a ClaimFacts },
    /// Add or remove the owner reference through which the PVC is deleted with the KvCluster.
    OwnClaim { claim: &'a ClaimFacts, is_owned: bool },
    /// Expand the PVC to the desired size.
    GrowClaim { server: &'a str, claim: &'a ClaimFacts },
    /// Delete the PVC of a shard that retired or never joined.
    DeleteClaim { server: &'a str, claim: &'a ClaimFacts },
    /// Delete the pod, so that the StatefulSet recreates it from the current template.
    ReplacePod { server: &'a str, pod: &'a PodFacts, why: Replacement },
    /// Delete a PVC by the rule in [`crate::healing`]. Other pods have all of its data.
    GiveUpClaim { server: &'a str, claim: &'a ClaimFacts, cause: &'a Cause },
}

/// Why a pod is replaced.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Replacement {
    /// It has an older revision.
    Outdated,
    /// It has an older revision, and cannot run.
    Broken,
    /// Its PVC is being deleted.
    VolumeGoes,
    /// Its PVC is being deleted, and its node may never confirm that the pod has terminated.
    Stranded,
    /// It shares a node or zone with another replica, while these nodes or zones are free.
    Crowded(Vec<String>),
}

impl Step<'_> {
    /// If this step moves a pod, returns that pod paired with each intended node or zone.
    pub(crate) fn moves(&self) -> Vec<(String, String)> {
        match self {
            Self::ReplacePod { server, why: Replacement::Crowded(places), .. }
            | Self::GiveUpClaim { server, cause: Cause::SharedMachine(places), .. } => {
                places.iter().map(|place| ((*server).to_owned(), place.clone())).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Formats the step as a verb phrase that can follow "cannot".
impl fmt::Display for Step<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (action, claim) = match self {
            Self::MarkRetired { claim, .. } => ("annotate retired", claim),
            Self::Unmark { claim } => ("remove the annotation from", claim),
            Self::OwnClaim { claim, is_owned: true } => ("set the owner of", claim),
            Self::OwnClaim { claim, .. } => ("remove the owner of", claim),
            Self::GrowClaim { claim, .. } => ("expand", claim),
            Self::DeleteClaim { claim, .. } => ("delete", claim),
            Self::GiveUpClaim { claim, .. } => ("discard", claim),
            Self::ReplacePod { server, why, .. } => {
                let which = match why {
                    Replacement::Outdated | Replacement::VolumeGoes => "",
                    Replacement::Broken => "broken ",
                    Replacement::Stranded => "stranded ",
                    Replacement::Crowded(_) => "colocated ",
                };
                return write!(f, "replace {which}pod {server}");
            }
        };
        write!(f, "{action} PVC {}", claim.name)
    }
}

impl<'a> View<'a> {
    /// Plans the next steps towards the desired state.
    pub(crate) fn plan(&self) -> Plan<'a> {
        let (pods, mark) = self.pods();
        let claims = self.facts.claims.iter().filter(|(_, claim)| !claim.is_terminating);
        let steps = claims.flat_map(|(server, claim)| {
            [self.ownership(server, claim), self.settle_claim(server, claim, pods)]
        });
        let of_pods = self.healing().or_else(|| self.replacement()).or_else(|| self.spreading());
        let steps = steps.chain([mark, of_pods]).flatten().collect();
        Plan { members: self.members(), pods, steps, outdated_pods: self.outdated().count() }
    }

    /// The desired members of the ring. A shard cannot join while its PVC is retired or
    /// terminating.
    fn members(&self) -> Vec<String> {
        let is_free = |server: &String| {
            let claim = self.facts.claims.get(server);
            claim.is_none_or(|claim| !claim.is_terminating && claim.retired.is_none())
        };
        let wanted = self.cluster.servers().into_iter();
        wanted.filter(|server| self.is_listed(server) || is_free(server)).collect()
    }

    /// Returns how many pods are needed for the desired shards and for those that may still own
    /// data. Pods are removed from the highest ordinal down. If a pod's PVC will be deleted too, it
    /// must be annotated first; that step is returned as well.
    fn pods(&self) -> (i32, Option<Step<'a>>) {
        let needed = self.cluster.spec.replicas.max(self.pods_of_owners());
        let Some(set) = &self.facts.stateful_set else { return (needed, None) };
        if planted::is(Bug::ScaleSetBeforeDrainReport) {
            return (self.cluster.spec.replicas, None);
        }
        let server = |ordinal| self.cluster.names().server(ordinal);
        let mut pods = set.replicas;
        while pods < needed && !self.is_claim_ending(&server(pods)) {
            pods += 1;
        }
        while pods > needed && self.is_heard() && self.may_go(&server(pods - 1)) {
            if let Some(mark) = self.mark(&server(pods - 1)) {
                return (pods, Some(mark));
            }
            pods -= 1;
        }
        (pods, None)
    }

    /// The number of pods up to the highest shard that may own data, according to the ring
    /// document. Without a document, every existing volume must be read, since any may hold the
    /// latest one.
    fn pods_of_owners(&self) -> i32 {
        let ordinal = |server: &String| self.cluster.names().ordinal(server);
        let highest = match self.document {
            Some(document) => document.listed().filter_map(|one| ordinal(&one.name)).max(),
            None => self.facts.with_volume().filter_map(ordinal).max(),
        };
        highest.map_or(0, |highest| highest.saturating_add(1))
    }

    /// Whether a shard's pod may be removed. A shard that is not in the ring document owns nothing,
    /// because it is dropped from the document only once it has retired or was declared lost. Even
    /// so, a reachable shard retires first; one that was never scheduled, say, is not waited for.
    fn may_go(&self, server: &str) -> bool {
        if self.document.is_none() || self.is_listed(server) || self.is_wanted(server) {
            return false;
        }
        if self.hosts_copies(server) {
            return false;
        }
        // Once the ring has converged, every range is known to be owned by another shard.
        let is_settled = self.ring.state == ClusterState::Converged && self.ring.lost.is_empty();
        match self.server(server) {
            Some(status) if status.role == ServerRole::Retired => true,
            Some(status) => status.incarnation.is_none() && is_settled,
            None => {
                let pod = self.facts.pods.get(server);
                let is_empty = self.facts.copies.answering.get(server) == Some(&0);
                (is_empty || pod.is_none_or(|pod| pod.address.is_none())) && is_settled
            }
        }
    }

    /// Whether the coordinator has the desired members, so that it cannot be committing a ring
    /// document that lists others.
    pub(crate) fn is_heard(&self) -> bool {
        let wished: BTreeSet<&String> = self.ring.wished.iter().collect();
        self.members().iter().collect::<BTreeSet<_>>() == wished
    }

    /// Returns the step that annotates a PVC for deletion, if its shard has retired, or if its
    /// shard never joined and the PVC was created for this cluster.
    fn mark(&self, server: &str) -> Option<Step<'a>> {
        let (server, claim) = self.facts.claims.get_key_value(server)?;
        let retired = self.server(server).filter(|one| one.role == ServerRole::Retired);
        let incarnation = match retired {
            Some(status) => status.incarnation.clone()?,
            None if self.is_ours(claim) && claim.retired.is_none() => UNUSED.to_owned(),
            None => return None,
        };
        let is_due = self.cluster.spec.pvc_retention_policy.when_scaled == PvcRetention::Delete
            && !claim.is_terminating
            && claim.retired.as_ref() != Some(&incarnation);
        is_due.then_some(Step::MarkRetired { server, claim, incarnation })
    }

    fn is_ours(&self, claim: &ClaimFacts) -> bool {
        claim.cluster_id == Some(self.cluster.id.to_string())
    }

    pub(crate) fn is_claim_ending(&self, server: &str) -> bool {
        self.facts.claims.get(server).is_some_and(|claim| claim.is_terminating)
    }

    /// Returns the next step for a PVC, given the planned number of pods.
    fn settle_claim(&self, server: &'a str, claim: &'a ClaimFacts, pods: i32) -> Option<Step<'a>> {
        let ordinal = self.cluster.names().ordinal(server)?;
        let is_marked = claim.retired.is_some();
        if self.is_wanted(server) || self.is_listed(server) {
            let is_small = bytes(&claim.size).is_some_and(|size| size < self.cluster.storage_bytes);
            return match is_marked {
                true => Some(Step::Unmark { claim }),
                false => (claim.is_bound && is_small).then_some(Step::GrowClaim { server, claim }),
            };
        }
        if ordinal < pods || self.document.is_none() {
            return None;
        }
        if !is_marked {
            // The PVC was created too late to be annotated before its pod was removed. It holds no
            // data yet, but may still get bound.
            return if claim.is_bound { None } else { self.mark(server) };
        }
        // Delete the PVC only once nothing uses it.
        let is_due = self.cluster.spec.pvc_retention_policy.when_scaled == PvcRetention::Delete
            && !self.facts.pods.contains_key(server)
            && self.facts.stateful_set.as_ref().is_some_and(|set| ordinal >= set.replicas);
        is_due.then_some(Step::DeleteClaim { server, claim })
    }

    /// Makes a PVC's owner reference match the retention policy. Waits while its pod is being
    /// scheduled, to avoid conflicts with the scheduler's writes to the PVC.
    fn ownership(&self, server: &str, claim: &'a ClaimFacts) -> Option<Step<'a>> {
        let pod = self.facts.pods.get(server);
        let is_at_rest = claim.is_bound || pod.is_none_or(|pod| pod.trouble.is_some());
        let is_owned = self.cluster.spec.pvc_retention_policy.when_deleted == PvcRetention::Delete;
        let differs = claim.owners.contains(&self.cluster.uid) != is_owned;
        (self.is_ours(claim) && is_at_rest && differs).then_some(Step::OwnClaim { claim, is_owned })
    }

    fn outdated(&self) -> impl Iterator<Item = (&'a String, &'a PodFacts)> {
        let set = self.facts.stateful_set.as_ref();
        let revision = set.and_then(|set| set.update_revision.as_deref());
        let pods = self.facts.pods.iter();
        pods.filter(move |(_, pod)| revision.is_some_and(|revision| pod.revision != revision))
    }

    /// Picks the pod to replace now, if any. Outdated pods that cannot run are replaced at once;
    /// the others one at a time, and only while every shard is serving and no data is moving.
    fn replacement(&self) -> Option<Step<'a>> {
        // Skip a pod whose PVC is terminating: deleting the pod would delete its data.
        let spared =
            |server: &str, pod: &PodFacts| pod.is_terminating || self.is_claim_ending(server);
        let outdated = || self.outdated().filter(|(server, pod)| !spared(server, pod));
        // Replacing a pod that cannot run costs no availability. A pod that is merely unready may
        // be recovering, so it is given time.
        let is_broken = |pod: &PodFacts| !pod.is_ready && !pod.is_running && pod.trouble.is_some();
        if let Some((server, pod)) = outdated().find(|(_, pod)| is_broken(pod)) {
            return Some(Step::ReplacePod { server, pod, why: Replacement::Broken });
        }
        // It is also safe to replace an unready pod if every group has a quorum without it.
        if let Some((server, pod)) = outdated().find(|(it, pod)| !pod.is_ready && self.outlives(it))
        {
            return Some(Step::ReplacePod { server, pod, why: Replacement::Outdated });
        }
        // A pod that is being scaled away needs no update.
        let staying = outdated().filter(|(server, _)| self.is_wanted(server));
        let (server, pod) =
            staying.max_by_key(|(server, _)| self.cluster.names().ordinal(server))?;
        self.is_quiet().then_some(Step::ReplacePod { server, pod, why: Replacement::Outdated })
    }

    /// Whether a pod may be restarted now: all shards and replicas are healthy, and no data moves.
    pub(crate) fn is_quiet(&self) -> bool {
        let handoffs = self.ring.rebalance.iter().flat_map(|rebalance| &rebalance.handoffs);
        let serves = |name: &String| {
            self.server(name).is_some_and(|one| one.ready)
                && self.facts.pods.get(name).is_some_and(|pod| pod.is_ready)
        };
        // On a failed node, the pod of a removed shard never finishes terminating.
        let has_left =
            |pod| !self.is_wanted(pod) && !self.is_listed(pod) && !self.hosts_copies(pod);
        handoffs.into_iter().all(|handoff| handoff.state.is_over())
            && self.facts.ending().all(has_left)
            && self.facts.copies.are_complete()
            && self.document.is_some_and(|document| {
                // A ring document always has at least one member.
                document.leaving.is_empty() && document.members.iter().all(|one| serves(&one.name))
            })
    }
}

#[cfg(test)]
mod tests;
