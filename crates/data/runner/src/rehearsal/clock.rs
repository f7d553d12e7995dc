//! Pure. Gives each request across shards one time, from the clocks of its shards (ADR 9).
//!
//! The time is later than the request's last lock by every shard's clock, so it follows all earlier
//! requests on its keys. If the result reveals that time, the locks are kept until every clock has
//! passed it, so it precedes all later requests too. Times are in Unix microseconds.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use planted::Bug;
use transactions::Ticket;

/// If two shards' clocks differ by more than this, each key is judged by the clock of its shard.
pub const MAX_SKEW_MICROS: u64 = 100_000;
/// How far the base of new TTLs and stream IDs may lag behind the last lock. Without this
/// tolerance, every run that has guessed right would have to be repeated.
pub(super) const MAX_AGE_MICROS: u64 = 50_000;
/// The first limit of [`Clock::skip_ahead`], so that one stall does not cause a long commit wait.
const FIRST_MAX_LEAD_MICROS: u64 = 250_000;
/// A clock that is being slewed may lose up to one part in this many.
const SLEW_DIVISOR: u64 = 8;

/// A shard's time, and when it had arrived by the router's monotonic clock.
#[derive(Debug)]
struct Reading {
    micros: u64,
    received: Duration,
}

#[derive(Debug)]
pub(super) struct Clock {
    /// The last reading of each shard.
    readings: BTreeMap<Ticket, Reading>,
    n_readings: usize,
    /// The highest of all readings.
    latest: u64,
    /// The time of the batch's first request in the next pass.
    now: u64,
    /// How far that may next be ahead of the readings.
    max_lead: u64,
    /// The time that every shard must pass before the locks are released.
    revealed: u64,
    /// Some shard's offset from the router's monotonic clock is at least this.
    fastest_offset: i128,
    /// Some shard's offset is at most this.
    slowest_offset: i128,
    /// The router's time at the start, which only arbitrates between skewed clocks.
    router_time: u64,
    /// The first reading of the shard that agrees best with the router.
    most_plausible: Option<u64>,
}

/// The time of one run, and for how long its result holds.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunTime {
    pub(super) micros: u64,
    /// From this time on, the run could have another result.
    valid_until: u64,
    /// The state of the clock when the run started.
    n_readings: usize,
    latest: u64,
}

impl RunTime {
    /// Notes that the run depends on something that changes at this time.
    pub(super) fn depend_on(&mut self, change_micros: u64) {
        self.valid_until = self.valid_until.min(change_micros);
    }
}

impl Clock {
    pub(super) const fn new(router_time: u64) -> Self {
        Self {
            readings: BTreeMap::new(),
            n_readings: 0,
            latest: 0,
            now: 0,
            max_lead: FIRST_MAX_LEAD_MICROS,
            revealed: 0,
            fastest_offset: i128::MIN,
            slowest_offset: i128::MAX,
            router_time,
            most_plausible: None,
        }
    }

    /// Records what a shard's clock has shown at some instant within `interval`.
    pub(super) fn observe(&mut self, shard: Ticket, micros: u64, interval: &Range<Duration>) {
        let offset = |at: Duration| i128::from(micros) - at.as_micros().cast_signed();
        self.fastest_offset = self.fastest_offset.max(offset(interval.end));
        self.slowest_offset = self.slowest_offset.min(offset(interval.start));
        if self.readings.insert(shard, Reading { micros, received: interval.end }).is_none() {
            let candidates = self.most_plausible.into_iter().chain([micros]);
            self.most_plausible = candidates.min_by_key(|time| time.abs_diff(self.router_time));
        }
        self.n_readings += 1;
        self.latest = self.latest.max(micros);
        self.now = self.now.max(micros.saturating_add(1));
    }

    /// Whether the clocks are certain to differ too much. Network delays alone never cause that.
    pub(super) fn is_skewed(&self) -> bool {
        self.fastest_offset.saturating_sub(self.slowest_offset) > i128::from(MAX_SKEW_MICROS)
    }

    /// The time for the next run of the request at this position in the batch.
    pub(super) fn start_run(&self, index: usize) -> RunTime {
        let plausible = self.most_plausible.filter(|_| self.is_skewed());
        let first = plausible.map_or(self.now, |time| time.saturating_add(1));
        let micros = first.saturating_add(index as u64);
        let valid_until = micros.saturating_add(MAX_AGE_MICROS);
        RunTime { micros, valid_until, n_readings: self.n_readings, latest: self.latest }
    }

    /// Whether a run's result still holds, given the locks that have been granted since its start.
    pub(super) fn is_current(&self, run: &RunTime) -> bool {
        run.n_readings == self.n_readings || !self.is_skewed() && self.latest < run.valid_until
    }

    /// Moves the time so far ahead that a run like the `outdated` one can lock its keys before
    /// then. A script that builds key names from the time would otherwise never catch up.
    pub(super) fn skip_ahead(&mut self, outdated: &RunTime) {
        let lead = (self.latest - outdated.latest).saturating_mul(2).min(self.max_lead);
        self.max_lead = self.max_lead.max(lead.saturating_mul(4));
        self.now = self.now.max(self.latest.saturating_add(lead));
        self.reveal(self.now);
    }

    /// Notes that a client can tell that this time has come.
    pub(super) fn reveal(&mut self, micros: u64) {
        self.revealed = self.revealed.max(micros);
    }

    /// How long it takes from `now` until every shard has certainly passed the revealed time.
    pub(super) fn commit_wait(&self, now: Duration) -> Duration {
        if self.is_skewed() || planted::is(Bug::NoCommitWait) {
            return Duration::ZERO;
        }
        let ends = self.readings.values().filter_map(|Reading { micros, received }| {
            let lag = self.revealed.checked_sub(*micros)?.saturating_add(1);
            Some(*received + Duration::from_micros(lag.saturating_add(lag.div_ceil(SLEW_DIVISOR))))
        });
        ends.max().unwrap_or_default().saturating_sub(now)
    }
}
