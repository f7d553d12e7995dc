//! Pure. What a worker has learned from its units. Times are on the router's monotonic clock.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use transactions::units::VOTING_PERIOD;

use crate::commands::script_history::Fingerprint;
use crate::data::transactions::scheduler::PATIENCE;

/// A part may wait for locks for this many times the usual duration of a unit.
const PATIENCE_FACTOR: u32 = 4;
const MIN_PATIENCE: Duration = Duration::from_millis(10);
/// A unit that falls back wastes a round, which costs about as much as this many commits save.
const FALLBACK_WEIGHT: u32 = 2;
/// Units pause once their fallbacks outweigh their commits by this much.
const MAX_DEFICIT: u32 = 64;
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// A slower script stays in the router, where it blocks no shard.
const MAX_SCRIPT_TIME: Duration = Duration::from_millis(1);
/// The most scripts that are remembered.
const MAX_SCRIPTS: usize = 4_096;

#[derive(Debug, Default)]
pub(crate) struct Forecast {
    /// A moving average of the time from sending a unit to its last vote.
    latency: Duration,
    /// A moving average of the size of the replies that may be long, in bytes.
    reply_bytes: usize,
    deficit: u32,
    /// The length of the last pause, or zero if commits have made up for it.
    pause: Duration,
    paused_until: Duration,
    /// By incarnation, a lower bound on what each shard's Unix time is ahead, in milliseconds.
    offsets_ms: BTreeMap<u128, i64>,
    /// Whether each known script suits units.
    scripts: BTreeMap<Fingerprint, bool>,
}

impl Forecast {
    /// How long a part may wait for locks.
    pub(super) fn patience(&self) -> Duration {
        (PATIENCE_FACTOR * self.latency).clamp(MIN_PATIENCE, PATIENCE)
    }

    /// The expected size of a reply that may be long, or of one of its elements.
    pub(crate) const fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// Records that `n_replies` such replies have taken `n_bytes` in total.
    pub(crate) const fn record_replies(&mut self, n_replies: usize, n_bytes: usize) {
        if let Some(each) = n_bytes.checked_div(n_replies) {
            self.reply_bytes = (15 * self.reply_bytes + each) / 16;
        }
    }

    pub(super) fn is_paused(&self, now: Duration) -> bool {
        now < self.paused_until
    }

    pub(super) fn record_commit(&mut self, latency: Duration) {
        self.latency = (7 * self.latency + latency) / 8;
        self.deficit = self.deficit.saturating_sub(1);
        if self.deficit == 0 {
            self.pause = Duration::ZERO;
        }
    }

    /// Records that the requests of a unit need a transaction after all.
    pub(super) fn record_fallback(&mut self, now: Duration) {
        self.deficit = (self.deficit + FALLBACK_WEIGHT).min(MAX_DEFICIT);
        if self.deficit == MAX_DEFICIT && !self.is_paused(now) {
            self.pause = (2 * self.pause).clamp(MIN_PAUSE, MAX_PAUSE);
            self.paused_until = now + self.pause;
        }
    }

    /// The deadline of a unit that starts `now`, by a shard's clock. If that clock is unknown, the
    /// part will be late, and its answer will tell.
    pub(super) fn deadline_ms(&self, incarnation: u128, now: Duration) -> u64 {
        let deadline = |offset_ms: &i64| offset_ms.saturating_add(millis(now + VOTING_PERIOD));
        self.offsets_ms.get(&incarnation).and_then(|it| deadline(it).try_into().ok()).unwrap_or(0)
    }

    /// Records that a shard's clock has shown `unix_ms` during `interval`.
    pub(super) fn observe_clock(
        &mut self,
        incarnation: u128,
        unix_ms: u64,
        interval: Range<Duration>,
    ) {
        let unix_ms = i64::try_from(unix_ms).unwrap_or(0);
        let (lowest, highest) = (unix_ms - millis(interval.end), unix_ms - millis(interval.start));
        let offset_ms = self.offsets_ms.entry(incarnation).or_insert(lowest);
        if !(lowest..=highest + 1).contains(offset_ms) {
            *offset_ms = lowest;
        }
    }

    /// Forgets the clocks of the shards that have left.
    pub(crate) fn retain_shards(&mut self, exists: impl Fn(u128) -> bool) {
        self.offsets_ms.retain(|incarnation, _| exists(*incarnation));
    }

    pub(super) fn suits(&self, script: Fingerprint) -> bool {
        self.scripts.get(&script) == Some(&true)
    }

    /// Records how long a script has taken in the router.
    pub(super) fn record_script(&mut self, script: Fingerprint, time: Duration) {
        if self.scripts.len() >= MAX_SCRIPTS {
            self.scripts.clear();
        }
        if time <= MAX_SCRIPT_TIME {
            self.scripts.entry(script).or_insert(true);
        } else if self.suits(script) {
            self.scripts.remove(&script);
        }
    }

    /// Records that a shard has declined a unit because of one of its scripts.
    pub(super) fn reject_script(&mut self, script: Fingerprint) {
        self.scripts.entry(script).and_modify(|suits| *suits = false);
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn units_pause_for_longer_while_they_keep_falling_back() {
        let mut forecast = Forecast::default();
        for _ in 0..1_000 {
            forecast.record_fallback(ms(0));
            (0..FALLBACK_WEIGHT).for_each(|_| forecast.record_commit(ms(5)));
        }
        assert!(!forecast.is_paused(ms(0)));
        assert_eq!(forecast.patience().as_millis(), 19);
        let mut pause_at = |now: Duration| {
            (0..MAX_DEFICIT).for_each(|_| forecast.record_fallback(now));
            (0..).find(|later| !forecast.is_paused(now + ms(*later))).unwrap()
        };
        let pauses = [0, 1, 2, 3, 4, 5, 6, 7, 8].map(|n| pause_at(ms(2_000 * n)));
        assert_eq!(pauses, [10, 20, 40, 80, 160, 320, 640, 1_000, 1_000]);
    }

    #[test]
    fn a_deadline_is_never_further_away_than_the_voting_period() {
        let mut forecast = Forecast::default();
        assert_eq!(forecast.deadline_ms(1, ms(100)), 0);
        let mut deadline_after = |unix_ms, interval| {
            forecast.observe_clock(1, unix_ms, interval);
            forecast.deadline_ms(1, ms(1_000))
        };
        assert_eq!(deadline_after(9_100, ms(100)..ms(400)), 10_200, "a slow answer");
        assert_eq!(deadline_after(9_500, ms(500)..ms(501)), 10_499, "a quick one");
        assert_eq!(deadline_after(9_600, ms(600)..ms(900)), 10_499, "another slow one");
        assert_eq!(deadline_after(5_950, ms(950)..ms(951)), 6_499, "a step of the clock");
    }
}
