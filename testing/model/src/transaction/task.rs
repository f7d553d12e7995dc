//! Pure. A router's task for one attempt: it takes the locks, and then drives a real `Commit`.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use commands::{Change, Growth};
use planted::Bug;
use transactions::forwarding::RunId;
use transactions::{
    Commit, CommitOutcome, Extent, Failure, Fetched, Lock, LockMode, LockOptions, Origins,
    POLL_INTERVAL, Part, Priority, Request, Response, Ticket, TransactionId, Write,
};

use super::history::{Cell, Cells, History, Operation};
use super::shard::{N_SLOTS, millis, point, record_key, slot_number};

pub(super) type Reply = Result<Response, Failure<()>>;
/// The shard of each slot.
pub(super) type Owners = [usize; N_SLOTS];
type Round = Vec<(usize, Request)>;

/// Expiry ends a shared lock, so a transaction that has failed this often shares none.
const MAX_SHARED_FAILURES: u32 = 6;

/// What a client has asked for.
#[derive(Clone)]
pub(super) struct Transaction {
    /// The same in all attempts, on all routers.
    pub(super) request: u64,
    /// Set on the router to which it was forwarded.
    pub(super) run: Option<RunId>,
    pub(super) n_failures: u32,
    /// The keys that an exclusive attempt locks as shared, until it turns out to write them.
    pub(super) shared: Vec<usize>,
    pub(super) priority: Priority,
    pub(super) mode: LockMode,
    pub(super) keys: Vec<usize>,
    /// The keys after the first so many become known only once those are locked.
    pub(super) n_declared: usize,
    pub(super) written: Vec<usize>,
    pub(super) expiry_ms: Option<u64>,
}

impl Transaction {
    /// Chooses the locks for the attempt after a failed one.
    pub(super) fn escalated(mut self) -> Self {
        self.n_failures += 1;
        self.mode = self.mode.max(LockMode::Shared);
        if self.n_failures >= MAX_SHARED_FAILURES || planted::is(Bug::ReadsRetryExclusively) {
            self.mode = LockMode::Exclusive;
            self.shared.clear();
        }
        self
    }
}

#[derive(Default)]
pub(super) struct Task {
    pub(super) id: u64,
    pub(super) router: usize,
    /// Present until the outcome.
    pub(super) transaction: Option<Transaction>,
    /// The transaction, if it needs another attempt.
    pub(super) retry: Option<Transaction>,
    /// The run of a forwarded transaction, once that has a reply.
    pub(super) finished_run: Option<RunId>,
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
    upgraded: BTreeSet<usize>,
}

impl Task {
    pub(super) fn attempt(id: u64, router: usize, transaction: Transaction) -> Self {
        Self { id, router, transaction: Some(transaction), ..Self::default() }
    }

    pub(super) fn recovery(id: TransactionId, router: usize, commit: Commit<usize, ()>) -> Self {
        Self { id: id.0, router, commit: Some(commit), ..Self::default() }
    }

    /// Returns the next round, or `None` while the task waits. An empty round is the end.
    pub(super) fn poll(
        &mut self,
        owners: Owners,
        may_commit: impl Fn(&Transaction) -> bool,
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
            if self.transaction.as_ref().is_some_and(may_commit) {
                self.commit = self.start_commit(history, millis(now));
            } else {
                self.abort();
            }
        }
        if let Some(outcome) = self.commit.as_mut()?.take_outcome() {
            self.conclude(&outcome, history);
        }
        Some(self.commit.as_mut()?.requests(|slot| owners[slot_number(slot)]))
    }

    /// The keys of the next round: the declared ones, the others, and then those to upgrade.
    fn missing_keys(&self, transaction: &Transaction) -> Option<Vec<usize>> {
        let is_missing = |key: &usize| !self.reads.contains_key(key);
        let rounds = [&transaction.keys[..transaction.n_declared], &transaction.keys];
        let n_rounds = if planted::is(Bug::CommitWithMisses) { 1 } else { 2 };
        let fetches = rounds.map(|keys| Vec::from_iter(keys.iter().copied().filter(is_missing)));
        let upgrades = transaction.written.iter().copied().filter(|key| {
            transaction.shared.contains(key) && !is_missing(key) && !self.upgraded.contains(key)
        });
        fetches.into_iter().take(n_rounds).chain([upgrades.collect()]).find(|keys| !keys.is_empty())
    }

    /// Requests the missing locks, if there are any, and renews the others.
    fn locks(&mut self, owners: Owners) -> Option<Round> {
        let transaction = self.transaction.as_ref()?;
        let keys = self.missing_keys(transaction)?;
        let shared = transaction.shared.iter().filter(|key| !self.reads.contains_key(key));
        let mut shared = Vec::from_iter(shared.copied().map(point));
        shared.sort_unstable();
        self.requested = self.held.keys().map(|shard| (*shard, Vec::new())).collect();
        for key in keys {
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
                options: LockOptions { shared: shared.clone(), ..LockOptions::default() },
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
                Ok(Response::Granted(_)) if keys.iter().any(|key| self.reads.contains_key(key)) => {
                    history.reached.insert("an upgrade");
                    self.upgraded.extend(keys);
                }
                Ok(Response::Granted(grant)) => {
                    let cells = grant.records.into_iter().map(|record| {
                        let Fetched::Whole(entry) = record else { return None };
                        Some(Cell { writer: entry.version, expiry_ms: entry.expiry_ms })
                    });
                    self.held.entry(shard).or_insert((grant.ticket, Vec::new())).1.extend(&keys);
                    self.reads.extend(keys.into_iter().zip(cells));
                }
                Ok(Response::Queued(_)) => history.reached.extend(["a queued attempt"]),
                _ => return self.abort(),
            }
        }
    }

    fn abort(&mut self) {
        self.commit = Some(Commit::abort(self.asked.iter().copied().collect()));
        self.retry = self.transaction.take();
    }

    fn start_commit(&self, history: &mut History, now_ms: u64) -> Option<Commit<usize, ()>> {
        let Transaction { request, mode, keys, written, expiry_ms, .. } =
            self.transaction.as_ref()?;
        history.reached.extend((*mode == LockMode::Shared).then_some("a shared retry"));
        let cell = Cell { writer: self.id, expiry_ms: *expiry_ms };
        history.operations.push(Operation {
            id: self.id,
            request: *request,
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
        Some(Commit::new(parts.collect(), Vec::new(), Origins::default()))
    }

    fn conclude(&mut self, outcome: &CommitOutcome<()>, history: &mut History) {
        history.reached.insert(match outcome {
            CommitOutcome::Committed => "a commit",
            CommitOutcome::Conflict | CommitOutcome::Fenced => "a conflict",
            CommitOutcome::Failed(()) => "a failed step",
            CommitOutcome::Unknown => "an unknown outcome",
        });
        match outcome {
            CommitOutcome::Committed => history.acknowledged.extend([self.id]),
            CommitOutcome::Conflict | CommitOutcome::Fenced | CommitOutcome::Failed(()) => {
                history.aborted.insert(self.id);
                self.retry = self.transaction.take();
            }
            CommitOutcome::Unknown => {}
        }
        self.finished_run = self.transaction.take().and_then(|transaction| transaction.run);
    }
}
