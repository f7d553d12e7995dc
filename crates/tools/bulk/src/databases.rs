//! Pure. Selects the databases that a restore, import or export copies, and renumbers them.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use rdb::{Item, Part};
use resp::redis::DATABASES;
use ring::DatabaseSet;

/// A database of the source and its number in the cluster, written as `SOURCE[:TARGET]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatabaseMapping {
    source: u32,
    target: u8,
}

/// Why a selection of databases is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMapping {
    /// The text is not one number, or two with a colon between them.
    #[error("expected a database number such as 3, or SOURCE:TARGET such as 3:0")]
    Syntax,
    /// The cluster has no database with this number.
    #[error("ringkv has databases 0 to 15, but not {0}; choose one with SOURCE:TARGET")]
    NoSuchTarget(u32),
    /// This database of the source is selected twice.
    #[error("database {0} is selected twice; name it once")]
    RepeatedSource(u32),
    /// Two databases would be merged into this one, where their keys could collide.
    #[error("two databases would become database {0}; give each a target of its own")]
    RepeatedTarget(u8),
}

impl FromStr for DatabaseMapping {
    type Err = InvalidMapping;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = |text: &str| text.trim().parse::<u32>().map_err(|_| InvalidMapping::Syntax);
        let (source, target) = text.split_once(':').unwrap_or((text, text));
        let source = number(source)?;
        let target = number(target)?;
        match u8::try_from(target) {
            Ok(target @ ..DATABASES) => Ok(Self { source, target }),
            _ => Err(InvalidMapping::NoSuchTarget(target)),
        }
    }
}

/// A one-to-one map from databases of a source to those of a cluster. The default selects all
/// databases, and keeps their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatabaseMap(BTreeMap<u32, u8>);

impl DatabaseMap {
    /// Selects the given databases, or all if none is given.
    ///
    /// # Errors
    /// A source or a target is repeated.
    pub fn new(
        mappings: impl IntoIterator<Item = DatabaseMapping>,
    ) -> Result<Self, InvalidMapping> {
        let mut map = BTreeMap::new();
        for DatabaseMapping { source, target } in mappings {
            if map.contains_key(&source) {
                return Err(InvalidMapping::RepeatedSource(source));
            }
            if map.values().any(|taken| *taken == target) {
                return Err(InvalidMapping::RepeatedTarget(target));
            }
            map.insert(source, target);
        }
        Ok(Self(map))
    }

    /// Whether this is the default.
    pub fn is_all(&self) -> bool {
        self.0.is_empty()
    }

    /// The cluster's database for a database of the source, if that is selected.
    pub fn target(&self, source: u32) -> Option<u32> {
        if self.is_all() { Some(source) } else { self.0.get(&source).copied().map(u32::from) }
    }

    /// The inverse of [`Self::target`].
    pub fn source(&self, target: u32) -> Option<u32> {
        if self.is_all() {
            return Some(target);
        }
        self.pairs().find_map(|(source, other)| (other == target).then_some(source))
    }

    /// The cluster's databases that may be written to.
    pub fn targets(&self) -> DatabaseSet {
        (0..DATABASES).filter(|target| self.source((*target).into()).is_some()).collect()
    }

    /// The cluster's databases for those of the `sources` that are selected.
    pub fn targets_of(&self, sources: DatabaseSet) -> DatabaseSet {
        sources.iter().filter_map(|it| u8::try_from(self.target(it.into())?).ok()).collect()
    }

    /// Moves a key to its target database. Returns `None` if its database is not selected.
    pub fn renumber(&self, mut item: Item) -> Option<Item> {
        if let Item::Entry(entry) | Item::Part(Part { entry, .. }) = &mut item {
            entry.database = self.target(entry.database)?;
        }
        Some(item)
    }

    /// The sources that were named, in ascending order, each with its target.
    pub fn pairs(&self) -> impl Iterator<Item = (u32, u32)> {
        self.0.iter().map(|(source, target)| (*source, u32::from(*target)))
    }
}

/// The options that select this map. Markers store this text, so equal maps have equal texts.
impl fmt::Display for DatabaseMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = self.pairs().map(|(source, target)| {
            if source == target {
                format!("--db {source}")
            } else {
                format!("--db {source}:{target}")
            }
        });
        f.write_str(&options.collect::<Vec<_>>().join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(text: &str) -> Result<DatabaseMap, InvalidMapping> {
        DatabaseMap::new(text.split_whitespace().map(str::parse).collect::<Result<Vec<_>, _>>()?)
    }

    #[test]
    fn databases_are_selected_and_renumbered() {
        let some = map("99:15 2:2 1:0 0:1").unwrap();
        assert_eq!([0, 1, 3, 99].map(|it| some.target(it)), [Some(1), Some(0), None, Some(15)]);
        assert_eq!([2, 3, 15].map(|it| some.source(it)), [Some(2), None, Some(99)]);
        assert!(some.targets().iter().eq([0, 1, 2, 15]));
        assert_eq!(some.to_string(), "--db 0:1 --db 1:0 --db 2 --db 99:15");

        let all = map("").unwrap();
        assert_eq!([all.target(7), all.source(7)], [Some(7); 2]);
        assert!(all.targets().iter().eq(0..DATABASES));
        assert_eq!(all.to_string(), "");
    }

    #[test]
    fn a_map_is_one_to_one_and_avoids_the_reserved_databases() {
        for text in ["a", "-1", "1:", ":1", "1:2:3"] {
            assert_eq!(map(text), Err(InvalidMapping::Syntax), "{text}");
        }
        assert_eq!(map("16"), Err(InvalidMapping::NoSuchTarget(16)));
        assert_eq!(map("0:256"), Err(InvalidMapping::NoSuchTarget(256)));
        assert_eq!(map("0 0:1"), Err(InvalidMapping::RepeatedSource(0)));
        assert_eq!(map("1 0:1"), Err(InvalidMapping::RepeatedTarget(1)));
    }
}
