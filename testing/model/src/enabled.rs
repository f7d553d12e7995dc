//! Pure. Enumerates the actions that are enabled in a state.

use handoff::{HandoffId, SourceState};

use crate::action::{Action, SourceAction as Do};
use crate::scenario::{Operation, Scenario};
use crate::shard::{ShardModel, name};
use crate::world::World;

impl World {
    /// Returns all enabled actions.
    pub(crate) fn actions(&self, scenario: &Scenario) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.violation.is_some() {
            return actions;
        }
        for (index, shard) in self.shards.iter().enumerate() {
            self.faults_at(scenario, index, shard, &mut actions);
            if shard.up {
                actions.extend((!shard.admitted).then_some(Action::ReadRing(index)));
                self.commands_at(scenario, index, shard, &mut actions);
                self.handoffs_at(index, shard, &mut actions);
                actions.extend(shard.is_dirty().then_some(Action::Sync(index)));
                actions.extend(shard.next_trim().map(|_| Action::Trim(index)));
            }
        }
        let is_up = |name| self.by_name(name).is_some_and(|shard| self.shards[shard].up);
        for (index, link) in self.links.0.iter().enumerate() {
            // A source does nothing else between recording a freeze and putting it into effect.
            if !link.replies.is_empty() && !self.shards[link.source].is_freezing(link.id) {
                actions.push(Action::ReceiveReply(index));
            }
            if is_up(&link.target.name) && link.is_unread() {
                actions.push(Action::ReceiveFrame(index));
            }
        }
        let requests = self.requests.iter().enumerate();
        let arriving = requests.filter(|(_, request)| is_up(&request.to.name));
        actions.extend(arriving.map(|(index, _)| Action::Deliver(index)));
        if scenario.memberships.is_empty() {
            self.starts(scenario, &mut actions);
        } else {
            self.coordination(scenario, &mut actions);
        }
        actions
    }

    fn faults_at(
        &self,
        scenario: &Scenario,
        index: usize,
        shard: &ShardModel,
        to: &mut Vec<Action>,
    ) {
        let (left, shard_id) = (&self.budget, shard.decisions.shard());
        if index >= scenario.n_shards {
            if !shard.up {
                // No process may start on a volume between the user accepting its loss and a ring
                // document recording that.
                let may_return = left.returns > 0 && !self.accepted.contains(shard_id);
                to.extend(may_return.then_some(Action::Return(index)));
                to.extend((!self.is_accepted(shard_id)).then_some(Action::AcceptLoss(index)));
            }
            return;
        }
        if !shard.up {
            to.push(Action::Restart(index));
        } else {
            let crash = |loses_power| Action::Crash { shard: index, loses_power };
            to.extend((left.power_losses > 0).then(|| crash(true)));
            to.extend((left.kills > 0).then(|| crash(false)));
        }
        to.extend((left.volume_losses > 0).then_some(Action::LoseVolume(index)));
    }

    fn commands_at(
        &self,
        scenario: &Scenario,
        index: usize,
        shard: &ShardModel,
        to: &mut Vec<Action>,
    ) {
        let mut clients = self.clients.iter();
        let idle = clients.position(|client| client.in_flight.is_none() && client.left > 0);
        let Some(client) = idle else { return };
        let serving = shard.serving();
        for point in scenario.keys.iter().filter(|point| serving.contains(**point)) {
            let found = shard.store.records.get(&name(*point));
            for operation in &scenario.operations {
                let does_something = match operation {
                    Operation::Write => true,
                    Operation::Remove => found.is_some_and(|found| found.live),
                    Operation::Read => scenario.checks_histories,
                };
                if does_something {
                    let (shard, point, operation) = (index, *point, *operation);
                    to.push(Action::Execute { client, shard, point, operation });
                }
            }
        }
    }

    fn handoffs_at(&self, index: usize, shard: &ShardModel, to: &mut Vec<Action>) {
        for (id, handoff) in shard.decisions.handoffs() {
            if shard.is_freezing(*id) {
                to.push(Action::Source(index, *id, Do::Hold));
                continue;
            }
            let is_undecided = handoff.side.is_open() && shard.decisions.check_cancel(*id).is_ok();
            to.extend(
                (self.budget.cancels > 0 && is_undecided).then_some(Action::Cancel(index, *id)),
            );
            if let Some(state) = handoff.source_state().filter(|state| !state.is_finished()) {
                let act = |what| Action::Source(index, *id, what);
                to.extend(self.steps_of_source(shard, *id, state).into_iter().map(act));
            }
        }
    }

    /// The steps available to the source of an unfinished handoff.
    fn steps_of_source(&self, shard: &ShardModel, id: HandoffId, state: SourceState) -> Vec<Do> {
        let link = self.links.0.iter().find(|link| link.is_of_source(shard.index, id));
        let mut steps = Vec::new();
        if link.is_none_or(|link| link.is_dead()) || self.budget.breaks > 0 {
            steps.push(Do::Connect);
        }
        let Some(sending) = shard.sending.get(&id) else { return steps };
        let is_copying = state == SourceState::Copying;
        if let Some(stream) = &sending.stream {
            let next = sending.queue.first();
            let has_durable = next.is_some_and(|(_, one)| one.version <= shard.durable);
            if link.is_some_and(|link| link.has_room()) {
                if stream.ahead.is_some() {
                    steps.push(Do::Send);
                } else if !stream.done {
                    steps.push(Do::Read);
                }
                steps.extend((is_copying && has_durable).then_some(Do::Drain));
            }
            steps.extend((is_copying && stream.done).then_some(Do::Freeze));
        }
        if !is_copying && !sending.decision_requested && self.budget.pauses > 0 {
            steps.push(Do::PauseLimit);
        }
        steps
    }

    /// Adds the handoffs that can start in a scenario without the planner.
    fn starts(&self, scenario: &Scenario, to: &mut Vec<Action>) {
        let Some(more) = self.budget.handoffs.checked_sub(1) else { return };
        if !scenario.script.is_empty() {
            let next = scenario.script.iter().rev().nth(usize::from(more)).cloned();
            to.extend(next.map(|(source, target, ranges)| Action::Start {
                source,
                target,
                ranges,
            }));
            return;
        }
        for (source, shard) in self.shards.iter().enumerate() {
            let owned = shard.decisions.owned().ranges();
            for ranges in scenario.movable.iter().filter(|ranges| owned.covers(ranges)) {
                let targets = (0..self.shards.len()).filter(|target| *target != source);
                to.extend(targets.map(|target| Action::Start {
                    source,
                    target,
                    ranges: ranges.clone(),
                }));
            }
        }
    }

    fn coordination(&self, scenario: &Scenario, to: &mut Vec<Action>) {
        for index in 0..self.coordinators.len() {
            to.extend((self.budget.rounds > 0).then_some(Action::Round(index)));
            to.extend(self.is_recorded(index).then_some(Action::Commit(index)));
        }
        to.extend((self.budget.takeovers > 0).then_some(Action::TakeOver));
        to.extend(
            (self.membership + 1 < scenario.memberships.len()).then_some(Action::NextMembership),
        );
        if self.budget.removals > 0 {
            let removable =
                (0..scenario.n_shards).filter(|shard| self.may_remove(scenario, *shard));
            to.extend(removable.map(Action::Remove));
        }
    }

    /// Whether a shard may be removed: it has retired, and is neither desired nor in the ring.
    fn may_remove(&self, scenario: &Scenario, index: usize) -> bool {
        let shard = &self.shards[index];
        let is_desired = scenario.memberships[self.membership].contains(&index);
        let is_listed = self.document.lists(&shard.decisions.shard().name);
        shard.up && shard.decisions.retired().is_some() && !is_desired && !is_listed
    }
}
