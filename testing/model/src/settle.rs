//! Pure. The liveness check (EventuallyDone). Once faults stop, one fair schedule runs until no
//! action is left, and must bring every reachable state to convergence.

use std::collections::BTreeSet;

use handoff::invariants::{self, Snapshot, Violation};
use handoff::{Side, TargetState};
use ring::RangeMap;

use crate::action::{Action, SourceAction as Do};
use crate::scenario::{Limits, Scenario, server};
use crate::shell::Outcome;
use crate::world::World;

fn not_done(detail: String) -> Violation {
    Violation { invariant: "EventuallyDone", detail }
}

impl World {
    /// Returns the state at the moment that faults stop: clients start no more operations, requests
    /// in flight are lost, and the user has accepted the loss of every lost volume.
    pub(crate) fn without_faults(&self, scenario: &Scenario) -> Self {
        let mut world = self.clone();
        world.left = Limits::default();
        world.requests.clear();
        world.clients.iter_mut().for_each(|client| client.left = 0);
        for index in scenario.n_nodes..world.nodes.len() {
            if world.nodes[index].up {
                world.stop(scenario, index, true);
            }
            let lost = world.nodes[index].decisions.server().clone();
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
            None if scenario.wishes.is_empty() => self.clone(),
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
            Action::ReadRing(node) => {
                self.nodes[*node].decisions.admit(&self.document).is_ok().then_some(1)
            }
            Action::Hear(_) | Action::Take(_) => Some(2),
            Action::Source(_, _, Do::Hold) => Some(3),
            // Reconnecting to a lost volume would repeat forever without progress.
            Action::Source(node, id, Do::Connect) => {
                let peer = &self.nodes[*node].decisions.handoffs()[id].peer;
                let is_there =
                    self.nodes.iter().any(|node| node.up && node.decisions.server() == peer);
                is_there.then_some(4)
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
        first.or_else(|| self.next_orphan().filter(|_| scenario.wishes.is_empty()))
    }

    /// Cancels a handoff that has a target but no source, as the planner would if there were one.
    fn next_orphan(&self) -> Option<Action> {
        let is_given = |id| self.nodes.iter().any(|node| node.source(id).is_some());
        self.nodes.iter().find_map(|node| {
            let mut handoffs = node.decisions.handoffs().iter();
            let (id, _) = handoffs.find(|(id, handoff)| {
                handoff.side == Side::Target(TargetState::Receiving) && !is_given(**id)
            })?;
            Some(Action::Cancel(node.index, *id))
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
    fn check_done(&self, scenario: &Scenario) -> Outcome {
        let nodes = self.nodes.iter().take(scenario.n_nodes);
        let nodes: Vec<Snapshot<'_>> = nodes
            .map(|node| Snapshot {
                decisions: &node.decisions,
                serving: node.serving(),
                records: &node.disk.records,
            })
            .collect();
        let ring = match scenario.wishes.get(self.wish) {
            Some(wish) => {
                let wished: BTreeSet<String> =
                    wish.iter().map(|node| server(*node, 0).name).collect();
                let members = self.document.members.iter().map(|member| member.name.clone());
                if members.collect::<BTreeSet<_>>() != wished || !self.document.leaving.is_empty() {
                    let (plan, _) = self.plan(scenario, &self.document);
                    return Err(not_done(format!("{:?}; next: {plan:?}", self.document)));
                }
                scenario.assignment(&self.document)
            }
            None => {
                let owned = nodes.iter().flat_map(|node| {
                    let name = &node.decisions.server().name;
                    node.decisions.owned().iter().map(|(range, _)| (range, name.clone()))
                });
                owned.collect::<RangeMap<String>>()
            }
        };
        invariants::eventually_done(&nodes, &ring)?;
        invariants::all_served(&nodes, &scenario.all())
    }
}
