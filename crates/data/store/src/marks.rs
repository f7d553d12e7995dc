//! Pure. Tells whether a key may have changed since an earlier instant, without a clock (ADR 70).

use planted::Bug;
use ring::Point;

/// The number of buckets, each of which remembers the writes to the keys that hash to it.
const BUCKETS: usize = 1 << 14;
/// The lowest bits of a point can name its database, and the highest are shared by a hash tag.
const SKIPPED_BITS: u32 = 32;

/// Times are the value that [`Marks::next`] had.
#[derive(Clone, Copy, Debug, Default)]
struct Bucket {
    /// The fingerprint of the key that was written last. Keys that share it count as one.
    last_key: u32,
    last_written_at: u64,
    /// The last write to any other key.
    other_written_at: u64,
}

/// Issues *marks*, each of which names an instant in the life of one writer.
#[derive(Debug)]
pub struct Marks {
    /// The next mark. The first is random, which tells them from those of other writers.
    next: u64,
    /// The value of `next` at the last change that may have affected any key.
    all_changed_at: u64,
    /// The value of `next` at the last write.
    written_at: u64,
    /// Empty until there is a mark.
    buckets: Vec<Bucket>,
}

impl Marks {
    pub(super) const fn new(random: u64) -> Self {
        let next = 2 + (random >> 2);
        Self { next, all_changed_at: next, written_at: next, buckets: Vec::new() }
    }

    /// Returns a mark for the present instant. It is above 1 and below 2^63.
    pub fn issue(&mut self) -> u64 {
        self.buckets.resize(BUCKETS, Bucket::default());
        self.next += 1;
        self.next - 1
    }

    /// Whether this writer has issued `mark`, and nothing at all has changed since.
    #[inline]
    pub fn is_latest(&self, mark: u64) -> bool {
        self.is_valid(mark) && self.written_at <= mark
    }

    /// Whether this writer has issued `mark`, and none of the keys at `points` has changed since.
    pub fn are_unchanged(&self, mark: u64, points: impl IntoIterator<Item = Point>) -> bool {
        let is_unchanged = |point: Point| {
            let (index, key) = locate(point);
            self.buckets.get(index).is_some_and(|it| {
                mark >= if it.last_key == key { it.last_written_at } else { it.other_written_at }
            })
        };
        self.is_valid(mark)
            && (points.into_iter().all(is_unchanged) || planted::is(Bug::MarkSurvivesWrite))
    }

    #[inline]
    fn is_valid(&self, mark: u64) -> bool {
        (self.all_changed_at..self.next).contains(&mark)
    }

    /// Outdates all marks, because any key may have changed.
    pub const fn outdate(&mut self) {
        self.all_changed_at = self.next;
    }

    #[inline]
    pub(super) fn record_write(&mut self, point: Point) {
        let (index, key) = locate(point);
        if let Some(bucket) = self.buckets.get_mut(index) {
            if bucket.last_key != key {
                (bucket.last_key, bucket.other_written_at) = (key, bucket.last_written_at);
            }
            bucket.last_written_at = self.next;
            self.written_at = self.next;
        }
    }
}

/// The bucket and the fingerprint of a key.
#[inline]
const fn locate(point: Point) -> (usize, u32) {
    let bits = point.0 >> SKIPPED_BITS;
    (bits as usize % BUCKETS, (bits >> BUCKETS.ilog2()) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_one_bucket_are_confused_only_once_two_have_been_written() {
        let [first, second, third] = [1, 2, 3].map(|key| Point(key << 60));
        let mut marks = Marks::new(u64::MAX);
        let mark = marks.issue();
        let unchanged =
            |marks: &Marks| [first, second, third].map(|it| marks.are_unchanged(mark, [it]));
        assert!(marks.is_latest(mark));
        marks.record_write(first);
        marks.record_write(first);
        assert_eq!(unchanged(&marks), [false, true, true]);
        marks.record_write(second);
        assert_eq!(unchanged(&marks), [false; 3]);
        assert!(!marks.is_latest(mark));
    }
}
