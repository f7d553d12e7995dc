//! Shell. Keeps the key counts and the list of large keys up to date, for the owned ranges.
//!
//! A write does not read the record that it replaces, so it cannot maintain a count. The store
//! instead counts the writes to each slice of the ring, and this task rescans the slices that have
//! changed. In a large shard, the writes pay for those scans, and the counts are stored. While it
//! lacks the budget to keep up, it estimates the rest.

mod budget;
mod contents;
mod persistence;
mod slices;
mod slots;
mod tally;
#[cfg(test)]
mod tests;
mod trend;

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use commands::collection::Head;
use resp::redis::DATABASES;
use ring::{PageRange, RangeSet};
use shard_api::view::Stored;
use shard_api::{CollectionSize, LargeKey, MAX_PROFILE_WAIT, Profile};
use shell::clock::thread_time;
use shell::drain::DrainToken;
use store::{
    Flushes, HybridClock, LazyRecord, Load, OWNER_PAGE, ReadMode, RecordKey, Store, StoreError,
    Task,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use crate::executor::{ControlRequest, ControlSender};
use crate::metrics::Metrics;
use budget::{Credit, load_of};
use persistence::Persistence;
use slices::{Recount, Slices, Step};

/// Pause between rounds.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// Pause between rounds while a request waits for the counts.
const HURRIED_ROUND_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of requests that the task holds. Further ones wait for their turn.
pub(crate) const MAX_SIZE_REQUESTS: usize = 16;
/// A round starts no step after this much time, which also bounds the delay of a shutdown.
const MAX_ROUND_TIME: Duration = Duration::from_millis(400);
/// A step ends after this many records, or after this many bytes of records.
const MAX_STEP_RECORDS: usize = 1_024;
const MAX_STEP_BYTES: usize = 1 << 20;
/// A first count is finite, and the statistics are wrong without it. It may therefore read this
/// many times as fast as other housekeeping.
const FIRST_COUNT_SPEED: u64 = 4;
/// About what an entry of a table takes besides its key and value, including its filter bits.
const ENTRY_OVERHEAD_BYTES: usize = 6;

/// Asks for the parts of a [`Profile`] that describe the stored data.
pub(crate) struct SizeRequest {
    /// Whether to wait until the latest writes have been counted, unless the shard is busy.
    pub(crate) is_fresh: bool,
    pub(crate) reply: oneshot::Sender<Profile>,
}

/// A request, and when the task received it.
type Waiting = (SizeRequest, Instant);

/// The inputs and outputs of the counting task.
pub(crate) struct Counting {
    pub(crate) store: Store,
    pub(crate) clock: HybridClock,
    pub(crate) owned: watch::Receiver<RangeSet>,
    pub(crate) requests: ControlSender,
    pub(crate) size_requests: mpsc::Receiver<SizeRequest>,
    pub(crate) metrics: Arc<Metrics>,
    /// Receives the number of keys with a TTL after writes. It is `None` while that may be far from
    /// the number in the whole store: before the first count, and while ranges are moving.
    pub(crate) n_expiring: watch::Sender<Option<u64>>,
}

impl Counting {
    /// Counts in rounds until the drain signal.
    pub(crate) async fn run(mut self, drain: DrainToken) {
        let mut counter = Counter::new(self.store.clone());
        let mut published = None;
        let (mut last_round, mut n_commands) = (Instant::now(), 0);
        let mut waiting: Vec<Waiting> = Vec::new();
        let stored = Stored { is_uncounted: true, ..Stored::default() };
        let _ = self.requests.send(ControlRequest::Stored { stored, large_keys: Vec::new() });
        let mut has_counted = false;
        // Count as soon as the ranges are known, so that a failover does not show an empty shard.
        tokio::select! {
            _ = self.owned.changed() => self.owned.mark_changed(),
            Some(request) = self.size_requests.recv() => waiting.push((request, Instant::now())),
            () = drain.signaled() => return,
        }
        loop {
            let previous_round = mem::replace(&mut last_round, Instant::now());
            let elapsed = previous_round.elapsed();
            let n_earlier = mem::replace(&mut n_commands, self.metrics.total_commands());
            let has_moved = self.owned.has_changed().unwrap_or(false);
            let round = Round {
                elapsed,
                n_commands: n_commands - n_earlier,
                owned: has_moved.then(|| self.owned.borrow_and_update().clone()),
                now_ms: self.clock.expiry_now(),
            };
            if has_moved
                || counter.has_work()
                || waiting.iter().any(|(request, _)| request.is_fresh)
            {
                let token = drain.clone();
                let work = move || (counter.count(&round, || token.is_draining()), counter);
                let Ok((mut report, returned)) = shell::blocking::run(work).await else { return };
                counter = returned;
                let is_complete = counter.slices.is_complete();
                report.stored.is_uncounted = !has_counted && !is_complete;
                has_counted |= is_complete && counter.slices.ring_share() > 0.0;
                self.publish(report, &mut published);
            } else {
                counter.credit.refill(elapsed);
            }
            counter.answer(&mut waiting, previous_round);
            let pause = if waiting.is_empty() { ROUND_PAUSE } else { HURRIED_ROUND_PAUSE };
            tokio::select! {
                biased;
                () = drain.signaled() => return,
                Some(request) = self.size_requests.recv(), if waiting.len() < MAX_SIZE_REQUESTS => {
                    if request.is_fresh {
                        counter.slices.end_delays();
                    }
                    waiting.push((request, Instant::now()));
                }
                () = sleep(pause) => {}
            }
        }
    }

    fn publish(&self, report: Report, published: &mut Option<(Stored, Vec<LargeKey>)>) {
        let Report { stored, large_keys, is_partial } = report;
        let databases = stored.databases.values();
        self.metrics.set_stored(databases.clone().map(|(keys, _)| keys).sum(), stored.bytes);
        let n_expiring = databases.map(|(_, expiring)| expiring).sum();
        self.n_expiring.send_replace((!is_partial).then_some(n_expiring));
        let current = Some((stored.clone(), large_keys.clone()));
        if *published != current {
            *published = current;
            let _ = self.requests.send(ControlRequest::Stored { stored, large_keys });
        }
    }
}

/// What has happened since the previous round.
#[derive(Debug)]
struct Round {
    elapsed: Duration,
    n_commands: u64,
    /// The owned ranges, if they have changed.
    owned: Option<RangeSet>,
    /// The time against which TTLs are checked.
    now_ms: u64,
}

#[derive(Debug)]
struct Report {
    stored: Stored,
    large_keys: Vec<LargeKey>,
    /// Whether some owned ranges are uncounted, or other ranges are being received or trimmed.
    is_partial: bool,
}

/// The blocking part of the task.
struct Counter {
    store: Store,
    slices: Slices,
    credit: Credit,
    persistence: Persistence,
    /// The flushes as of the last round.
    flushes: Flushes,
    /// When the pacer's rate of reads allows the next step.
    paused_until: Instant,
    /// The store's total writes and removals at the start of the last round.
    n_writes: u64,
    n_removals: u64,
    /// Whether the last report holds until the next write or change of ownership.
    is_settled: bool,
    /// The load during the last round.
    load: Load,
}

impl Counter {
    fn new(store: Store) -> Self {
        Self {
            store,
            slices: Slices::default(),
            credit: Credit::default(),
            persistence: Persistence::default(),
            flushes: Flushes::default(),
            paused_until: Instant::now(),
            n_writes: 0,
            n_removals: 0,
            is_settled: true,
            load: Load::Quiet,
        }
    }

    /// Answers the requests that have nothing more to wait for. The load of the last round is that
    /// since `previous_round`, so it says nothing to a request that arrived later.
    fn answer(&self, waiting: &mut Vec<Waiting>, previous_round: Instant) {
        let is_busy = self.load == Load::Busy;
        let is_due = |(request, since): &mut Waiting| {
            !request.is_fresh
                || !self.slices.has_due_slices()
                || !(self.credit.is_positive() || self.scans_for_free())
                || is_busy && *since <= previous_round
                || since.elapsed() >= MAX_PROFILE_WAIT
        };
        for (request, _) in waiting.extract_if(.., is_due) {
            let compression = self.store.table_statistics().compression();
            let _ = request.reply.send(Profile {
                ring_share: self.slices.ring_share(),
                bytes: self.slices.bytes_by_slot(),
                stored: Some(self.slices.stored_bytes_by_slot(compression)),
                is_counted: self.slices.is_complete(),
                ..Profile::default()
            });
        }
    }

    /// Whether scans need no credit. A small shard keeps exact counts whatever that costs.
    fn scans_for_free(&self) -> bool {
        !self.slices.is_complete() || self.slices.size().is_small()
    }

    fn has_work(&self) -> bool {
        !self.is_settled
            || self.persistence.is_outdated()
            || self.store.write_counts().total() != self.n_writes
    }

    /// Counts outdated slices for as long as the pacer allows, or until `should_stop` is true.
    fn count(&mut self, round: &Round, should_stop: impl FnMut() -> bool) -> Report {
        if let Some(owned) = &round.owned {
            if !owned.is_empty()
                && let Some(credit) = self.persistence.restore(&self.store, &mut self.slices)
            {
                self.credit = credit;
            }
            self.slices.set_owned(owned);
        }
        let flushes = self.store.flushes().unwrap_or_default();
        for (scope, ranges) in flushes.subtract(&self.flushes).scopes() {
            self.slices.forget_flushed(scope, &ranges);
        }
        self.flushes = flushes;
        let writes = self.store.write_counts();
        let n_earlier = mem::replace(&mut self.n_writes, writes.total());
        let n_writes = self.n_writes - n_earlier;
        let n_owned_writes = self.slices.begin_round(|slice| writes.of(slice));
        self.load = load_of(round.elapsed, round.n_commands.max(n_writes));
        self.credit.refill(round.elapsed);
        let n_earlier = mem::replace(&mut self.n_removals, writes.removals());
        let n_removals = n_owned_writes.min(self.n_removals - n_earlier);
        self.credit.earn(n_owned_writes, n_removals, self.slices.size());
        self.scan_slices(round.now_ms, should_stop);

        let (stored, large_keys) = self.slices.end_round();
        let is_moving = n_owned_writes < n_writes;
        if self.slices.has_new_large_keys() {
            self.credit.resume();
        }
        let needs_writes = self.credit.is_exhausted() && !self.scans_for_free();
        self.is_settled = (self.slices.is_exact() || needs_writes) && !is_moving;
        self.credit.limit_to(self.slices.uncounted(), self.slices.size());
        self.persistence.save(
            &self.store,
            &mut self.slices,
            self.credit,
            round.elapsed,
            n_owned_writes,
        );
        Report { stored, large_keys, is_partial: is_moving || !self.slices.is_complete() }
    }

    fn scan_slices(&mut self, now_ms: u64, mut should_stop: impl FnMut() -> bool) {
        let is_first_count = !self.slices.is_complete();
        let is_free = self.scans_for_free();
        let task = if is_first_count { Task::FirstCount } else { Task::Recount };
        let started = Instant::now();
        let mut charged = thread_time();
        let mut unpaid_time = || {
            let before = mem::replace(&mut charged, thread_time());
            charged.saturating_sub(before)
        };
        while self.store.pacer().pause_under(self.load, task, unpaid_time()).is_zero()
            && (is_free || self.credit.is_positive())
            && started.elapsed() < MAX_ROUND_TIME
            && Instant::now() >= self.paused_until
            && !should_stop()
            && let Some(mut recount) = self.slices.next_recount()
        {
            let before = recount.contents.size;
            let step = scan(&self.store, &mut recount, now_ms);
            let n_bytes = recount.contents.size.n_bytes - before.n_bytes;
            if !is_free {
                self.credit.spend(n_bytes);
            }
            let charged_bytes = if is_first_count { n_bytes / FIRST_COUNT_SPEED } else { n_bytes };
            let pause = self.store.pacer().pause_after_read(charged_bytes);
            // If every pause ended the round, any other reader would take nearly all of the budget.
            match started.elapsed() + pause < MAX_ROUND_TIME {
                true => shell::blocking::sleep(pause),
                false => self.paused_until = Instant::now() + pause,
            }
            let step = step.unwrap_or_else(|error| {
                error.log_or_exit("cannot count keys");
                Step::Failed
            });
            self.slices.end_step(recount, step);
        }
    }
}

/// Runs one step of a count. A record that expires later is counted again when it is swept.
fn scan(store: &Store, recount: &mut Recount, now_ms: u64) -> Result<Step, StoreError> {
    let after = recount.after.take();
    let mut n_bytes = 0;
    let describe = |key: &RecordKey, pages: PageRange| describe_collection(store, key, pages);
    let entries = recount.ranges.iter().flat_map(|range| store.scan_lazy(range, after.as_ref()));
    let flushes = store.flushes()?;
    for (n_records, entry) in (1..).zip(entries) {
        let (key, record) = entry?;
        let header = record.header();
        let value_bytes = header.as_ref().map_or(0, |header| header.value_bytes);
        n_bytes += key.key().len() + value_bytes;
        recount.contents.size.add_record(key.as_bytes().len() + record.scanned_bytes());
        match header {
            Ok(header) if header.is_live(now_ms) => {
                let stored_bytes = match flushes.hides(&key, header.version) {
                    true => 0,
                    false => stored_bytes(&key, &record, header.expiry_ms.is_some()),
                };
                if let Some((range, number)) = key.as_page() {
                    if number == OWNER_PAGE {
                        recount.contents.end_collection(&describe);
                        recount.contents.begin_collection(range, record.into_owner());
                    }
                    recount.contents.add_page(range, number, header.value_bytes as u64);
                    recount.contents.add_size(key.point(), header.value_bytes as u64, stored_bytes);
                } else if let Some(database) = key.database().filter(|it| *it < DATABASES) {
                    let bytes = (key.key().len() + header.value_bytes) as u64;
                    recount.contents.add(&key, database, header.expiry_ms.is_some(), bytes);
                    recount.contents.add_size(key.point(), bytes, stored_bytes);
                }
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(point = %key.point(), %error, "found a corrupt record"),
        }
        if n_records >= MAX_STEP_RECORDS || n_bytes >= MAX_STEP_BYTES {
            recount.after = Some(key);
            return Ok(Step::Paused);
        }
    }
    recount.contents.end_collection(&describe);
    Ok(Step::Finished)
}

/// Estimates what a record takes in uncompressed blocks. A TTL stores its key again, in the index.
fn stored_bytes(key: &RecordKey, record: &LazyRecord, has_ttl: bool) -> u64 {
    let entry_bytes = key.as_bytes().len() + ENTRY_OVERHEAD_BYTES;
    ((1 + usize::from(has_ttl)) * entry_bytes + record.stored_bytes()) as u64
}

/// The store reports a failed read itself, so here it only leaves the key unlisted.
fn describe_collection(store: &Store, key: &RecordKey, pages: PageRange) -> Option<CollectionSize> {
    let kind = store.header(key, ReadMode::Blocking).ok()?.filter(|it| it.kind.is_tree())?.kind;
    let value = store.get(key).ok()??.value?;
    let head = Head::decode(&value).ok().filter(|it| it.pages(key) == Some(pages))?;
    Some(CollectionSize { kind: kind.name().to_owned(), length: head.n_elements(kind) })
}
