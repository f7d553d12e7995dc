//! Pure. Where keys lie on the ring: at their MD5, or, with hash tags, in the slot of their tag.

use memchr::memchr;

use crate::{HashTags, Point, RingRange};

/// So many upper bits of a point are its slot. A slot has one owner where hash tags count.
const SLOT_BITS: u32 = 24;
/// The bits of a point inside its slot.
const INSIDE_SLOT: u128 = u128::MAX >> SLOT_BITS;
/// The bits of a point that tell the database. No two keys share the others.
const DATABASE: u128 = 0b1_1111;

/// How the keys of one database become points.
///
/// Keys with the same hash tag share a slot, as do databases with the same key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeyHash {
    /// Which keys with a hash tag lie by their tags.
    pub hash_tags: HashTags,
    /// The database: 0 to 31.
    pub database: u8,
}

impl KeyHash {
    /// Where a key lies.
    #[must_use]
    pub fn point(self, key: &[u8]) -> Point {
        let own = self.own_point(key);
        let tag = if self.hash_tags.count_at(own) { hash_tag(key) } else { None };
        tag.map_or(own, |tag| in_slot_of(tag, own))
    }

    /// Where a key lies without hash tags.
    fn own_point(self, key: &[u8]) -> Point {
        Point(Point::of(key).0 ^ u128::from(self.database) & DATABASE)
    }

    /// Where a key goes that is on its way to the slot of its hash tag; `None` for every other key.
    #[must_use]
    pub fn destination(self, key: &[u8]) -> Option<Point> {
        let part = self.hash_tags.moving()?;
        let own = self.own_point(key);
        let tag = hash_tag(key).filter(|_| part.contains(own))?;
        Some(in_slot_of(tag, own))
    }

    /// Whether keys at these points live together, whoever joins or leaves the ring.
    #[must_use]
    pub fn joins(self, one: Point, other: Point) -> bool {
        one.0 ^ other.0 <= if self.hash_tags == HashTags::On { INSIDE_SLOT } else { DATABASE }
    }
}

fn in_slot_of(tag: &[u8], own: Point) -> Point {
    Point(Point::of(tag).slot_start().0 | own.0 & INSIDE_SLOT)
}

/// The database of a key at this point; `None` where no key hash puts it there.
#[must_use]
pub fn database_of(key: &[u8], point: Point) -> Option<u8> {
    let apart = Point::of(key).0 ^ point.0;
    let is_in_slot = |tag| Point::of(tag).0 ^ point.0 <= INSIDE_SLOT;
    let is_right = apart <= DATABASE
        || apart & INSIDE_SLOT <= DATABASE && hash_tag(key).is_some_and(is_in_slot);
    u8::try_from(apart & DATABASE).ok().filter(|_| is_right)
}

/// What of a key counts, as in Redis Cluster: the part between the first `{` and the next `}`,
/// unless that is empty.
fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let start = 1 + memchr(b'{', key)?;
    let rest = key.get(start..)?;
    let end = memchr(b'}', rest)?;
    rest.get(..end).filter(|tag| !tag.is_empty())
}

impl Point {
    /// The first point of its slot.
    pub(crate) const fn slot_start(self) -> Self {
        Self(self.0 & !INSIDE_SLOT)
    }

    /// All points of its slot.
    #[must_use]
    pub fn slot(self) -> RingRange {
        RingRange::new(self.slot_start(), Self(self.0 | INSIDE_SLOT)).unwrap_or(RingRange::FULL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: KeyHash = KeyHash { hash_tags: HashTags::Off, database: 0 };
    const TAGGED: KeyHash = KeyHash { hash_tags: HashTags::On, database: 0 };

    #[test]
    fn tags_are_those_of_redis_cluster() {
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
        }
    }

    #[test]
    fn keys_of_one_tag_share_a_slot_and_no_point() {
        let [one, other] = [b"{a}1", b"{a}2"].map(|key| TAGGED.point(key));
        assert!(one != other && TAGGED.joins(one, other));
        assert!(TAGGED.joins(one, TAGGED.point(b"a")), "the tag itself is a key of that slot");
        assert!(!TAGGED.joins(one, TAGGED.point(b"{b}1")));
        let [one, other] = [b"{a}1", b"{a}2"].map(|key| PLAIN.point(key));
        assert!(!PLAIN.joins(one, other) && PLAIN.joins(one, one));
    }

    #[test]
    fn a_point_tells_the_database() {
        for hash_tags in [HashTags::Off, HashTags::On] {
            for key in [&b"plain"[..], b"{a}1"] {
                for database in [0, 1, 15, 16, 31] {
                    let hash = KeyHash { hash_tags, database };
                    let point = hash.point(key);
                    assert_eq!(database_of(key, point), Some(database), "{hash:?}");
                    assert!(hash.joins(point, KeyHash { database: 0, ..hash }.point(key)));
                    assert_eq!(database_of(b"another", point), None);
                }
            }
        }
    }
}
