//! Pure. Counts the committed writes to each slice of the ring, so that statistics about the
//! records can be refreshed by scanning only the slices that have changed.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use engine::{Change, ColumnFamily};
use ring::{MIN_LARGE_KEY_BYTES, Point, RingRange};

use super::Op;

const SLICE_BITS: u32 = 12;
const OFFSET_BITS: u32 = u128::BITS - SLICE_BITS;

/// One of the equal parts into which the ring is divided for counting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slice(usize);

impl Slice {
    /// The number of slices.
    pub const COUNT: usize = 1 << SLICE_BITS;

    /// Returns the slice with this number, if there is one.
    pub const fn from_number(number: u16) -> Option<Self> {
        if (number as usize) < Self::COUNT { Some(Self(number as usize)) } else { None }
    }

    /// Returns the position of the slice on the ring, from 0.
    #[inline]
    pub const fn number(self) -> u16 {
        self.0 as u16
    }

    /// Returns the slice that contains `point`.
    #[inline]
    pub const fn of(point: Point) -> Self {
        Self((point.0 >> OFFSET_BITS) as usize)
    }

    /// Returns the first point after the slice, unless it is the last one.
    pub fn end(self) -> Option<Point> {
        Point((self.0 as u128) << OFFSET_BITS | u128::MAX >> SLICE_BITS).next()
    }

    /// Splits `range` at the boundaries of slices.
    pub fn split(range: RingRange) -> impl Iterator<Item = (Self, RingRange)> {
        (Self::of(range.start()).0..=Self::of(range.last()).0).filter_map(move |index| {
            let start = (index as u128) << OFFSET_BITS;
            let whole = RingRange::new(Point(start), Point(start | (u128::MAX >> SLICE_BITS)))?;
            Some((Self(index), whole.intersection(&range)?))
        })
    }
}

/// A number of writes to records, including removals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Writes {
    /// All writes.
    pub all: u64,
    /// Those that stored at least [`MIN_LARGE_KEY_BYTES`].
    pub large: u64,
}

/// The writes since the store was opened. A write is counted only after it has become visible, so
/// a scan sees every write that was counted before the scan began.
pub struct WriteCounts {
    total: AtomicU64,
    removals: AtomicU64,
    slices: Box<[SliceCounts]>,
}

#[derive(Default)]
struct SliceCounts {
    all: AtomicU64,
    large: AtomicU64,
}

impl WriteCounts {
    pub(super) fn new() -> Self {
        let slices = (0..Slice::COUNT).map(|_| SliceCounts::default()).collect();
        Self { total: AtomicU64::new(0), removals: AtomicU64::new(0), slices }
    }

    /// Returns the writes to all slices. Later calls of [`Self::of`] include them.
    pub fn total(&self) -> u64 {
        self.total.load(Ordering::Acquire)
    }

    /// Returns how many of the writes to all slices were removals.
    pub fn removals(&self) -> u64 {
        self.removals.load(Ordering::Acquire)
    }

    /// Returns the writes to one slice.
    pub fn of(&self, slice: Slice) -> Writes {
        let SliceCounts { all, large } = &self.slices[slice.0];
        Writes { all: all.load(Ordering::Acquire), large: large.load(Ordering::Acquire) }
    }

    /// Returns the writes to each slice that overlaps `range`, in order.
    pub fn within(&self, range: RingRange) -> impl Iterator<Item = u64> {
        let slices = &self.slices[Slice::of(range.start()).0..=Slice::of(range.last()).0];
        slices.iter().map(|counts| counts.all.load(Ordering::Acquire))
    }

    /// Counts the operations of a commit. Must be called before the next commit can start.
    pub(super) fn record_ops(&self, ops: &[Op]) {
        for op in ops {
            self.record(op.key().as_bytes(), op.record().map_or(0, Bytes::len));
        }
    }

    /// Like [`Self::record_ops`], for a commit of engine changes.
    pub(super) fn record_changes(&self, changes: &[Change]) {
        for change in changes {
            match change {
                Change::Put(ColumnFamily::Records | ColumnFamily::Headers, key, record) => {
                    self.record(key, record.len());
                }
                Change::Remove(ColumnFamily::Records, key) => self.record(key, 0),
                Change::Put(..) | Change::Remove(..) => {}
            }
        }
    }

    #[inline]
    fn record(&self, key: &[u8], n_record_bytes: usize) {
        let point = Point(u128::from_be_bytes(key.first_chunk().copied().unwrap_or_default()));
        let counts = &self.slices[Slice::of(point).0];
        if (key.len() + n_record_bytes) as u64 >= MIN_LARGE_KEY_BYTES {
            increment(&counts.large);
        }
        if n_record_bytes == 0 {
            increment(&self.removals);
        }
        increment(&counts.all);
        increment(&self.total);
    }
}

/// Commits do not overlap, so this needs no atomic read-modify-write.
#[inline]
fn increment(counter: &AtomicU64) {
    counter.store(counter.load(Ordering::Relaxed) + 1, Ordering::Release);
}
