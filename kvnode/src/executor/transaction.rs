//! Shell. The keyspace that one command sees. It reads and writes through the store's writer,
//! assigns versions from the clock, and copies writes to the handoffs that capture them.
//!
//! A plain command checks everything before its first write, so it writes directly. A script or a
//! MULTI block can hit a limit halfway, so its writes are staged until it commits.
//!
//! Either can therefore be abandoned at a record that is not in memory, and run again later.

mod keyspace;
pub(super) mod missing_keys;
pub(super) mod paged_keys;
mod part;
pub(super) mod provisional_ttls;
pub(super) mod reads;
pub(super) mod remote;
pub(super) mod spill;
pub(super) mod watched_streams;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commands::{Change, CommandError, Growth, Keyspace, ResolveKey, Value};
use handoff::{HandoffId, Version};
use planted::Bug;
use resp::commands::{Id, Kind};
use resp::redis::{KeyEvent, Message, Reply};
use ring::{Point, RangeSet};
use router_protocol::{MARKER_DATABASE, MARKER_PREFIX, RequestContext};
use runner::{Call, DISK_FULL, Limits, Supervisor, TimeLimit, too_many_writes};
use shard_api::view::Lookups;
use shell::clock::since_boot;
use shell::rng::SplitMix64;
use store::{
    BatchNo, BlockingLimit, HybridClock, Op, Record, RecordKey, TRANSACTION_EXPIRY_MS, Writer,
};
use transactions::Origins;

use super::messaging::broker::Broker;
use super::messaging::journal::Journal;
use super::messaging::trackers::Trackers;
use super::messaging::waiters::Waiters;
use super::range_table::Stats;
use super::{CaptureQueue, CapturedWrite};
use crate::eviction::Evictor;
use missing_keys::MissingKeys;
use paged_keys::PagedKeys;
use provisional_ttls::ProvisionalTtls;
use reads::RecordRead;
use watched_streams::WatchedStreams;

/// The time limit is checked each time about this many bytes have been loaded.
const BYTES_PER_TIME_CHECK: usize = 64 << 10;
/// Bytes charged per lookup towards the next time check, in addition to the value.
const LOOKUP_BYTES: usize = 256;

/// A handoff's subscription to all writes in its ranges.
#[derive(Debug)]
pub(super) struct Capture {
    pub(super) id: HandoffId,
    pub(super) ranges: RangeSet,
    pub(super) queue: Arc<CaptureQueue>,
    /// Whether the ranges are about to freeze, and so must get no more votes.
    pub(super) declines_parts: bool,
}

/// A shard's records, and the state that is updated along with them.
pub(super) struct ShardData {
    pub(super) writer: Writer,
    pub(super) clock: HybridClock,
    pub(super) provisional_ttls: ProvisionalTtls,
    pub(super) missing: MissingKeys,
    pub(super) watched_streams: WatchedStreams,
    pub(super) paged_keys: PagedKeys,
    /// See [`Keyspace::max_buffer_bytes`].
    pub(super) max_buffer_bytes: usize,
    pub(super) stats: Stats,
    pub(super) evictor: Evictor,
    pub(super) broker: Broker,
    pub(super) journal: Journal,
    pub(super) waiters: Waiters,
    pub(super) trackers: Trackers,
    pub(super) supervisor: Arc<Supervisor>,
    /// Whether this process has written a record, other than for a handoff.
    pub(super) has_written: bool,
    /// The written keys whose soft locks have yet to be revoked. `None` if no key has such a lock.
    pub(super) written_points: Option<Vec<Point>>,
    /// When the first of the keys expires that were looked up since this was set to `u64::MAX`.
    pub(super) earliest_expiry_ms: u64,
    /// The generator behind commands such as SPOP.
    pub(super) random: SplitMix64,
}

impl ShardData {
    /// Sends a message once `batch` is released, and with it the message's entry in the journal.
    pub(super) fn publish(&mut self, batch: BatchNo, message: &Message) {
        let number =
            self.journal.append(&mut self.writer, message, || self.broker.is_wanted(message));
        self.broker.publish(batch.max(self.journal.batch()), message, number, since_boot);
    }

    /// Refuses a command on `keys` that would grow a database beyond its limit.
    #[inline]
    pub(super) fn check_quota(
        &self,
        keys: &[RecordKey],
        growth: Growth,
    ) -> Result<(), CommandError> {
        if self.evictor.quotas.is_empty() {
            return Ok(());
        }
        self.evictor
            .quotas
            .refusal(keys, growth)
            .map_or(Ok(()), |text| Err(CommandError::limit(text)))
    }

    #[inline]
    pub(super) fn has_space_for(&self, growth: Growth) -> bool {
        match growth {
            Growth::None => true,
            Growth::Incidental => !self.writer.store().is_disk_exhausted(),
            // Such a write would have waited if the disk had been short of space a moment ago.
            Growth::Data if self.evictor.shard.expects_space() => {
                !self.writer.store().is_disk_exhausted()
            }
            Growth::Data => !self.writer.store().is_disk_full(),
        }
    }
}

/// One command's reads and writes.
pub(super) struct Transaction<'a> {
    data: &'a mut ShardData,
    captures: &'a [Capture],
    /// Whether lookups count as keyspace hits and misses. As in Redis, lookups by writes do not.
    counts_hits: bool,
    /// What the current writes change.
    change: Change,
    /// That of the client's request. It is anonymous for the shard's own work, and for a step.
    pub(super) context: RequestContext,
    /// For a step of a transaction across shards, which has the writes of many clients.
    pub(super) origins: Option<&'a Origins>,
    now_ms: u64,
    depends_on: BatchNo,
    /// Whether the command sets a TTL relative to the current time.
    sets_relative_ttl: bool,
    time_limit: TimeLimit,
    n_unchecked_bytes: usize,
    staged: Option<Staged>,
    on_cold: OnCold,
    /// The size of the spilled pages that handoffs have captured.
    n_captured_bytes: usize,
    n_lookups: usize,
    n_loaded_bytes: usize,
    /// The records that were needed but not in memory. If there are any, nothing is written.
    cold_reads: Vec<RecordRead>,
    /// Restored if the transaction is abandoned, so that its lookups count only once.
    lookups_before: Lookups,
}

/// What a transaction does when it needs a record that is not in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnCold {
    Wait,
    /// Fails the lookup, unless the transaction has applied a write or has run for long.
    Abandon,
    /// Always fails the lookup. For a transaction that is never committed.
    Fail,
}

/// Uncommitted writes: the latest one for each key.
#[derive(Default)]
struct Staged {
    writes: BTreeMap<RecordKey, (Version, Op)>,
    /// What has changed in each stream whose first write was not to its content.
    minor_changes: BTreeMap<RecordKey, Change>,
    events: Vec<KeyEvent>,
    n_bytes: usize,
    max_bytes: usize,
    /// Whether the writes are meant for a vote, so that none may be applied early.
    is_part: bool,
}

impl<'a> Transaction<'a> {
    /// Creates a transaction that writes directly and may use `max_time` of CPU time.
    pub(super) const fn new(
        data: &'a mut ShardData,
        captures: &'a [Capture],
        now_ms: u64,
        max_time: Duration,
        on_cold: OnCold,
    ) -> Self {
        Self {
            lookups_before: data.stats.lookups,
            data,
            captures,
            counts_hits: false,
            change: Change::Content,
            context: RequestContext::anonymous(0),
            origins: None,
            now_ms,
            depends_on: 0,
            sets_relative_ttl: false,
            time_limit: TimeLimit::new(max_time),
            n_unchecked_bytes: 0,
            staged: None,
            on_cold,
            n_captured_bytes: 0,
            n_lookups: 0,
            n_loaded_bytes: 0,
            cold_reads: Vec::new(),
        }
    }

    /// Stages all further writes, up to `max_bytes`. They are lost without [`Self::commit`].
    pub(super) fn stage(&mut self, max_bytes: usize) {
        self.time_limit.start();
        if !planted::is(Bug::LimitKeepsWrites) || self.on_cold == OnCold::Fail {
            self.staged = Some(Staged { max_bytes, ..Staged::default() });
        }
    }

    /// Runs a key command that has passed all checks.
    #[inline]
    pub(super) fn run(
        &mut self,
        call: Call<'_>,
        resolve_key: Option<ResolveKey<'_>>,
        limits: Limits,
    ) -> Result<Reply, CommandError> {
        let Call { command, spec, keys } = call;
        self.counts_hits = spec.kind == Kind::Read && !keys.first().is_some_and(is_marker);
        self.change = spec.change(command);
        let run = |transaction: &mut Self| call.run(transaction, resolve_key, limits);
        let result = match call.searching_path() {
            Some(path) => {
                let supervisor = Arc::clone(&self.data.supervisor);
                let max_time = limits.max_transaction_time;
                supervisor.run_path(
                    self.context,
                    path,
                    max_time,
                    self,
                    |it| &mut it.time_limit,
                    run,
                )
            }
            None => run(self),
        };
        self.change = Change::Content;
        self.counts_hits = false;
        if matches!(spec.id, Id::RingkvInsert | Id::RingkvLoad | Id::Restore) {
            self.data.evictor.shard.record_bulk_load(self.now_ms);
        }
        let touches = self.context.touches_keys(spec);
        // A command that is rehearsed or abandoned will run again.
        if self.on_cold != OnCold::Fail && self.cold_reads.is_empty() && touches {
            keys.iter().for_each(|key| self.data.evictor.touch(key, self.now_ms));
            if spec.id == Id::Touch {
                self.data.evictor.refresh(keys, self.now_ms);
            }
        }
        result
    }

    /// Whether a key has changed since WATCH returned `version`. Call this before the first write.
    pub(super) fn has_changed(
        &mut self,
        key: &RecordKey,
        version: i64,
    ) -> Result<bool, CommandError> {
        // If the key has expired, its removal must not be staged: the client learns of it even if
        // the transaction is aborted.
        let staged = self.staged.take();
        let current = self.watch(key);
        self.staged = staged;
        Ok(current? != version)
    }

    /// Makes all later lookups wait for the disk.
    pub(super) const fn wait_for_disk(&mut self) {
        self.on_cold = OnCold::Wait;
    }

    pub(super) fn cold_reads(&self) -> &[RecordRead] {
        &self.cold_reads
    }

    /// Forgets the staged writes and the counted lookups so far.
    pub(super) fn roll_back(&mut self) {
        self.data.stats.lookups = self.lookups_before;
        if let Some(staged) = &mut self.staged {
            staged.writes.clear();
            staged.minor_changes.clear();
            staged.events.clear();
            staged.n_bytes = 0;
        }
    }

    /// Rolls back, and returns the records that were not in memory.
    #[cold]
    pub(super) fn abandon(&mut self) -> Vec<RecordRead> {
        self.roll_back();
        std::mem::take(&mut self.cold_reads)
    }

    /// Drops all writes from now on, until the transaction ends.
    fn discard_writes(&mut self) {
        let discarded = || Staged { max_bytes: usize::MAX, ..Staged::default() };
        self.staged.get_or_insert_with(discarded);
    }

    /// Draws the transaction's time since the Unix epoch, which no other transaction gets.
    pub(super) fn next_time(&self) -> Duration {
        Duration::from_micros(self.data.clock.next_micros(self.now_ms))
    }

    /// The CPU time that the transaction may use, which grows as it deletes keys.
    pub(super) const fn max_time(&self) -> Duration {
        self.time_limit.max_time()
    }

    /// Fails if the transaction has staged too much, or has run for too long.
    pub(super) fn check_limits(&mut self) -> Result<(), CommandError> {
        if let Some(Staged { n_bytes, max_bytes, .. }) = self.staged
            && n_bytes > max_bytes
        {
            return Err(too_many_writes(max_bytes));
        }
        self.check_time()
    }

    /// Applies the staged writes, all in the open batch.
    pub(super) fn commit(&mut self) {
        let staged = self.staged.take().unwrap_or_default();
        let mut writes: Vec<_> = staged.writes.into_values().collect();
        // Handoffs expect captured writes in the order of their versions.
        writes.sort_unstable_by_key(|(version, _)| *version);
        for (version, op) in writes {
            let change = staged.minor_changes.get(op.key()).copied().unwrap_or(Change::Content);
            self.apply(version, op, change);
        }
        staged.events.into_iter().for_each(|event| self.stage_or_notify(event));
    }

    /// The newest batch that the transaction has read from or written to.
    pub(super) const fn depends_on(&self) -> BatchNo {
        self.depends_on
    }

    /// Stages the messages that the transaction publishes.
    pub(super) const fn broker(&mut self) -> &mut Broker {
        &mut self.data.broker
    }

    /// Fails unless the disk and the limit of its database allow a script's next write.
    #[inline]
    pub(super) fn check_space(&self, call: Call<'_>) -> Result<(), CommandError> {
        let has_written = self.staged.as_ref().is_some_and(|staged| !staged.writes.is_empty());
        let growth = call.growth(has_written);
        let checked = if self.data.has_space_for(growth) {
            self.data.check_quota(call.keys, growth)
        } else {
            Err(CommandError::limit(DISK_FULL))
        };
        // Like Redis' OOM error, a script can catch this only before its first write.
        checked.map_err(
            |error| if has_written { error } else { CommandError::Refused(error.into_text()) },
        )
    }

    /// The shard's state, without the staged writes.
    pub(super) const fn shard_data(&mut self) -> &mut ShardData {
        self.data
    }

    /// Counts a lookup of a client's key.
    fn count_hit(&mut self, is_hit: bool) {
        let Lookups { hits, misses, .. } = &mut self.data.stats.lookups;
        *(if is_hit { hits } else { misses }) += u64::from(self.counts_hits);
    }

    /// Checks the time limit, if enough has been loaded since the last check.
    fn charge_lookup(&mut self, value: Option<&Bytes>) -> Result<(), CommandError> {
        self.n_unchecked_bytes += LOOKUP_BYTES + value.map_or(0, Bytes::len);
        if self.n_unchecked_bytes < BYTES_PER_TIME_CHECK {
            return Ok(());
        }
        self.n_unchecked_bytes = 0;
        self.check_time()
    }

    /// Writes a record under a new version.
    fn write(
        &mut self,
        key: &RecordKey,
        value: Option<Value>,
        expiry_ms: Option<u64>,
        op: impl FnOnce(RecordKey, Bytes) -> Op,
    ) -> Version {
        let version = self.data.clock.next_version();
        let kind = value.as_ref().map(|value| value.kind).unwrap_or_default();
        let value = value.map(|value| value.bytes);
        let record = Record { version, expiry_ms, kind, value }.encode();
        self.stage_or_apply(version, op(key.clone(), record));
        self.track_ttl(key, expiry_ms);
        version
    }

    /// Remembers a relative TTL, in case the wall clock turns out to have stepped.
    #[inline]
    fn track_ttl(&mut self, key: &RecordKey, expiry_ms: Option<u64>) {
        if let Some(expiry_ms) = expiry_ms.filter(|_| self.sets_relative_ttl)
            && expiry_ms < TRANSACTION_EXPIRY_MS
        {
            self.data.provisional_ttls.record(key, expiry_ms, &self.data.clock);
        }
    }

    fn is_captured(&self, key: &RecordKey) -> bool {
        self.captures.iter().any(|capture| capture.ranges.contains(key.point()))
    }

    fn stage_or_notify(&mut self, event: KeyEvent) {
        let Some(staged) = &mut self.staged else {
            let is_early = planted::is(Bug::EventBeforeCommit);
            let batch = if is_early { 0 } else { self.data.writer.last_batch() };
            let messages = event.messages(self.data.broker.classes_in(event.database));
            return messages.for_each(|message| self.data.publish(batch, &message));
        };
        staged.n_bytes += event.n_bytes();
        staged.events.push(event);
    }

    fn stage_or_apply(&mut self, version: Version, mut op: Op) {
        let Some(staged) = &mut self.staged else { return self.apply(version, op, self.change) };
        if let Some((_, earlier)) = staged.writes.get(op.key()) {
            staged.n_bytes -= earlier.n_bytes();
            op = earlier.followed_by(op);
            if let Some(change) = staged.minor_changes.get_mut(op.key()) {
                *change = self.change.max(*change);
            }
        } else if self.change != Change::Content && op.key().as_page().is_none() {
            staged.minor_changes.insert(op.key().clone(), self.change);
        }
        self.data.broker.deliveries.on_read(op.key().point());
        staged.n_bytes += op.n_bytes();
        staged.writes.insert(op.key().clone(), (version, op));
    }

    /// Passes a write to the writer, the handoffs that capture it and the clients that wait for it.
    fn apply(&mut self, version: Version, op: Op, change: Change) {
        self.wait_for_disk();
        let writer = &mut self.data.writer;
        if planted::is(Bug::NonAtomicWrites) {
            writer.seal(BlockingLimit::None);
        }
        let (batch, key) = (writer.open_batch(), op.key());
        for capture in self.captures.iter().filter(|capture| capture.ranges.contains(key.point())) {
            let is_dropped = planted::is(Bug::DropWritesDuringCopy)
                || planted::is(Bug::PagesNotCaptured) && key.as_page().is_some();
            if let Some(record) = op.record().filter(|_| !is_dropped) {
                let (key, record) = (key.clone(), record.clone());
                capture.queue.push(CapturedWrite { batch, version, key, record });
            }
        }
        self.data.missing.written(key.point());
        if self.data.evictor.has_limits() {
            self.data.evictor.record_op(&op);
        }
        if let Some(written) = &mut self.data.written_points {
            written.push(key.point());
        }
        if change == Change::Content {
            self.data.watched_streams.changed(key);
            let origin = || self.origins.map_or(self.context.origin(), |it| it.of(key.point()));
            let deliveries = &mut self.data.broker.deliveries;
            self.data.trackers.feeds_of(key).for_each(|feed| deliveries.add(feed));
            self.data.trackers.on_write(key, origin);
        }
        self.data.broker.deliveries.on_write(key.point());
        self.data.has_written = true;
        if change != Change::Deliveries {
            self.data.waiters.on_write(key);
        }
        writer.write(op);
        self.depends_on = batch;
    }
}

/// Whether this is one of the cluster's own keys, which routers poll.
fn is_marker(key: &RecordKey) -> bool {
    key.key().starts_with(MARKER_PREFIX) && key.database() == Some(MARKER_DATABASE)
}
