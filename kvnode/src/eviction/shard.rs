//! Pure. Keeps a shard within its limit, and decides when writes must wait for that (ADR 45).
//!
//! A scan goes around the ring like the hand of a clock. It moves only while the [`SizeBound`]
//! cannot rule out that the data exceeds its limit. The closer the records that it has found come
//! to the limit, the larger the share of the lowest [`Ranks`] that it evicts. If that frees nothing
//! because all keys are in use, it evicts any. A second, slower scan measures the databases that do
//! not evict, so that the first can skip them.

use std::ops::Range;
use std::time::Duration;

use shard_api::EvictionUsage;
use shard_api::view::EvictionSettings;
use shell::rng::SplitMix64;
use store::RecordKey;

use super::ranks::Ranks;
use super::size_bound::SizeBound;
use super::{Found, Limit, Order, Policies, ScanScope, Sizes, Step};

/// While the evictable data grows through these fractions of its allowance, the evicted share of
/// the keys grows from 0 to [`MAX_EVICTED_SHARE`]. The rest is room for the writes during a lap.
const EVICTING_FILL: Range<f64> = 0.85..0.95;
/// A lap evicts at most this share of the keys. More would empty one part of the ring, hot keys
/// included, while cold keys remain in another.
const MAX_EVICTED_SHARE: f64 = 0.5;
/// The evictable data may always use the limit divided by this, however much other data there is.
pub(super) const MIN_ALLOWANCE_DIVISOR: u64 = 16;
/// Writes may get ahead of the scan by a size divided by this.
pub(super) const SLACK_DIVISOR: u64 = 8;
/// After a start, the scan hurries only once writes exceed the limit divided by this.
pub(super) const UNHURRIED_WRITES_DIVISOR: u64 = 64;
/// The other databases get one of this many steps even if they have not grown, to notice deletions.
const STEPS_PER_MEASUREMENT: u64 = 16;
/// If the disk stays short of space for this long, it is not for want of eviction or compaction, so
/// writes stop waiting. After five seconds without a reply, a router would drop its connection.
pub(super) const MAX_RECLAIM_WAIT: Duration = Duration::from_secs(4);
/// A write waits at most this long for the scan, which can need minutes to make up for one large
/// value. The router's other commands for this shard wait behind it.
pub(super) const MAX_SCAN_WAIT: Duration = Duration::from_secs(1);
/// A restore or an import ends by comparing the keys with their source, which may be a full cache
/// of the same size. The limit is therefore this much higher until some time after its last write.
const BULK_LOAD_LIMIT_PERCENT: u64 = 150;
pub(super) const BULK_LOAD_GRACE_MS: u64 = 60_000;

/// The limit of a shard, and what its scans have found.
#[derive(Debug)]
pub(crate) struct ShardLimit {
    policies: Policies,
    /// The size of the data to stay below. `None` if no database evicts, or until it is known.
    limit_bytes: Option<u64>,
    /// The time of the last write of a restore or an import, in Unix milliseconds, if it is recent.
    bulk_load_ms: Option<u64>,
    caches: SizeBound,
    others: SizeBound,
    /// The last record that the scans of the caches and of the others have passed in their laps.
    cursors: [Option<RecordKey>; 2],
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
    pub(super) written: Sizes,
    /// Writes to databases that evict wait once their running total exceeds this.
    n_admitted_bytes: u64,
    /// Since when they have been seen to wait.
    ahead_since: Option<Duration>,
    /// Since when the disk has been short of space, and when that was last seen.
    shortage: Option<Range<Duration>>,
}

impl ShardLimit {
    pub(super) fn new(policies: Policies) -> Self {
        Self {
            policies,
            limit_bytes: None,
            bulk_load_ms: None,
            caches: SizeBound::new(),
            others: SizeBound::new(),
            cursors: [None, None],
            n_steps: 0,
            ranks: Default::default(),
            overfull_bytes: None,
            is_stalled: false,
            peak_counted_bytes: 0,
            random: SplitMix64::new(0),
            written: Sizes::default(),
            n_admitted_bytes: u64::MAX,
            ahead_since: None,
            shortage: None,
        }
    }

    #[inline]
    pub(crate) const fn is_enabled(&self) -> bool {
        self.limit_bytes.is_some()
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
    pub(super) fn end_interval(&mut self, now_ms: u64) {
        self.bulk_load_ms.take_if(|last_ms| last_ms.abs_diff(now_ms) > BULK_LOAD_GRACE_MS);
    }

    /// Records that a restore or an import is writing.
    pub(crate) fn record_bulk_load(&mut self, now_ms: u64) {
        self.bulk_load_ms = Some(now_ms);
        self.admit(0);
    }

    /// A key often gets its TTL later, unless most keys of the caches never get one.
    pub(super) fn expects_ttls(&self) -> bool {
        let found = self.caches.found();
        found.evictable >= found.permanent || self.urgency() > 0.0
    }

    /// The number of laps that the scan of the caches has finished.
    pub(super) const fn lap(&self) -> u64 {
        self.caches.lap()
    }

    /// Records that keys have come or gone without writes, as with a change of ownership.
    pub(super) const fn measure_again(&mut self) {
        self.caches.invalidate();
        self.others.invalidate();
    }

    /// Picks the scan that takes the next step, if any must. It will not see `pending_bytes`.
    pub(super) fn next_step(&mut self, pending_bytes: u64) -> Option<Step> {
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
        let is_others = self.n_steps.is_multiple_of(period);
        let pending = Sizes { evictable: pending_bytes, permanent: pending_bytes };
        Some(Step {
            scope: if is_others { ScanScope::Others } else { ScanScope::Caches },
            after: self.cursors[usize::from(is_others)].clone(),
            written: self.written.saturating_sub(pending),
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

    /// Moves a scan from the end of the ring to its start.
    fn end_lap(&mut self, scope: ScanScope, written: Sizes) {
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
}

impl Limit for ShardLimit {
    fn selects(&mut self, order: Order, rank: f64) -> bool {
        let urgency = self.urgency();
        let ranks = &mut self.ranks[order as usize];
        ranks.observe(rank, &mut self.random);
        ranks.is_among_lowest(rank, urgency.min(1.0) * MAX_EVICTED_SHARE) || self.selects_any()
    }

    fn selects_any(&self) -> bool {
        self.is_stalled && self.urgency() > 1.0
    }

    fn advance(&mut self, step: &Step, found: &Found, is_evicted: bool) {
        let left = Sizes::of(found.candidate.is_some(), if is_evicted { 0 } else { found.n_bytes });
        let (bound, n_scanned_bytes) = match step.scope {
            ScanScope::Others => (&mut self.others, 0),
            _ => (&mut self.caches, found.n_bytes),
        };
        bound.advance(found.point, left, step.written);
        self.admit(n_scanned_bytes);
    }

    fn end_step(&mut self, Step { scope, after, written }: Step, _: u64, _: Duration) {
        if after.is_none() {
            self.end_lap(scope, written);
        }
        self.cursors[usize::from(scope == ScanScope::Others)] = after;
    }
}
