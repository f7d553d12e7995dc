//! Pure. The table of databases. Its figures come from the shards' leaders, so they cover the
//! clients of all routers and count each key once.

use std::collections::BTreeMap;

use rebalance::{ColocatedDatabase, DatabaseStatus};
use resp::redis::DATABASES;
use shard_api::{DatabaseActivity, ShardView};

use super::statistics::{Statistics, eviction, sum, totals};

/// A count for each database.
type Counts = [u64; DATABASES as usize];

/// Totals of evicted keys that do not fall when a shard restarts, fails over or leaves.
#[derive(Debug, Default)]
pub(crate) struct Evictions {
    totals: Counts,
    /// The number and the counters of each shard's latest view.
    reported: BTreeMap<String, (u64, Counts)>,
}

impl Evictions {
    /// Adds what an admitted shard has evicted since its previous view.
    pub(super) fn observe(&mut self, view: &ShardView) {
        let counts: Counts = std::array::from_fn(|database| {
            let activity = view.databases.get(&(database as u8));
            activity.map_or(0, |activity| activity.evicted_keys)
        });
        let previous = self.reported.insert(view.shard.name.clone(), (view.view, counts));
        // A new process starts its view number and all its counters again.
        let same_process = previous.filter(|(number, earlier)| {
            *number <= view.view && earlier.iter().zip(&counts).all(|(old, new)| old <= new)
        });
        let (_, earlier) = same_process.unwrap_or_default();
        for ((total, new), old) in self.totals.iter_mut().zip(counts).zip(earlier) {
            *total = total.saturating_add(new - old);
        }
    }
}

/// Lists the databases that have data, load, evictions, a policy or colocation.
pub(crate) fn table(
    statistics: &Statistics,
    evictions: &Evictions,
    colocated: &[ColocatedDatabase],
) -> Vec<DatabaseStatus> {
    let (stored, _) = totals(statistics);
    let policies = eviction(statistics).policies;
    let rows = (0..DATABASES).zip(evictions.totals).filter_map(|(database, evicted_keys)| {
        let rate = |of: fn(&DatabaseActivity) -> u64| {
            sum(statistics, |shard| {
                shard.databases.get(&database).filter(|_| shard.is_serving).map_or(0, of)
            })
        };
        let (keys, expiring_keys) = stored.databases.get(&database).copied().unwrap_or_default();
        let bytes = stored.database_bytes.get(&database).copied().unwrap_or(0);
        let commands_per_second = rate(|it| it.commands_per_second);
        let evictions_per_second = rate(|it| it.evictions_per_second);
        let policy = policies.get(&database);
        let location = colocated.iter().find(|it| it.database == database);
        let is_used = [keys, bytes, commands_per_second, evicted_keys] != [0; 4];
        (is_used || policy.is_some() || location.is_some()).then(|| DatabaseStatus {
            database,
            keys,
            expiring_keys,
            bytes,
            commands_per_second,
            evicted_keys,
            evictions_per_second,
            eviction_policy: policy.map_or("noeviction", String::as_str).to_owned(),
            colocated: location.is_some(),
            shard: location.and_then(|it| it.shard.clone()),
        })
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::statistics::ShardStatistics;
    use crate::routing::table::tests::view;

    fn activity(evicted_keys: u64) -> BTreeMap<u8, DatabaseActivity> {
        [(3, DatabaseActivity { commands_per_second: 9, evictions_per_second: 2, evicted_keys })]
            .into()
    }

    /// Three equal shards, of which `c` is down.
    fn statistics() -> Statistics {
        let shards = ["a", "b", "c"].map(|name| {
            let mut shard = ShardStatistics {
                is_serving: name != "c",
                databases: activity(0),
                ..ShardStatistics::default()
            };
            shard.stored.databases.insert(3, (5, 1));
            shard.stored.database_bytes.insert(3, 70);
            shard.eviction.policies.insert(1, "allkeys-lru".to_owned());
            (name.to_owned(), shard)
        });
        shards.into()
    }

    #[test]
    fn sizes_cover_all_shards_and_rates_those_that_serve() {
        let colocated = [ColocatedDatabase { database: 15, shard: Some("a".into()) }];
        let rows = table(&statistics(), &Evictions::default(), &colocated);
        let [cache, busy, queue] = &rows[..] else { panic!("{rows:?}") };
        assert_eq!((cache.database, &*cache.eviction_policy), (1, "allkeys-lru"));
        assert_eq!((queue.database, queue.colocated), (15, true));
        assert_eq!(queue.shard.as_deref(), Some("a"));
        let expected = serde_json::json!({
            "database": 3, "keys": 15, "expiring_keys": 3, "bytes": 210, "commands_per_second": 18,
            "evicted_keys": 0, "evictions_per_second": 4, "eviction_policy": "noeviction",
            "colocated": false, "shard": null,
        });
        assert_eq!(serde_json::to_value(busy).unwrap(), expected);
    }

    #[test]
    fn evicted_keys_outlast_the_processes_that_counted_them() {
        let mut evictions = Evictions::default();
        for (case, shard, number, count, total) in [
            ("the first view", 0, 5, 10, 10),
            ("the same view", 0, 5, 10, 10),
            ("another shard", 1, 1, 100, 110),
            ("more evictions", 0, 6, 12, 112),
            ("a lower count", 0, 7, 3, 115),
            ("a lower view number", 0, 2, 20, 135),
        ] {
            let databases = activity(count);
            evictions.observe(&ShardView { view: number, databases, ..view(shard, &[]).1 });
            let rows = table(&Statistics::new(), &evictions, &[]);
            assert_eq!(rows[0].evicted_keys, total, "{case}");
        }
    }
}
