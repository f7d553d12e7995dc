//! Pure. Tells whether a key may have changed since an earlier instant, without a clock (ADR 70).

use planted::Bug;
use ring::Point;

/// The number of buckets. A write also counts as a change to the other keys of its bucket.
const BUCKETS: usize = 1 << 14;
/// The lowest bits of a point can name its database, and the highest are shared by a hash tag.
const SKIPPED_BITS: u32 = 32;

/// Issues *marks*, each of which names an instant in the life of one writer.
#[derive(Debug)]
pub struct Marks {
    /// The upper half of every mark, which tells it from those of other writers.
    writer_id: u64,
    /// The lower half of the next mark.
    next: u64,
    /// The value of `next` at the last change that may have affected any key.
    all_changed_at: u64,
    /// The value of `next` at the last write to each bucket. Empty until there is a mark.
    written_at: Vec<u64>,
}

impl Marks {
    /// `writer_id` must be random.
    pub(super) const fn new(writer_id: u64) -> Self {
        Self { writer_id, next: 1, all_changed_at: 1, written_at: Vec::new() }
    }

    /// Returns a mark for the present instant. It is never 0.
    pub fn issue(&mut self) -> u128 {
        self.written_at.resize(BUCKETS, 0);
        let number = self.next;
        self.next += 1;
        u128::from(self.writer_id) << u64::BITS | u128::from(number)
    }

    /// Whether this writer has issued `mark`, and none of the keys at `points` has changed since.
    pub fn are_unchanged(&self, mark: u128, points: impl IntoIterator<Item = Point>) -> bool {
        let number = mark as u64;
        let is_unchanged = |point: Point| {
            self.written_at.get(bucket(point)).is_some_and(|written_at| *written_at <= number)
        };
        mark >> u64::BITS == u128::from(self.writer_id)
            && (self.all_changed_at..self.next).contains(&number)
            && (points.into_iter().all(is_unchanged) || planted::is(Bug::MarkSurvivesWrite))
    }

    /// Outdates all marks, because any key may have changed.
    pub const fn outdate(&mut self) {
        self.all_changed_at = self.next;
    }

    #[inline]
    pub(super) fn record_write(&mut self, point: Point) {
        if let Some(written_at) = self.written_at.get_mut(bucket(point)) {
            *written_at = self.next;
        }
    }
}

#[inline]
const fn bucket(point: Point) -> usize {
    (point.0 >> SKIPPED_BITS) as usize % BUCKETS
}
