//! Pure. A router's task for one attempt: it takes the locks, and then drives a real `Commit`.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use commands::{Change, Growth};
use planted::Bug;
use transactions::{
    Commit, CommitOutcome, Extent, Failure, Fetched, Lock, LockMode, LockOptions, POLL_INTERVAL,
    Part, Priority, Request, Response, Ticket, TransactionId, Write,
};

use super::history::{Cell, Cells, History, Operation};
use super::shard::{N_SLOTS, millis, record_key, slot_number};

pub(super) type Reply = Result<Response, Failure<()>>;
/// The shard of each slot.
pub(super) type Owners = [usize; N_SLOTS];
type Round = Vec<(usize, Request)>;

/// What a client has asked for.
pub(super) struct Transaction {
    pub(super) priority: Priority,
    pub(super) mode: LockMode,
    pub(super) keys: Vec<usize>,
    /// The keys after the first so many become known only once those are locked.
    pub(super) n_declared: usize,
    pub(super) written: Vec<usize>,
    pub(super) expiry_ms: Option<u64>,
}

#[derive(Default)]
pub(super) struct Task {
    pub(super) id: u64,
    /// Present until the outcome.
    pub(super) transaction: Option<Transaction>,
    /// The transaction, if it needs another attempt.
    pub(super) retry: Option<Transaction>,
    /// One for each request of the current round.
    pub(super) replies: Vec<Option<Reply>>,
    /// When a queued attempt asks again.
    pub(super) poll_at: Duration,
    commit: Option<Commit<usize, ()>>,
    /// The keys that the current round requests from each shard.
    requested: BTreeMap<usize, Vec<usize>>,
    asked: BTreeSet<usize>,
    held: BTreeMap<usize, (Ticket, Vec<usize>)>,
    reads: Cells,
}

impl Task {
    pub(super) fn attempt(id: u64, transaction: Transaction) -> Self {
        Self { id, transaction: Some(transaction), ..Self::default() }
    }

    pub(super) fn recovery(id: TransactionId, commit: Commit<usize, ()>) -> Self {
        Self { id: id.0, commit: Some(commit), ..Self::default() }
    }

    /// Returns the next round, or `None` while the task waits. An empty round is the end.
    pub(super) fn poll(
        &mut self,
        owners: Owners,
        history: &mut History,
        now: Duration,
    ) -> Option<Round> {
        if self.replies.iter().any(Option::is_none) {
            return None;
        }
        let replies: Vec<Reply> = self.replies.drain(..).flatten().collect();
        match &mut self.commit {
            _ if replies.is_empty() => {}
            Some(commit) => commit.advance(replies),
            None => self.absorb(replies, history),
        }
        if self.commit.is_none() {
            if now < self.poll_at {
                return None;
            }
            self.poll_at = now + POLL_INTERVAL;
            if let Some(locks) = self.locks(owners) {
                return Some(locks);
            }
            self.commit = self.start_commit(history, millis(now));
        }
        if let Some(outcome) = self.commit.as_mut()?.take_outcome() {
            self.conclude(&outcome, history);
        }
        Some(self.commit.as_mut()?.requests(|slot| owners[slot_number(slot)]))
    }

    /// Requests the missing locks, if there are any, and renews the others.
    fn locks(&mut self, owners: Owners) -> Option<Round> {
        let transaction = self.transaction.as_ref()?;
        let is_missing = |key: &usize| !self.reads.contains_key(key);
        let rounds = [&transaction.keys[..transaction.n_declared], &transaction.keys];
        let n_rounds = if planted::is(Bug::CommitWithMisses) { 1 } else { 2 };
        let keys = rounds.into_iter().take(n_rounds).find(|keys| keys.iter().any(is_missing))?;
        self.requested = self.held.keys().map(|shard| (*shard, Vec::new())).collect();
        for key in keys.iter().copied().filter(is_missing) {
            self.requested.entry(owners[key % N_SLOTS]).or_default().push(key);
        }
        self.asked.extend(self.requested.keys());
        let requests = self.requested.iter().map(|(shard, keys)| {
            let lock = Lock {
                ticket: self.held.get(shard).map(|(ticket, _)| *ticket),
                priority: transaction.priority,
                mode: transaction.mode,
                keys: keys.iter().map(|key| (record_key(*key), Extent::Whole)).collect(),
                watched: Vec::new(),
                pages: Vec::new(),
                queries: Vec::new(),
                max_bytes: usize::MAX,
                options: LockOptions::default(),
            };
            (*shard, Request::Lock(lock))
        });
        Some(requests.collect())
    }

    fn absorb(&mut self, replies: Vec<Reply>, history: &mut History) {
        if replies.iter().all(|reply| matches!(reply, Ok(Response::Granted(_)))) {
            self.poll_at = Duration::ZERO;
        }
        for ((shard, keys), reply) in mem::take(&mut self.requested).into_iter().zip(replies) {
            match reply {
                Ok(Response::Granted(grant)) => {
                    let cells = grant.records.into_iter().map(|record| {
                        let Fetched::Whole(entry) = record else { return None };
                        Some(Cell { writer: entry.version, expiry_ms: entry.expiry_ms })
                    });
                    self.held.entry(shard).or_insert((grant.ticket, Vec::new())).1.extend(&keys);
                    self.reads.extend(keys.into_iter().zip(cells));
                }
                Ok(Response::Queued(_)) => history.reached.extend(["a queued attempt"]),
                _ => {
                    self.commit = Some(Commit::abort(self.asked.iter().copied().collect()));
                    self.retry = self.transaction.take();
                    return;
                }
            }
        }
    }

    fn start_commit(&self, history: &mut History, now_ms: u64) -> Option<Commit<usize, ()>> {
        let Transaction { keys, written, expiry_ms, .. } = self.transaction.as_ref()?;
        let cell = Cell { writer: self.id, expiry_ms: *expiry_ms };
        history.operations.push(Operation {
            id: self.id,
            at_ms: now_ms,
            reads: keys.iter().map(|key| (*key, self.reads.get(key).copied().flatten())).collect(),
            writes: written.iter().map(|key| (*key, Some(cell))).collect(),
        });
        let value = self.id.to_be_bytes().to_vec().into();
        let put = Write::Put { value, expiry_ms: *expiry_ms, change: Change::Content };
        let parts = self.held.iter().map(|(shard, (ticket, keys))| {
            let keys = keys.iter().filter(|key| written.contains(key));
            let writes: Vec<_> = keys.map(|key| (record_key(*key), put.clone())).collect();
            let growth = if writes.is_empty() { Growth::None } else { Growth::Data };
            Part { shard: *shard, ticket: *ticket, writes, growth }
        });
        Some(Commit::new(parts.collect(), Vec::new()))
    }

    fn conclude(&mut self, outcome: &CommitOutcome<()>, history: &mut History) {
        history.reached.insert(match outcome {
            CommitOutcome::Committed => "a commit",
            CommitOutcome::Conflict => "a conflict",
            CommitOutcome::Failed(()) => "a failed step",
            CommitOutcome::Unknown => "an unknown outcome",
        });
        let transaction = self.transaction.take();
        match outcome {
            CommitOutcome::Committed => history.acknowledged.extend([self.id]),
            CommitOutcome::Conflict | CommitOutcome::Failed(()) => {
                history.aborted.insert(self.id);
                self.retry = transaction;
            }
            CommitOutcome::Unknown => {}
        }
    }
}
