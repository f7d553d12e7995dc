//! Pure. Tracks which keys are placed by their hash tag. A ring created without hash tags can
//! migrate to them, one part of the ring at a time.

use serde::{Deserialize, Serialize};

use crate::{Point, RingRange};

/// Number of equal parts into which the migration divides the ring. After a crash, it resumes with
/// the part that was being moved.
pub const MIGRATION_PARTS: u16 = 256;

/// Which tagged keys are placed by their hash tag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum HashTags {
    /// Hash tags are ignored.
    #[default]
    Off,
    /// Hash tags apply only in the migrated parts of the ring. A key's part is that of its untagged
    /// point, the point it has if hash tags are ignored.
    Migrating(TagMigration),
    /// Hash tags apply to all keys.
    On,
}

/// Progress of moving keys to the slots of their hash tags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TagMigration {
    /// Number of fully migrated parts, out of [`MIGRATION_PARTS`].
    pub done: u16,
    /// Whether the keys of the next part are being moved.
    pub moving: bool,
}

impl HashTags {
    /// Whether hash tags apply to a key with the given untagged point.
    pub(crate) fn applies_at(self, untagged: Point) -> bool {
        match self {
            Self::Off => false,
            Self::Migrating(migration) => part_of(untagged) < migration.done,
            Self::On => true,
        }
    }

    /// The fraction of the ring in which hash tags apply, in `0.0 ..= 1.0`.
    #[must_use]
    pub fn share(self) -> f64 {
        match self {
            Self::Off => 0.0,
            Self::Migrating(migration) => f64::from(migration.done) / f64::from(MIGRATION_PARTS),
            Self::On => 1.0,
        }
    }

    /// The part of the ring whose keys are being moved, if any.
    #[must_use]
    pub fn moving(self) -> Option<RingRange> {
        let Self::Migrating(TagMigration { done, moving: true }) = self else { return None };
        let start = u128::from(done).checked_mul(PART_WIDTH)?;
        RingRange::new(Point(start), Point(start.checked_add(PART_WIDTH - 1)?))
    }
}

impl TagMigration {
    /// Returns the next step, or `None` after the last.
    pub(crate) const fn next(self) -> Option<Self> {
        let done = self.done + self.moving as u16;
        if done == MIGRATION_PARTS && !self.moving {
            return None;
        }
        Some(Self { done, moving: done < MIGRATION_PARTS })
    }

    pub(crate) const fn is_valid(self) -> bool {
        self.done < MIGRATION_PARTS || self.done == MIGRATION_PARTS && !self.moving
    }
}

/// Number of points in one part.
const PART_WIDTH: u128 = 1 << (u128::BITS - MIGRATION_PARTS.ilog2());

const fn part_of(point: Point) -> u16 {
    (point.0 / PART_WIDTH) as u16
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyHash;

    #[test]
    fn every_part_moves_once_and_then_all_tags_apply() {
        let key = b"{tag}key";
        let [off, on] = [HashTags::Off, HashTags::On]
            .map(|hash_tags| KeyHash { hash_tags, database: 3, ..KeyHash::default() }.point(key));
        let (mut migration, mut moved) = (TagMigration::default(), 0);
        let mut point = off;
        while let Some(next) = migration.next() {
            migration = next;
            assert!(migration.is_valid());
            let hash = KeyHash {
                hash_tags: HashTags::Migrating(migration),
                database: 3,
                ..KeyHash::default()
            };
            match hash.destination(key) {
                Some(to) => {
                    assert_eq!((to, hash.point(key)), (on, off));
                    moved += 1;
                    point = on;
                }
                None => assert_eq!(hash.point(key), point),
            }
            assert_eq!(hash.destination(b"no tag"), None);
        }
        assert_eq!((migration.done, moved, point), (MIGRATION_PARTS, 1, on));
        assert_eq!(HashTags::Migrating(migration).moving(), None);
        let last = TagMigration { done: MIGRATION_PARTS - 1, moving: true };
        assert_eq!(HashTags::Migrating(last).moving().unwrap().last(), Point::MAX);
    }
}
