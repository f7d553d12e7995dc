//! Pure. What may be done to a pod or volume because other pods have copies of all that is there.

use std::collections::BTreeSet;

use super::{Replacement, Step};
use crate::facts::ZONE;
use crate::view::View;

impl<'a> View<'a> {
    /// A pod that cannot get to its volume, or whose claim is being deleted, gets a new one.
    pub(super) fn healing(&self) -> Option<Step<'a>> {
        let copies = &self.facts.copies;
        self.facts.pods.iter().filter(|(server, _)| self.is_wanted(server)).find_map(
            |(server, pod)| {
                let claim = self.facts.claims.get(server)?;
                let is_known_lost = claim.is_terminating
                    && pod.is_stuck
                    && !copies.answering.contains_key(server)
                    && self.facts.unreachable_machine(server).is_some();
                let is_lost = is_known_lost || copies.overdue.contains(server);
                let step = match (claim.is_terminating, is_lost) {
                    (false, true) if claim.is_bound => Step::GiveUpClaim { server, claim },
                    (true, true) => Step::ReplacePod { server, pod, why: Replacement::Stranded },
                    (true, false) if !pod.is_terminating => {
                        Step::ReplacePod { server, pod, why: Replacement::VolumeGoes }
                    }
                    _ => return None,
                };
                self.outlives(server).then_some(step)
            },
        )
    }

    /// The scheduler keeps new pods apart, and never moves one. So a pod that had to go beside
    /// another is restarted when there is a better machine or zone again, once for each.
    pub(super) fn spreading(&self) -> Option<Step<'a>> {
        let facts = self.facts;
        if !facts.copies.are_settled() || !self.is_quiet() {
            return None;
        }
        facts.crowded().into_iter().rev().find_map(|(server, shares_machine)| {
            let (pod, own) = (facts.pods.get(server)?, facts.machine(server)?);
            let fitting = facts.machines.iter().filter(|(_, machine)| {
                let mut selector = self.cluster.spec.node.pod.node_selector.iter();
                !machine.is_cordoned
                    && machine.taints.is_subset(&own.taints)
                    && selector.all(|(key, value)| machine.labels.get(key) == Some(value))
            });
            let places: BTreeSet<&String> = match shares_machine {
                true => fitting.map(|(name, _)| name).collect(),
                false => fitting.filter_map(|(_, machine)| machine.labels.get(ZONE)).collect(),
            };
            let free = places.into_iter().filter(|&place| {
                facts.is_free(place)
                    && !facts.copies.moved.contains(&(server.to_owned(), place.clone()))
            });
            let free = Some(free.cloned().collect::<Vec<_>>()).filter(|free| !free.is_empty())?;
            Some(Step::ReplacePod { server, pod, why: Replacement::Crowded(free) })
        })
    }

    /// Whether each server of the ring has a majority of complete copies on other pods. That is
    /// asked of all servers, as nobody knows for sure what a silent pod has.
    pub(crate) fn outlives(&self, pod: &str) -> bool {
        let (groups, gone) = (&self.facts.copies.groups, self.facts.ending().chain([pod]));
        let gone: Vec<&str> = gone.collect();
        let is_safe = |server: &str| match groups.get(server) {
            Some(group) => group.outlives(&gone),
            None => server != pod && self.server(server).is_some_and(|only| only.ready),
        };
        // The group of a lost server is a new one, and any pod may have what was lost.
        let document = self.document.filter(|_| !groups.is_empty() && self.ring.lost.is_empty());
        document.is_some_and(|document| document.listed().all(|one| is_safe(&one.name)))
    }

    /// Whether a group may still need this pod.
    pub(super) fn hosts_copies(&self, pod: &str) -> bool {
        let copies = &self.facts.copies;
        let is_known = copies.answering.contains_key(pod) || copies.are_complete();
        !is_known || copies.of_pod(pod).next().is_some()
    }
}
