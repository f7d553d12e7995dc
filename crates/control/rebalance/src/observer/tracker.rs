//! Pure. Derives the status from an observer's successive polls.

use std::collections::BTreeMap;
use std::time::Duration;

use handoff::HandoffId;
use ring::{Member, RangeMap};
use shard_api::Peers;

use crate::desired::DesiredState;
use crate::observe::Observation;
use crate::plan::{PlanInput, plan};
use crate::progress::Progress;
use crate::report::StatusInput;
use crate::status::{ClusterState, Status};
use crate::view::assignment_of;

/// What an observer remembers between polls.
#[derive(Default)]
pub(super) struct Tracker {
    pub(super) progress: Progress,
    /// The format and members of the ring that `assignment` was computed for.
    ring: (u32, Vec<Member>),
    assignment: RangeMap<String>,
}

impl Tracker {
    /// Plans one round and returns its status, or `None` without a ring document. Clears the parts
    /// of the observation that only the coordinator can judge: terms and peer settings.
    pub(super) fn status(
        &mut self,
        now: Duration,
        observation: &mut Observation,
        members: Vec<String>,
    ) -> Option<Status> {
        for state in observation.observed.states.values_mut() {
            (state.term, state.peers, state.max_bytes_per_second) = (0, BTreeMap::new(), None);
        }
        let (document, observed) = (observation.document.as_ref()?, &observation.observed);
        if (document.format, &document.members) != (self.ring.0, &self.ring.1) {
            self.ring = (document.format, document.members.clone());
            self.assignment = assignment_of(Some(document));
        }
        let desired = &DesiredState { members, ..DesiredState::default() };
        let (assignment, peers) = (&self.assignment, &Peers::default());
        // A planned handoff would never start, so all moves are left pending.
        let input = PlanInput {
            document,
            assignment,
            term: 0,
            observed,
            desired,
            peers,
            parallel_handoffs: 0,
        };
        let plan = plan(&input, &mut || HandoffId(0));
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        self.progress.observe(now_ms, document, &observed.states, &plan);
        let is_between_handoffs = plan.state == ClusterState::Blocked
            && plan.reasons.is_empty()
            && plan.pending_moves.handoffs > 0;
        let counts = &BTreeMap::new();
        Some(Status {
            epoch: document.epoch,
            state: if is_between_handoffs { ClusterState::Moving } else { plan.state },
            reasons: plan.reasons,
            shards: StatusInput { document: Some(document), desired, observation, counts }.shards(),
            volumes: crate::space::volume_statuses(observed),
            rebalance: self.progress.current(now_ms),
            last_rebalance: self.progress.last().cloned(),
            lost: plan.lost,
            hash_tags: document.hash_tags().share(),
            colocated_databases: crate::colocation::locate(document, observed),
            desired_members: desired.members.clone(),
            ..Status::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::HandoffState;
    use crate::tests::world::World;

    fn poll(tracker: &mut Tracker, world: &mut World) -> Status {
        world.observe();
        let (document, observed) = (Some(world.document.clone()), world.observed.clone());
        let mut observation = Observation { document, observed, ..Observation::default() };
        tracker.status(Duration::ZERO, &mut observation, world.desired.members.clone()).unwrap()
    }

    /// Runs the coordinator until it converges, and calls `after_round` after each of its rounds.
    fn converge(world: &mut World, mut after_round: impl FnMut(&mut World)) {
        for _ in 0..400 {
            world.observe();
            let plan = world.plan();
            if plan.state == ClusterState::Converged && !world.has_pending_change() {
                return;
            }
            world.execute(&plan);
            world.progress();
            after_round(world);
        }
        panic!("not converged");
    }

    #[test]
    fn a_rebalance_is_reported_in_full_even_if_it_happens_between_two_polls() {
        let (mut world, mut frequent, mut rare) =
            (World::new(3, 11), Tracker::default(), Tracker::default());
        converge(&mut world, |_| {});
        for (from, to) in [(3, 5), (5, 2)] {
            for tracker in [&mut frequent, &mut rare] {
                let status = poll(tracker, &mut world);
                assert_eq!((status.state, status.rebalance), (ClusterState::Converged, None));
            }
            world.scale_to(to);
            let mut seen = Vec::new();
            converge(&mut world, |world| seen.push(poll(&mut frequent, world)));
            let moving: Vec<_> = seen.iter().filter(|status| status.rebalance.is_some()).collect();
            assert!(!moving.is_empty());
            assert!(moving.iter().all(|status| status.state == ClusterState::Moving));

            let [followed, missed] = [&mut frequent, &mut rare]
                .map(|tracker| poll(tracker, &mut world).last_rebalance.unwrap());
            assert_eq!((missed.from, missed.to), (from, to));
            assert!(missed.handoffs.iter().all(|one| one.state == HandoffState::Done));
            assert_eq!(missed.keys_moved, 10 * missed.handoffs.len() as u64);
            assert_eq!(missed.pairs, followed.pairs);
        }
        let late = poll(&mut Tracker::default(), &mut world);
        assert_eq!(late.last_rebalance, None, "earlier handoffs cannot be told apart");
    }
}
