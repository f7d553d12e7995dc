//! Pure. A router with one worker. As an origin, it forwards runs of one request. As a nominee, it
//! keeps a real `RunLedger`. Nominations are only hints, so any request may go to any router.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use planted::Bug;
use ring::Point;
use transactions::WorkerId;
use transactions::forwarding::{
    Action, Answer, Call, Executed, MAX_SILENCE, Reaction, Run, RunId, RunLedger, Status,
};

use super::history::History;
use super::task::Transaction;

pub(super) const QUERY_INTERVAL: Duration = Duration::from_millis(250);

/// A message between two routers.
#[derive(Clone)]
pub(super) struct Letter {
    from: WorkerId,
    pub(super) to: WorkerId,
    content: Content,
}

#[derive(Clone)]
enum Content {
    /// The transaction stands for the commands of the run.
    Call(Call, Box<Transaction>),
    Answer(Answer),
}

/// A request whose origin waits for the nominee.
struct Forward {
    transaction: Transaction,
    nominee: WorkerId,
    stamp: Duration,
    /// The next call, and when it is due.
    action: Action,
    call_at: Duration,
    heard_at: Duration,
}

pub(super) struct Router {
    pub(super) id: WorkerId,
    pub(super) is_frozen: bool,
    pub(super) inbox: Vec<Letter>,
    pub(super) outbox: Vec<Letter>,
    /// The requests that need an attempt on this router.
    pub(super) queue: Vec<Transaction>,
    ledger: RunLedger,
    last_number: u64,
    forwards: BTreeMap<u64, Forward>,
}

impl Router {
    pub(super) fn new(id: u64) -> Self {
        Self {
            id: WorkerId(id),
            is_frozen: false,
            inbox: Vec::new(),
            outbox: Vec::new(),
            queue: Vec::new(),
            ledger: RunLedger::default(),
            last_number: 0,
            forwards: BTreeMap::new(),
        }
    }

    /// The requests that are queued here, or wait for another router.
    pub(super) fn requests(&self) -> impl Iterator<Item = &Transaction> {
        self.forwards.values().map(|forward| &forward.transaction).chain(&self.queue)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests().next().is_none() && self.ledger.unfinished().next().is_none()
    }

    /// Asks the nominee for a stamp, and then sends it the request.
    pub(super) fn forward(&mut self, transaction: Transaction, nominee: WorkerId, now: Duration) {
        let stamp = Duration::ZERO;
        let action = Action::Ping;
        self.open(Forward { transaction, nominee, stamp, action, call_at: now, heard_at: now });
    }

    fn open(&mut self, forward: Forward) {
        self.last_number += 1;
        self.forwards.insert(self.last_number, forward);
    }

    /// Asks for the oldest run to be handed back.
    pub(super) fn withdraw(&mut self, now: Duration) {
        if let Some(forward) = self.forwards.values_mut().find(|it| it.action == Action::Query) {
            forward.action = Action::Withdraw;
            forward.call_at = now;
        }
    }

    pub(super) fn may_commit(&self, transaction: &Transaction, now: Duration) -> bool {
        transaction.run.is_none_or(|run| self.ledger.may_commit(run, 0, now))
    }

    /// Ends another router's run. Without a reply, that router runs the request itself.
    pub(super) fn complete(&mut self, run: RunId, reply: Option<Bytes>, now: Duration) {
        let executed = reply.map(|reply| Executed { reply, cost: Duration::ZERO });
        if let Some((_, answer)) = self.ledger.complete(run, executed, now) {
            self.answer(run.origin, answer);
        }
    }

    fn answer(&mut self, to: WorkerId, answer: Answer) {
        self.outbox.push(Letter { from: self.id, to, content: Content::Answer(answer) });
    }

    /// Handles the letters and the timers. Returns the requests whose next attempt starts now.
    pub(super) fn poll(&mut self, history: &mut History, now: Duration) -> Vec<Transaction> {
        if self.is_frozen {
            // A router does not count its own stalls as the silence of others.
            self.forwards.values_mut().for_each(|forward| forward.heard_at = now);
            return Vec::new();
        }
        self.ledger.expire(now);
        for Letter { from, content, .. } in mem::take(&mut self.inbox) {
            match content {
                Content::Call(call, transaction) => self.on_call(from, call, *transaction, now),
                Content::Answer(answer) => self.on_answer(answer, history, now),
            }
        }
        self.give_up(history, now);
        self.send_calls(now);
        let (wanted, obsolete): (Vec<_>, Vec<_>) =
            mem::take(&mut self.queue).into_iter().partition(|it| self.may_commit(it, now));
        for run in obsolete.iter().filter_map(|transaction| transaction.run) {
            history.reached.insert("a run without a lease");
            self.complete(run, None, now);
        }
        wanted
    }

    fn on_call(&mut self, origin: WorkerId, call: Call, transaction: Transaction, now: Duration) {
        let run = RunId { origin, number: call.number };
        match self.ledger.receive(origin, call, now) {
            Reaction::Ignore => {}
            Reaction::Answer(answer) => self.answer(origin, answer),
            Reaction::Start(_) => {
                self.ledger.accept(run, 1, 0, Vec::new());
                self.queue.push(Transaction { run: Some(run), ..transaction });
            }
        }
    }

    fn on_answer(&mut self, answer: Answer, history: &mut History, now: Duration) {
        let Some(mut forward) = self.forwards.remove(&answer.number) else { return };
        forward.stamp = forward.stamp.max(answer.stamp.unwrap_or_default());
        forward.heard_at = now;
        match answer.status {
            Status::Running => self.forwards.extend([(answer.number, forward)]),
            _ if forward.action == Action::Ping => {
                let action = Action::Start(Run::default());
                self.open(Forward { action, call_at: now, ..forward });
            }
            Status::Done(replies) if !replies.is_empty() => {
                history.reached.insert("a forwarded reply");
            }
            Status::Done(_) | Status::MissingScript => {
                history.reached.insert("a returned request");
                self.queue.push(forward.transaction);
            }
        }
    }

    /// Stops waiting for silent nominees. A write that one may have received is not repeated.
    fn give_up(&mut self, history: &mut History, now: Duration) {
        for (_, forward) in self.forwards.extract_if(.., |_, it| it.heard_at + MAX_SILENCE <= now) {
            let Forward { transaction, action, .. } = forward;
            let is_harmless = action == Action::Ping || transaction.written.is_empty();
            if is_harmless || planted::is(Bug::RetryForwardedWrites) {
                self.queue.push(transaction);
            } else {
                history.reached.insert("a silent nominee");
                history.given_up.insert(transaction.request, history.operations.len());
            }
        }
    }

    fn send_calls(&mut self, now: Duration) {
        let mut floors = BTreeMap::new();
        for (&number, forward) in &mut self.forwards {
            let floor = *floors.entry(forward.nominee).or_insert(number);
            if now < forward.call_at {
                continue;
            }
            forward.call_at = now + QUERY_INTERVAL;
            let action = forward.action.clone();
            if let Action::Start(_) = action {
                forward.action = Action::Query;
            }
            let call = Call { number, floor, stamp: forward.stamp, via: Point(0), action };
            let content = Content::Call(call, Box::new(forward.transaction.clone()));
            self.outbox.push(Letter { from: self.id, to: forward.nominee, content });
        }
    }
}
