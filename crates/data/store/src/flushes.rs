//! Pure. The range tombstones that FLUSHDB and FLUSHALL leave (ADR 38).
//!
//! A flush notes a version for some ranges of the ring. The records in its scope that have no
//! higher version are *flushed*: they count as absent until they are deleted.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use resp::redis::{DATABASES, FUNCTIONS_KEY, LINEAGE_PREFIX, MARKER_DATABASE, USERS_KEY};
use ring::{Point, RangeMap, RangeSet, RingRange};

use super::{RecordHeader, RecordKey, StoreError};

/// The stored form of [`Scope::All`].
const ALL: u8 = u8::MAX;

/// The keys that a command on the whole keyspace covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// The keys of one database.
    Database(u8),
    /// The keys of all the clients' databases, and the markers other than the lineage, the
    /// functions and the users. Without them, an emptied cluster can take another restore.
    All,
}

impl Scope {
    /// Whether the scope includes the key of this name in `database`.
    pub fn includes(self, database: u8, name: &[u8]) -> bool {
        match self {
            Self::Database(selected) => database == selected,
            Self::All if database == MARKER_DATABASE => {
                !name.starts_with(LINEAGE_PREFIX.as_bytes())
                    && name != FUNCTIONS_KEY.as_bytes()
                    && name != USERS_KEY.as_bytes()
            }
            Self::All => database < DATABASES,
        }
    }
}

/// For each scope and point, the version of the latest flush whose records may still be stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flushes(BTreeMap<Scope, RangeMap<u64>>);

impl Flushes {
    /// A flush of the records of `scope` in `ranges`, up to and including `version`.
    pub fn new(scope: Scope, ranges: &RangeSet, version: u64) -> Self {
        Self::from_entries(ranges.iter().map(|range| (scope, range, version)))
    }

    /// Whether no record is flushed.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the record with this key and version is flushed.
    #[inline]
    pub fn hides(&self, key: &RecordKey, version: u64) -> bool {
        !self.is_empty() && self.search(key, version)
    }

    /// Like [`Self::hides`]. A record whose header is unreadable counts as older than any flush.
    #[inline]
    pub(super) fn hides_header(&self, key: &RecordKey, header: Option<RecordHeader>) -> bool {
        self.hides(key, header.map_or(0, |header| header.version))
    }

    fn search(&self, key: &RecordKey, version: u64) -> bool {
        self.0.iter().any(|(scope, versions)| {
            versions.get(key.point()).is_some_and(|flushed| version <= *flushed)
                && key.database().is_some_and(|database| scope.includes(database, key.key()))
        })
    }

    /// The version of the latest flush, or 0 if there is none.
    pub fn max_version(&self) -> u64 {
        self.entries().map(|(.., version)| version).max().unwrap_or(0)
    }

    /// Iterates over the scopes, with the ranges in which each has been flushed.
    pub fn scopes(&self) -> impl Iterator<Item = (Scope, RangeSet)> {
        self.0.iter().map(|(scope, versions)| (*scope, versions.ranges()))
    }

    /// The flushes of both. Where they overlap, the later one counts.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        Self::from_entries(self.entries().chain(other.entries()))
    }

    /// The parts of the flushes that lie in `ranges`.
    #[must_use]
    pub fn restrict(&self, ranges: &RangeSet) -> Self {
        let parts = self.0.iter().map(|(scope, versions)| (*scope, versions.restrict(ranges)));
        Self(parts.filter(|(_, versions)| !versions.is_empty()).collect())
    }

    /// The parts of the flushes for which `other` has no equal or later flush of the same scope.
    #[must_use]
    pub fn subtract(&self, other: &Self) -> Self {
        let mut rest = Vec::new();
        for (scope, own) in &self.0 {
            let own = own.iter().map(|(range, version)| (range, (*version, false)));
            let others = other.0.get(scope).into_iter().flat_map(RangeMap::iter);
            let others = others.map(|(range, version)| (range, (*version, true)));
            let latest = RangeMap::of_greatest(own.chain(others).collect());
            let kept = latest.iter().filter(|(_, (_, is_other))| !is_other);
            rest.extend(kept.map(|(range, (version, _))| (*scope, range, *version)));
        }
        Self::from_entries(rest)
    }

    /// Encodes the flushes for the store and for handoffs. Each entry has the database or 255
    /// (1 byte), the first and the last point (16 each) and the version (8), in big-endian order.
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        for (scope, range, version) in self.entries() {
            bytes.put_u8(match scope {
                Scope::Database(database) => database,
                Scope::All => ALL,
            });
            bytes.put_u128(range.start().0);
            bytes.put_u128(range.last().0);
            bytes.put_u64(version);
        }
        bytes.freeze()
    }

    /// Parses the output of [`Self::encode`]. Returns `None` if it is malformed.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut entries = Vec::new();
        while let Ok(database) = bytes.try_get_u8() {
            let scope = if database == ALL { Scope::All } else { Scope::Database(database) };
            let start = Point(bytes.try_get_u128().ok()?);
            let last = Point(bytes.try_get_u128().ok()?);
            entries.push((scope, RingRange::new(start, last)?, bytes.try_get_u64().ok()?));
        }
        Some(Self::from_entries(entries))
    }

    pub(super) fn from_stored(stored: Option<&[u8]>) -> Result<Self, StoreError> {
        Self::decode(stored.unwrap_or_default())
            .ok_or_else(|| StoreError::Corrupt("the list of flushes is malformed".into()))
    }

    fn entries(&self) -> impl Iterator<Item = (Scope, RingRange, u64)> {
        self.0.iter().flat_map(|(scope, versions)| {
            versions.iter().map(move |(range, version)| (*scope, range, *version))
        })
    }

    fn from_entries(entries: impl IntoIterator<Item = (Scope, RingRange, u64)>) -> Self {
        let mut scopes: BTreeMap<Scope, Vec<_>> = BTreeMap::new();
        for (scope, range, version) in entries {
            scopes.entry(scope).or_default().push((range, version));
        }
        Self(scopes.into_iter().map(|(scope, all)| (scope, RangeMap::of_greatest(all))).collect())
    }
}
