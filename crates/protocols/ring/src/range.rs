//! Pure. Ranges of the hash ring, sets of ranges, and maps from ranges to values.
//!
//! A [`RingRange`] is inclusive at both ends and never wraps: an interval that crosses zero is
//! stored as two ranges. As a result the whole ring is a single range, no range is empty, and the
//! set operations need no special cases.

use std::collections::BinaryHeap;

use serde::{Deserialize, Serialize};

use crate::Point;

/// The points `start ..= last`. `start <= last` always holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "UncheckedRange")]
pub struct RingRange {
    start: Point,
    last: Point,
}

#[derive(Deserialize)]
struct UncheckedRange {
    start: Point,
    last: Point,
}

impl TryFrom<UncheckedRange> for RingRange {
    type Error = &'static str;

    fn try_from(text: UncheckedRange) -> Result<Self, Self::Error> {
        Self::new(text.start, text.last).ok_or("a range must not start after its last point")
    }
}

impl RingRange {
    /// The whole ring.
    pub const FULL: Self = Self { start: Point::MIN, last: Point::MAX };

    /// Creates the range `start ..= last`. Returns `None` if `start > last`.
    #[must_use]
    pub fn new(start: Point, last: Point) -> Option<Self> {
        (start <= last).then_some(Self { start, last })
    }

    /// The first point.
    #[must_use]
    pub const fn start(&self) -> Point {
        self.start
    }

    /// The last point, inclusive.
    #[must_use]
    pub const fn last(&self) -> Point {
        self.last
    }

    /// Whether the point lies in the range.
    #[must_use]
    pub fn contains(&self, point: Point) -> bool {
        self.start <= point && point <= self.last
    }

    /// The points in both ranges, or `None` if they are disjoint.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Option<Self> {
        Self::new(self.start.max(other.start), self.last.min(other.last))
    }

    /// The share of the ring that the range covers, in `0.0 ..= 1.0`.
    #[must_use]
    #[allow(clippy::cast_precision_loss)]
    pub fn share(&self) -> f64 {
        ((self.last.0 - self.start.0) as f64 + 1.0) / (u128::MAX as f64 + 1.0)
    }
}

/// A sorted map from disjoint ranges to values. Adjacent ranges with equal values are merged.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<RangeEntry<V>>", into = "Vec<RangeEntry<V>>")]
#[serde(bound(
    serialize = "V: Serialize + Clone + PartialEq",
    deserialize = "V: serde::de::DeserializeOwned + Clone + PartialEq"
))]
pub struct RangeMap<V: Clone + PartialEq>(Vec<(RingRange, V)>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct RangeEntry<V> {
    start: Point,
    last: Point,
    value: V,
}

impl<V: Clone + PartialEq> TryFrom<Vec<RangeEntry<V>>> for RangeMap<V> {
    type Error = &'static str;

    fn try_from(entries: Vec<RangeEntry<V>>) -> Result<Self, Self::Error> {
        let mut map = Self::default();
        let mut next = Some(Point::MIN);
        for entry in entries {
            let range = RingRange::new(entry.start, entry.last);
            let range = range.filter(|range| next.is_some_and(|next| next <= range.start));
            let range = range.ok_or("the ranges of a map must be valid, sorted and disjoint")?;
            next = range.last.next();
            map.push(range, entry.value);
        }
        Ok(map)
    }
}

impl<V: Clone + PartialEq> From<RangeMap<V>> for Vec<RangeEntry<V>> {
    fn from(map: RangeMap<V>) -> Self {
        map.0
            .into_iter()
            .map(|(range, value)| RangeEntry { start: range.start, last: range.last, value })
            .collect()
    }
}

impl<V: Clone + PartialEq> Default for RangeMap<V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<V: Clone + PartialEq> FromIterator<(RingRange, V)> for RangeMap<V> {
    /// Accepts ranges in any order. If ranges overlap, the later entry wins.
    fn from_iter<I: IntoIterator<Item = (RingRange, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (range, value) in entries {
            if map.0.last().is_none_or(|(last, _)| last.last < range.start) {
                map.push(range, value);
            } else {
                map.insert(range, value);
            }
        }
        map
    }
}

impl<V: Clone + PartialEq> RangeMap<V> {
    /// Builds a map from ranges in any order. If ranges overlap, the greatest value wins.
    #[must_use]
    pub fn of_greatest(mut entries: Vec<(RingRange, V)>) -> Self
    where
        V: Ord,
    {
        entries.sort_unstable_by_key(|(range, _)| range.start);
        let mut entries = entries.into_iter().peekable();
        // The value and last point of each range that has started. Ended ones are popped lazily.
        let mut open: BinaryHeap<(V, Point)> = BinaryHeap::new();
        let mut map = Self::default();
        let mut at = entries.peek().map(|(range, _)| range.start);
        while let Some(start) = at {
            while let Some((range, value)) = entries.next_if(|(range, _)| range.start <= start) {
                open.push((value, range.last));
            }
            let next_start = entries.peek().map(|(range, _)| range.start);
            let Some((value, last)) = open.peek() else {
                at = next_start;
                continue;
            };
            if *last < start {
                open.pop();
                continue;
            }
            let last = next_start.and_then(Point::previous).map_or(*last, |end| end.min(*last));
            map.push(RingRange { start, last }, value.clone());
            at = last.next();
        }
        map
    }

    /// The value at `point`, if any.
    #[must_use]
    pub fn get(&self, point: Point) -> Option<&V> {
        self.entry(point).map(|(_, value)| value)
    }

    /// The range that contains `point`, and its value.
    #[must_use]
    pub fn entry(&self, point: Point) -> Option<(RingRange, &V)> {
        let after = self.0.partition_point(|(range, _)| range.start <= point);
        let (range, value) = self.0.get(after.checked_sub(1)?)?;
        range.contains(point).then_some((*range, value))
    }

    /// The ranges and values in point order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (RingRange, &V)> + DoubleEndedIterator {
        self.0.iter().map(|(range, value)| (*range, value))
    }

    /// The number of ranges.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether no point has a value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets every point in `ranges` to `value`, replacing any previous value.
    pub fn insert(&mut self, ranges: impl Into<RangeSet>, value: V) {
        let ranges = ranges.into();
        self.remove(&ranges);
        let mut entries = std::mem::take(&mut self.0);
        entries.extend(ranges.iter().zip(std::iter::repeat_n(value, ranges.len())));
        entries.sort_by_key(|(range, _)| range.start);
        for (range, value) in entries {
            self.push(range, value);
        }
    }

    /// Removes every point in `ranges` from the map.
    pub fn remove(&mut self, ranges: &RangeSet) {
        *self = self.restrict(&ranges.complement());
    }

    /// Iterates in point order over the ranges present in both maps, yielding both values.
    pub(crate) fn intersect_with<'a, W: Clone + PartialEq>(
        &'a self,
        other: &'a RangeMap<W>,
    ) -> impl Iterator<Item = (RingRange, &'a V, &'a W)> {
        let (mut left, mut right) = (self.0.as_slice(), other.0.as_slice());
        std::iter::from_fn(move || {
            while let ([(a, value), after_a @ ..], [(b, other), after_b @ ..]) = (left, right) {
                if a.last <= b.last {
                    left = after_a;
                } else {
                    right = after_b;
                }
                if let Some(both) = a.intersection(b) {
                    return Some((both, value, other));
                }
            }
            None
        })
    }

    /// The part of the map that lies within `ranges`.
    #[must_use]
    pub fn restrict(&self, ranges: &RangeSet) -> Self {
        let mut result = Self::default();
        self.intersect_with(&ranges.0)
            .for_each(|(range, value, ())| result.push(range, value.clone()));
        result
    }

    /// The points that have a value.
    #[must_use]
    pub fn ranges(&self) -> RangeSet {
        self.iter().map(|(range, _)| range).collect()
    }

    /// The greatest value within `ranges`, if any.
    #[must_use]
    pub fn greatest_in(&self, ranges: &RangeSet) -> Option<V>
    where
        V: Ord,
    {
        self.restrict(ranges).0.into_iter().map(|(_, value)| value).max()
    }

    /// The points whose value satisfies the predicate.
    pub fn ranges_where(&self, mut predicate: impl FnMut(&V) -> bool) -> RangeSet {
        self.iter().filter(|(_, value)| predicate(value)).map(|(range, _)| range).collect()
    }

    /// Appends a range that lies after all others.
    fn push(&mut self, range: RingRange, value: V) {
        if let Some((last, last_value)) = self.0.last_mut()
            && last.last.next() == Some(range.start)
            && *last_value == value
        {
            last.last = range.last;
            return;
        }
        self.0.push((range, value));
    }
}

/// A set of points, stored as sorted, disjoint ranges. Adjacent ranges are merged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "Vec<RingRange>", into = "Vec<RingRange>")]
pub struct RangeSet(RangeMap<()>);

impl From<Vec<RingRange>> for RangeSet {
    fn from(ranges: Vec<RingRange>) -> Self {
        ranges.into_iter().collect()
    }
}

impl From<RangeSet> for Vec<RingRange> {
    fn from(set: RangeSet) -> Self {
        set.iter().collect()
    }
}

impl From<RingRange> for RangeSet {
    fn from(range: RingRange) -> Self {
        Self(RangeMap(vec![(range, ())]))
    }
}

impl FromIterator<RingRange> for RangeSet {
    /// Accepts ranges in any order, and merges those that overlap or are adjacent.
    fn from_iter<I: IntoIterator<Item = RingRange>>(ranges: I) -> Self {
        let mut ranges: Vec<RingRange> = ranges.into_iter().collect();
        ranges.sort_unstable();
        let mut merged = RangeMap::default();
        for range in ranges {
            match merged.0.last_mut() {
                Some((last, ())) if last.last >= range.start => {
                    last.last = last.last.max(range.last);
                }
                _ => merged.push(range, ()),
            }
        }
        Self(merged)
    }
}

impl RangeSet {
    /// The set of all points.
    #[must_use]
    pub fn full() -> Self {
        RingRange::FULL.into()
    }

    /// The ranges in point order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = RingRange> + DoubleEndedIterator {
        self.0.iter().map(|(range, ())| range)
    }

    /// The highest point, or `None` if the set is empty.
    #[must_use]
    pub fn last_point(&self) -> Option<Point> {
        self.iter().next_back().map(|range| range.last)
    }

    /// The number of ranges.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the set contains `point`.
    #[must_use]
    pub fn contains(&self, point: Point) -> bool {
        self.0.get(point).is_some()
    }

    /// The range that contains `point`, if any.
    #[must_use]
    pub fn range_of(&self, point: Point) -> Option<RingRange> {
        self.0.entry(point).map(|(range, ())| range)
    }

    /// Whether every point of the other set is in this one.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        other.subtract(self).is_empty()
    }

    /// The points in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        self.iter().chain(other.iter()).collect()
    }

    /// The points in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        Self(self.0.restrict(other))
    }

    /// Whether the sets have a point in common.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        !self.intersection(other).is_empty()
    }

    /// The points in this set and not in the other.
    #[must_use]
    pub fn subtract(&self, other: &Self) -> Self {
        self.intersection(&other.complement())
    }

    /// The points not in this set.
    #[must_use]
    pub fn complement(&self) -> Self {
        let mut result = RangeMap(Vec::with_capacity(self.len() + 1));
        let mut start = Some(Point::MIN);
        for range in self.iter() {
            let before = range.start.previous().zip(start);
            let before = before.and_then(|(last, start)| RingRange::new(start, last));
            result.0.extend(before.map(|before| (before, ())));
            start = range.last.next();
        }
        result.0.extend(start.map(|start| (RingRange { start, last: Point::MAX }, ())));
        Self(result)
    }

    /// The share of the ring that the set covers, in `0.0 ..= 1.0`.
    #[must_use]
    pub fn share(&self) -> f64 {
        self.iter().map(|range| range.share()).fold(0.0, |sum, share| sum + share)
    }
}

#[cfg(test)]
mod tests;
