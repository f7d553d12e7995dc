//! Pure. Predicts which keys a script or a write command will only read, such as a setting or a set
//! that already has the member. A wrong prediction costs one round trip, to upgrade the lock.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use ring::Point;

const N_CELLS: usize = 4_096;
/// Each transaction that leaves a key unchanged adds one to its score, up to this bit mask.
const MAX_SCORE: u64 = 31;
/// The score from which a key counts as read-mostly, and what each write takes from it.
const THRESHOLD: u64 = 8;

/// A direct-mapped table that all threads share. A cell holds a key's hash and its score. Threads
/// may overwrite each other's updates, which only delays a prediction.
pub(crate) struct WriteHistory(Box<[AtomicU64]>);

impl Default for WriteHistory {
    fn default() -> Self {
        Self((0..N_CELLS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl WriteHistory {
    pub(crate) fn is_read_mostly(&self, point: Point) -> bool {
        let (cell, hash) = self.cell(point);
        (hash + THRESHOLD..=hash + MAX_SCORE).contains(&cell.load(Relaxed))
    }

    /// Records what a transaction that was allowed to write has done with a key.
    pub(crate) fn record(&self, point: Point, is_written: bool) {
        let (cell, hash) = self.cell(point);
        let old = cell.load(Relaxed);
        let score = old & MAX_SCORE;
        let new = match (old - score == hash, is_written) {
            (true, true) => hash + score.saturating_sub(THRESHOLD),
            (true, false) => hash + MAX_SCORE.min(score + 1),
            (false, true) => old,
            // A key that is used once must not displace a popular one.
            (false, false) if score > 0 => old - 1,
            (false, false) => hash + 1,
        };
        if new != old {
            cell.store(new, Relaxed);
        }
    }

    fn cell(&self, point: Point) -> (&AtomicU64, u64) {
        let hash = xxhash_rust::xxh3::xxh3_64(&point.0.to_le_bytes());
        (&self.0[hash as usize % N_CELLS], hash & !MAX_SCORE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_popular_key_is_read_mostly_despite_rare_writes_and_other_keys() {
        let history = WriteHistory::default();
        let popular = Point::of(b"settings");
        for n in 0..10 * N_CELLS as u64 {
            assert_eq!(history.is_read_mostly(popular), n >= THRESHOLD, "{n}");
            history.record(popular, n % 50 == 49);
            history.record(Point(n.into()), false);
        }
        (0..3).for_each(|_| history.record(popular, true));
        assert!(!history.is_read_mostly(popular));
    }
}
