//! Pure. The model's transition function.

use handoff::invariants::last_out;
use handoff::{Decisions, Server, Terms};
use planted::Bug;
use ring::{Point, RangeSet};
use shard_api::Change;

use crate::action::{Action, SourceAction as Do};
use crate::clients::Doing;
use crate::judge;
use crate::network::Request;
use crate::node::{Node, name};
use crate::scenario::{CLUSTER, Operation, Scenario, server};
use crate::shell::Outcome;
use crate::world::{Printed, World};

impl World {
    /// Returns the state after `action`, or `None` if the action changes nothing.
    pub(crate) fn after(&self, scenario: &Scenario, action: &Action) -> Option<Self> {
        let mut next = self.clone();
        let outcome = next.act(scenario, action);
        next.links.forget_read(scenario.stale);
        let verdict = outcome.and_then(|()| judge::check_step(scenario, self, &next));
        next.violation = verdict.err();
        (next.violation.is_some() || !next.is_same(self)).then_some(next)
    }

    fn act(&mut self, scenario: &Scenario, action: &Action) -> Outcome {
        match action {
            Action::Execute { client, node, point, operation } => {
                self.execute(*client, *node, *point, *operation);
            }
            Action::Sync(node) => self.at(*node, |shell| shell.node.sync()),
            Action::Crash { node, loses_power } => {
                self.left.power_losses -= u8::from(*loses_power);
                self.left.kills -= u8::from(!loses_power);
                self.stop(scenario, *node, *loses_power);
            }
            Action::Restart(node) => self.at(*node, |shell| shell.restart())?,
            Action::ReadRing(node) => self.at(*node, |shell| shell.read_ring()),
            Action::Deliver(index) => {
                let request = self.requests[*index].clone();
                self.deliver(&request)?;
            }
            Action::Take(link) => {
                if let Some(node) = self.by_name(&self.links.0[*link].target.name) {
                    self.at(node, |shell| shell.take(*link))?;
                }
            }
            Action::Hear(link) => {
                let (node, id) = (self.links.0[*link].source, self.links.0[*link].id);
                self.at(node, |shell| shell.hear(id))?;
            }
            Action::Source(node, id, what) => {
                let mut links = self.links.0.iter();
                let is_live = links.any(|one| one.is_of_source(*node, *id) && !one.is_dead());
                self.left.breaks -= u8::from(*what == Do::Connect && is_live);
                self.left.pauses -= u8::from(*what == Do::PauseLimit);
                self.at(*node, |shell| shell.act(scenario, *id, *what))?;
            }
            Action::Cancel(node, id) => {
                self.left.cancels = self.left.cancels.saturating_sub(1);
                self.at(*node, |shell| shell.cancel(*id))?;
            }
            Action::Trim(node) => self.at(*node, |shell| shell.trim()),
            Action::Start { source, target, ranges } => self.start(*source, *target, ranges),
            Action::Round(coordinator) => {
                self.left.rounds -= 1;
                self.round(scenario, *coordinator);
            }
            Action::Commit(coordinator) => self.commit(*coordinator),
            Action::TakeOver => {
                self.left.takeovers -= 1;
                self.take_over(scenario);
            }
            Action::Wish => self.wish += 1,
            Action::LoseVolume(node) => {
                self.left.volume_losses -= 1;
                let mut lost = self.replace_volume(scenario, *node);
                lost.index = self.nodes.len();
                self.nodes.push(Printed::new(lost));
            }
            Action::AcceptLoss(node) => {
                self.accepted.insert(self.nodes[*node].decisions.server().clone());
            }
            Action::Return(node) => {
                self.left.returns -= 1;
                self.at(*node, |shell| shell.restart())?;
            }
            Action::Remove(node) => {
                self.left.removals -= 1;
                last_out(&self.replace_volume(scenario, *node).decisions)?;
            }
        }
        Ok(())
    }

    /// Delivers a request and, if it is accepted, sends its follow-up request.
    pub(crate) fn deliver(&mut self, request: &Request) -> Outcome {
        let Some(node) = self.by_name(&request.to.name) else { return Ok(()) };
        self.at(node, |shell| shell.ask(request))?;
        if let Change::Receive { id, .. } = &request.change
            && let Some(next) = &request.and_then
            && self.nodes[node].decisions.handoffs().contains_key(id)
        {
            self.add_request(Request::clone(next));
        }
        Ok(())
    }

    fn execute(&mut self, client: usize, node: usize, point: Point, operation: Operation) {
        let (found, depends) = self.at(node, |shell| {
            if operation != Operation::Read {
                let written = shell.node.write(point, operation == Operation::Write);
                return (Some(written), written.version);
            }
            let found = shell.node.store.records.get(&name(point));
            let is_durable = shell.node.disk.records.get(&name(point)) == found;
            (found.copied(), if is_durable { 0 } else { shell.node.clock })
        });
        let depends = if planted::is(Bug::AckBeforeFsync) { 0 } else { depends };
        let doing = Doing { node, point, operation, found, depends };
        if let Some(histories) = &mut self.histories {
            histories.invoked(&self.clients[client], &doing);
        }
        self.clients[client].left -= 1;
        self.clients[client].doing = Some(doing);
        self.acknowledge(node);
    }

    /// Stops a shard's process. Writes that survive take effect, even if unacknowledged.
    pub(crate) fn stop(&mut self, scenario: &Scenario, index: usize, loses_power: bool) {
        let mut node = Node::clone(&self.nodes[index]);
        node.crash(loses_power);
        self.links.close_all(index, node.decisions.server());
        self.nodes[index] = Printed::new(node);
        for client in 0..self.clients.len() {
            let lost = self.clients[client].lost(index, scenario.n_clients);
            if let Some(lost) = lost.filter(|_| !loses_power) {
                self.note(lost.point, lost.found);
            }
        }
    }

    /// Stops a shard and gives it an empty volume. Returns the state on the old volume.
    fn replace_volume(&mut self, scenario: &Scenario, index: usize) -> Node {
        self.stop(scenario, index, true);
        self.n_volumes += 1;
        let decisions = Decisions::new(CLUSTER, server(index, self.n_volumes));
        let mut empty = Node::new(index, decisions);
        (empty.up, empty.admitted) = (false, false);
        let old = std::mem::replace(&mut self.nodes[index], Printed::new(empty));
        Node::clone(&old)
    }

    fn start(&mut self, source: usize, target: usize, ranges: &RangeSet) {
        self.left.handoffs -= 1;
        let highest = self.nodes.iter().map(|node| node.decisions.highest_epoch()).max();
        let epoch = 1 + highest.unwrap_or(0).max(self.document.epoch);
        let id = self.draw();
        let term = self.document.term;
        let server = |node: usize| self.nodes[node].decisions.server().clone();
        let (source, target) = (server(source), server(target));
        let terms = |peer: &Server| Terms { peer: peer.clone(), ranges: ranges.clone(), epoch };
        let receive = Change::Receive { id, terms: terms(&source) };
        let give = Change::Give { id, terms: terms(&target) };
        self.add_request(Request::new(term, (target, receive)));
        self.add_request(Request::new(term, (source, give)));
    }
}
