//! Pure. The long poll with which a router follows a shard's ranges and statistics.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use handoff::{Epoch, Shard};
use renaming::Rename;
use resp::Command;
use resp::redis::parse_integer;
use ring::{DatabaseSet, Point, RangeMap};
use router_protocol::settings::legacy::Envelope;
use serde::{Deserialize, Serialize};

use crate::delta::{Polled, Tag};
use crate::quota::DatabaseSize;
use crate::statistics::{Activity, DatabaseActivity, LargeKey};

/// Builds the long poll `RINGKV.WATCH <view>`. The shard replies with its [`ShardView`] as a JSON
/// bulk string as soon as its view number differs from `view`, or after at most a second.
pub fn watch(view: u64) -> Command {
    Command::new(&["RINGKV.WATCH", &view.to_string()])
}

/// Builds `RINGKV.WATCH <view> <tag>`, whose reply has only the [changes](crate::delta).
pub fn watch_changes(view: u64, known: Tag) -> Command {
    Command::new(&["RINGKV.WATCH", &view.to_string(), &known.to_string()])
}

/// Parses the tag of [`watch_changes`]. Returns the default if it is missing or malformed.
pub fn parse_watch_tag(command: &Command) -> Tag {
    command.arg(2).and_then(Tag::parse).unwrap_or_default()
}

/// Parses the view number of a [`watch`] command. Returns `None` if it is not a number.
pub fn parse_watch(command: &Command) -> Option<u64> {
    parse_integer(command.arg(1)?).map(|view| u64::try_from(view).unwrap_or(0))
}

/// The state that a shard reports to routers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ShardView {
    /// The shard's name and incarnation.
    #[serde(rename = "server")]
    pub shard: Shard,
    /// The view number, which increases with each change and resets when the process restarts.
    pub view: u64,
    /// The epoch of the recorded ring document.
    pub ring_epoch: Epoch,
    /// Whether the shard is serving.
    pub admitted: bool,
    /// The ranges that the shard claims to own.
    #[serde(rename = "arcs")]
    pub ranges: RangeMap<RangeClaim>,
    /// Whether the shard supports databases other than 0. Older releases do not.
    #[serde(rename = "takes_databases", default)]
    pub supports_databases: bool,
    /// Always true. Routers of release 0.5.0 do not use [`watch_changes`] without it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub supports_deltas: bool,
    /// The colocated databases in the recorded ring document.
    #[serde(default, skip_serializing_if = "DatabaseSet::is_empty")]
    pub colocated: DatabaseSet,
    /// The amount of data in the ranges that the shard owns.
    #[serde(default)]
    pub stored: Stored,
    /// Key lookup counters, up to a few seconds old.
    #[serde(default)]
    pub lookups: Lookups,
    /// Which databases evict, and at what size.
    #[serde(default, skip_serializing_if = "EvictionSettings::is_off")]
    pub eviction: EvictionSettings,
    /// The recent load and replication lag.
    #[serde(default)]
    pub activity: Activity,
    /// The activity of each database that has any.
    #[serde(default)]
    pub databases: BTreeMap<u8, DatabaseActivity>,
    /// The size of each database that has a limit, once the shard has measured it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub database_sizes: BTreeMap<u8, DatabaseSize>,
    /// The largest keys in the ranges that the shard owns, largest first.
    #[serde(default)]
    pub large_keys: Vec<LargeKey>,
    /// The state of the shard's followers.
    #[serde(default)]
    pub replication: Replication,
    /// Renames that a router should finish, because the router that started them may have died.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abandoned_renames: Vec<Rename>,
    /// Transactions that a router should finish, for the same reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abandoned_transactions: Vec<AbandonedTransaction>,
    /// Likewise for units.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abandoned_units: Vec<AbandonedUnit>,
    /// The stored cluster settings.
    #[serde(flatten)]
    pub settings: Envelope,
    /// The largest value that suits the shard and its routers; see [`crate::value_limit`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_value_bytes: Option<usize>,
}

impl Polled for ShardView {
    const VOLATILE: &[&str] = &[
        "view",
        "stored",
        "lookups",
        "eviction",
        "activity",
        "databases",
        "database_sizes",
        "large_keys",
        "replication",
    ];
}

/// A transaction whose intents or decision a shard has stored for too long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonedTransaction {
    /// The ID of the attempt.
    pub id: u64,
    /// The first point of the slot that holds its decision, if it has committed.
    pub home: Point,
    /// The first points of the slots that are known to have its intents.
    pub slots: Vec<Point>,
}

/// A unit whose vote or marker a shard has stored for too long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonedUnit {
    /// The ID of the unit.
    pub id: u64,
    /// The epoch of a ring document that lists all its shards.
    pub ring_epoch: u64,
    /// Each of its shards, with the session on which that shard's part was sent.
    pub members: Vec<(handoff::Incarnation, u64)>,
}

/// Key lookup counters since the shard's process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lookups {
    /// Keys that read commands have found.
    pub hits: u64,
    /// Keys that read commands have not found.
    pub misses: u64,
    /// Keys that were found expired, and removed.
    pub expired: u64,
    /// Keys that were evicted.
    #[serde(default)]
    pub evicted: u64,
}

impl AddAssign for Lookups {
    fn add_assign(&mut self, other: Self) {
        self.hits = self.hits.saturating_add(other.hits);
        self.misses = self.misses.saturating_add(other.misses);
        self.expired = self.expired.saturating_add(other.expired);
        self.evicted = self.evicted.saturating_add(other.evicted);
    }
}

/// How a shard evicts keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictionSettings {
    /// The names of the policies of the databases that evict.
    pub policies: BTreeMap<u8, String>,
    /// The size of the data that the shard stays below, in bytes, or 0.
    pub max_bytes: u64,
}

impl EvictionSettings {
    fn is_off(&self) -> bool {
        self.policies.is_empty()
    }
}

/// How safely a shard's leader stores writes. Both counts are 0 for an unreplicated shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// Followers that are in sync with the leader.
    pub followers: u8,
    /// Followers that are certain to have every acknowledged write.
    pub quorum_followers: u8,
    /// Whether a write is acknowledged only after its fsync.
    #[serde(default)]
    pub syncs_writes: bool,
}

impl Replication {
    /// Returns the minimum of each field, which is the guarantee that both shards provide.
    #[must_use]
    pub fn weakest(self, other: Self) -> Self {
        Self {
            followers: self.followers.min(other.followers),
            quorum_followers: self.quorum_followers.min(other.quorum_followers),
            syncs_writes: self.syncs_writes && other.syncs_writes,
        }
    }
}

/// The amount of stored data at the last count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// For each database, the number of live keys and the number of those with a TTL.
    pub databases: BTreeMap<u8, (u64, u64)>,
    /// Bytes of keys and values.
    pub bytes: u64,
    /// Those bytes by database, including the pages of its collections. The pages of a deleted
    /// collection may count only in the total.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub database_bytes: BTreeMap<u8, u64>,
    /// Whether the first count of this process is still running, so that the figures are too low.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_uncounted: bool,
}

impl AddAssign<&Self> for Stored {
    fn add_assign(&mut self, other: &Self) {
        self.is_uncounted = self.is_uncounted || other.is_uncounted;
        self.bytes = self.bytes.saturating_add(other.bytes);
        for (database, (keys, expiring)) in &other.databases {
            let sum = self.databases.entry(*database).or_default();
            *sum = (sum.0.saturating_add(*keys), sum.1.saturating_add(*expiring));
        }
        for (database, bytes) in &other.database_bytes {
            let sum = self.database_bytes.entry(*database).or_default();
            *sum = sum.saturating_add(*bytes);
        }
    }
}

/// A shard's claim to own a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeClaim {
    /// The epoch at which the shard acquired the range.
    pub epoch: Epoch,
    /// Whether commands on the range are held until a handoff is decided.
    pub frozen: bool,
}

#[cfg(test)]
mod tests {
    use handoff::Incarnation;
    use ring::RingRange;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_view_has_a_stable_wire_format() {
        assert!(watch(7).args().eq([&b"RINGKV.WATCH"[..], b"7"]));
        assert_eq!(parse_watch(&watch(7)), Some(7));
        let shard = Shard { name: "kv-1".to_owned(), incarnation: Incarnation(2) };
        let range = RingRange::new(Point(0x10), Point(0xff)).unwrap();
        let ranges = RangeMap::from_iter([(range, RangeClaim { epoch: 3, frozen: true })]);
        let view = ShardView {
            abandoned_renames: Vec::new(),
            abandoned_transactions: Vec::new(),
            abandoned_units: Vec::new(),
            settings: Envelope::default(),
            max_value_bytes: None,
            shard,
            view: 7,
            ring_epoch: 4,
            admitted: true,
            ranges,
            supports_databases: true,
            supports_deltas: false,
            colocated: ring::DatabaseSet::EMPTY,
            stored: Stored::default(),
            lookups: Lookups::default(),
            eviction: EvictionSettings::default(),
            activity: Activity::default(),
            databases: BTreeMap::new(),
            database_sizes: BTreeMap::new(),
            large_keys: Vec::new(),
            replication: Replication::default(),
        };
        let start = format!("{:032x}", 0x10);
        let last = format!("{:032x}", 0xff);
        let wire_form = json!({
            "server": { "name": "kv-1", "incarnation": format!("{:032x}", 2) },
            "view": 7, "ring_epoch": 4, "admitted": true,
            "arcs": [{ "start": start, "last": last, "value": { "epoch": 3, "frozen": true } }],
            "takes_databases": true, "stored": { "databases": {}, "bytes": 0 },
            "lookups": { "hits": 0, "misses": 0, "expired": 0, "evicted": 0 },
            "activity": { "commands_per_second": 0, "hot_keys": [], "leader": null, "lag_ms": {} },
            "databases": {}, "large_keys": [],
            "replication": { "followers": 0, "quorum_followers": 0, "syncs_writes": false },
        });
        assert_eq!(serde_json::to_value(&view).unwrap(), wire_form);
        assert_eq!(ShardView::deserialize(&wire_form).unwrap(), view);
    }
}
