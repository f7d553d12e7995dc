//! Pure. Judges a replica's disk by the fsyncs of its log.

use std::collections::VecDeque;
use std::time::Duration;

/// A longer fsync is slow. This exceeds two periods of CPU throttling.
pub(crate) const SLOW_FSYNC: Duration = Duration::from_millis(250);
/// How long every fsync must be slow before the disk is.
pub(crate) const MIN_SLOW_TIME: Duration = Duration::from_secs(3);
/// How long a disk stays suspect after it was last slow.
pub(crate) const PROBATION: Duration = Duration::from_secs(60);
/// How long the samples are valid without a new one. It spans three audits of an idle shard.
pub(crate) const MAX_SAMPLE_AGE: Duration = Duration::from_secs(15);
/// An fsync that covers more bytes counts with the time that it took for this many.
const REFERENCE_BYTES: usize = 4 << 20;
/// The number of fsyncs that must agree.
const N_SAMPLES: usize = 3;

/// The recent fsyncs of one replica.
#[derive(Debug, Default)]
pub struct FsyncLatency {
    samples: VecDeque<Duration>,
    sampled_at: Duration,
    /// When the first of the current run of slow fsyncs ended. Its start would let a single pause
    /// of the process fill [`MIN_SLOW_TIME`].
    slow_since: Option<Duration>,
    suspect_until: Duration,
}

impl FsyncLatency {
    /// Records an fsync of `n_bytes` that has just ended.
    pub fn record(&mut self, latency: Duration, n_bytes: usize, now: Duration) {
        if self.is_stale(now) {
            self.samples.clear();
            self.slow_since = None;
        }
        if self.samples.len() == N_SAMPLES {
            self.samples.pop_front();
        }
        let sample = match n_bytes {
            0..=REFERENCE_BYTES => latency,
            _ => latency.mul_f64(REFERENCE_BYTES as f64 / n_bytes as f64),
        };
        self.samples.push_back(sample);
        self.sampled_at = now;
        self.slow_since = (sample > SLOW_FSYNC).then_some(self.slow_since.unwrap_or(now));
        if self.sustained(now).is_some() {
            self.suspect_until = now + PROBATION;
        }
    }

    /// Whether the latest fsync was slow.
    #[must_use]
    pub const fn was_last_slow(&self) -> bool {
        self.slow_since.is_some()
    }

    /// The longest of the latest fsyncs; `None` if they are too few or too old.
    #[must_use]
    pub fn recent(&self, now: Duration) -> Option<Duration> {
        self.valid_samples(now)?.max()
    }

    /// The shortest of the latest fsyncs, if the disk is slow now.
    #[must_use]
    pub fn sustained(&self, now: Duration) -> Option<Duration> {
        let has_lasted = self.sampled_at >= self.slow_since? + MIN_SLOW_TIME;
        self.valid_samples(now)?.min().filter(|shortest| has_lasted && *shortest > SLOW_FSYNC)
    }

    /// Whether the disk has been slow in the last minute.
    #[must_use]
    pub fn is_suspect(&self, now: Duration) -> bool {
        now < self.suspect_until
    }

    fn is_stale(&self, now: Duration) -> bool {
        now > self.sampled_at + MAX_SAMPLE_AGE
    }

    fn valid_samples(&self, now: Duration) -> Option<impl Iterator<Item = Duration>> {
        let is_valid = self.samples.len() == N_SAMPLES && !self.is_stale(now);
        is_valid.then(|| self.samples.iter().copied())
    }
}
