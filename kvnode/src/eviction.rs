//! Pure. Decides which keys a shard evicts, and when writes must wait for that (ADR 45).
//!
//! A scan goes around the ring like the hand of a clock. It moves only while the [`size_bound`]
//! cannot rule out that the data exceeds its limit. The closer the records that it has found come
//! to the limit, the larger the share of the lowest [`ranks`] that it evicts. If that frees nothing
//! because all keys are in use, it evicts any. A second, slower scan measures the databases that do
//! not evict, so that the first can skip them.

mod accesses;
mod limit;
mod policy;
mod quotas;
mod ranks;
mod size_bound;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::time::Duration;

use commands::KeyAccess;
use ring::{PAGE_DATABASE, Point};
use shard_api::EvictionUsage;
use shard_api::view::EvictionSettings;
use shell::rng::SplitMix64;
use store::{Op, RecordHeader, RecordKey, unix_ms_of};

use accesses::{AccessTable, SampledAccesses};
pub(crate) use limit::{RecentRooms, limit_bytes};
pub(crate) use policy::Order;
pub use policy::{DatabasePolicy, InvalidPolicy, Policies};
pub(crate) use quotas::Quotas;
use ranks::Ranks;
use size_bound::SizeBound;
pub(crate) use size_bound::Sizes;

/// What a record takes on disk besides its key and value, as in MEMORY USAGE.
const RECORD_OVERHEAD_BYTES: usize = 48;
/// What an entry of the expiry index takes besides its key.
const INDEX_OVERHEAD_BYTES: usize = 32;
/// While the evictable data grows through these fractions of its allowance, the evicted share of
/// the keys grows from 0 to [`MAX_EVICTED_SHARE`]. The rest is room for the writes during a lap.
const EVICTING_FILL: Range<f64> = 0.85..0.95;
/// A lap evicts at most this share of the keys. More would empty one part of the ring, hot keys
/// included, while cold keys remain in another.
const MAX_EVICTED_SHARE: f64 = 0.5;
/// The evictable data may always use the limit divided by this, however much other data there is.
const MIN_ALLOWANCE_DIVISOR: u64 = 16;
/// Writes may get ahead of the scan by a size divided by this.
const SLACK_DIVISOR: u64 = 8;
/// After a start, the scan hurries only once writes exceed the limit divided by this.
const UNHURRIED_WRITES_DIVISOR: u64 = 64;
/// The other databases get one of this many steps even if they have not grown, to notice deletions.
const STEPS_PER_MEASUREMENT: u64 = 16;
/// If the disk stays short of space for this long, it is not for want of eviction or compaction, so
/// writes stop waiting. After five seconds without a reply, a router would drop its connection.
const MAX_RECLAIM_WAIT: Duration = Duration::from_secs(4);
/// A write waits at most this long for the scan, which can need minutes to make up for one large
/// value. The router's other commands for this shard wait behind it.
const MAX_SCAN_WAIT: Duration = Duration::from_secs(1);
/// A restore or an import ends by comparing the keys with their source, which may be a full cache
/// of the same size. The limit is therefore this much higher until some time after its last write.
const BULK_LOAD_LIMIT_PERCENT: u64 = 150;
const BULK_LOAD_GRACE_MS: u64 = 60_000;

/// The size that a key and its value count for. A TTL stores the key again, in the expiry index.
pub(crate) fn record_bytes(key: &RecordKey, value_bytes: usize, has_ttl: bool) -> u64 {
    let index_bytes = if has_ttl { INDEX_OVERHEAD_BYTES + key.key().len() } else { 0 };
    (RECORD_OVERHEAD_BYTES + key.key().len() + value_bytes + index_bytes) as u64
}

/// The records that a scan covers. Each scan has its own position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScanScope {
    /// Those of the databases that evict.
    Caches,
    /// All other records.
    Others,
}

/// A key that its policy allows to evict.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) key: RecordKey,
    pub(crate) header: RecordHeader,
    pub(crate) order: Order,
}

/// A live key that the scan has found, or adjacent pages of one.
#[derive(Debug)]
pub(crate) struct Found {
    /// Where the scan has found it.
    pub(crate) point: Point,
    /// Zero if it is outside the scope of the scan.
    pub(crate) n_bytes: u64,
    pub(crate) candidate: Option<Candidate>,
}

/// The state of a shard's eviction.
#[derive(Debug)]
pub(crate) struct Evictor {
    policies: Policies,
    /// The size of the data to stay below. `None` if no database evicts, or until it is known.
    limit_bytes: Option<u64>,
    /// The time of the last write of a restore or an import, in Unix milliseconds, if it is recent.
    bulk_load_ms: Option<u64>,
    /// Every access to the databases whose policy depends on accesses. `None` if there are none.
    accesses: Option<AccessTable>,
    sampled: SampledAccesses,
    caches: SizeBound,
    others: SizeBound,
    n_steps: u64,
    ranks: [Ranks; Order::COUNT],
    /// The evictable data at the end of the last lap, if it exceeded its allowance.
    overfull_bytes: Option<u64>,
    /// Whether the last lap has failed to reduce that. A key that is used during every lap outranks
    /// all samples of the previous one, so collections that keep growing would never be selected.
    is_stalled: bool,
    /// The highest count since the keys that cannot be evicted were found to displace the cache.
    peak_counted_bytes: u64,
    random: SplitMix64,
    /// The running total of writes, by whether they are expected to be evictable.
    written: Sizes,
    /// The last key written, and whether it counted as evictable. Most pages follow their key.
    last_key: (Point, bool),
    /// The writes whose database is not known yet, because they are pages that precede their key.
    n_unassigned_bytes: u64,
    /// Writes to databases that evict wait once their running total exceeds this.
    n_admitted_bytes: u64,
    /// Since when they have been seen to wait.
    ahead_since: Option<Duration>,
    /// Since when the disk has been short of space, and when that was last seen.
    shortage: Option<Range<Duration>>,
}

impl Evictor {
    /// Creates an evictor that may use `table_bytes` to remember accesses.
    pub(crate) fn new(policies: Policies, table_bytes: usize) -> Self {
        Self {
            policies,
            limit_bytes: None,
            bulk_load_ms: None,
            accesses: policies.need_accesses().then(|| AccessTable::new(table_bytes)),
            sampled: SampledAccesses::new(),
            caches: SizeBound::new(),
            others: SizeBound::new(),
            n_steps: 0,
            ranks: Default::default(),
            overfull_bytes: None,
            is_stalled: false,
            peak_counted_bytes: 0,
            random: SplitMix64::new(0),
            written: Sizes::default(),
            last_key: (Point::MIN, false),
            n_unassigned_bytes: 0,
            n_admitted_bytes: u64::MAX,
            ahead_since: None,
            shortage: None,
        }
    }

    #[inline]
    pub(crate) const fn is_enabled(&self) -> bool {
        self.limit_bytes.is_some()
    }

    pub(crate) const fn has_access_table(&self) -> bool {
        self.accesses.is_some()
    }

    pub(crate) fn set_limit(&mut self, limit_bytes: u64) {
        if self.limit_bytes.replace(limit_bytes).is_none() {
            self.n_admitted_bytes = self.written.evictable;
        }
        self.admit(0);
    }

    pub(crate) fn settings(&self) -> EvictionSettings {
        let max_bytes = self.limit_bytes.unwrap_or(0);
        EvictionSettings { policies: self.policies.names().collect(), max_bytes }
    }

    /// Compares the data with the limit, once the scan has seen all of it.
    pub(crate) fn usage(&self) -> Option<EvictionUsage> {
        let found = self.found();
        let in_caches = self.caches.unscanned(self.written);
        let in_others = self.others.unscanned(self.written);
        // A write that was expected to get a TTL may never have got one.
        let n_doubtful_bytes = if self.policies.need_ttls() { in_caches.total() } else { 0 };
        Some(EvictionUsage {
            limit_bytes: self
                .limit_bytes
                .filter(|_| self.caches.is_valid() && self.others.is_valid())?,
            data_bytes: found.total() + in_caches.evictable + in_others.permanent,
            permanent_bytes: found.permanent,
            max_permanent_bytes: Some(found.permanent + in_others.permanent + n_doubtful_bytes),
        })
    }

    /// Records that a command has used a key.
    #[inline]
    pub(crate) fn touch(&mut self, key: &RecordKey, now_ms: u64) {
        if let Some(table) = &mut self.accesses
            && let Some(order) = key.database().and_then(|it| self.policies.order(it, true))
            && order.needs_accesses()
        {
            table.record(key.point(), order, 1.0, now_ms);
        } else if self.sampled.is_due() {
            self.sampled.sample(key.point(), now_ms);
        }
    }

    /// Resets the idle time of keys that have been touched, even if the sample has skipped them.
    #[cold]
    pub(crate) fn refresh(&mut self, keys: &[RecordKey], now_ms: u64) {
        for key in keys {
            if self.access(key, now_ms).is_none_or(|access| access.last_ms < now_ms) {
                self.sampled.table.record(key.point(), Order::Frequency, 1.0, now_ms);
            }
        }
    }

    /// What is remembered of the accesses to a key.
    pub(crate) fn access(&self, key: &RecordKey, now_ms: u64) -> Option<KeyAccess> {
        let mut tables = self.accesses.iter().chain([&self.sampled.table]);
        tables.find_map(|table| table.get(key.point(), now_ms))
    }

    /// Takes the counted bytes of all keys and values. Deletions do not move the scan, so deleted
    /// keys would otherwise go on displacing the cache.
    pub(crate) fn observe_count(&mut self, n_bytes: u64) {
        if self
            .usage()
            .is_none_or(|usage| usage.permanent_bytes < usage.limit_bytes / SLACK_DIVISOR)
        {
            self.peak_counted_bytes = 0;
        } else if n_bytes + n_bytes / SLACK_DIVISOR < self.peak_counted_bytes {
            self.measure_again();
            self.peak_counted_bytes = 0;
        } else {
            self.peak_counted_bytes = self.peak_counted_bytes.max(n_bytes);
        }
    }

    /// Call every few seconds.
    pub(crate) fn end_interval(&mut self, now_ms: u64) {
        self.sampled.speed_up();
        self.bulk_load_ms.take_if(|last_ms| last_ms.abs_diff(now_ms) > BULK_LOAD_GRACE_MS);
    }

    /// Records that a restore or an import is writing.
    pub(crate) fn record_bulk_load(&mut self, now_ms: u64) {
        self.bulk_load_ms = Some(now_ms);
        self.admit(0);
    }

    /// Counts what an operation may add to the data.
    pub(crate) fn record_op(&mut self, op: &Op) {
        let has_ttl = |record| RecordHeader::decode(record).is_ok_and(|it| it.expiry_ms.is_some());
        match op {
            Op::Put(key, record) => self.record_write(key, record.len(), has_ttl(record)),
            Op::PutHeader(key, _, None) | Op::PutHeaderOnly(key, _, None) => {
                self.record_first_ttl(key);
            }
            Op::PutHeader(..) | Op::PutHeaderOnly(..) | Op::Remove(_) => {}
        }
    }

    /// Counts a record that has been written, which may or may not have replaced another.
    fn record_write(&mut self, key: &RecordKey, value_bytes: usize, has_ttl: bool) {
        self.n_unassigned_bytes += record_bytes(key, value_bytes, has_ttl);
        let database = key.database();
        if database != Some(PAGE_DATABASE) {
            // A key often gets its TTL later, unless most keys of the caches never get one.
            let found = self.caches.found();
            let expects_ttl = has_ttl || found.evictable >= found.permanent || self.urgency() > 0.0;
            let order = database.and_then(|database| self.policies.order(database, expects_ttl));
            self.last_key = (key.point(), order.is_some());
        }
        let (point, evicts) = self.last_key;
        if point.slot().contains(key.point()) {
            self.written.add(Sizes::of(evicts, std::mem::take(&mut self.n_unassigned_bytes)));
        }
    }

    /// Counts the index entry of a key that has got its first TTL without being written again.
    fn record_first_ttl(&mut self, key: &RecordKey) {
        let order = key.database().and_then(|database| self.policies.order(database, true));
        let n_bytes = record_bytes(key, 0, true) - record_bytes(key, 0, false);
        self.written.add(Sizes::of(order.is_some(), n_bytes));
    }

    /// Records that keys have come or gone without writes, as with a change of ownership.
    pub(crate) const fn measure_again(&mut self) {
        self.caches.invalidate();
        self.others.invalidate();
    }

    /// Picks the scan that takes the next step, if any must.
    pub(crate) fn next_step(&mut self) -> Option<ScanScope> {
        let limit_bytes = self.current_limit()?;
        let found = self.found();
        let n_evictable_bytes = found.evictable + self.caches.unscanned(self.written).evictable;
        let is_outdated = |bound: &SizeBound| {
            let n_written = bound.unscanned(self.written).permanent;
            let may_exceed_limit = n_evictable_bytes + found.permanent + n_written > limit_bytes;
            !bound.is_valid()
                || may_exceed_limit && n_written > limit_bytes.max(found.total()) / SLACK_DIVISOR
        };
        let must_evict = n_evictable_bytes > self.allowance() || is_outdated(&self.caches);
        let period = match (must_evict, is_outdated(&self.others)) {
            (false, false) => return None,
            (false, true) => 1,
            (true, true) => 2,
            (true, false) => STEPS_PER_MEASUREMENT,
        };
        self.n_steps += 1;
        Some(if self.n_steps.is_multiple_of(period) {
            ScanScope::Others
        } else {
            ScanScope::Caches
        })
    }

    /// Whether the scan only measures the data that it has found at the start, and nothing waits
    /// for it. It then shares the budget of reads with other housekeeping.
    pub(crate) fn can_wait(&self) -> bool {
        let bounds = [&self.caches, &self.others];
        bounds.iter().all(|bound| bound.is_valid_after_first_lap())
            && self.shortage.is_none()
            && self.written.total() <= self.allowance() / UNHURRIED_WRITES_DIVISOR
            && self.caches.found().evictable <= self.allowance()
    }

    /// The running total of the writes that a scan will see, if `pending_bytes` are uncommitted.
    pub(crate) const fn visible_writes(&self, pending_bytes: u64) -> Sizes {
        self.written.saturating_sub(Sizes { evictable: pending_bytes, permanent: pending_bytes })
    }

    /// Decides whether to evict a key that the scan has found.
    pub(crate) fn selects(&mut self, candidate: &Candidate) -> bool {
        let rank = self.rank(candidate);
        let urgency = self.urgency();
        let ranks = &mut self.ranks[candidate.order as usize];
        ranks.observe(rank, &mut self.random);
        ranks.is_among_lowest(rank, urgency.min(1.0) * MAX_EVICTED_SHARE) || self.selects_any()
    }

    /// Whether every key that a policy covers is evicted, even one that has just been written.
    pub(crate) fn selects_any(&self) -> bool {
        self.is_stalled && self.urgency() > 1.0
    }

    /// Moves the scan past what it has found. `written` is from [`Self::visible_writes`].
    pub(crate) fn advance(
        &mut self,
        scope: ScanScope,
        found: &Found,
        is_evicted: bool,
        written: Sizes,
    ) {
        let left = Sizes::of(found.candidate.is_some(), if is_evicted { 0 } else { found.n_bytes });
        let (bound, n_scanned_bytes) = match scope {
            ScanScope::Caches => (&mut self.caches, found.n_bytes),
            ScanScope::Others => (&mut self.others, 0),
        };
        bound.advance(found.point, left, written);
        self.admit(n_scanned_bytes);
    }

    /// Moves a scan from the end of the ring to its start.
    pub(crate) fn end_lap(&mut self, scope: ScanScope, written: Sizes) {
        if scope == ScanScope::Others {
            self.others.end_lap(written);
            return self.admit(0);
        }
        self.caches.end_lap(written);
        self.ranks.iter_mut().for_each(Ranks::end_lap);
        let n_bytes = self.caches.found().evictable;
        let is_overfull = self.caches.is_valid() && n_bytes > self.allowance();
        self.is_stalled = is_overfull && self.overfull_bytes.is_some_and(|last| n_bytes >= last);
        self.overfull_bytes = is_overfull.then_some(n_bytes);
        self.admit(0);
    }

    /// Records whether the disk is short of space. `now` is from a monotonic clock.
    pub(crate) fn observe_disk(&mut self, is_short: bool, now: Duration) {
        let since = self.shortage.as_ref().map_or(now, |shortage| shortage.start);
        self.shortage = is_short.then_some(since..now);
    }

    /// Admits one more write if writes have waited too long for the scan. Call it before each.
    pub(crate) fn limit_wait(&mut self, now: Duration) {
        if self.ahead_since.is_some_and(|since| now >= since + MAX_SCAN_WAIT) {
            self.n_admitted_bytes = self.n_admitted_bytes.max(self.written.evictable);
        }
        self.ahead_since = self.is_ahead().then(|| self.ahead_since.unwrap_or(now));
    }

    /// Whether a full disk is expected to have space again soon.
    pub(crate) fn expects_space(&self) -> bool {
        self.is_enabled()
            && self.shortage.as_ref().is_none_or(|it| it.end < it.start + MAX_RECLAIM_WAIT)
    }

    /// Whether a write that adds data must wait, because eviction or compaction has fallen behind.
    /// `database` is `None` if it may be any.
    pub(crate) fn delays_write(&self, database: Option<u8>) -> bool {
        self.is_ahead() && database.is_none_or(|database| self.policies.evicts(database))
            || self.shortage.is_some() && self.expects_space()
    }

    const fn is_ahead(&self) -> bool {
        self.written.evictable > self.n_admitted_bytes
    }

    const fn found(&self) -> Sizes {
        let mut found = self.caches.found();
        found.add(self.others.found());
        found
    }

    /// How far the evictable data has grown through [`EVICTING_FILL`], from 0 to 1 and beyond.
    fn urgency(&self) -> f64 {
        let fill = self.caches.found().evictable as f64 / self.allowance() as f64;
        (fill - EVICTING_FILL.start) / (EVICTING_FILL.end - EVICTING_FILL.start)
    }

    fn current_limit(&self) -> Option<u64> {
        let percent = if self.bulk_load_ms.is_some() { BULK_LOAD_LIMIT_PERCENT } else { 100 };
        self.limit_bytes.map(|n_bytes| n_bytes.saturating_mul(percent).div_ceil(100))
    }

    /// The part of the limit that is left for evictable data.
    fn allowance(&self) -> u64 {
        let limit_bytes = self.current_limit().unwrap_or(u64::MAX);
        let left_bytes = limit_bytes.saturating_sub(self.found().permanent);
        left_bytes.max(limit_bytes.div_ceil(MIN_ALLOWANCE_DIVISOR))
    }

    /// Admits the writes that are certain to fit. Beyond those, it admits the slack once per lap,
    /// so that writers follow the pace of the scan instead of waiting for it to finish.
    fn admit(&mut self, n_scanned_bytes: u64) {
        let found = self.caches.found();
        let allowance = self.allowance();
        let slack = allowance / SLACK_DIVISOR;
        let max_bytes = found.evictable + self.caches.unscanned(self.written).evictable;
        self.n_admitted_bytes = match allowance.saturating_add(slack).checked_sub(max_bytes) {
            Some(room) => self.written.evictable.saturating_add(room),
            None => {
                let share_of_lap = n_scanned_bytes as f64 / found.total().max(allowance) as f64;
                self.n_admitted_bytes.saturating_add((share_of_lap * slack as f64).ceil() as u64)
            }
        };
    }

    /// Keys with a lower rank are evicted first. A key whose accesses are unknown, as after a
    /// restart, counts as used once, when it was last written. That time is only a fallback,
    /// because the versions of a new leader are ahead of its clock.
    fn rank(&self, Candidate { key, header, order }: &Candidate) -> f64 {
        let point = key.point();
        let written_ms = unix_ms_of(header.version) as f64;
        let salt = if *order == Order::Random { self.caches.lap() } else { 0 };
        let tie_breaker = SplitMix64::new((point.0 as u64).wrapping_add(salt)).unit();
        tie_breaker
            + match order {
                Order::Recency | Order::Frequency => {
                    let used_ms = self.accesses.as_ref().and_then(|it| it.rank(point, *order));
                    used_ms.unwrap_or(written_ms)
                }
                Order::Random => 0.0,
                Order::Expiry => header.expiry_ms.unwrap_or(u64::MAX) as f64,
            }
    }
}
