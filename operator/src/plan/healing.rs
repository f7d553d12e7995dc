//! Pure. Plans the steps on pods and PVCs that are safe only because the data is replicated.

use super::{Replacement, Step};
use crate::facts::{Health, PodFacts, VolumeDecision};
use crate::view::View;

impl<'a> View<'a> {
    /// Replaces a pod whose PVC is terminating, or else deletes a PVC whose timer has expired.
    pub(super) fn healing(&self) -> Option<Step<'a>> {
        let facts = self.facts;
        let mut losing = facts.pods.iter().filter(|(server, _)| {
            self.is_wanted(server) && self.is_claim_ending(server) && self.outlives(server)
        });
        let replacement = losing.find_map(|(server, pod)| {
            let why = match self.is_stranded(server, pod) {
                true => Replacement::Stranded,
                false if pod.is_terminating => return None,
                false => Replacement::VolumeGoes,
            };
            Some(Step::ReplacePod { server, pod, why })
        });
        replacement.or_else(|| {
            facts.copies.volumes.iter().find_map(|(server, decision)| {
                let VolumeDecision::Delete(cause, _) = decision else { return None };
                Some(Step::GiveUpClaim { server, claim: facts.claims.get(server)?, cause })
            })
        })
    }

    /// Whether no kubelet can be expected to confirm that a pod has terminated.
    fn is_stranded(&self, server: &str, pod: &PodFacts) -> bool {
        self.facts.is_silent(server)
            && match self.facts.machine(server) {
                Some(node) => node.health == Health::Unreachable,
                // Its Node was deleted, or the operator may not read it.
                None => pod.is_terminating,
            }
    }

    /// The scheduler spreads new pods but never moves a running one. So a pod that was placed next
    /// to another replica is restarted once its volume can follow it to a better node or zone.
    pub(super) fn spreading(&self) -> Option<Step<'a>> {
        let is_calm = self.facts.copies.are_settled() && self.is_quiet();
        let (server, places) = self.relocation().filter(|_| is_calm)?;
        let pod = self.facts.pods.get(server)?;
        Some(Step::ReplacePod { server, pod, why: Replacement::Crowded(places) })
    }

    /// Whether every shard of the ring has a quorum of in-sync replicas on other pods. All shards
    /// are checked, because the replicas on an unreachable pod are not known for certain.
    pub(crate) fn outlives(&self, pod: &str) -> bool {
        let (groups, gone) = (&self.facts.copies.groups, self.facts.ending().chain([pod]));
        let gone: Vec<&str> = gone.collect();
        let is_safe = |server: &str| match groups.get(server) {
            Some(group) => group.outlives(&gone),
            None => server != pod && self.server(server).is_some_and(|only| only.ready),
        };
        // A lost shard has a new, empty group, and any pod may still hold its data.
        let document = self.document.filter(|_| !groups.is_empty() && self.ring.lost.is_empty());
        document.is_some_and(|document| document.listed().all(|one| is_safe(&one.name)))
    }

    /// Whether a replica group may still need this pod.
    pub(super) fn hosts_copies(&self, pod: &str) -> bool {
        let copies = &self.facts.copies;
        let is_known = copies.answering.contains_key(pod) || copies.are_complete();
        !is_known || copies.of_pod(pod).next().is_some()
    }
}
