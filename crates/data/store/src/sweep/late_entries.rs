//! Pure. Notices index entries that are added behind the sweeper. Handoffs and steps of the clock
//! add such entries, and so does a short TTL whose commit is delayed.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use ring::Point;

use crate::Slice;

const N_WORDS: usize = Slice::COUNT / u64::BITS as usize;

/// All methods except [`Self::keep_slice_of`] need the commit lock.
pub(crate) struct LateEntries {
    /// The earliest time of any entry that has been added since the last round started.
    earliest_ms: AtomicU64,
    /// The time up to which a lap will drop entries unchecked, or 0.
    lap_ms: AtomicU64,
    /// One bit for each slice whose entries that lap must keep.
    kept: [AtomicU64; N_WORDS],
}

impl LateEntries {
    pub(crate) const fn new() -> Self {
        Self {
            earliest_ms: AtomicU64::new(u64::MAX),
            lap_ms: AtomicU64::new(0),
            kept: [const { AtomicU64::new(0) }; N_WORDS],
        }
    }

    /// Must be called for every entry that a commit adds.
    #[inline]
    pub(crate) fn record(&self, expiry_ms: u64, point: Point) {
        if expiry_ms < self.earliest_ms.load(Relaxed) {
            self.earliest_ms.store(expiry_ms, Relaxed);
        }
        if expiry_ms <= self.lap_ms.load(Relaxed) {
            self.keep_slice_of(point);
        }
    }

    pub(super) fn take_earliest_ms(&self) -> u64 {
        self.earliest_ms.swap(u64::MAX, Relaxed)
    }

    pub(super) fn start_lap(&self, lap_ms: u64) {
        self.lap_ms.store(lap_ms, Relaxed);
        self.kept.iter().for_each(|word| word.store(0, Relaxed));
    }

    pub(super) fn keep_slice_of(&self, point: Point) {
        let (word, bit) = self.bit_of(point);
        word.fetch_or(bit, Relaxed);
    }

    pub(super) fn is_kept(&self, point: Point) -> bool {
        let (word, bit) = self.bit_of(point);
        word.load(Relaxed) & bit != 0
    }

    fn bit_of(&self, point: Point) -> (&AtomicU64, u64) {
        let number = usize::from(Slice::of(point).number());
        (&self.kept[number / u64::BITS as usize], 1 << (number % u64::BITS as usize))
    }
}
