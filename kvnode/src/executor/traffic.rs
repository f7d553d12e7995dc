//! Pure. Measures a shard's command rate, and finds its hot keys by sampling.
//!
//! A few hundred key accesses per interval are counted with the Space-Saving algorithm (Metwally,
//! Agrawal and El Abbadi, 2005), in a table that is cleared after each interval. Balancing needs a
//! larger sample, but only of the slots, which are much cheaper to record.

mod databases;
mod recent;
mod sampler;

use std::time::Duration;

use resp::redis::DATABASES;
use shard_api::{HotKey, KeyName, MAX_LISTED_KEYS};
use store::RecordKey;

use databases::Counts;
pub(super) use databases::DatabaseMeter;
pub(crate) use recent::RecentLoad;
use sampler::{Sampler, Samples};

/// Minimum length of an interval. A shorter one would give a noisy rate.
pub(super) const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The number of samples per interval from which hot keys are found.
const TARGET_SAMPLES: usize = 512;
/// Size of the table. It contains every key that has more than one in this many samples.
const MAX_COUNTERS: usize = 128;

/// What it takes to be listed as hot: about 3 % of the accesses, if the others are spread widely.
const BECOMES_HOT: Threshold =
    Threshold { per_second: 50.0, margin: 14.0, median_factor: 3.0, dominant_share: 0.45 };
/// What it takes to remain listed. It is lower, so that sampling noise does not cause flicker.
const STAYS_HOT: Threshold =
    Threshold { per_second: 25.0, margin: 3.0, median_factor: 2.0, dominant_share: 0.38 };

/// The conditions for a hot key.
struct Threshold {
    /// The minimum rate of accesses.
    per_second: f64,
    /// The allowance for sampling noise, in samples per [`TARGET_SAMPLES`].
    margin: f64,
    /// Beyond the margin, a key needs this many times the samples of the median key. Uniform load
    /// therefore has no hot keys, even if it is on so few keys that each has a large share.
    median_factor: f64,
    /// A key with this share of the samples is exempt from that, since it may be the median itself.
    dominant_share: f64,
}

impl Threshold {
    /// Returns the number of samples that a key needs, out of `total`.
    fn min_samples(&self, total: f64, median: f64) -> f64 {
        let margin = self.margin * (total / TARGET_SAMPLES as f64).max(1.0);
        (margin + self.median_factor * median).min(self.dominant_share * total).max(margin)
    }
}

/// The load during one interval.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Load {
    pub(super) duration: Duration,
    /// Rounded up, so that only an idle shard reports 0.
    pub(super) commands_per_second: u64,
    /// Hottest first.
    pub(super) hot_keys: Vec<HotKey>,
}

/// The commands and the sampled keys of the current interval.
#[derive(Debug)]
pub(super) struct Traffic {
    /// `None` until the first call of [`Self::end_interval`].
    started: Option<Duration>,
    /// The running totals of commands.
    pub(super) commands: Counts,
    /// Their sum at the start of the interval.
    n_earlier_commands: u64,
    n_accesses: usize,
    key_sampler: Sampler,
    counters: Vec<Counter>,
    /// The hot keys of the previous interval.
    listed: Vec<RecordKey>,
    slot_sampler: Sampler,
    pub(super) recent: RecentLoad,
}

#[derive(Debug)]
struct Counter {
    key: RecordKey,
    /// The key's samples since it entered the table.
    samples: f64,
    /// An upper bound on its samples before that.
    error: f64,
}

impl Counter {
    fn upper_bound(&self) -> f64 {
        self.samples + self.error
    }
}

impl Samples for Vec<Counter> {
    fn add(&mut self, key: &RecordKey) {
        if let Some(counter) = self.iter_mut().find(|counter| counter.key == *key) {
            counter.samples += 1.0;
        } else if self.len() < MAX_COUNTERS {
            self.push(Counter { key: key.clone(), samples: 1.0, error: 0.0 });
        } else if let Some(least) =
            self.iter_mut().min_by(|a, b| a.upper_bound().total_cmp(&b.upper_bound()))
        {
            *least = Counter { key: key.clone(), samples: 1.0, error: least.upper_bound() };
        }
    }

    fn halve(&mut self) {
        for counter in self {
            counter.samples /= 2.0;
            counter.error /= 2.0;
        }
    }
}

impl Traffic {
    pub(super) const fn new() -> Self {
        Self {
            started: None,
            commands: [0; DATABASES as usize],
            n_earlier_commands: 0,
            n_accesses: 0,
            key_sampler: Sampler::new(TARGET_SAMPLES),
            counters: Vec::new(),
            listed: Vec::new(),
            slot_sampler: Sampler::new(recent::TARGET_SAMPLES),
            recent: RecentLoad::new(),
        }
    }

    /// Sets the sampling rates for an interval with about this many key accesses.
    pub(super) fn expect_accesses(&mut self, n_accesses: usize) {
        self.key_sampler.start_interval(n_accesses);
        self.slot_sampler.start_interval(n_accesses);
    }

    /// Counts a command on `keys`. Ignores the reserved databases, whose commands are internal.
    #[inline]
    pub(super) fn record(&mut self, database: u8, keys: &[RecordKey]) {
        let Some(n_commands) = self.commands.get_mut(usize::from(database)) else { return };
        *n_commands += 1;
        self.n_accesses += keys.len();
        self.key_sampler.offer(keys, &mut self.counters);
        self.slot_sampler.offer(keys, &mut self.recent);
    }

    /// Returns the load since the previous interval ended, and starts the next one. Does nothing
    /// if that is less than [`MIN_INTERVAL`] ago. `now` must come from a monotonic clock.
    pub(super) fn end_interval(&mut self, now: Duration) -> Option<Load> {
        let duration = now.saturating_sub(*self.started.get_or_insert(now));
        if duration < MIN_INTERVAL {
            return None;
        }
        let seconds = duration.as_secs_f64();
        let total = self.commands.iter().sum::<u64>() - self.n_earlier_commands;
        let hot = self.take_hot_keys(seconds);
        let describe = |(key, n_accesses): &(RecordKey, f64)| {
            // A command can name a key more than once.
            let n_commands = n_accesses.min(total as f64);
            Some(HotKey {
                name: KeyName::new(key.database()?, key.key()),
                commands_per_second: (n_commands / seconds).ceil() as u64,
                share: (n_commands / total as f64 * 1e3).round() / 1e3,
            })
        };
        let hot_keys = hot.iter().filter_map(describe).collect();
        let commands_per_second = (total as f64 / seconds).ceil() as u64;
        self.recent.end_interval(duration, total);
        self.listed = hot.into_iter().map(|(key, _)| key).collect();
        self.expect_accesses(self.n_accesses);
        self.started = Some(now);
        self.n_earlier_commands += total;
        self.n_accesses = 0;
        Some(Load { duration, commands_per_second, hot_keys })
    }

    /// Empties the table. Returns the hot keys with their estimated accesses, hottest first.
    fn take_hot_keys(&mut self, seconds: f64) -> Vec<(RecordKey, f64)> {
        let mut counters = std::mem::take(&mut self.counters);
        counters.sort_by(|a, b| b.samples.total_cmp(&a.samples));
        let median = counters.get(counters.len() / 2).map_or(0.0, |counter| counter.samples);
        let total = self.key_sampler.n_samples() as f64;
        let hot = counters.into_iter().filter_map(|Counter { key, samples, .. }| {
            let threshold = if self.listed.contains(&key) { STAYS_HOT } else { BECOMES_HOT };
            let n_accesses = samples / total * self.n_accesses as f64;
            let is_hot = samples >= threshold.min_samples(total, median)
                && n_accesses >= threshold.per_second * seconds;
            is_hot.then_some((key, n_accesses))
        });
        hot.take(MAX_LISTED_KEYS).collect()
    }
}

#[cfg(test)]
mod tests;
