//! Pure. A set of the databases that clients can select.

use std::fmt;
use std::ops::{BitAnd, BitOr, BitXor, Sub};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A set of database numbers below [`DatabaseSet::CAPACITY`]. In JSON, it is an array.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct DatabaseSet(u16);

impl DatabaseSet {
    /// The number of databases that clients can select. Reserved databases are never in a set.
    pub const CAPACITY: u8 = 16;
    /// The empty set.
    pub const EMPTY: Self = Self(0);
    /// Every database.
    pub const ALL: Self = Self(!0);
    /// Databases 1 to 15.
    pub const NONZERO: Self = Self(!1);

    /// Parses numbers that are separated by commas. Returns `None` unless all are databases.
    #[must_use]
    pub fn parse(list: &[u8]) -> Option<Self> {
        let numbers = str::from_utf8(list).ok()?.split_terminator(',');
        numbers.map(|text| text.trim().parse().ok().filter(|it| *it < Self::CAPACITY)).collect()
    }

    /// The set with database `n` for each bit `n` that is set.
    #[must_use]
    pub const fn from_bits(bits: u16) -> Self {
        Self(bits)
    }

    /// The inverse of [`Self::from_bits`].
    #[must_use]
    pub const fn bits(self) -> u16 {
        self.0
    }

    /// Whether the set contains `database`.
    #[must_use]
    pub const fn contains(self, database: u8) -> bool {
        database < Self::CAPACITY && self.0 >> database & 1 == 1
    }

    /// Whether the set contains no database.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0 == 0
    }

    /// Iterates over the databases in ascending order.
    pub fn iter(self) -> impl Iterator<Item = u8> {
        (0..Self::CAPACITY).filter(move |database| self.contains(*database))
    }
}

/// Skips the reserved databases.
impl FromIterator<u8> for DatabaseSet {
    fn from_iter<I: IntoIterator<Item = u8>>(databases: I) -> Self {
        let bits = databases.into_iter().filter_map(|database| 1_u16.checked_shl(database.into()));
        Self(bits.fold(0, BitOr::bitor))
    }
}

impl BitOr for DatabaseSet {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for DatabaseSet {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl BitXor for DatabaseSet {
    type Output = Self;

    fn bitxor(self, other: Self) -> Self {
        Self(self.0 ^ other.0)
    }
}

impl Sub for DatabaseSet {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl fmt::Debug for DatabaseSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// The inverse of [`DatabaseSet::parse`].
impl fmt::Display for DatabaseSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.iter().map(|database| database.to_string())).join(","))
    }
}

impl Serialize for DatabaseSet {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.iter())
    }
}

impl<'de> Deserialize<'de> for DatabaseSet {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let databases = Vec::<u8>::deserialize(from)?;
        match databases.iter().find(|database| **database >= Self::CAPACITY) {
            None => Ok(databases.into_iter().collect()),
            Some(database) => Err(serde::de::Error::custom(format!(
                "a database number must be below {}, not {database}",
                Self::CAPACITY
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_holds_only_the_databases_of_clients() {
        let set = DatabaseSet::from_iter([15, 2, 0, 2, 16, 255]);
        assert_eq!(serde_json::to_string(&set).unwrap(), "[0,2,15]");
        assert_eq!(serde_json::from_str::<DatabaseSet>("[15,0,2]").unwrap(), set);
        assert!(set.contains(15) && !set.contains(1) && !set.contains(16) && !set.contains(255));
        let error = serde_json::from_str::<DatabaseSet>("[16]").unwrap_err();
        assert!(error.to_string().contains("below 16, not 16"), "{error}");
    }
}
