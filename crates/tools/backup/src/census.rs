//! Pure. Counts the keys of a backup by their database and by how long they are meant to stay, so
//! that retention can tell a loss from expiry and eviction.

use std::collections::BTreeMap;
use std::iter::Sum;

use bulk::Eviction;
use rdb::{Item, Part};
use resp::redis::DATABASES;
use serde::{Deserialize, Serialize};

/// A database has one cohort for each power of two, one for expired keys and one without TTLs.
pub(crate) const MAX_COHORTS: usize = DATABASES as usize * (u64::BITS as usize + 2);

/// An amount of data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Amount {
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
}

impl Sum for Amount {
    fn sum<I: Iterator<Item = Self>>(amounts: I) -> Self {
        amounts.fold(Self::default(), |sum, amount| Self {
            keys: sum.keys.saturating_add(amount.keys),
            bytes: sum.bytes.saturating_add(amount.bytes),
        })
    }
}

/// The keys of one database whose TTLs are within a factor of two.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cohort {
    pub(crate) database: u32,
    /// A lower bound of the TTLs at the time of the backup, or `None` for keys without one.
    pub(crate) min_ttl_ms: Option<u64>,
    /// Whether the database's policy allows these keys to be evicted.
    pub(crate) evictable: bool,
    /// The bytes are those of keys and values, uncompressed.
    #[serde(flatten)]
    pub(crate) amount: Amount,
}

impl Cohort {
    /// Whether some of the keys may be meant to stay for longer than `duration_ms`.
    pub(crate) fn may_last(&self, duration_ms: u64) -> bool {
        !self.evictable && self.min_ttl_ms.is_none_or(|ttl_ms| ttl_ms > duration_ms / 2)
    }
}

/// The amount of each cohort, by its database and minimum TTL.
#[derive(Clone, Debug, Default)]
pub(crate) struct Census(BTreeMap<(u32, Option<u64>), Amount>);

impl Census {
    /// Counts an item of a backup that was taken at the Unix time `taken_ms`.
    pub(crate) fn count(&mut self, item: &Item, taken_ms: u64) {
        let (entry, is_last) = match item {
            Item::Entry(entry) => (entry, true),
            Item::Part(Part { entry, is_last, .. }) => (entry, *is_last),
            Item::Script(_) | Item::Library(_) | Item::Skipped(_) => return,
        };
        let ttl_ms = entry.end_ms().map(|end_ms| end_ms.saturating_sub(taken_ms));
        let min_ttl_ms = ttl_ms.map(|ttl_ms| ttl_ms.checked_ilog2().map_or(0, |log| 1 << log));
        let bytes = (entry.key.len() + entry.value.n_bytes()) as u64;
        if entry.database < DATABASES.into() {
            self.add((entry.database, min_ttl_ms), Amount { keys: is_last.into(), bytes });
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(cohort, amount)| self.add(cohort, amount));
    }

    fn add(&mut self, cohort: (u32, Option<u64>), amount: Amount) {
        let total = self.0.entry(cohort).or_default();
        *total = [*total, amount].into_iter().sum();
    }

    /// The number of keys in each database.
    pub(crate) fn database_keys(&self) -> Vec<u64> {
        let cohorts = |database| self.0.range((database, None)..(database + 1, None));
        (0..u32::from(DATABASES))
            .map(|it| cohorts(it).map(|(_, amount)| amount.keys).sum())
            .collect()
    }

    /// The cohorts, given the databases that evict.
    pub(crate) fn cohorts(&self, evictions: &BTreeMap<u32, Eviction>) -> Vec<Cohort> {
        let cohorts = self.0.iter().map(|(&(database, min_ttl_ms), &amount)| {
            let evictable = match evictions.get(&database) {
                Some(Eviction::AllKeys) => true,
                Some(Eviction::KeysWithTtl) => min_ttl_ms.is_some(),
                None => false,
            };
            Cohort { database, min_ttl_ms, evictable, amount }
        });
        cohorts.collect()
    }
}

#[cfg(test)]
mod tests {
    use rdb::{Entry, Value};

    use super::*;

    #[test]
    fn keys_are_grouped_by_ttl_into_a_bounded_number_of_cohorts() {
        let mut census = Census::default();
        let times = (0..64).flat_map(|log| [1 << log, u64::MAX >> log]).chain([0]);
        for expiry_ms in times.map(Some).chain([None]) {
            for database in 0..20 {
                let value = Value::String("v".into());
                census
                    .count(&Item::Entry(Entry { database, key: "k".into(), expiry_ms, value }), 0);
            }
        }
        assert_eq!(census.database_keys(), [130; 16]);
        let cohorts = census.cohorts(&[(1, Eviction::AllKeys), (2, Eviction::KeysWithTtl)].into());
        assert_eq!(cohorts.len(), MAX_COHORTS);
        let safe =
            |database| cohorts.iter().filter(|it| it.database == database && !it.evictable).count();
        assert_eq!([0, 1, 2].map(safe), [66, 0, 1]);
    }
}
