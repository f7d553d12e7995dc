//! Pure. The model's transition function.

use handoff::invariants::last_out;
use handoff::{Decisions, HandoffTerms, Shard};
use planted::Bug;
use ring::{Point, RangeSet};
use shard_api::Change;

use crate::action::{Action, SourceAction as Do};
use crate::clients::InFlight;
use crate::judge;
use crate::network::Request;
use crate::scenario::{CLUSTER, Operation, Scenario, shard_id};
use crate::shard::{ShardModel, name};
use crate::shell::CheckResult;
use crate::world::{Hashed, World};

impl World {
    /// Returns the state after `action`, or `None` if the action changes nothing.
    pub(crate) fn after(&self, scenario: &Scenario, action: &Action) -> Option<Self> {
        let mut next = self.clone();
        let outcome = next.act(scenario, action);
        next.links.drop_unused(scenario.stale);
        let verdict = outcome.and_then(|()| judge::check_step(scenario, self, &next));
        next.violation = verdict.err();
        (next.violation.is_some() || !next.is_same(self)).then_some(next)
    }

    fn act(&mut self, scenario: &Scenario, action: &Action) -> CheckResult {
        match action {
            Action::Execute { client, shard, point, operation } => {
                self.execute(*client, *shard, *point, *operation);
            }
            Action::Sync(shard) => self.at(*shard, |shell| shell.shard.sync()),
            Action::Crash { shard, loses_power } => {
                self.budget.power_losses -= u8::from(*loses_power);
                self.budget.kills -= u8::from(!loses_power);
                self.stop(scenario, *shard, *loses_power);
            }
            Action::Restart(shard) => self.at(*shard, |shell| shell.restart())?,
            Action::ReadRing(shard) => self.at(*shard, |shell| shell.read_ring()),
            Action::Deliver(index) => {
                let request = self.requests[*index].clone();
                self.deliver(&request)?;
            }
            Action::ReceiveFrame(link) => {
                if let Some(shard) = self.by_name(&self.links.0[*link].target.name) {
                    self.at(shard, |shell| shell.receive_frame(*link))?;
                }
            }
            Action::ReceiveReply(link) => {
                let (shard, id) = (self.links.0[*link].source, self.links.0[*link].id);
                self.at(shard, |shell| shell.receive_reply(id))?;
            }
            Action::Source(shard, id, what) => {
                let mut links = self.links.0.iter();
                let is_live = links.any(|one| one.is_of_source(*shard, *id) && !one.is_dead());
                self.budget.breaks -= u8::from(*what == Do::Connect && is_live);
                self.budget.pauses -= u8::from(*what == Do::PauseLimit);
                self.at(*shard, |shell| shell.act(scenario, *id, *what))?;
            }
            Action::Cancel(shard, id) => {
                self.budget.cancels = self.budget.cancels.saturating_sub(1);
                self.at(*shard, |shell| shell.cancel(*id))?;
            }
            Action::Trim(shard) => self.at(*shard, |shell| shell.trim()),
            Action::Start { source, target, ranges } => self.start(*source, *target, ranges),
            Action::Round(coordinator) => {
                self.budget.rounds -= 1;
                self.round(scenario, *coordinator);
            }
            Action::Commit(coordinator) => self.commit(*coordinator),
            Action::TakeOver => {
                self.budget.takeovers -= 1;
                self.take_over(scenario);
            }
            Action::NextMembership => self.membership += 1,
            Action::LoseVolume(shard) => {
                self.budget.volume_losses -= 1;
                let mut lost = self.replace_volume(scenario, *shard);
                lost.index = self.shards.len();
                self.shards.push(Hashed::new(lost));
            }
            Action::AcceptLoss(shard) => {
                self.accepted.insert(self.shards[*shard].decisions.shard().clone());
            }
            Action::Return(shard) => {
                self.budget.returns -= 1;
                self.at(*shard, |shell| shell.restart())?;
            }
            Action::Remove(shard) => {
                self.budget.removals -= 1;
                last_out(&self.replace_volume(scenario, *shard).decisions)?;
            }
        }
        Ok(())
    }

    /// Delivers a request and, if it is accepted, sends its follow-up request.
    pub(crate) fn deliver(&mut self, request: &Request) -> CheckResult {
        let Some(shard) = self.by_name(&request.to.name) else { return Ok(()) };
        self.at(shard, |shell| shell.handle_request(request))?;
        if let Change::Receive { id, .. } = &request.change
            && let Some(next) = &request.and_then
            && self.shards[shard].decisions.handoffs().contains_key(id)
        {
            self.add_request(Request::clone(next));
        }
        Ok(())
    }

    fn execute(&mut self, client: usize, shard: usize, point: Point, operation: Operation) {
        let (found, depends) = self.at(shard, |shell| {
            if operation != Operation::Read {
                let written = shell.shard.write(point, operation == Operation::Write);
                return (Some(written), written.version);
            }
            let found = shell.shard.store.records.get(&name(point));
            let is_durable = shell.shard.disk.records.get(&name(point)) == found;
            (found.copied(), if is_durable { 0 } else { shell.shard.clock })
        });
        let depends = if planted::is(Bug::AckBeforeFsync) { 0 } else { depends };
        let in_flight = InFlight { shard, point, operation, found, depends };
        if let Some(histories) = &mut self.histories {
            histories.invoked(&self.clients[client], &in_flight);
        }
        self.clients[client].left -= 1;
        self.clients[client].in_flight = Some(in_flight);
        self.acknowledge(shard);
    }

    /// Stops a shard's process. Writes that survive take effect, even if unacknowledged.
    pub(crate) fn stop(&mut self, scenario: &Scenario, index: usize, loses_power: bool) {
        let mut shard = ShardModel::clone(&self.shards[index]);
        shard.crash(loses_power);
        self.links.close_all(index, shard.decisions.shard());
        self.shards[index] = Hashed::new(shard);
        for client in 0..self.clients.len() {
            let lost = self.clients[client].take_lost(index, scenario.n_clients);
            if let Some(lost) = lost.filter(|_| !loses_power) {
                self.record_write(lost.point, lost.found);
            }
        }
    }

    /// Stops a shard and gives it an empty volume. Returns the state on the old volume.
    fn replace_volume(&mut self, scenario: &Scenario, index: usize) -> ShardModel {
        self.stop(scenario, index, true);
        self.n_volumes += 1;
        let decisions = Decisions::new(CLUSTER, shard_id(index, self.n_volumes));
        let mut empty = ShardModel::new(index, decisions);
        (empty.up, empty.admitted) = (false, false);
        let old = std::mem::replace(&mut self.shards[index], Hashed::new(empty));
        ShardModel::clone(&old)
    }

    fn start(&mut self, source: usize, target: usize, ranges: &RangeSet) {
        self.budget.handoffs -= 1;
        let highest = self.shards.iter().map(|shard| shard.decisions.highest_epoch()).max();
        let epoch = 1 + highest.unwrap_or(0).max(self.document.epoch);
        let id = self.next_handoff_id();
        let term = self.document.term;
        let shard_id = |shard: usize| self.shards[shard].decisions.shard().clone();
        let (source, target) = (shard_id(source), shard_id(target));
        let terms =
            |peer: &Shard| HandoffTerms { peer: peer.clone(), ranges: ranges.clone(), epoch };
        let receive = Change::Receive { id, terms: terms(&source) };
        let give = Change::Give { id, terms: terms(&target) };
        self.add_request(Request::new(term, (target, receive)));
        self.add_request(Request::new(term, (source, give)));
    }
}
