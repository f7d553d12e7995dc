//! Pure. The statistics that shards report in their views. They are kept apart from the routing
//! table, because they change every few seconds and do not affect routing.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use handoff::Incarnation;
use router_protocol::workload::Workload;
use serde::{Deserialize, Serialize};
use shard_api::quota::DatabaseSize;
use shard_api::view::{EvictionSettings, Lookups, Stored};
use shard_api::{Activity, DatabaseActivity, KeyName, LargeKey, ShardView};

use crate::routing::table::{Owner, Table};

/// The statistics of the cluster's current shards, by name.
pub(crate) type Statistics = BTreeMap<String, ShardStatistics>;

/// The latest statistics of one shard.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ShardStatistics {
    /// Whether this router is connected to the shard, and the shard is admitted.
    pub(crate) is_serving: bool,
    pub(crate) stored: Stored,
    pub(crate) lookups: Lookups,
    pub(crate) eviction: EvictionSettings,
    /// Empty while the shard is unreachable or not serving.
    pub(crate) activity: Activity,
    /// The rates hold only while the shard is serving.
    pub(crate) databases: BTreeMap<u8, DatabaseActivity>,
    /// The sizes of the databases that have a limit.
    pub(crate) database_sizes: BTreeMap<u8, DatabaseSize>,
    pub(crate) large_keys: Vec<LargeKey>,
}

/// A key that transactions wait for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ContendedKey {
    /// The key.
    #[serde(flatten)]
    pub name: KeyName,
    /// The estimated rate of conflicts that involve the key.
    pub conflicts_per_second: f64,
}

/// Sums the stored data and the lookup counters of all shards.
pub(crate) fn totals(statistics: &Statistics) -> (Stored, Lookups) {
    let (mut stored, mut lookups) = (Stored::default(), Lookups::default());
    for shard in statistics.values() {
        stored += &shard.stored;
        lookups += shard.lookups;
    }
    (stored, lookups)
}

/// Sums the limits of all shards. A database evicts if it does so on any of them.
pub(crate) fn eviction(statistics: &Statistics) -> EvictionSettings {
    EvictionSettings {
        policies: statistics.values().flat_map(|it| it.eviction.policies.clone()).collect(),
        max_bytes: sum(statistics, |shard| shard.eviction.max_bytes),
    }
}

/// Sums one figure over all shards.
pub(crate) fn sum(statistics: &Statistics, of: impl Fn(&ShardStatistics) -> u64) -> u64 {
    statistics.values().map(of).fold(0, u64::saturating_add)
}

/// The shards to which this router cannot send the commands that it routes to them.
pub(crate) fn unreachable(statistics: &Statistics, table: &Table) -> BTreeSet<String> {
    let failing = table.owners.iter().filter_map(|(_, owner)| {
        let (Owner::Claimed { shard, .. } | Owner::Expected(shard)) = *owner;
        let name = &*table.shard(shard)?.name;
        let is_serving = statistics.get(name).is_some_and(|shard| shard.is_serving);
        (!is_serving || matches!(owner, Owner::Expected(_))).then_some(name)
    });
    // The ranges of a member without an address are missing from the table.
    let is_complete = table.is_complete();
    let members = table.document.iter().flat_map(|it| &it.members).map(|it| it.name.as_str());
    let unrouted = members.filter(|it| !is_complete && !table.admin_addresses.contains_key(*it));
    failing.chain(unrouted).map(str::to_owned).collect()
}

/// The statistics that each shard last reported, and the incarnation that reported them.
#[derive(Default)]
pub(crate) struct Reports(BTreeMap<String, (Incarnation, ShardStatistics)>);

impl Reports {
    /// Moves the statistics out of `view` and clears its number, which leaves only what the routing
    /// table depends on.
    pub(crate) fn extract(&mut self, view: &mut ShardView) {
        view.view = 0;
        let statistics = ShardStatistics {
            is_serving: true,
            stored: take(&mut view.stored),
            lookups: take(&mut view.lookups),
            eviction: take(&mut view.eviction),
            activity: take(&mut view.activity),
            databases: take(&mut view.databases),
            database_sizes: take(&mut view.database_sizes),
            large_keys: take(&mut view.large_keys),
        };
        if view.admitted {
            self.0.insert(view.shard.name.clone(), (view.shard.incarnation, statistics));
        } else {
            // A shard that is starting has not counted its keys yet.
            self.lapse(&view.shard.name);
        }
    }

    /// Updates the workload of a shard that is too busy to send a view.
    pub(crate) fn set_workload(&mut self, name: &str, workload: Workload) {
        if let Some((_, statistics)) = self.0.get_mut(name) {
            statistics.activity.workload = workload;
        }
    }

    /// Forgets the activity of a shard that is not serving. Its data still exists, so counts stay.
    pub(crate) fn lapse(&mut self, name: &str) {
        if let Some((_, statistics)) = self.0.get_mut(name) {
            statistics.is_serving = false;
            statistics.activity = Activity::default();
        }
    }

    /// Drops the shards that have left or been replaced, and returns the statistics of the others.
    pub(crate) fn current(&mut self, table: &Table) -> Statistics {
        self.0.retain(|name, (incarnation, statistics)| {
            // Nothing watches a shard without an address, so nothing else reports it unreachable.
            if !table.admin_addresses.contains_key(name) {
                statistics.is_serving = false;
                statistics.activity = Activity::default();
            }
            table.includes(name, *incarnation)
        });
        self.0.iter().map(|(name, (_, statistics))| (name.clone(), statistics.clone())).collect()
    }
}
