//! Pure. Adds the statistics from the shards' views to the cluster status.

use std::cmp::Reverse;

use rebalance::{EvictionPolicy, KeyCount, ListedKey, ShardRole, Status};
use shard_api::MAX_LISTED_KEYS;

use crate::console::statistics::{ShardStatistics, Statistics, eviction};

/// Fills in load, lag, eviction policies, hot keys and large keys. Also fills in keys and bytes,
/// except for the shards that have just counted them, which all small and reachable ones have if
/// `is_counted` is set.
pub(super) fn add(status: &mut Status, statistics: &Statistics, is_counted: bool) {
    status.are_databases_partial = status.shards.is_empty();
    for shard in &mut status.shards {
        let reported = statistics.get(&shard.name);
        match reported.map(|it| &it.stored).filter(|stored| !stored.is_uncounted) {
            Some(_) if is_counted && shard.ready && !shard.is_large() && shard.count.is_some() => {}
            Some(stored) => {
                let keys = stored.databases.values().map(|(keys, _)| *keys);
                let keys = keys.fold(0, u64::saturating_add);
                shard.count = Some(KeyCount { keys, bytes: stored.bytes });
            }
            None => {
                status.are_databases_partial |= shard.count.is_none()
                    || matches!(shard.role, ShardRole::Member | ShardRole::Leaving);
            }
        }
        let Some(ShardStatistics { is_serving, activity, .. }) = reported else { continue };
        shard.commands_per_second = is_serving.then_some(activity.commands_per_second);
        // After a failover, the statistics may still be those of the previous leader.
        if let Some(group) = shard.replication.as_mut().filter(|it| it.leader == activity.leader) {
            group.lag_ms.clone_from(&activity.lag_ms);
        }
    }
    let policies = eviction(statistics).policies.into_iter();
    status.eviction_policies =
        policies.map(|(database, policy)| EvictionPolicy { database, policy }).collect();
    status.hot_keys = top(statistics, |it| &it.activity.hot_keys, |key| key.commands_per_second);
    status.large_keys = top(statistics, |it| &it.large_keys, |key| key.bytes);
}

/// Merges the shards' lists of keys, and keeps those with the highest rank.
fn top<K: Clone>(
    statistics: &Statistics,
    list: impl Fn(&ShardStatistics) -> &Vec<K>,
    rank: impl Fn(&K) -> u64,
) -> Vec<ListedKey<K>> {
    let keys =
        statistics.iter().flat_map(|(shard, it)| list(it).iter().map(move |key| (shard, key)));
    let mut keys: Vec<_> = keys.collect();
    keys.sort_by_key(|(_, key)| Reverse(rank(key)));
    let top = keys.into_iter().take(MAX_LISTED_KEYS);
    top.map(|(shard, key)| ListedKey { key: key.clone(), shard: shard.clone() }).collect()
}

#[cfg(test)]
mod tests {
    use rebalance::{ReplicationStatus, ShardStatus};
    use shard_api::view::Stored;
    use shard_api::{Activity, KeyName, LargeKey, StorageUsage, Usage};

    use super::*;

    #[test]
    fn the_count_of_a_large_shard_comes_from_its_view() {
        let stored = Stored { databases: [(0, (5, 1))].into(), ..Stored::default() };
        let view = ShardStatistics { stored, ..ShardStatistics::default() };
        let storage = StorageUsage { scanned_bytes: 1 << 30, ..StorageUsage::default() };
        let usage = Some(Usage { storage: Some(storage), ..Usage::default() });
        let shard = ShardStatus { name: "a".into(), ready: true, usage, ..ShardStatus::default() };
        let mut status = Status { shards: vec![shard], ..Status::default() };
        add(&mut status, &[("a".to_owned(), view)].into(), true);
        assert_eq!(status.shards[0].count.unwrap().keys, 5);
    }

    #[test]
    fn a_shard_that_is_still_counting_has_no_count() {
        let stored = Stored { is_uncounted: true, ..Stored::default() };
        let view = ShardStatistics { stored, ..ShardStatistics::default() };
        let shard = ShardStatus { name: "a".into(), ready: true, ..ShardStatus::default() };
        let mut status = Status { shards: vec![shard], ..Status::default() };
        add(&mut status, &[("a".to_owned(), view)].into(), false);
        assert!(status.shards[0].count.is_none() && status.are_databases_partial);
    }

    #[test]
    fn views_supply_the_load_and_any_counts_that_are_missing() {
        let view = |first_size: u64| ShardStatistics {
            is_serving: true,
            stored: Stored {
                databases: [(0, (5, 1)), (3, (2, 0))].into(),
                bytes: 70,
                ..Stored::default()
            },
            activity: Activity {
                commands_per_second: 9,
                leader: Some("a".into()),
                lag_ms: [("c".into(), 4)].into(),
                ..Activity::default()
            },
            large_keys: (0..8)
                .map(|n| LargeKey {
                    name: KeyName::new(0, b"k"),
                    bytes: first_size + 2 * n,
                    collection: None,
                })
                .collect(),
            ..ShardStatistics::default()
        };
        let statistics = [("a".to_owned(), view(0)), ("b".to_owned(), view(1))].into();
        let shard = |name: &str, ready| ShardStatus {
            name: name.into(),
            ready,
            count: (name != "new").then_some(KeyCount { keys: 1, bytes: 0 }),
            replication: Some(ReplicationStatus {
                leader: Some(name.into()),
                ..Default::default()
            }),
            ..ShardStatus::default()
        };
        for (is_counted, keys) in [(true, 1), (false, 7)] {
            let shards = vec![shard("a", true), shard("b", false), shard("new", true)];
            let mut status = Status { shards, ..Status::default() };
            add(&mut status, &statistics, is_counted);
            let figures = status.shards.iter().map(|it| {
                let n_lags = it.replication.as_ref().unwrap().lag_ms.len();
                (it.count.map(|it| it.keys), it.commands_per_second, n_lags)
            });
            let expected = [(Some(keys), Some(9), 1), (Some(7), Some(9), 0), (None, None, 0)];
            assert_eq!(figures.collect::<Vec<_>>(), expected);
            assert!(status.are_databases_partial);
            let largest: Vec<_> =
                status.large_keys.iter().map(|it| (&*it.shard, it.key.bytes)).collect();
            assert_eq!(largest.len(), MAX_LISTED_KEYS);
            assert_eq!(largest[..3], [("b", 15), ("a", 14), ("b", 13)]);
        }
    }
}
