//! Pure. The amount of data in ranges of the ring, as a store counts it and a shard reports it.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use crate::{Point, RangeSet};

/// The size, including the value, from which a key counts as large.
pub const MIN_LARGE_KEY_BYTES: u64 = 64 * 1_024;

/// A count that may cover only part of the requested ranges.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PartialCount {
    /// The totals for the part that was counted.
    #[serde(flatten)]
    pub count: Count,
    /// The ranges that remain to be counted.
    #[serde(default, skip_serializing_if = "RangeSet::is_empty")]
    pub rest: RangeSet,
}

impl PartialCount {
    /// Extrapolates a partial count to all of `ranges`, assuming uniformly distributed keys. A
    /// count within one slot has met a hash tag or a colocated database, and is returned as it is.
    pub fn extrapolated(&self, ranges: &RangeSet) -> Count {
        let seen_share = ranges.subtract(&self.rest).share();
        let slot_share = RangeSet::from(Point::MIN.slot()).share();
        if self.rest.is_empty() || seen_share <= slot_share {
            return self.count;
        }
        let factor = ranges.share() / seen_share;
        let scale = |counted: u64| (counted as f64 * factor).round() as u64;
        let Count { keys, bytes, records } = self.count;
        Count { keys: scale(keys), bytes: scale(bytes), records: scale(records) }
    }
}

/// The amount of data stored in a set of ranges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    /// Live keys: neither expired nor deleted.
    pub keys: u64,
    /// Bytes of their keys and values.
    pub bytes: u64,
    /// Records of any kind, including expired keys and tombstones.
    pub records: u64,
}

impl AddAssign for Count {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.records += other.records;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RingRange;

    #[test]
    fn a_partial_count_is_extrapolated_by_its_share_of_the_ring() {
        let ranges = |last: u128| RangeSet::from_iter(RingRange::new(Point(0), Point(last)));
        let all = ranges((1 << 120) - 1);
        let count = Count { keys: 30, bytes: 3_000, records: 40 };
        let whole = PartialCount { count, rest: RangeSet::default() };
        assert_eq!(whole.extrapolated(&all), count);
        let quarter = PartialCount { count, rest: all.subtract(&ranges((1 << 118) - 1)) };
        let expected = Count { keys: 120, bytes: 12_000, records: 160 };
        assert_eq!(quarter.extrapolated(&all), expected);
        let one_slot = PartialCount { count, rest: all.subtract(&Point(0).slot().into()) };
        assert_eq!(one_slot.extrapolated(&all), count);
        let nothing = PartialCount { count: Count::default(), rest: all.clone() };
        assert_eq!(nothing.extrapolated(&all), Count::default());
    }
}
