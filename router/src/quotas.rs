//! Pure. Sums up the sizes of the databases that have a limit, for the shards and for transactions
//! across shards (ADR 45).

use resp::commands::Growth;
use runner::FullDatabase;
use shard_api::quota::{self, DatabaseLimits, DatabaseSize, Quota};

use crate::console::statistics::{ShardStatistics, Statistics};

/// What the shard with this name needs to know to enforce the limits.
pub(crate) fn for_shard(name: &str, limits: &DatabaseLimits, shards: &Statistics) -> Vec<Quota> {
    let others =
        || shards.iter().filter(|(other, _)| other.as_str() != name).map(|(_, shard)| shard);
    let quota = |(database, max_bytes): (u8, u64)| Quota {
        database,
        max_bytes,
        n_shards: others().count() as u64 + 1,
        elsewhere: size(database, others()),
    };
    limits.iter().map(quota).collect()
}

/// The databases that have reached their limits.
pub(crate) fn full_databases(limits: &DatabaseLimits, shards: &Statistics) -> Vec<FullDatabase> {
    let if_full = |(database, max_bytes): (u8, u64)| {
        let max_growth = size(database, shards.values()).max_growth(max_bytes);
        let full =
            || FullDatabase { database, max_growth, error: quota::refusal(database, max_bytes) };
        (max_growth < Growth::Data).then(full)
    };
    limits.iter().filter_map(if_full).collect()
}

/// How much a database may grow before it refuses writes, if it has a limit.
pub(crate) fn free_bytes(
    database: u8,
    limits: &DatabaseLimits,
    shards: &Statistics,
) -> Option<u64> {
    let (_, max_bytes) = limits.iter().find(|(limited, _)| *limited == database)?;
    Some(max_bytes.saturating_sub(size(database, shards.values()).permanent_bytes))
}

/// The key counts stand in for a shard that has not measured the database yet.
fn size<'a>(database: u8, shards: impl Iterator<Item = &'a ShardStatistics>) -> DatabaseSize {
    let sizes = shards.map(|shard| {
        shard.database_sizes.get(&database).copied().unwrap_or_else(|| {
            let n_bytes = shard.stored.database_bytes.get(&database).copied().unwrap_or(0);
            DatabaseSize::of(n_bytes, shard.eviction.policies.contains_key(&database)).unconfirmed()
        })
    });
    sizes.fold(DatabaseSize::default(), DatabaseSize::plus)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_measured_size_replaces_the_count() {
        let mut counted = ShardStatistics::default();
        counted.stored.database_bytes.insert(1, 30_000);
        let mut measured = counted.clone();
        measured.database_sizes.insert(1, DatabaseSize::of(70_000, false));
        let shards: Statistics = [("a".to_owned(), counted), ("b".to_owned(), measured)].into();
        let limits: DatabaseLimits = "1=100000,2=100000".parse().unwrap();

        let elsewhere = |name: &str| for_shard(name, &limits, &shards)[0].elsewhere.bytes;
        assert_eq!(["a", "b", "new"].map(elsewhere), [70_000, 30_000, 100_000]);
        let full = full_databases(&limits, &shards);
        assert_eq!(full.iter().map(|it| it.database).collect::<Vec<_>>(), [1]);
    }

    #[test]
    fn a_count_causes_no_eviction() {
        let mut counted = ShardStatistics::default();
        counted.stored.database_bytes.insert(1, 30_000);
        counted.eviction.policies.insert(1, "allkeys-lru".to_owned());
        assert_eq!(size(1, std::iter::once(&counted)).discounted_bytes, 30_000);
    }
}
