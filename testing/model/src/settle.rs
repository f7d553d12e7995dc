//! Pure. The liveness check (EventuallyDone). Once faults stop, one fair schedule runs until no
//! action is left, and must bring every reachable state to convergence.

use std::collections::BTreeSet;

use handoff::invariants::{self, Snapshot, Violation};
use handoff::{Side, TargetState};
use ring::RangeMap;

use crate::action::{Action, SourceAction as Do};
use crate::scenario::{Limits, Scenario, shard_id};
use crate::shell::CheckResult;
use crate::world::World;

fn not_done(detail: String) -> Violation {
    Violation { invariant: "EventuallyDone", detail }
}

impl World {
    /// Returns the state at the moment that faults stop: clients start no more operations, requests
    /// in flight are lost, and the user has accepted the loss of every lost volume.
    pub(crate) fn without_faults(&self, scenario: &Scenario) -> Self {
        let mut world = self.clone();
        world.budget = Limits::default();
        world.requests.clear();
        world.clients.iter_mut().for_each(|client| client.left = 0);
        for index in scenario.n_shards..world.shards.len() {
            if world.shards[index].up {
                world.stop(scenario, index, true);
            }
            let lost = world.shards[index].decisions.shard().clone();
            if !world.is_accepted(&lost) {
                world.accepted.insert(lost);
            }
        }
        world
    }

    /// Returns the state after the next step of the fair schedule, or `None` if it has converged.
    ///
    /// # Errors
    /// Fails if an invariant is violated, or no progress is possible before convergence.
    pub(crate) fn settled_further(&self, scenario: &Scenario) -> Result<Option<Self>, Violation> {
        let next = match self.next_fair(scenario) {
            Some(action) => self
                .after(scenario, &action)
                .ok_or_else(|| not_done(format!("{action:?} changes nothing")))?,
            None if scenario.memberships.is_empty() => self.clone(),
            None => self.coordinated(scenario)?,
        };
        match &next.violation {
            Some(violation) => Err(violation.clone()),
            None if next == *self => self.check_done(scenario).map(|()| None),
            None => Ok(Some(next)),
        }
    }

    /// Picks the enabled action with the highest priority. Late requests are never delivered.
    fn next_fair(&self, scenario: &Scenario) -> Option<Action> {
        let order = |action: &Action| match action {
            Action::Restart(_) => Some(0),
            Action::ReadRing(shard) => {
                self.shards[*shard].decisions.admit(&self.document).is_ok().then_some(1)
            }
            Action::ReceiveReply(_) | Action::ReceiveFrame(_) => Some(2),
            Action::Source(_, _, Do::Hold) => Some(3),
            // Reconnecting to a lost volume would repeat forever without progress.
            Action::Source(shard, id, Do::Connect) => {
                let peer = &self.shards[*shard].decisions.handoffs()[id].peer;
                let is_reachable =
                    self.shards.iter().any(|shard| shard.up && shard.decisions.shard() == peer);
                is_reachable.then_some(4)
            }
            Action::Source(_, _, Do::Send | Do::Read) => Some(5),
            Action::Source(_, _, Do::Drain) => Some(6),
            Action::Source(_, _, Do::Freeze) => Some(7),
            Action::Sync(_) => Some(8),
            Action::Trim(_) => Some(9),
            _ => None,
        };
        let actions = self.actions(scenario).into_iter();
        let fair = actions.filter_map(|action| Some((order(&action)?, action)));
        let first = fair.min_by_key(|(order, _)| *order).map(|(_, action)| action);
        first.or_else(|| self.next_orphan().filter(|_| scenario.memberships.is_empty()))
    }

    /// Returns the action that cancels a handoff which its target has recorded but its source has
    /// not. In scenarios with a planner, the planner does this.
    fn next_orphan(&self) -> Option<Action> {
        let is_given = |id| self.shards.iter().any(|shard| shard.source(id).is_some());
        self.shards.iter().find_map(|shard| {
            let mut handoffs = shard.decisions.handoffs().iter();
            let (id, _) = handoffs.find(|(id, handoff)| {
                handoff.side == Side::Target(TargetState::Receiving) && !is_given(**id)
            })?;
            Some(Action::Cancel(shard.index, *id))
        })
    }

    /// Returns the state after one round of the latest coordinator, with all requests delivered.
    fn coordinated(&self, scenario: &Scenario) -> Result<Self, Violation> {
        let mut world = self.clone();
        if world.coordinators.is_empty() {
            world.take_over(scenario);
        }
        world.round(scenario, world.coordinators.len() - 1);
        while let Some(request) = world.requests.pop() {
            world.deliver(&request)?;
        }
        if let Some(latest) = world.coordinators.len().checked_sub(1)
            && world.is_recorded(latest)
        {
            world.commit(latest);
        }
        Ok(world)
    }

    /// Checks that the cluster has reached its desired state and has no work left.
    fn check_done(&self, scenario: &Scenario) -> CheckResult {
        let shards = self.shards.iter().take(scenario.n_shards);
        let shards: Vec<Snapshot<'_>> = shards
            .map(|shard| Snapshot {
                decisions: &shard.decisions,
                serving: shard.serving(),
                records: &shard.disk.records,
            })
            .collect();
        let ring = match scenario.memberships.get(self.membership) {
            Some(members) => {
                let desired_names: BTreeSet<String> =
                    members.iter().map(|shard| shard_id(*shard, 0).name).collect();
                let members = self.document.members.iter().map(|member| member.name.clone());
                if members.collect::<BTreeSet<_>>() != desired_names
                    || !self.document.leaving.is_empty()
                    || scenario.balance(self.membership, &self.document).is_some()
                {
                    let (plan, _) = self.plan(scenario, &self.document);
                    return Err(not_done(format!("{:?}; next: {plan:?}", self.document)));
                }
                scenario.assignment(&self.document)
            }
            None => {
                let owned = shards.iter().flat_map(|shard| {
                    let name = &shard.decisions.shard().name;
                    shard.decisions.owned().iter().map(|(range, _)| (range, name.clone()))
                });
                owned.collect::<RangeMap<String>>()
            }
        };
        invariants::eventually_done(&shards, &ring)?;
        invariants::all_served(&shards, &scenario.all())
    }
}
