//! Pure. The points of the hidden records that hold the pages of large collections (ADR 30).
//!
//! From the most significant bit, such a point consists of the slot of the collection's key (24
//! bits), its scrambled generation (64), the low bits of the page number (35), and
//! [`PAGE_DATABASE`] (5). The pages of a collection therefore move with its key, and are adjacent
//! on disk. The name of the record is the whole page number, in big-endian order.

use crate::{Point, RingRange};

/// The reserved database that holds pages. Clients cannot select it.
pub const PAGE_DATABASE: u8 = 19;

/// Generations are timestamps. Multiplying them by an odd number keeps them distinct, and spreads
/// the collections of a slot over its SCAN cursors.
const SCRAMBLE: u64 = 0x9e37_79b9_7f4a_7c15;
const DATABASE_BITS: u32 = 5;
const GENERATION_SHIFT: u32 = 40;
const NUMBER_AND_DATABASE_MASK: u128 = (1 << GENERATION_SHIFT) - 1;

/// The part of the ring that holds the pages of one collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PageRange(Point);

impl PageRange {
    /// The range for a collection whose key is at `point`.
    #[must_use]
    pub const fn new(point: Point, generation: u64) -> Self {
        let scrambled = generation.wrapping_mul(SCRAMBLE) as u128;
        Self(Point(point.slot_start().0 | scrambled << GENERATION_SHIFT))
    }

    /// Returns the range and the number of the page that has this name and point, if there is one.
    /// Use it only on records of [`PAGE_DATABASE`]: a client's key can match by chance.
    #[must_use]
    pub fn of_page(name: &[u8], point: Point) -> Option<(Self, u64)> {
        let number = u64::from_be_bytes(name.try_into().ok()?);
        let range = Self(Point(point.0 & !NUMBER_AND_DATABASE_MASK));
        (range.point(number) == point).then_some((range, number))
    }

    /// The point of a page.
    #[must_use]
    pub fn point(self, number: u64) -> Point {
        let low_bits = u128::from(number) << DATABASE_BITS | u128::from(PAGE_DATABASE);
        Point(self.0.0 | low_bits & NUMBER_AND_DATABASE_MASK)
    }

    /// The points of all pages. A client's key would need 64 chosen bits of MD5 to be among them.
    #[must_use]
    pub fn points(self) -> RingRange {
        let last = Point(self.0.0 | NUMBER_AND_DATABASE_MASK);
        RingRange::new(self.0, last).unwrap_or(self.0.slot())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::database_of;

    #[test]
    fn a_page_lies_in_the_slot_of_its_key_and_identifies_its_collection() {
        let key = Point::of(b"queue");
        for (generation, number) in [(1, 0), (u64::MAX, 7), (1 << 60, u64::MAX)] {
            let (range, name) = (PageRange::new(key, generation), number.to_be_bytes());
            let point = range.point(number);
            assert!(key.slot().contains(point) && range.points().contains(point));
            assert!(!PageRange::new(key, generation - 1).points().contains(point));
            assert_eq!(PageRange::of_page(&name, point), Some((range, number)));
            assert_eq!(database_of(&name, point), Some(PAGE_DATABASE));
            assert_eq!(database_of(&(number ^ 1).to_be_bytes(), point), None);
        }
    }
}
