//! Pure. Keeps the reads with which a shard counts keys in proportion to its writes.

use std::iter::Sum;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use store::Load;

/// A shard with more commands or written records per second is busy.
const MAX_QUIET_RATE: f64 = 200.0;
/// A shard is small if a scan of all its records counts for no more than this.
const MAX_SMALL_BYTES: u64 = 64 << 20;
/// A value counts for at most this, because longer ones are stored apart once they are flushed.
const MAX_RECORD_BYTES: usize = 4 << 10;
/// Each write pays for scanning this many records.
const RECORDS_PER_WRITE: u64 = 4;
/// What may be scanned without writes, so that a few new keys show soon even in a large shard.
const FREE_BYTES_PER_SECOND: f64 = 16.0 * 1024.0;
const MAX_FREE_BYTES: f64 = 8.0 * 1024.0 * 1024.0;
/// The most that writes save up for a sample, unless [`Uncounted::n_sampled_bytes`] is more.
const MAX_SAVED_BYTES: f64 = 256.0 * 1024.0 * 1024.0;

/// The records that a scan passes, and the bytes that it reads.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct ScanSize {
    pub(super) n_records: u64,
    pub(super) n_bytes: u64,
}

impl ScanSize {
    pub(super) fn add_record(&mut self, n_bytes: usize) {
        self.n_records += 1;
        self.n_bytes += n_bytes.min(MAX_RECORD_BYTES) as u64;
    }

    /// Extrapolates to at least this many records.
    pub(super) fn grown_to(self, n_records: u64) -> Self {
        let n_more = n_records.saturating_sub(self.n_records);
        let n_bytes = self.n_bytes.saturating_add((n_more as f64 * self.record_bytes()) as u64);
        Self { n_records: self.n_records + n_more, n_bytes }
    }

    fn record_bytes(self) -> f64 {
        self.n_bytes as f64 / self.n_records.max(1) as f64
    }

    pub(super) const fn is_small(self) -> bool {
        self.n_bytes <= MAX_SMALL_BYTES
    }
}

impl Sum for ScanSize {
    fn sum<I: Iterator<Item = Self>>(sizes: I) -> Self {
        sizes.fold(Self::default(), |total, size| Self {
            n_records: total.n_records.saturating_add(size.n_records),
            n_bytes: total.n_bytes.saturating_add(size.n_bytes),
        })
    }
}

/// The writes that the counts lack.
#[derive(Clone, Copy, Debug)]
pub(super) struct Uncounted {
    pub(super) n_writes: u64,
    /// Those to slices that have unusually many, and cannot be estimated from a sample of others.
    pub(super) n_concentrated: u64,
    /// The size of enough slices for such a sample.
    pub(super) n_sampled_bytes: u64,
}

/// The bytes that a large shard may scan, which keeps that cost in proportion to its writes.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Credit {
    n_bytes: f64,
    /// The part that removals have paid for. A sample would leave an emptied database some keys.
    n_removal_bytes: f64,
    /// Whether it has run out since the last write. An idle shard then reads nothing more.
    is_exhausted: bool,
}

impl Credit {
    pub(super) fn refill(&mut self, elapsed: Duration) {
        let refilled = self.n_bytes + FREE_BYTES_PER_SECOND * elapsed.as_secs_f64();
        self.n_bytes = refilled.min(MAX_FREE_BYTES).max(self.n_bytes);
    }

    /// Adds the credit for writes, which include the removals, to a shard of this size.
    pub(super) fn earn(&mut self, n_writes: u64, n_removals: u64, shard: ScanSize) {
        self.n_removal_bytes += Self::of_writes(n_removals, shard);
        self.n_bytes += Self::of_writes(n_writes, shard);
        self.is_exhausted &= n_writes == 0;
    }

    fn of_writes(n_writes: u64, shard: ScanSize) -> f64 {
        n_writes as f64 * RECORDS_PER_WRITE as f64 * shard.record_bytes()
    }

    pub(super) fn spend(&mut self, n_bytes: u64) {
        self.n_bytes -= n_bytes as f64;
        self.n_removal_bytes -= n_bytes as f64;
        self.is_exhausted = self.n_bytes <= 0.0;
    }

    /// Gives up the credit of writes that have been counted, and what a sample does not need. A
    /// bulk load would otherwise pay for scanning the whole shard again and again.
    pub(super) fn limit_to(&mut self, uncounted: Uncounted, shard: ScanSize) {
        let earned = MAX_FREE_BYTES + Self::of_writes(uncounted.n_writes, shard);
        let for_sample = MAX_SAVED_BYTES.max(uncounted.n_sampled_bytes as f64);
        let needed = for_sample + Self::of_writes(uncounted.n_concentrated, shard);
        self.n_removal_bytes = self.n_removal_bytes.clamp(0.0, earned);
        self.n_bytes = self.n_bytes.min(earned).min(needed + self.n_removal_bytes);
    }

    pub(super) fn is_positive(&self) -> bool {
        self.n_bytes > 0.0 && !self.is_exhausted
    }

    /// Lets the free credit be used again without a write.
    pub(super) const fn resume(&mut self) {
        self.is_exhausted = false;
    }

    /// Whether only another write can make it positive.
    pub(super) const fn is_exhausted(&self) -> bool {
        self.is_exhausted
    }
}

/// Classifies an interval by the commands or written records in it, whichever are more. The
/// threshold is below the pacer's own, because a quiet shard counts without pauses.
pub(super) fn load_of(interval: Duration, n_operations: u64) -> Load {
    let is_busy = n_operations as f64 > MAX_QUIET_RATE * interval.as_secs_f64();
    if is_busy { Load::Busy } else { Load::Quiet }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_load_depends_on_the_rate_of_operations() {
        assert_eq!(load_of(SECOND / 2, 101), Load::Busy);
        assert_eq!([load_of(SECOND, 200), load_of(Duration::ZERO, 0)], [Load::Quiet; 2]);
    }
}
