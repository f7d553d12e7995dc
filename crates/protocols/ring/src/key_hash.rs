//! Pure. Maps a key to its point on the ring: its MD5, or a point in the slot of its hash tag or
//! of its colocated database.

use memchr::memchr;

use crate::{DatabaseSet, HashTags, PAGE_DATABASE, PageRange, Point, RingRange};

/// Number of high bits of a point that form its slot. With hash tags, a slot has a single owner.
const SLOT_BITS: u32 = 24;
/// The number of slots in the ring.
pub const SLOTS: u32 = 1 << SLOT_BITS;
/// Mask for a point's offset within its slot.
const SLOT_OFFSET_MASK: u128 = u128::MAX >> SLOT_BITS;
/// Mask for the bits of a point that encode the database. The other bits identify the key.
const DATABASE_MASK: u128 = 0b1_1111;
/// Distance between the slots of consecutive colocated databases. It divides the ring in the golden
/// ratio, so any number of them are spread evenly. Stored keys depend on this value.
const COLOCATED_STRIDE: u128 = 0x9e_3779 << (u128::BITS - SLOT_BITS);

/// Maps the keys of one database to points.
///
/// Keys with the same hash tag share a slot, and a key has the same slot in every database
/// that is not colocated. All keys of a colocated database share the slot of that database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeyHash {
    /// Which tagged keys are placed by their hash tag.
    pub hash_tags: HashTags,
    /// The colocated databases. Empty unless hash tags are on.
    pub colocated: DatabaseSet,
    /// The database number, from 0 to 31.
    pub database: u8,
}

impl KeyHash {
    /// Returns the point at which `key` is stored.
    #[must_use]
    pub fn point(self, key: &[u8]) -> Point {
        let untagged = self.untagged_point(key);
        if self.is_colocated() {
            return self.confine(untagged);
        }
        let tag = if self.hash_tags.applies_at(untagged) { hash_tag(key) } else { None };
        tag.map_or(untagged, |tag| in_slot_of(Point::of(tag), untagged))
    }

    /// Like [`Self::point`], but faster if `key` has the hash tag of `other`, whose point is known.
    #[must_use]
    pub fn point_beside(self, key: &[u8], other: &[u8], other_point: Point) -> Point {
        if self.shares_tag(key, other) {
            in_slot_of(other_point, self.untagged_point(key))
        } else {
            self.point(key)
        }
    }

    /// Like [`Self::point`], given the point of the same key and database under any settings.
    ///
    /// Settings decide only the slot, so a router with outdated ones cannot misplace a key.
    #[must_use]
    #[inline]
    pub fn point_from(self, key: &[u8], known: Point) -> Point {
        if self.is_colocated() {
            return self.confine(known);
        }
        match hash_tag(key) {
            None if known.slot_start() != colocated_slot(self.database) => known,
            Some(tag) if self.hash_tags == HashTags::On => in_slot_of(Point::of(tag), known),
            _ => self.point(key),
        }
    }

    /// Whether a common hash tag keeps two keys in one slot. This hashes neither of them.
    #[must_use]
    pub fn shares_tag(self, key: &[u8], other: &[u8]) -> bool {
        self.hash_tags == HashTags::On
            && hash_tag(key).is_some_and(|tag| hash_tag(other) == Some(tag))
    }

    /// Whether the database is colocated.
    #[must_use]
    pub const fn is_colocated(self) -> bool {
        self.colocated.contains(self.database)
    }

    /// The slot that holds all keys of the database, if it is colocated.
    #[must_use]
    pub fn database_slot(self) -> Option<RingRange> {
        self.is_colocated().then(|| colocated_slot(self.database).slot())
    }

    /// Maps `point` into the slot of the database if it is colocated, and returns it unchanged
    /// otherwise. A request without keys is routed this way.
    #[must_use]
    pub const fn confine(self, point: Point) -> Point {
        if self.is_colocated() { in_slot_of(colocated_slot(self.database), point) } else { point }
    }

    /// Returns the hash tag of `key`, if it has one and is placed by it.
    #[must_use]
    pub fn tag(self, key: &[u8]) -> Option<&[u8]> {
        let applies = !self.is_colocated() && self.hash_tags.applies_at(self.untagged_point(key));
        hash_tag(key).filter(|_| applies)
    }

    /// If `key` is placed by a hash tag, returns the part of its slot that starts at the offset
    /// which `from` has in its own slot.
    #[must_use]
    pub fn rest_of_tag(self, key: &[u8], from: Point) -> Option<RingRange> {
        let start = in_slot_of(Point::of(self.tag(key)?), from);
        RingRange::new(start, start.slot().last())
    }

    /// Returns the point that `key` has if hash tags are ignored.
    fn untagged_point(self, key: &[u8]) -> Point {
        Point(Point::of(key).0 ^ u128::from(self.database) & DATABASE_MASK)
    }

    /// Returns the new point of `key` if the hash tag migration is currently moving it.
    #[must_use]
    pub fn destination(self, key: &[u8]) -> Option<Point> {
        let part = self.hash_tags.moving()?;
        let untagged = self.untagged_point(key);
        let tag = hash_tag(key).filter(|_| part.contains(untagged))?;
        Some(in_slot_of(Point::of(tag), untagged))
    }

    /// Whether keys at these points always share a shard, regardless of the ring's membership.
    #[must_use]
    pub fn are_colocated(self, one: Point, other: Point) -> bool {
        // The XOR is within a mask exactly if the points differ only in the mask's bits.
        one.0 ^ other.0
            <= if self.hash_tags == HashTags::On { SLOT_OFFSET_MASK } else { DATABASE_MASK }
    }
}

/// Returns the first point of the slot that holds the keys of `database` while it is colocated.
#[must_use]
pub const fn colocated_slot(database: u8) -> Point {
    Point(COLOCATED_STRIDE.wrapping_mul(database as u128 + 1))
}

/// Combines the slot of one point with the offset of another.
const fn in_slot_of(slot: Point, offset: Point) -> Point {
    Point(slot.slot_start().0 | offset.0 & SLOT_OFFSET_MASK)
}

/// Returns the database of `key` given its point, or `None` if no [`KeyHash`] maps it there.
#[must_use]
pub fn database_of(key: &[u8], point: Point) -> Option<u8> {
    let difference = Point::of(key).0 ^ point.0;
    let database = u8::try_from(difference & DATABASE_MASK).ok()?;
    let is_in_slot = |slot: Point| slot.slot_start() == point.slot_start();
    let is_placed = || {
        database < DatabaseSet::CAPACITY && is_in_slot(colocated_slot(database))
            || hash_tag(key).map(Point::of).is_some_and(is_in_slot)
    };
    // The point may differ from the key's MD5 in the database bits. It may also differ in the slot
    // bits, but only if it lies in the slot of the database or of the key's hash tag.
    let is_valid = difference <= DATABASE_MASK
        || difference & SLOT_OFFSET_MASK <= DATABASE_MASK && is_placed();
    is_valid.then_some(database).or_else(|| PageRange::of_page(key, point).map(|_| PAGE_DATABASE))
}

/// Extracts the hash tag as Redis Cluster does: the bytes between the first `{` and the next `}`.
/// An empty tag is ignored.
fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let start = 1 + memchr(b'{', key)?;
    let rest = key.get(start..)?;
    let end = memchr(b'}', rest)?;
    rest.get(..end).filter(|tag| !tag.is_empty())
}

impl Point {
    /// The first point of the slot with this number. [`SLOTS`] wraps around to the first slot.
    #[must_use]
    pub const fn of_slot(number: u32) -> Self {
        Self((number as u128) << (u128::BITS - SLOT_BITS))
    }

    /// The number of this point's slot, which is below [`SLOTS`].
    #[must_use]
    pub const fn slot_number(self) -> u32 {
        (self.0 >> (u128::BITS - SLOT_BITS)) as u32
    }

    pub(crate) const fn slot_start(self) -> Self {
        Self(self.0 & !SLOT_OFFSET_MASK)
    }

    /// The range covered by this point's slot.
    #[must_use]
    pub fn slot(self) -> RingRange {
        RingRange::new(self.slot_start(), Self(self.0 | SLOT_OFFSET_MASK))
            .unwrap_or(RingRange::FULL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: KeyHash = KeyHash { hash_tags: HashTags::Off, ..TAGGED };
    const TAGGED: KeyHash =
        KeyHash { hash_tags: HashTags::On, colocated: DatabaseSet::EMPTY, database: 0 };

    #[test]
    fn a_point_is_the_same_beside_any_other_key() {
        let keys = ["a", "b", "{a}", "x{a}y", "{b}{a}", "{}a", "{}b", "{a"].map(str::as_bytes);
        for hash in [PLAIN, TAGGED, KeyHash { database: 3, ..TAGGED }] {
            for key in keys {
                for other in keys {
                    assert_eq!(hash.point_beside(key, other, hash.point(other)), hash.point(key));
                }
            }
        }
    }

    #[test]
    fn a_point_is_the_same_whatever_settings_the_router_has() {
        for database in [0, 3] {
            let colocated = DatabaseSet::from_iter([database]);
            let hashes = [PLAIN, TAGGED, KeyHash { colocated, ..TAGGED }];
            let hashes = hashes.map(|hash| KeyHash { database, ..hash });
            for key in ["a", "{a}", "x{a}y", "{}a", "{a", ""].map(str::as_bytes) {
                for shard in hashes {
                    for router in hashes {
                        assert_eq!(shard.point_from(key, router.point(key)), shard.point(key));
                    }
                }
            }
        }
    }

    #[test]
    fn hash_tags_follow_the_redis_cluster_rules() {
        for (key, tag) in [
            ("user:{7}:name", Some("7")),
            ("{a}", Some("a")),
            ("{a}{b}", Some("a")),
            ("{{a}}", Some("{a")),
            ("}{a}", Some("a")),
            ("{}{a}", None),
            ("{a", None),
            ("a}", None),
            ("", None),
        ] {
            assert_eq!(hash_tag(key.as_bytes()), tag.map(str::as_bytes), "{key}");
            assert_eq!(TAGGED.tag(key.as_bytes()), tag.map(str::as_bytes), "{key}");
            assert_eq!(PLAIN.tag(key.as_bytes()), None, "{key}");
        }
    }

    #[test]
    fn keys_with_the_same_tag_share_a_slot_but_not_a_point() {
        let [one, other] = [b"{a}1", b"{a}2"].map(|key| TAGGED.point(key));
        assert!(one != other && TAGGED.are_colocated(one, other));
        assert!(
            TAGGED.are_colocated(one, TAGGED.point(b"a")),
            "a key equal to the tag is in the same slot"
        );
        assert!(!TAGGED.are_colocated(one, TAGGED.point(b"{b}1")));
        let [one, other] = [b"{a}1", b"{a}2"].map(|key| PLAIN.point(key));
        assert!(!PLAIN.are_colocated(one, other) && PLAIN.are_colocated(one, one));
    }

    #[test]
    fn a_colocated_database_has_one_slot_whatever_the_tags() {
        let colocated = DatabaseSet::from_iter([0, 2, 15]);
        for (database, slot) in [(0, 0x9e_3779), (2, 0xda_a66b), (15, 0xe3_7790)] {
            let hash = KeyHash { colocated, database, ..TAGGED };
            for key in [&b""[..], b"plain", b"{a}1", b"{b}1"] {
                let point = hash.point(key);
                assert_eq!(point.0 >> (u128::BITS - SLOT_BITS), slot, "stored keys must not move");
                assert_eq!(hash.database_slot(), Some(point.slot()));
                assert!(hash.are_colocated(point, hash.confine(Point::MAX)));
                assert_eq!((database_of(key, point), hash.tag(key)), (Some(database), None));
                assert_eq!(database_of(b"another", point), None);
            }
        }
        for database in [1, 16, 18] {
            let hash = KeyHash { database, ..TAGGED };
            assert_eq!(KeyHash { colocated, ..hash }.point(b"{a}1"), hash.point(b"{a}1"));
            assert_eq!(KeyHash { colocated, ..hash }.confine(Point::MAX), Point::MAX);
        }
    }

    #[test]
    fn the_database_can_be_recovered_from_the_point() {
        for hash_tags in [HashTags::Off, HashTags::On] {
            for key in [&b"plain"[..], b"{a}1"] {
                for database in [0, 1, 15, 16, 31] {
                    let hash = KeyHash { hash_tags, database, ..PLAIN };
                    let point = hash.point(key);
                    assert_eq!(database_of(key, point), Some(database), "{hash:?}");
                    assert!(hash.are_colocated(point, KeyHash { database: 0, ..hash }.point(key)));
                    assert_eq!(database_of(b"another", point), None);
                }
            }
        }
    }
}
