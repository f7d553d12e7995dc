//! Pure. The ranges that a shard owns and may serve. Commands are checked against this table, and
//! routers receive a view of it.

use std::collections::BTreeMap;

use handoff::{Epoch, Shard};
use renaming::Rename;
use resp::redis::Sampler;
use ring::{ClusterVersion, DatabaseSet, HashTags, KeyHash, Point, RangeMap, RangeSet, RingRange};
use router_protocol::settings::legacy::Envelope;
use shard_api::delta::Revision;
use shard_api::quota::DatabaseSize;
use shard_api::view::{
    AbandonedTransaction, AbandonedUnit, EvictionSettings, Lookups, Replication, Stored,
};
use shard_api::{Activity, Given, LargeKey, RangeClaim, ShardView};
use store::Scope;

use super::traffic::DatabaseMeter;

const MIGRATING: &str =
    "the data is being migrated to cluster version 0.5; `ringkv status` shows the progress";

/// Whether the shard may serve at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The shard has recovered, and the ring document admits it.
    Admitted,
    /// Not admitted yet. The reason is sent after `-LOADING `.
    Waiting(String),
    /// Admitted, but the cluster version is below the baseline. Only background work goes on.
    Migrating,
}

impl Admission {
    /// Why no client is served, if that is so.
    #[inline]
    pub(crate) fn refusal(&self) -> Option<&str> {
        match self {
            Self::Admitted => None,
            Self::Waiting(reason) => Some(reason),
            Self::Migrating => Some(MIGRATING),
        }
    }
}

/// The state that decides whether a command may run here. A point outside `ranges` is unowned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RangeTable {
    pub(crate) admission: Admission,
    /// The epoch of the persisted ring document.
    pub(crate) ring_epoch: Epoch,
    /// Which keys are placed by their hash tags, according to that document.
    pub(crate) hash_tags: HashTags,
    /// The cluster version, according to that document.
    pub(crate) version: ClusterVersion,
    /// The colocated databases, according to that document.
    pub(crate) colocated: DatabaseSet,
    /// The databases whose keys are not served, because their placement is changing.
    pub(crate) closed: DatabaseSet,
    /// The owned ranges, each with its epoch and whether a handoff has frozen it.
    pub(crate) ranges: RangeMap<RangeClaim>,
    /// The new owners of ranges that were handed off, for the hint in MOVED.
    pub(crate) given: RangeMap<Given>,
}

/// What a shard serves. A snapshot is valid only if this stays the same throughout its barrier.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Claims {
    /// The unfrozen ranges. Their epochs reveal a range that was handed off and has come back.
    pub(crate) ranges: RangeMap<Epoch>,
}

impl RangeTable {
    /// The owned ranges that are not frozen.
    pub(super) fn served(&self) -> RangeSet {
        self.ranges.ranges_where(|claim| !claim.frozen)
    }

    /// Creates the table of a shard that owns nothing and may not serve yet.
    pub(crate) fn waiting(reason: impl Into<String>) -> Self {
        Self {
            admission: Admission::Waiting(reason.into()),
            ring_epoch: 0,
            hash_tags: HashTags::Off,
            version: ClusterVersion::default(),
            colocated: DatabaseSet::EMPTY,
            closed: DatabaseSet::EMPTY,
            ranges: RangeMap::default(),
            given: RangeMap::default(),
        }
    }

    /// The hash function for the keys of `database`.
    pub(crate) const fn key_hash(&self, database: u8) -> KeyHash {
        KeyHash { hash_tags: self.hash_tags, colocated: self.colocated, database }
    }

    /// The slot that holds all keys of `scope`, if that is a colocated database.
    pub(super) fn slot_of(&self, scope: Scope) -> Option<RingRange> {
        let Scope::Database(database) = scope else { return None };
        self.key_hash(database).database_slot()
    }

    /// Returns the largest unowned range around `point` that has a single owner hint, or no hint.
    pub(crate) fn gap(&self, point: Point) -> RingRange {
        let unowned = self.ranges.ranges().complement();
        let gap = unowned.range_of(point).unwrap_or(RingRange::FULL);
        match self.given.entry(point) {
            Some((given, _)) => gap.intersection(&given).unwrap_or(gap),
            None => {
                let unhinted = self.given.ranges().complement();
                unhinted.range_of(point).and_then(|range| range.intersection(&gap)).unwrap_or(gap)
            }
        }
    }

    pub(super) fn claims(&self) -> Claims {
        let is_admitted = self.admission == Admission::Admitted;
        let served = self.ranges.iter().filter(|(_, claim)| is_admitted && !claim.frozen);
        let ranges = served.map(|(range, claim)| (range, claim.epoch)).collect();
        Claims { ranges }
    }

    /// Builds the view that is published to routers.
    pub(crate) fn view(&self, shard: &Shard, view: u64, stats: &Stats) -> ShardView {
        ShardView {
            supports_databases: true,
            supports_deltas: true,
            colocated: self.colocated,
            stored: stats.stored.clone(),
            lookups: stats.lookups,
            eviction: stats.eviction.clone(),
            activity: stats.activity.clone(),
            databases: stats.databases.activity.clone(),
            database_sizes: stats.database_sizes.clone(),
            large_keys: stats.large_keys.clone(),
            replication: stats.replication,
            abandoned_renames: stats.abandoned_renames.clone(),
            abandoned_transactions: stats.abandoned_transactions.clone(),
            abandoned_units: stats.abandoned_units.clone(),
            settings: stats.settings.clone(),
            max_value_bytes: Some(stats.max_value_bytes),
            shard: shard.clone(),
            view,
            ring_epoch: self.ring_epoch,
            admitted: self.admission == Admission::Admitted,
            ranges: self.ranges.clone(),
        }
    }
}

/// What routers receive in addition to the ranges, such as the statistics behind INFO and WAIT.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub(super) stored: Stored,
    /// Whether the owned ranges have changed since `stored` was updated.
    pub(super) has_moved: bool,
    pub(super) large_keys: Vec<LargeKey>,
    pub(super) lookups: Lookups,
    pub(super) eviction: EvictionSettings,
    pub(super) activity: Activity,
    pub(super) databases: DatabaseMeter,
    pub(super) database_sizes: BTreeMap<u8, DatabaseSize>,
    pub(super) replication: Replication,
    pub(super) sampler: Sampler,
    pub(super) settings: Envelope,
    pub(super) max_value_bytes: usize,
    pub(super) abandoned_renames: Vec<Rename>,
    pub(super) abandoned_transactions: Vec<AbandonedTransaction>,
    pub(super) abandoned_units: Vec<AbandonedUnit>,
}

/// The shard's view, serialized for routers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PublishedView {
    /// Incremented on every change.
    pub(crate) number: u64,
    pub(crate) revision: Revision,
}

impl PublishedView {
    pub(super) fn new(view: &ShardView) -> Self {
        // A view contains only numbers and strings, so serialization cannot fail.
        Self { number: view.view, revision: Revision::of(view).unwrap_or_default() }
    }
}
