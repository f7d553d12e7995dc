//! Pure. The limits on the sizes of databases, and what routers and shards tell each other to
//! enforce them (ADR 45).

use std::collections::BTreeMap;
use std::str::FromStr;

use resp::Command;
use resp::commands::Growth;
use resp::redis::DATABASES;
use serde::{Deserialize, Serialize};

/// A lower limit was probably meant to have a unit.
const MIN_LIMIT_BYTES: u64 = 64 << 10;
/// Consumers and scripts may exceed a limit by half, and at least by this.
const MIN_RESERVE_BYTES: u64 = 16 << 20;
/// The number of arguments of a long poll for changes, with its name.
const WATCH_ARGUMENTS: usize = 3;
/// The maximum size of the quotas in a long poll, which is enough for all databases.
const MAX_JSON_BYTES: usize = 8 << 10;

/// The limits of databases in bytes, written as `1=10GiB,2=500MiB` or `none`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct DatabaseLimits(BTreeMap<u8, u64>);

/// Why [`DatabaseLimits`] could not be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDatabaseLimits {
    /// An item is not a database and a size.
    #[error("expected databases from 0 to 15 with their sizes, such as 1=10GiB,2=500MiB, or none")]
    Syntax,
    /// A size is implausible.
    #[error("a limit must be at least 64KiB; add a unit, or leave the database out")]
    TooSmall,
}

impl DatabaseLimits {
    /// Whether no database has a limit.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the databases that have a limit, each with that limit.
    pub fn iter(&self) -> impl Iterator<Item = (u8, u64)> {
        self.0.iter().map(|(database, max_bytes)| (*database, *max_bytes))
    }
}

impl FromStr for DatabaseLimits {
    type Err = InvalidDatabaseLimits;

    fn from_str(text: &str) -> Result<Self, InvalidDatabaseLimits> {
        if text.trim() == "none" {
            return Ok(Self::default());
        }
        let parse = |item: &str| {
            let (database, size) = item.split_once('=')?;
            let database = database.trim().parse::<u8>().ok().filter(|it| *it < DATABASES)?;
            Some((database, shell::size::parse(size)?))
        };
        let limits: Option<BTreeMap<u8, u64>> = text.split(',').map(parse).collect();
        let limits = limits.ok_or(InvalidDatabaseLimits::Syntax)?;
        if limits.values().any(|max_bytes| *max_bytes < MIN_LIMIT_BYTES) {
            return Err(InvalidDatabaseLimits::TooSmall);
        }
        Ok(Self(limits))
    }
}

impl From<DatabaseLimits> for String {
    fn from(limits: DatabaseLimits) -> Self {
        let items = limits.iter().map(|(database, max_bytes)| format!("{database}={max_bytes}"));
        items.reduce(|all, item| format!("{all},{item}")).unwrap_or_else(|| "none".to_owned())
    }
}

impl TryFrom<String> for DatabaseLimits {
    type Error = InvalidDatabaseLimits;

    fn try_from(text: String) -> Result<Self, InvalidDatabaseLimits> {
        text.parse()
    }
}

/// The size of a database on one or more shards, as eviction counts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseSize {
    /// The size of all its keys.
    pub bytes: u64,
    /// The part of that which its policy may not evict.
    pub permanent_bytes: u64,
    /// The evictable part that must cause no eviction on other shards, because its own shard is
    /// about to evict it, or may not have it.
    pub discounted_bytes: u64,
}

impl DatabaseSize {
    /// The size of keys that are all evictable, or all permanent.
    pub const fn of(bytes: u64, is_evictable: bool) -> Self {
        Self { bytes, permanent_bytes: if is_evictable { 0 } else { bytes }, discounted_bytes: 0 }
    }

    /// The same size as an estimate, which may cause refusals but no evictions.
    #[must_use]
    pub const fn unconfirmed(self) -> Self {
        Self { discounted_bytes: self.evictable_bytes(), ..self }
    }

    /// The sum of two sizes.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_add(other.bytes),
            permanent_bytes: self.permanent_bytes.saturating_add(other.permanent_bytes),
            discounted_bytes: self.discounted_bytes.saturating_add(other.discounted_bytes),
        }
    }

    /// The part that may be evicted.
    pub const fn evictable_bytes(self) -> u64 {
        self.bytes.saturating_sub(self.permanent_bytes)
    }

    /// The most that a write may add to a database of this size. As on a full disk, consumers may
    /// use a reserve beyond the limit.
    pub fn max_growth(self, max_bytes: u64) -> Growth {
        match self.permanent_bytes.checked_sub(max_bytes) {
            None => Growth::Data,
            Some(excess) if excess < MIN_RESERVE_BYTES.max(max_bytes / 2) => Growth::Incidental,
            Some(_) => Growth::None,
        }
    }
}

/// What a router tells a shard about a database that has a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// The number of the database.
    pub database: u8,
    /// Its limit for the whole cluster.
    pub max_bytes: u64,
    /// The number of shards in the cluster.
    pub n_shards: u64,
    /// Its size on the other shards.
    pub elsewhere: DatabaseSize,
}

/// The error for a write that a database's limit refuses.
pub fn refusal(database: u8, max_bytes: u64) -> String {
    format!(
        "ERR database full: database {database} has reached its limit of {max_bytes} bytes, so \
         writes that grow it are refused; delete keys, or raise --max-database-bytes (spec.limits)"
    )
}

/// Adds quotas to a long poll for changes. Any other is answered at once, and stays as it is. Older
/// shards ignore the argument.
pub fn attach(watch: &Command, quotas: &[Quota]) -> Command {
    if quotas.is_empty() || watch.len() != WATCH_ARGUMENTS {
        return watch.clone();
    }
    // Quotas contain only numbers, so serialization cannot fail.
    let json = serde_json::to_vec(quotas).unwrap_or_default();
    let mut arguments: Vec<&[u8]> = watch.args().collect();
    arguments.push(&json);
    Command::new(&arguments)
}

/// The quotas in a long poll. There are none if they are malformed. Returns `None` for a poll that
/// cannot carry any, such as the first on a connection.
pub fn parse(watch: &Command) -> Option<Vec<Quota>> {
    let json = watch.arg(WATCH_ARGUMENTS).filter(|json| json.len() <= MAX_JSON_BYTES);
    let mut quotas: Vec<Quota> =
        json.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default();
    quotas.retain(|quota| quota.database < DATABASES && quota.n_shards > 0);
    (watch.len() >= WATCH_ARGUMENTS).then_some(quotas)
}

#[cfg(test)]
mod tests {
    use resp::redis::ErrorKind;

    use super::*;
    use crate::delta::Tag;
    use crate::view::{watch, watch_changes};

    #[test]
    fn limits_survive_their_text() {
        for (text, expected) in [("2=1MiB, 1=64k", "1=65536,2=1048576"), ("none", "none")] {
            assert_eq!(String::from(text.parse::<DatabaseLimits>().unwrap()), expected);
        }
        for text in ["", "1MiB", "16=1MiB", "1=lots"] {
            assert_eq!(text.parse::<DatabaseLimits>(), Err(InvalidDatabaseLimits::Syntax));
        }
        assert_eq!("1=500".parse::<DatabaseLimits>(), Err(InvalidDatabaseLimits::TooSmall));
    }

    #[test]
    fn the_largest_quotas_fit_into_a_long_poll() {
        let elsewhere =
            DatabaseSize { discounted_bytes: u64::MAX, ..DatabaseSize::of(u64::MAX, false) };
        let quota = |database| Quota { database, max_bytes: u64::MAX, n_shards: 256, elsewhere };
        let quotas: Vec<Quota> = (0..=DATABASES).map(quota).collect();
        let poll = watch_changes(1, Tag::default());
        assert_eq!(parse(&attach(&poll, &quotas)).unwrap(), quotas[..usize::from(DATABASES)]);
        assert_eq!(parse(&attach(&poll, &quotas.repeat(10))), Some(Vec::new()));
        assert_eq!(parse(&attach(&watch(0), &quotas)), None);
    }

    #[test]
    fn only_keys_that_cannot_be_evicted_fill_a_database() {
        let growth = |mib: u64, evicts| DatabaseSize::of(mib << 20, evicts).max_growth(100 << 20);
        let expected = [Growth::Data, Growth::Incidental, Growth::None];
        assert_eq!([99, 100, 150].map(|mib| growth(mib, false)), expected);
        assert_eq!(growth(150, true), Growth::Data);
        assert_eq!(ErrorKind::of(refusal(1, 2)), ErrorKind::DatabaseFull);
    }
}
