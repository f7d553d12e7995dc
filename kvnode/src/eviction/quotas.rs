//! Pure. Keeps each database that has a limit within it, across the cluster (ADR 45).
//!
//! Routers report the limit, and the database's size on the other shards. A scan measures it on
//! this one, lap after lap. A lap starts when the writes since the last one could make a
//! difference, and evicts what that one has found to be too much.

use std::collections::BTreeMap;
use std::time::Duration;

use commands::Growth;
use shard_api::quota::{self, DatabaseSize, Quota};
use shell::rng::SplitMix64;
use store::RecordKey;

use super::ranks::Ranks;
use super::{Found, Limit, Order, ScanScope, Sizes, Step};

/// A limit ends if no router has mentioned it for this long, although routers are polling.
const MAX_UNCONFIRMED_TIME: Duration = Duration::from_secs(5);
/// After a handoff, both shards may count the range until routers have passed on their new views.
const SETTLING_TIME: Duration = Duration::from_secs(2);
/// Eviction starts above this fraction of the limit.
const HIGH_FILL: f64 = 0.95;
/// It then frees what exceeds this fraction.
const TARGET_FILL: f64 = 0.9;
/// The quantile of the ranks up to which a lap evicts, however much it must free.
const MAX_EVICTED_SHARE: f64 = 0.99;
/// The unmeasured writes that start a lap may always reach the measured size divided by this.
const SLACK_DIVISOR: u64 = 16;
/// Fewer unmeasured writes delay no writer, however small the limit is.
const MIN_PACED_BYTES: u64 = 4 << 20;
/// Writers that are ahead of the scan may add the bytes that it passes, divided by this.
const PACE_DIVISOR: u64 = 8;
/// Routers learn at once of a change by a shard's even share of the limit, divided by this.
const REPORT_DIVISOR: u64 = 32;
/// A full database rests this many times less, so that clients soon get the room that they free.
const FULL_REST_DIVISOR: u32 = 10;

/// What has happened to a database since its last lap began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Freshness {
    Current,
    Written,
    /// Keys have come or gone without writes.
    Outdated,
}

/// One pass over a database's keys.
#[derive(Debug)]
struct Lap {
    started_at: Duration,
    /// The running total of the writes at its start.
    n_written_bytes: u64,
    /// The last record that it has passed.
    after: Option<RecordKey>,
    /// The keys that it has left in place.
    found: DatabaseSize,
    /// The last evictable key of the last step, whose pages may continue in the next.
    unfinished: Option<Found>,
    n_planned_bytes: u64,
    n_evicted_bytes: u64,
}

/// A database that has a limit.
#[derive(Debug)]
pub(crate) struct LimitedDatabase {
    quota: Quota,
    confirmed_at: Duration,
    /// What the last complete lap has left in place.
    measured: Option<DatabaseSize>,
    /// The permanent bytes according to the key counts, which stand in for that in refusals.
    n_counted_bytes: u64,
    /// After a handoff, nothing is evicted until the end of a lap that starts after this time.
    settles_at: Option<Duration>,
    lap: Option<Lap>,
    freshness: Freshness,
    /// When the last lap ended, and how long it took.
    ended_at: Duration,
    lap_time: Duration,
    /// After this pause, any change starts a lap, even a deletion.
    rest: Duration,
    /// The running total of the writes, and its value at the start of the last complete lap.
    n_written_bytes: u64,
    n_measured_bytes: u64,
    /// The running total up to which writers that are ahead of the scan may go on.
    n_admitted_bytes: u64,
    /// What the next lap is to evict.
    n_excess_bytes: u64,
    /// The highest excess since the last lap ended. The other shards leave that much to this one.
    n_promised_bytes: u64,
    /// Whether the last lap has freed too little, because the keys are in constant use.
    is_stalled: bool,
    ranks: Ranks,
    random: SplitMix64,
}

impl LimitedDatabase {
    fn new(quota: Quota, now: Duration) -> Self {
        Self {
            quota,
            confirmed_at: now,
            measured: None,
            n_counted_bytes: 0,
            settles_at: None,
            lap: None,
            freshness: Freshness::Outdated,
            ended_at: now,
            lap_time: Duration::ZERO,
            rest: Duration::ZERO,
            n_written_bytes: 0,
            n_measured_bytes: 0,
            n_admitted_bytes: 0,
            n_excess_bytes: 0,
            n_promised_bytes: 0,
            is_stalled: false,
            ranks: Ranks::default(),
            random: SplitMix64::new(0),
        }
    }

    /// The size on this shard. A lap can raise it at once, but lower it only at its end.
    fn size(&self) -> DatabaseSize {
        let measured = self.measured.unwrap_or_default();
        let found = self.lap.as_ref().map(|lap| lap.found).unwrap_or_default();
        let size = DatabaseSize {
            bytes: measured.bytes.max(found.bytes),
            permanent_bytes: measured.permanent_bytes.max(found.permanent_bytes),
            discounted_bytes: self.n_promised_bytes,
        };
        if self.settles_at.is_some() { size.unconfirmed() } else { size }
    }

    fn total(&self) -> DatabaseSize {
        self.size().plus(self.quota.elsewhere)
    }

    fn is_nearly_full(&self) -> bool {
        self.total().bytes as f64 > HIGH_FILL * self.quota.max_bytes as f64
    }

    /// This shard's part of what the cluster must evict, in proportion to what it can. It never
    /// includes what slower shards have promised.
    fn excess(&self) -> u64 {
        if self.settles_at.is_some() || !self.is_nearly_full() {
            return 0;
        }
        let total = self.total();
        let excess = total.bytes as f64 - TARGET_FILL * self.quota.max_bytes as f64;
        let share = (excess / total.evictable_bytes().max(1) as f64).min(1.0);
        let unclaimed = (excess - self.quota.elsewhere.discounted_bytes as f64).max(0.0);
        (share * self.size().evictable_bytes() as f64).min(unclaimed).ceil() as u64
    }

    fn promise_excess(&mut self) {
        self.n_promised_bytes = self.n_promised_bytes.max(self.excess());
    }

    /// The unmeasured writes that need no lap. All shards together get half of the free room.
    fn slack(&self) -> u64 {
        let Quota { max_bytes, n_shards, .. } = self.quota;
        let room = max_bytes.saturating_sub(self.total().bytes).max(max_bytes / SLACK_DIVISOR);
        (room / 2 / n_shards.max(1)).max(self.size().bytes / SLACK_DIVISOR)
    }

    const fn unmeasured(&self) -> u64 {
        self.n_written_bytes - self.n_measured_bytes
    }

    fn needs_step(&self, now: Duration) -> bool {
        let divisor = if self.is_nearly_full() { FULL_REST_DIVISOR } else { 1 };
        self.lap.is_some()
            || self.freshness == Freshness::Outdated
            || self.freshness == Freshness::Written && now >= self.ended_at + self.rest / divisor
            || self.unmeasured() > self.slack()
            || self.n_promised_bytes > 0
            || self.settles_at.is_some_and(|settles_at| now >= settles_at)
    }

    fn start_lap(&mut self, now: Duration) {
        let n_planned_bytes = self.n_excess_bytes.min(self.excess());
        self.freshness = Freshness::Current;
        self.lap = Some(Lap {
            started_at: now,
            n_written_bytes: self.n_written_bytes,
            after: None,
            found: DatabaseSize::default(),
            unfinished: None,
            n_planned_bytes,
            n_evicted_bytes: 0,
        });
    }

    pub(super) fn record_write(&mut self, n_bytes: u64) {
        self.n_written_bytes += n_bytes;
        self.freshness = self.freshness.max(Freshness::Written);
    }

    /// Derives the pause after the lap that has just ended from the time that it has taken.
    pub(crate) fn rest(&mut self, pause_after: impl FnOnce(Duration) -> Duration) {
        self.rest = pause_after(self.lap_time);
    }

    /// Whether routers must learn the size now, given the one that they know.
    pub(crate) fn differs_from(&self, reported: Option<&DatabaseSize>) -> bool {
        let size = self.size();
        let tolerance = self.quota.max_bytes / self.quota.n_shards.max(1) / REPORT_DIVISOR;
        reported.map_or(self.measured.is_some(), |reported| {
            size.bytes.abs_diff(reported.bytes) > tolerance
                || size.permanent_bytes.abs_diff(reported.permanent_bytes) > tolerance
                || size.discounted_bytes.abs_diff(reported.discounted_bytes) > tolerance
        })
    }
}

impl Limit for LimitedDatabase {
    /// An evictable collection is judged once, at its whole size, because the scan cannot measure
    /// it after its eviction.
    fn keys_to_judge(&mut self, step: &Step, mut found: Vec<Found>) -> Vec<Found> {
        let Some(lap) = &mut self.lap else { return Vec::new() };
        if let Some(last) = lap.unfinished.take() {
            let key = last.candidate.as_ref().map(|it| &it.key);
            match found.first_mut() {
                Some(first) if first.candidate.as_ref().map(|it| &it.key) == key => {
                    first.n_bytes += last.n_bytes;
                }
                _ => found.insert(0, last),
            }
        }
        lap.unfinished = found.pop_if(|last| step.after.is_some() && last.candidate.is_some());
        found
    }

    fn selects_any(&self) -> bool {
        self.is_stalled
    }

    fn selects(&mut self, order: Order, rank: f64) -> bool {
        let Some(lap) = &self.lap else { return false };
        // That rank changes only with the laps of the shard, which may have none.
        let rank = if order == Order::Random { self.random.unit() } else { rank };
        let evictable_bytes = self.measured.unwrap_or_default().evictable_bytes();
        let share = lap.n_planned_bytes as f64 / evictable_bytes.max(1) as f64;
        let is_selected = lap.n_evicted_bytes < lap.n_planned_bytes.min(self.excess())
            && (self.is_stalled || self.ranks.is_among_lowest(rank, share.min(MAX_EVICTED_SHARE)));
        if !is_selected {
            // The next lap chooses among the keys that stay.
            self.ranks.observe(rank, &mut self.random);
        }
        is_selected
    }

    fn advance(&mut self, _: &Step, found: &Found, is_evicted: bool) {
        let size = DatabaseSize::of(found.n_bytes, found.candidate.is_some());
        match &mut self.lap {
            Some(lap) if is_evicted => lap.n_evicted_bytes += size.bytes,
            Some(lap) => lap.found = lap.found.plus(size),
            None => {}
        }
    }

    fn end_step(&mut self, Step { after, .. }: Step, n_bytes: u64, now: Duration) {
        self.n_admitted_bytes = self.n_written_bytes + n_bytes / PACE_DIVISOR;
        let Some(lap) = self.lap.take() else { return };
        if after.is_some() {
            self.lap = Some(Lap { after, ..lap });
            self.promise_excess();
            return;
        }
        let n_planned_bytes = lap.n_planned_bytes.min(self.excess());
        self.settles_at.take_if(|settles_at| *settles_at <= lap.started_at);
        self.measured = Some(lap.found);
        self.n_measured_bytes = lap.n_written_bytes;
        self.ended_at = now;
        self.lap_time = now.saturating_sub(lap.started_at);
        self.n_excess_bytes = self.excess();
        self.n_promised_bytes = self.n_excess_bytes;
        self.is_stalled = lap.n_evicted_bytes < n_planned_bytes.div_ceil(2)
            && self.total().bytes > self.quota.max_bytes;
        self.ranks.end_lap();
    }
}

/// The databases that have a limit.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    databases: BTreeMap<u8, LimitedDatabase>,
    /// The database of the last step.
    turn: u8,
}

impl Quotas {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.databases.is_empty()
    }

    pub(crate) fn get_mut(&mut self, database: u8) -> Option<&mut LimitedDatabase> {
        self.databases.get_mut(&database)
    }

    /// Takes what a router's poll has reported. While the routers restart with new options, only
    /// some of them mention a limit. `counted` gives a database's size according to the key counts.
    pub(crate) fn update(
        &mut self,
        quotas: &[Quota],
        counted: impl Fn(u8) -> DatabaseSize,
        now: Duration,
    ) {
        for quota in quotas {
            let known = self.databases.entry(quota.database);
            let limited = known.or_insert_with(|| LimitedDatabase::new(*quota, now));
            limited.quota = *quota;
            limited.confirmed_at = now;
            limited.n_counted_bytes = counted(quota.database).permanent_bytes;
            limited.promise_excess();
        }
        self.databases.retain(|_, it| now < it.confirmed_at + MAX_UNCONFIRMED_TIME);
    }

    /// Forgets the limits of these databases, until a poll reports them again.
    pub(crate) fn remove(&mut self, databases: ring::DatabaseSet) {
        self.databases.retain(|database, _| !databases.contains(*database));
    }

    /// The sizes that have been measured.
    pub(crate) fn sizes(&self) -> BTreeMap<u8, DatabaseSize> {
        let measured = self.databases.iter().filter(|(_, it)| it.measured.is_some());
        measured.map(|(database, it)| (*database, it.size())).collect()
    }

    /// The error for a command that would grow a full database. The last of its `keys` decides,
    /// which for COPY and MOVE is the destination.
    pub(crate) fn refusal(&self, keys: &[RecordKey], growth: Growth) -> Option<String> {
        let limited = self.databases.get(&keys.last()?.database()?)?;
        let Quota { database, max_bytes, elsewhere, .. } = limited.quota;
        let mut size = limited.size();
        if limited.measured.is_none() {
            size.permanent_bytes = size.permanent_bytes.max(limited.n_counted_bytes);
        }
        (growth > size.plus(elsewhere).max_growth(max_bytes))
            .then(|| quota::refusal(database, max_bytes))
    }

    /// Whether a write that adds data must wait for the next step of the scan.
    pub(crate) fn delays_write(&self, database: u8) -> bool {
        self.databases.get(&database).is_some_and(|it| {
            it.n_written_bytes > it.n_admitted_bytes
                && it.unmeasured() > it.slack().saturating_mul(2).max(MIN_PACED_BYTES)
        })
    }

    /// Records that the owned ranges have changed.
    pub(super) fn measure_again(&mut self, now: Duration) {
        for limited in self.databases.values_mut() {
            limited.freshness = Freshness::Outdated;
            limited.settles_at = Some(now + SETTLING_TIME);
        }
    }

    /// Starts over in the databases that have been flushed, so that their new keys stay.
    pub(crate) fn record_flush(&mut self, is_flushed: impl Fn(u8) -> bool) {
        for limited in self.databases.values_mut().filter(|it| is_flushed(it.quota.database)) {
            limited.freshness = Freshness::Outdated;
            limited.lap = None;
            limited.n_excess_bytes = 0;
        }
    }

    /// Picks the database that takes the next step, if any must.
    pub(super) fn next_step(&mut self, now: Duration) -> Option<Step> {
        let turn = self.turn;
        let due = self.databases.values_mut().filter(|it| it.needs_step(now));
        let limited = due.min_by_key(|it| it.quota.database <= turn)?;
        if limited.lap.is_none() {
            limited.start_lap(now);
        }
        self.turn = limited.quota.database;
        let after = limited.lap.as_ref().and_then(|lap| lap.after.clone());
        Some(Step { scope: ScanScope::Database(self.turn), after, written: Sizes::default() })
    }
}

#[cfg(test)]
mod tests;
