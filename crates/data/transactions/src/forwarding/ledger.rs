//! Pure. A nominee's record of the runs that other workers have sent to it.
//!
//! A run starts only if nothing is known about its number. That knowledge is dropped in two ways,
//! and a late call is ignored after both: its number is below its origin's floor, or its stamp is
//! older than the record of its origin.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use invariant::invariant;
use planted::Bug;
use ring::Point;

use super::{
    Action, Answer, Call, Executed, LEASE, Progress, Receipt, Receipts, Run, Status, UnitShare,
};
use crate::nominations::{Nomination, WorkerId};

/// How long a silent origin is remembered, with the replies that it has not acknowledged.
pub const RETENTION: Duration = Duration::from_secs(30);
/// The most that the replies to one run may take. Its origin runs a larger one itself.
pub const MAX_REPLY_BYTES: usize = 4 << 20;
/// The memory of a record, apart from its requests and replies.
const RECORD_BYTES: usize = 512;

/// Identifies a run in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunId {
    /// The worker of its client.
    pub origin: WorkerId,
    /// See [`Call::number`].
    pub number: u64,
}

/// What a nominee must do about a call.
#[derive(Debug, PartialEq, Eq)]
pub enum Reaction {
    /// Nothing.
    Ignore,
    /// Send this answer.
    Answer(Answer),
    /// [Accept](RunLedger::accept) or [refuse](RunLedger::refuse) this new run.
    Start(Run),
}

#[derive(Debug)]
struct Origin {
    known_since: Duration,
    heard_at: Duration,
    floor: u64,
}

#[derive(Debug)]
struct Record {
    via: Point,
    /// `None` once the run has been withdrawn.
    lease_ends_at: Option<Duration>,
    n_unfinished: usize,
    /// The final status, which is incomplete while requests are unfinished.
    result: Status,
    nominations: Vec<Nomination>,
    request_bytes: usize,
    reply_bytes: usize,
    receipts: Option<Receipts>,
}

impl Record {
    const fn n_bytes(&self) -> usize {
        RECORD_BYTES + self.request_bytes + self.reply_bytes
    }

    fn answer(&self, number: u64, now: Duration) -> Answer {
        let status = if self.n_unfinished > 0 { Status::Running } else { self.result.clone() };
        Answer { number, stamp: Some(now), status, nominations: self.nominations.clone() }
    }
}

/// The runs of all origins. A [`Duration`] is a time on the nominee's monotonic clock.
#[derive(Debug, Default)]
pub struct RunLedger {
    origins: BTreeMap<WorkerId, Origin>,
    records: BTreeMap<RunId, Record>,
    n_bytes: usize,
}

impl RunLedger {
    /// The memory of the unfinished requests and the unacknowledged replies.
    pub const fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    /// The points through which the unfinished runs are to be answered.
    pub fn unfinished(&self) -> impl Iterator<Item = Point> {
        self.records.values().filter(|record| record.n_unfinished > 0).map(|record| record.via)
    }

    /// Handles a call.
    pub fn receive(&mut self, from: WorkerId, call: Call, now: Duration) -> Reaction {
        let Call { number, floor, stamp, via, action } = call;
        let id = |number| RunId { origin: from, number };
        let new = Origin { known_since: now, heard_at: now, floor };
        let origin = self.origins.entry(from).or_insert(new);
        origin.heard_at = now;
        origin.floor = origin.floor.max(floor);
        for (_, record) in self.records.extract_if(id(0)..id(origin.floor), |_, _| true) {
            self.n_bytes -= record.n_bytes();
        }
        let empty = Record {
            via,
            lease_ends_at: Some(Duration::ZERO),
            n_unfinished: 0,
            result: Status::Done(Vec::new()),
            nominations: Vec::new(),
            request_bytes: 0,
            reply_bytes: 0,
            receipts: None,
        };
        let is_new = !self.records.contains_key(&id(number));
        let is_forgotten = action == Action::Query && planted::is(Bug::QueryLeavesNoRecord);
        if action == Action::Ping || is_new && is_forgotten {
            return Reaction::Answer(empty.answer(number, now));
        }
        if number < origin.floor || !(origin.known_since..=now).contains(&stamp) {
            return Reaction::Ignore;
        }
        self.n_bytes += usize::from(is_new) * RECORD_BYTES;
        let record = self.records.entry(id(number)).or_insert(empty);
        record.via = via;
        let lease = record.lease_ends_at.filter(|_| action != Action::Withdraw);
        record.lease_ends_at = lease.map(|ends_at| ends_at.max(stamp + LEASE));
        match action {
            Action::Start(run) if is_new => {
                record.receipts = run.receipts;
                Reaction::Start(run)
            }
            _ => Reaction::Answer(record.answer(number, now)),
        }
    }

    /// Records that the requests of a new run, which take `n_bytes`, have been queued.
    pub fn accept(
        &mut self,
        id: RunId,
        n_requests: usize,
        n_bytes: usize,
        nominations: Vec<Nomination>,
    ) {
        if let Some(record) = self.records.get_mut(&id) {
            invariant!(
                record.n_unfinished == 0 && record.n_bytes() == RECORD_BYTES,
                "a run starts at most once"
            );
            record.n_unfinished = n_requests;
            record.request_bytes = n_bytes;
            record.nominations = nominations;
            self.n_bytes += n_bytes;
        }
    }

    /// Ends a new run with a status that has no replies, and returns its answer.
    pub fn refuse(&mut self, id: RunId, status: Status, now: Duration) -> Option<Answer> {
        let record = self.records.get_mut(&id)?;
        record.result = status;
        Some(record.answer(id.number, now))
    }

    /// Whether requests of a run may begin to commit, if their replies take `reply_bytes`.
    pub fn may_commit(&self, id: RunId, reply_bytes: usize, now: Duration) -> bool {
        let is_valid = |ends_at| now < ends_at || planted::is(Bug::ForwardedLeaseNeverEnds);
        self.records.get(&id).is_some_and(|record| {
            record.lease_ends_at.is_some_and(is_valid)
                && record.reply_bytes + reply_bytes <= MAX_REPLY_BYTES
        })
    }

    /// Where the origin of a run would look for its receipts, if it wants any.
    pub fn receipts_of(&self, id: RunId) -> Option<Receipts> {
        self.records.get(&id)?.receipts
    }

    /// The receipt for the next requests of a run. They have these `replies`, or are in a `unit`.
    pub fn receipt(
        &self,
        id: RunId,
        replies: impl IntoIterator<Item = Bytes>,
        unit: Option<UnitShare>,
    ) -> Option<Receipt> {
        let record = self.records.get(&id)?;
        let (Status::Done(earlier), receipts) = (&record.result, record.receipts?) else {
            return None;
        };
        let replies = earlier.iter().map(|it| it.reply.clone()).chain(replies).collect();
        Some(receipts.receipt(id.number, earlier.len(), &Progress { replies, unit }))
    }

    /// Keeps the remaining requests of a run from committing.
    pub fn withdraw(&mut self, id: RunId) {
        self.records.entry(id).and_modify(|record| record.lease_ends_at = None);
    }

    /// Ends the next request of a run. One without a result has had no effect, and the same must
    /// hold for those after it. After the last one, returns the answer and its [`Call::via`].
    pub fn complete(
        &mut self,
        id: RunId,
        executed: Option<Executed>,
        now: Duration,
    ) -> Option<(Point, Answer)> {
        let record = self.records.get_mut(&id)?;
        record.n_unfinished = record.n_unfinished.checked_sub(1)?;
        if let (Status::Done(results), Some(executed)) = (&mut record.result, executed) {
            record.reply_bytes += executed.reply.len();
            self.n_bytes += executed.reply.len();
            results.push(executed);
        }
        if record.n_unfinished > 0 {
            return None;
        }
        self.n_bytes -= std::mem::take(&mut record.request_bytes);
        Some((record.via, record.answer(id.number, now)))
    }

    /// Forgets the origins that have been silent for the [`RETENTION`].
    pub fn expire(&mut self, now: Duration) {
        invariant!(
            self.records.values().map(Record::n_bytes).sum::<usize>() == self.n_bytes,
            "each run is charged once"
        );
        invariant!(
            self.records.keys().all(|id| {
                self.origins.get(&id.origin).is_some_and(|origin| origin.floor <= id.number)
            }),
            "a run is remembered only while its origin may ask about it"
        );
        for (origin, _) in self.origins.extract_if(.., |_, it| it.heard_at + RETENTION <= now) {
            let all = RunId { origin, number: 0 }..=RunId { origin, number: u64::MAX };
            for (_, record) in self.records.extract_if(all, |_, _| true) {
                self.n_bytes -= record.n_bytes();
            }
        }
    }
}
