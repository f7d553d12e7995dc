//! Shell. One attempt at a batch, up to its commit: locks and fetches keys in rounds, and rehearses
//! the requests after each.

mod modes;
mod scan;
mod threads;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commands::Growth;
use futures_util::future::try_join_all;
use ring::{Point, RingRange};
use runner::{Budget, Exchange, Finished, Needs, Progress, Rehearsal, Responses, Verdict};
use store::RecordKey;
use tokio::time::{Instant, sleep, timeout};
use transactions::{
    Extent, Failure, Fetched, Grant, Lock, LockOptions, MAX_ITEMS, Part, Priority, RENEW_INTERVAL,
    Request, Response, Ticket, TransactionId, write_bytes,
};

use super::Transactions;
use super::cause::Cause;
use super::commit::Commit;
use super::job::Job;
use super::link::{Answer, Fault, StepKind};
use super::memory::{self, Reservation};
use super::routes::{Peer, Routes, empty_lock};
use super::scheduler::{Batch, HolderId, PATIENCE};
use crate::error_replies::{MORE_MEMORY, error_reply};
use crate::routing::table::ShardIndex;
use modes::{Modes, yield_key};
pub(super) use modes::{options, yields_to_nominees};

/// The size of a record in a response, apart from its value.
const ITEM_BYTES: usize = 64;
/// The room for a page of unknown size. Most are smaller.
const PAGE_BYTES: usize = 1_280;
/// The memory for a declared key in all the structures of an attempt.
const KEY_BYTES: usize = 512;
/// A large rehearsal is expensive to repeat, so it waits longer for a shard.
const PATIENCE_PER_MIB: Duration = Duration::from_millis(100);
/// After this many failures, a batch no longer starts over unless it must.
const MAX_YIELDS: u32 = 4;
/// An attempt may go on fetching for this many times the limit on a script's CPU time.
const MAX_TIME_FACTOR: u32 = 24;

/// Why an attempt has ended without any effect.
#[derive(Debug)]
pub(super) enum AbortReason {
    /// All requests can try again.
    Retry(Cause),
    /// The requests with these ascending indexes must wait for a key. Without a cause, another
    /// batch of this worker has it, or another worker is its nominee.
    Blocked { key: RecordKey, cause: Option<Cause>, requests: Vec<usize> },
    /// The batch needs this many bytes, which are not free.
    Memory(usize),
    /// A request takes long, and would delay unrelated ones.
    Slow,
    /// The tentative requests with these ascending indexes have found something to write.
    Writes(Vec<usize>),
    /// A request is no longer wanted.
    Obsolete,
    /// Some request would always get this error reply.
    Error(Bytes),
}

impl From<Fault> for AbortReason {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Transient(cause, _) => Self::Retry(cause),
            Fault::Permanent(error) => Self::Error(error),
        }
    }
}

/// An attempt's standing with one shard.
#[derive(Clone, Copy)]
enum Standing {
    Unasked,
    Locking,
    Locked(Ticket),
}

/// The requests of one round.
type Locks = BTreeMap<ShardIndex, Lock>;

pub(super) struct Attempt<'a> {
    pub(super) id: TransactionId,
    service: &'a Transactions,
    holder: HolderId,
    pub(super) batch: &'a Batch<Job>,
    priority: Priority,
    started: Instant,
    routes: Rc<Routes>,
    /// One for each of the routes' shards.
    standings: Vec<Cell<Standing>>,
    /// The sizes of the values that shards have left out of their responses.
    withheld: RefCell<HashMap<Bytes, usize>>,
    options: LockOptions,
    modes: RefCell<Modes>,
}

impl<'a> Attempt<'a> {
    pub(super) fn new(
        service: &'a Transactions,
        holder: HolderId,
        batch: &'a Batch<Job>,
        priority: Priority,
    ) -> Self {
        let routes = service.routes();
        Self {
            id: TransactionId(service.random()),
            service,
            holder,
            batch,
            priority,
            started: service.thread.now(),
            standings: vec![Cell::new(Standing::Unasked); routes.peers.len()],
            routes,
            withheld: RefCell::default(),
            options: options(service, batch),
            modes: RefCell::new(Modes::of(batch)),
        }
    }

    pub(super) fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.batch.entries.iter().map(|entry| &entry.job)
    }

    fn shards(&self) -> impl Iterator<Item = (ShardIndex, &Peer, Standing)> {
        let shards = (0..).zip(&self.routes.peers).zip(&self.standings);
        shards.map(|((index, peer), standing)| (index, peer, standing.get()))
    }

    fn tickets(&self) -> impl Iterator<Item = (ShardIndex, &Peer, Ticket)> {
        self.shards().filter_map(|(index, peer, standing)| match standing {
            Standing::Locked(ticket) => Some((index, peer, ticket)),
            Standing::Unasked | Standing::Locking => None,
        })
    }

    /// Whether starting over voluntarily cannot starve a request.
    pub(super) fn may_yield(&self) -> bool {
        may_yield(self.batch)
    }

    fn budget(&self) -> Budget {
        let thread = &self.service.thread;
        memory::budget(&thread.config, thread.max_value_bytes.get())
    }

    fn patience(&self) -> Duration {
        self.jobs().map(|job| job.patience).max().unwrap_or(PATIENCE)
    }

    /// A request that only renews the shard's ticket, or asks for one.
    fn new_lock(&self, shard: ShardIndex) -> Lock {
        let ticket = self.tickets().find(|(index, ..)| *index == shard).map(|(.., it)| it);
        Lock { ticket, options: self.options.clone(), ..empty_lock(self.priority, self.batch.mode) }
    }

    /// Renews the tickets, until dropped. The next step finds out if one has ended.
    pub(super) async fn renew(&self) -> Infallible {
        loop {
            sleep(RENEW_INTERVAL).await;
            for (index, peer, _) in self.tickets() {
                drop(peer.send(self.id, &Request::Lock(self.new_lock(index))));
            }
        }
    }

    /// The steps that release whatever the attempt has locked or queued for.
    pub(super) fn abort(&self) -> Commit {
        let asked = self.shards().filter(|(.., standing)| !matches!(standing, Standing::Unasked));
        Commit::abort(asked.map(|(_, peer, _)| Some(peer.clone())).collect())
    }

    /// Returns the requests' results, and the commit without which they do not count.
    pub(super) async fn rehearse(
        &self,
        memory: &mut Reservation,
    ) -> Result<(Vec<Verdict>, Commit), AbortReason> {
        let Transactions { thread, hints, .. } = self.service;
        let budget = self.budget();
        let requests = self.jobs().map(|job| Arc::clone(&job.request)).collect();
        let (mut rehearsal, mut needs) = Rehearsal::start(
            requests,
            budget,
            self.service.random(),
            thread.clock.unix_micros(),
            &hints.borrow(),
        );
        let max_keys = (thread.config.clients_bytes_max / 4 / KEY_BYTES).min(MAX_ITEMS);
        if needs.keys.len() > max_keys {
            let text = format!(
                "ERR transaction is over the limit of {max_keys} keys; split it, or {MORE_MEMORY}"
            );
            return Err(AbortReason::Error(error_reply(&text)));
        }
        loop {
            let responses =
                self.round(needs, rehearsal.n_bytes(), Some(&rehearsal), memory).await?;
            rehearsal.absorb(responses);
            let (advanced, progress) = self.advance(rehearsal, memory).await?;
            rehearsal = advanced;
            let Progress::Needs(more) = progress else { break };
            self.claim(&more, &rehearsal)?;
            needs = more;
        }
        if self.options.is_no_touch {
            Box::pin(self.touch(&rehearsal)).await?;
        }
        thread.counters.transactions.skews.add(usize::from(rehearsal.has_skewed_clocks()));
        if !rehearsal.commit_wait(thread.clock.monotonic()).is_zero() {
            Box::pin(self.wait_for_clocks(&mut rehearsal)).await?;
        }
        let rehearsal_bytes = rehearsal.n_bytes();
        let Finished { verdicts, writes, origins, messages, tracked } =
            rehearsal.finish(&mut hints.borrow_mut());
        self.record_writes(&writes);
        // The locks have yet to be confirmed, so no write can fall between the read and this.
        for (index, key) in tracked {
            self.batch.entries[index].job.track.iter().for_each(|track| track(key.key()));
        }
        let mut parts = BTreeMap::from_iter(self.tickets().map(|(index, peer, ticket)| {
            let shard = Some(peer.clone());
            (index, Part { shard, ticket, writes: Vec::new(), growth: Growth::None })
        }));
        for (key, write, growth) in writes {
            let part = self.routes.index(key.point()).and_then(|index| parts.get_mut(&index));
            let part = part.ok_or_else(internal_error)?;
            part.growth = part.growth.max(growth);
            part.writes.push((key, write));
        }
        let frame_bytes: usize = parts.values().flat_map(|it| &it.writes).map(write_bytes).sum();
        reserve(memory, rehearsal_bytes + frame_bytes)?;
        let message_key = self.jobs().find_map(|job| job.request.message_key());
        let home = message_key.and_then(|key| parts.remove(&self.routes.index(key.point())?));
        Ok((verdicts, Commit::with_home(home, parts.into_values().collect(), messages, origins)))
    }

    /// Gets what a rehearsal needs, which holds `held_bytes` of memory. It is `None` while it waits
    /// on another thread.
    async fn round(
        &self,
        mut needs: Needs,
        held_bytes: usize,
        rehearsal: Option<&Rehearsal>,
        memory: &mut Reservation,
    ) -> Result<Responses, AbortReason> {
        self.check_deadline()?;
        let budget = self.budget();
        let scans = std::mem::take(&mut needs.scans);
        let mut locks = self.divide(needs, rehearsal)?;
        let spare_bytes = (memory.free_bytes / 2).min(budget.max_fetched_bytes / 8);
        let n_bytes = held_bytes + self.size(&mut locks, spare_bytes);
        reserve(memory, n_bytes)?;
        // The locks come last, so that the request's time follows that of the listings.
        let scans = if scans.is_empty() {
            Vec::new()
        } else {
            Box::pin(self.scan_all(scans, n_bytes, memory)).await?
        };
        Ok(Responses { scans, ..self.lock(locks, held_bytes, rehearsal).await? })
    }

    fn check_deadline(&self) -> Result<(), AbortReason> {
        let thread = &self.service.thread;
        let limit = thread.config.script_time_max * MAX_TIME_FACTOR;
        if thread.now() <= self.started + limit {
            return Ok(());
        }
        Err(AbortReason::Error(error_reply(&format!(
            "ERR a transaction across shards may fetch keys for at most {} ms; nothing was \
             applied; do less at once, or raise --max-script-ms (node.maxScriptMilliseconds)",
            limit.as_millis()
        ))))
    }

    /// Waits until every shard has passed the time that the results reveal. Asking again usually
    /// shows that, and takes less time than a timer.
    async fn wait_for_clocks(&self, rehearsal: &mut Rehearsal) -> Result<(), AbortReason> {
        let locks = self.tickets().map(|(index, ..)| (index, self.new_lock(index))).collect();
        let responses = self.lock(locks, rehearsal.n_bytes(), Some(rehearsal)).await?;
        rehearsal.absorb(responses);
        if rehearsal.has_skewed_clocks() {
            // The requests have trusted a clock that is too far ahead.
            return Err(AbortReason::Retry(Cause::Conflicts));
        }
        let delay = rehearsal.commit_wait(self.service.thread.clock.monotonic());
        if !delay.is_zero() {
            sleep(delay).await;
        }
        Ok(())
    }

    /// Divides what a round needs among the shards.
    fn divide(&self, needs: Needs, rehearsal: Option<&Rehearsal>) -> Result<Locks, AbortReason> {
        let mut locks = Locks::new();
        let new_lock = |shard: &ShardIndex| self.new_lock(*shard);
        let owner = |key: &RecordKey| {
            self.routes.index(key.point()).ok_or_else(|| AbortReason::Blocked {
                key: key.clone(),
                cause: Some(self.routes.unowned(key.point())),
                requests: needing(rehearsal, |point| self.routes.index(point).is_none()),
            })
        };
        for (key, extent) in needs.keys {
            locks.entry(owner(&key)?).or_insert_with_key(new_lock).keys.push((key, extent));
        }
        for key in needs.watched {
            locks.entry(owner(&key)?).or_insert_with_key(new_lock).watched.push(key);
        }
        for key in needs.pages {
            locks.entry(owner(&key)?).or_insert_with_key(new_lock).pages.push(key);
        }
        let involved = locks.keys().copied().chain(self.tickets().map(|(index, ..)| index)).next();
        let any = involved.map_or_else(|| self.random_shard(), Ok)?;
        locks.entry(any).or_insert_with_key(new_lock).queries = needs.queries;
        locks.values_mut().for_each(|lock| self.mark_shared(lock));
        Ok(locks)
    }

    /// The shard that tells the time to a batch without keys. If it is down, a retry draws again.
    fn random_shard(&self) -> Result<ShardIndex, AbortReason> {
        let point = Point(u128::from(self.service.random()) << u64::BITS);
        self.routes.index(point).ok_or_else(|| AbortReason::Retry(self.routes.unowned(point)))
    }

    /// Limits the responses to what is expected, plus `spare_bytes`. Returns their total.
    fn size(&self, locks: &mut Locks, spare_bytes: usize) -> usize {
        let withheld = self.withheld.borrow();
        let known = |key: &RecordKey| withheld.get(key.as_bytes()).copied();
        let share = spare_bytes / locks.len().max(1);
        for lock in locks.values_mut() {
            let whole = lock.keys.iter().filter(|(_, extent)| *extent == Extent::Whole);
            let values = whole.filter_map(|(key, _)| known(key));
            let pages = lock.pages.iter().map(|page| known(page).unwrap_or(PAGE_BYTES));
            let n_items = keys_of(lock).count() + lock.queries.len();
            lock.max_bytes = share + n_items * ITEM_BYTES + values.chain(pages).sum::<usize>();
        }
        locks.values().map(|lock| lock.max_bytes).sum()
    }

    /// Sends a round's locks. It locks nothing if one of its shards is known to be unavailable.
    async fn lock(
        &self,
        locks: Locks,
        held_bytes: usize,
        rehearsal: Option<&Rehearsal>,
    ) -> Result<Responses, AbortReason> {
        let patience = self.patience() + PATIENCE_PER_MIB * (held_bytes >> 20) as u32;
        let now = self.service.thread.now();
        for (shard, lock) in &locks {
            let checked = self.routes.peers[*shard as usize].check(patience, now);
            checked.map_err(|cause| self.blame(*shard, lock, cause.into(), rehearsal))?;
        }
        let asking = locks.iter().map(|(shard, lock)| self.ask(*shard, lock, rehearsal));
        let Ok(grants) = timeout(patience, try_join_all(asking)).await else {
            let late = self.shards().find(|(.., standing)| matches!(standing, Standing::Locking));
            let (shard, peer, _) = late.ok_or_else(internal_error)?;
            let (cause, range) = peer.delay_of(self.id);
            if cause == Cause::Locked {
                self.service.record_conflict(keys_in(&locks[&shard], range));
            }
            let fault = Fault::Transient(cause, range);
            return Err(self.blame(shard, &locks[&shard], fault, rehearsal));
        };
        let mut responses = Responses::default();
        for (lock, (grant, interval)) in locks.into_values().zip(grants?) {
            let keys = lock.keys.iter().map(|(key, _)| key).zip(&grant.records);
            for (key, record) in keys.chain(lock.pages.iter().zip(&grant.pages)) {
                if let Fetched::Header(header) = record {
                    self.withheld.borrow_mut().insert(key.as_bytes().clone(), header.value_bytes);
                }
            }
            responses.exchanges.push(Exchange { lock, grant, interval });
        }
        Ok(responses)
    }

    async fn ask(
        &self,
        shard: ShardIndex,
        lock: &Lock,
        rehearsal: Option<&Rehearsal>,
    ) -> Result<(Grant, Range<Duration>), AbortReason> {
        let clock = &self.service.thread.clock;
        let sent_at = clock.monotonic();
        let standing = &self.standings[shard as usize];
        standing.set(Standing::Locking);
        let link = &self.routes.peers[shard as usize].locks;
        let yields = rehearsal.is_some() && self.yields_to_nominees();
        let kind = if yields { StepKind::YieldingLock } else { StepKind::Other };
        let Answer { result, contended, nominations } =
            link.send(self.id, lock.encode(self.id, link.version()), kind).await;
        self.service.learn(&nominations);
        if let Some(point) = contended {
            self.service.record_conflict(keys_of(lock).filter(|key| key.point() == point));
        }
        let is_foreign = |point| self.service.directory.borrow().is_foreign(point);
        match result {
            Ok(Response::Granted(grant)) => {
                standing.set(Standing::Locked(grant.ticket));
                Ok((grant, sent_at..clock.monotonic()))
            }
            Ok(Response::Queued(_))
                if let Some(key) = keys_of(lock).find(|key| is_foreign(key.point())) =>
            {
                Err(yield_key(key, rehearsal))
            }
            Ok(_) => Err(AbortReason::Retry(Cause::Conflicts)),
            Err(Failure::Refused(fault) | Failure::Unknown(fault)) => {
                Err(self.blame(shard, lock, fault, rehearsal))
            }
        }
    }

    /// Finds the requests that a shard's fault concerns.
    fn blame(
        &self,
        shard: ShardIndex,
        lock: &Lock,
        fault: Fault,
        rehearsal: Option<&Rehearsal>,
    ) -> AbortReason {
        let Fault::Transient(cause, range) = fault else { return fault.into() };
        let requests = needing(rehearsal, |point| {
            range.contains(point) && self.routes.index(point) == Some(shard)
        });
        match keys_in(lock, range).next().filter(|_| !requests.is_empty()) {
            Some(key) => AbortReason::Blocked { key: key.clone(), cause: Some(cause), requests },
            None => AbortReason::Retry(cause),
        }
    }
}

fn may_yield(batch: &Batch<Job>) -> bool {
    batch.entries.iter().all(|entry| entry.job.n_failures < MAX_YIELDS)
}

/// See [`Rehearsal::needing`]. On another thread, a rehearsal waits only for its first request.
fn needing(rehearsal: Option<&Rehearsal>, matches: impl Fn(Point) -> bool) -> Vec<usize> {
    rehearsal.map_or_else(|| vec![0], |rehearsal| rehearsal.needing(matches))
}

fn keys_of(lock: &Lock) -> impl Iterator<Item = &RecordKey> {
    lock.keys.iter().map(|(key, _)| key).chain(&lock.watched).chain(&lock.pages)
}

fn keys_in(lock: &Lock, range: RingRange) -> impl Iterator<Item = &RecordKey> {
    keys_of(lock).filter(move |key| range.contains(key.point()))
}

fn reserve(memory: &mut Reservation, n_bytes: usize) -> Result<(), AbortReason> {
    if memory.try_grow(n_bytes) { Ok(()) } else { Err(AbortReason::Memory(n_bytes)) }
}

fn internal_error() -> AbortReason {
    let text = "ERR the router has failed to run the transaction; nothing was applied; report this";
    AbortReason::Error(error_reply(text))
}
