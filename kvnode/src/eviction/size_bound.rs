//! Pure. Bounds the size of a shard's data, from what a cyclic scan has found and what has been
//! written since.
//!
//! A write does not read the record that it replaces, so it may or may not add to the size. The
//! data is at most as large as the records that the scan found during its last lap around the ring,
//! plus all writes since that lap began.

use std::collections::VecDeque;

use invariant::invariant;
use ring::Point;

/// A lap is remembered in about this many segments.
const SEGMENTS: u64 = 1_024;

/// Bytes of records, by whether a policy may evict them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sizes {
    pub(super) evictable: u64,
    pub(super) permanent: u64,
}

impl Sizes {
    pub(super) const fn of(is_evictable: bool, n_bytes: u64) -> Self {
        if is_evictable {
            Self { evictable: n_bytes, permanent: 0 }
        } else {
            Self { evictable: 0, permanent: n_bytes }
        }
    }

    pub(super) const fn total(self) -> u64 {
        self.evictable + self.permanent
    }

    pub(super) const fn add(&mut self, other: Self) {
        self.evictable += other.evictable;
        self.permanent += other.permanent;
    }

    pub(super) const fn saturating_sub(self, other: Self) -> Self {
        Self {
            evictable: self.evictable.saturating_sub(other.evictable),
            permanent: self.permanent.saturating_sub(other.permanent),
        }
    }
}

/// A lap of the scan, and a point on the ring.
type Position = (u64, Point);

/// What the scan has found in a part of the ring.
#[derive(Debug)]
struct Segment {
    last: Position,
    found: Sizes,
    /// The running total of the writes that were visible to the scan.
    written: Sizes,
}

#[derive(Debug)]
pub(super) struct SizeBound {
    /// The segments of the last lap, oldest first.
    segments: VecDeque<Segment>,
    /// The sum over the segments.
    found: Sizes,
    position: Position,
    /// The segments do not describe the owned ranges until the scan gets here.
    valid_from: Position,
}

impl SizeBound {
    pub(super) fn new() -> Self {
        Self {
            segments: VecDeque::new(),
            found: Sizes::default(),
            position: (0, Point::MIN),
            valid_from: (1, Point::MIN),
        }
    }

    pub(super) const fn lap(&self) -> u64 {
        self.position.0
    }

    /// The size of the records that the last lap has left in place.
    pub(super) const fn found(&self) -> Sizes {
        self.found
    }

    /// The writes that the last lap may have missed, given their running total.
    pub(super) fn unscanned(&self, written: Sizes) -> Sizes {
        let oldest = self.segments.front().filter(|_| self.lap() > 0);
        written.saturating_sub(oldest.map(|segment| segment.written).unwrap_or_default())
    }

    pub(super) fn is_valid(&self) -> bool {
        self.position >= self.valid_from
    }

    /// Whether nothing has come or gone without writes since the scan's first step.
    pub(super) fn is_valid_after_first_lap(&self) -> bool {
        self.valid_from == (1, Point::MIN)
    }

    /// Asks for a whole lap, because records have come or gone without writes.
    pub(super) const fn invalidate(&mut self) {
        self.valid_from = (self.lap() + 1, self.position.1);
    }

    /// Moves the scan to `point`, where it has `found` records after `written` bytes of writes.
    pub(super) fn advance(&mut self, point: Point, found: Sizes, written: Sizes) {
        let lap = self.lap();
        let segment_bytes = self.found.total() / SEGMENTS;
        while let Some(Segment { last, found, .. }) = self.segments.front()
            && (last.0 + 1, last.1) <= (lap, point)
        {
            self.found = self.found.saturating_sub(*found);
            self.segments.pop_front();
        }
        self.position = (lap, point);
        self.found.add(found);
        match self.segments.back_mut() {
            Some(open) if open.last.0 == lap && open.found.total() <= segment_bytes => {
                open.last = self.position;
                open.found.add(found);
            }
            _ => self.segments.push_back(Segment { last: self.position, found, written }),
        }
    }

    pub(super) fn end_lap(&mut self, written: Sizes) {
        self.advance(Point::MAX, Sizes::default(), written);
        self.position = (self.lap() + 1, Point::MIN);
        let sizes = self.segments.iter().map(|segment| segment.found.total());
        invariant!(sizes.sum::<u64>() == self.found.total(), "the segments add up to their total");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lap_replaces_the_previous_one_in_bounded_memory() {
        let mut size_bound = SizeBound::new();
        let written = Sizes::of(true, 9);
        for (n_records, n_written) in [(200_000, 0), (50_000, 7)] {
            assert_eq!(size_bound.is_valid(), n_written > 0);
            for record in 0..n_records {
                size_bound.advance(Point(record), Sizes::of(true, 10), Sizes::of(true, n_written));
                assert!(size_bound.segments.len() < 10 * SEGMENTS as usize);
            }
            size_bound.end_lap(Sizes::of(true, n_written));
            assert_eq!(size_bound.found(), Sizes::of(true, 10 * n_records as u64));
            assert_eq!(size_bound.unscanned(written), Sizes::of(true, 9 - n_written));
        }
    }
}
