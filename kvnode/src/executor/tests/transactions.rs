//! Pure. Tests a shard's part in transactions across shards.

mod ballots;
mod databases;
mod exclusion;
mod marked;
mod persistence;
mod steps;
mod units;
mod waiters;

use ::transactions::{
    Extent, Fetched, Grant, Lock, LockMode, LockOptions, Origins, Outcome, Priority, PubSubCommand,
    Request, Response, Ticket, TransactionId, Write,
};
use commands::Change;
use router_protocol::RangeRefusal;
use router_protocol::wakeup::Wakeup;

use super::*;

/// A slot in which the tests have no keys.
const ELSEWHERE: Point = Point::MIN;

fn shard() -> Fixture {
    Fixture::new()
}

fn key(name: &str) -> RecordKey {
    RecordKey::of(serving().key_hash(0), name.as_bytes())
}

fn slot(name: &str) -> Point {
    key(name).point().slot().start()
}

fn put(name: &str, value: &'static str) -> (RecordKey, Write) {
    (key(name), Write::Put { value: value.into(), expiry_ms: None, change: Change::Content })
}

/// All attempts have the same priority, so the lower ID wins.
pub(super) fn lock_of(keys: impl IntoIterator<Item = RecordKey>) -> Lock {
    Lock {
        ticket: None,
        priority: Priority { started_micros: 0, nonce: 0 },
        mode: LockMode::Exclusive,
        keys: keys.into_iter().map(|key| (key, Extent::Whole)).collect(),
        watched: Vec::new(),
        pages: Vec::new(),
        queries: Vec::new(),
        max_bytes: 1 << 30,
        options: LockOptions::default(),
    }
}

fn soft_lock(name: &str) -> Lock {
    Lock { mode: LockMode::Soft, ..lock_of([key(name)]) }
}

fn prepare(ticket: Ticket, writes: Vec<(RecordKey, Write)>) -> Request {
    let growth = if writes.is_empty() { Growth::None } else { Growth::Data };
    Request::Prepare { ticket, home: ELSEWHERE, writes, growth }
}

fn commit(ticket: Ticket, write: (RecordKey, Write), slots: &[Point]) -> Request {
    Request::Commit {
        ticket,
        home: write.0.point().slot().start(),
        writes: vec![write],
        growth: Growth::Data,
        slots: slots.to_vec(),
        messages: Vec::new(),
        origins: Origins::default(),
    }
}

fn finish(name: &str) -> Request {
    Request::Finish {
        outcome: Outcome::Committed,
        slots: vec![slot(name)],
        origins: Origins::default(),
    }
}

fn command_of(id: u64, request: &Request) -> Command {
    Command::from_frame(&request.encode(TransactionId(id), ring::ClusterVersion::NEWEST)).unwrap()
}

impl Fixture {
    fn run_step(&mut self, id: u64, request: &Request) -> CommandOutcome {
        let command = command_of(id, request);
        self.executor.execute(&mut self.router, &command, Prefetch::NotStarted, ServerInfo::default)
    }

    fn step(&mut self, id: u64, request: &Request) -> Response {
        match reply_of(self.run_step(id, request)).0 {
            Reply::Bulk(payload) => Response::decode(&payload).unwrap(),
            other => panic!("not a response: {other:?}"),
        }
    }

    #[track_caller]
    pub(super) fn expect_step_error(&mut self, id: u64, request: &Request, start: &str) {
        let reply = show(&reply_of(self.run_step(id, request)).0);
        assert!(reply.starts_with(start), "{reply}");
    }

    pub(super) fn grant(&mut self, id: u64, lock: Lock) -> Grant {
        match self.step(id, &Request::Lock(lock)) {
            Response::Granted(grant) | Response::Awaited { grant, .. } => grant,
            other => panic!("not a grant: {other:?}"),
        }
    }

    fn lock_key(&mut self, id: u64, name: &str) -> Ticket {
        self.grant(id, lock_of([key(name)])).ticket
    }

    /// Releases the locks of an attempt, and returns whether it still had them.
    fn confirms(&mut self, id: u64, ticket: Ticket) -> bool {
        self.step(id, &prepare(ticket, Vec::new())) == Response::Done
    }

    fn store_intent(&mut self, id: u64, writes: Vec<(RecordKey, Write)>) {
        let keys = writes.iter().map(|(key, _)| key.clone()).filter(|key| key.as_page().is_none());
        let ticket = self.grant(id, lock_of(keys)).ticket;
        assert_eq!(self.step(id, &prepare(ticket, writes)), Response::Done);
    }

    fn store_decision(&mut self, id: u64, name: &str) {
        let ticket = self.lock_key(id, name);
        assert_eq!(self.step(id, &commit(ticket, put(name, "new"), &[ELSEWHERE])), Response::Done);
    }

    fn meets_lock(&mut self, line: &str) -> bool {
        matches!(self.run(line), CommandOutcome::Hold(Hold::RangeTable(_)))
    }

    fn wakeups(&mut self) -> Vec<Wakeup> {
        // At time 0, nothing has expired, however slowly the test runs.
        self.executor.state.poll_locks(Duration::ZERO).map(|(_, wakeup)| wakeup).collect()
    }
}
