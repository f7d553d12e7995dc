//! Pure. The public status of a cluster and the results of scaling requests, served as JSON.

mod balance;
mod database;
mod preview;
mod shard;
mod version;

use std::collections::BTreeMap;
use std::time::Duration;

use handoff::{HandoffId, Shard};
use ring::{DatabaseSet, RangeSet};
use serde::{Deserialize, Serialize};
use shard_api::{HotKey, LargeKey, LeaderChange, Problem, SyncState, Usage};

pub use balance::{BalanceStatus, Excess, OversizedSlot};
pub use database::{ColocatedDatabase, DatabaseStatus, EvictionPolicy};
pub use preview::{Preview, PreviewMove, PreviewRequest, PreviewShard, PreviewVolume};
pub(crate) use shard::is_large;
pub use shard::{KeyCount, ShardStatus, Total};
pub use version::{ShardVersions, UpgradeStage, VersionStatus};

/// The response to `GET /status`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// The epoch of the committed ring document; 0 before the first.
    pub epoch: u64,
    /// The overall state of the cluster.
    pub state: ClusterState,
    /// Messages that explain what is pending or blocked, and how to resolve it.
    pub reasons: Vec<String>,
    /// Every shard that exists or should exist: the members in join order, then the others.
    #[serde(rename = "servers")]
    pub shards: Vec<ShardStatus>,
    /// The volumes that have replicas, which older releases do not report.
    #[serde(default)]
    pub volumes: Vec<VolumeStatus>,
    /// The rebalance in progress.
    pub rebalance: Option<Rebalance>,
    /// The most recently completed rebalance since the coordinator started. On Kubernetes,
    /// since the router started.
    pub last_rebalance: Option<Rebalance>,
    /// Lost volumes. Their ranges are not reassigned until the user accepts the loss by shard name
    /// and incarnation.
    pub lost: Vec<LostVolume>,
    /// The fraction of the ring in which hash tags apply, in `0.0..=1.0`. It is below 1 only if the
    /// cluster was created without hash tags and has not been fully migrated.
    #[serde(default)]
    pub hash_tags: f64,
    /// The colocated databases, in ascending order.
    #[serde(default)]
    pub colocated_databases: Vec<ColocatedDatabase>,
    /// For each database that cannot be placed as requested, the reason and the remedy.
    /// On Kubernetes, these are in the resource's `Colocated` condition instead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub colocation_refusals: Vec<String>,
    /// Whether a requested change of colocation has been neither completed nor refused.
    #[serde(skip)]
    pub is_colocation_pending: bool,
    /// Whether a balance has been requested, and its tokens have not been chosen yet.
    #[serde(skip)]
    pub is_balance_pending: bool,
    /// Whether the desired members are acceptable, but the volumes lack the space to get there.
    #[serde(skip)]
    pub only_lacks_space: bool,
    /// The databases in which CLUSTER is refused, if known. Filled in by the router.
    #[serde(default)]
    pub standalone_databases: Option<DatabaseSet>,
    /// Whether the JSON commands are on in database 0, if known. Filled in by the router.
    #[serde(default)]
    pub json_documents: Option<bool>,
    /// Likewise all databases in which they are on.
    #[serde(default)]
    pub json_databases: Option<DatabaseSet>,
    /// The policy of each database that evicts keys. Filled in by the router.
    #[serde(default)]
    pub eviction_policies: Vec<EvictionPolicy>,
    /// The databases that are in use or configured, in ascending order. Filled in by the router.
    #[serde(default)]
    pub databases: Vec<DatabaseStatus>,
    /// Whether those figures lack some shards, which have not reported to the router.
    #[serde(rename = "databases_partial", default)]
    pub are_databases_partial: bool,
    /// The state of balancing by size and load.
    #[serde(default)]
    pub balance: BalanceStatus,
    /// The cluster version. Filled in by the owner of the rollback window.
    #[serde(default)]
    pub version: Option<VersionStatus>,
    /// What the shards report about versions. Only the coordinator's process knows this.
    #[serde(skip)]
    pub shard_versions: Option<ShardVersions>,
    /// The cluster's hottest keys, highest rate first. Filled in by the router.
    #[serde(default)]
    pub hot_keys: Vec<ListedKey<HotKey>>,
    /// The cluster's largest keys, largest first. Filled in by the router.
    #[serde(default)]
    pub large_keys: Vec<ListedKey<LargeKey>>,
    /// The desired members in the round that produced this status. Once this shows a requested set
    /// of members, no commit for an earlier request is still in flight.
    #[serde(skip)]
    pub desired_members: Vec<String>,
}

impl Status {
    /// How old the key counts in a response may be. Older counts are accepted during a rebalance,
    /// because counting would slow it down.
    #[must_use]
    pub const fn max_count_age(&self) -> Duration {
        Duration::from_secs(if self.rebalance.is_some() { 5 } else { 1 })
    }

    /// The usage of each host. If the shards run an older release, only leaders' hosts are known.
    #[must_use]
    pub fn host_usage(&self) -> BTreeMap<&str, Usage> {
        let of_leaders = self.shards.iter().filter_map(|shard| {
            let leader = shard.replication.as_ref().and_then(|group| group.leader.as_deref());
            Some((leader.unwrap_or(&shard.name), shard.usage?))
        });
        let mut all: BTreeMap<_, _> = of_leaders.collect();
        all.extend(self.volumes.iter().map(|volume| (volume.host.as_str(), volume.usage)));
        all
    }

    /// The time of the newest restore point, in Unix milliseconds. A point covers all shards, so
    /// the latest report counts.
    #[must_use]
    pub fn restorable_ms(&self) -> Option<u64> {
        self.shards.iter().filter_map(|shard| shard.usage?.restorable_ms).max()
    }

    /// Changes `Converged` to `Moving`, for use when part of the desired state is still pending.
    pub fn mark_unfinished(&mut self) {
        if self.state == ClusterState::Converged {
            self.state = ClusterState::Moving;
        }
    }

    /// Marks the status as predating the latest accepted change.
    pub(crate) fn mark_outdated(&mut self) {
        if self.state == ClusterState::Converged {
            self.reasons.push("a change was accepted and has not started yet".to_owned());
        }
        self.mark_unfinished();
    }
}

/// The volume of one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeStatus {
    /// The host's name.
    pub host: String,
    /// The number of replicas on it.
    pub replicas: usize,
    /// The bytes of their tables, indexes, logs and garbage.
    pub data_bytes: u64,
    /// The host's disk and memory usage.
    pub usage: Usage,
}

/// A hot key or a large key, and the shard that reported it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedKey<K> {
    /// The key's name and its figures.
    #[serde(flatten)]
    pub key: K,
    /// The name of the shard.
    pub shard: String,
}

/// The overall state of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClusterState {
    /// No ring document has been read yet.
    #[default]
    Starting,
    /// The initial ranges are being granted.
    Bootstrapping,
    /// All accepted changes are complete, and ownership matches the ring document.
    Converged,
    /// A change is in progress.
    Moving,
    /// The coordinator cannot make progress. [`Status::reasons`] explains why.
    Blocked,
    /// A volume has been lost. [`Status::lost`] has the details.
    Lost,
    /// Another coordinator has taken over, and this one has stopped.
    Superseded,
}

/// The status of a shard's replica group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationStatus {
    /// The desired number of replicas.
    #[serde(rename = "wanted")]
    pub desired: usize,
    /// The number of desired replicas that are voters and in sync.
    #[serde(rename = "complete")]
    pub in_sync: usize,
    /// The leader's host, if there is a leader.
    pub leader: Option<String>,
    /// When and why that leader took over. `None` if it has led since the group started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_change: Option<LeaderChange>,
    /// The hosts whose replicas have had slow fsyncs in the last minute.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slow_disks: Vec<String>,
    /// The state of each existing replica, by host.
    pub hosts: BTreeMap<String, SyncState>,
    /// The hosts whose new replicas have not responded yet. They do not vote.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub joining: Vec<String>,
    /// How far each follower is behind the leader in milliseconds, by host. Filled in by the
    /// router.
    #[serde(default)]
    pub lag_ms: BTreeMap<String, u64>,
    /// The errors that replicas report, such as a full disk, by host.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub errors: BTreeMap<String, String>,
    /// Whether all desired replicas are in sync on the right hosts and no others remain.
    pub settled: bool,
    /// The replica to recover from if the quorum is permanently lost.
    #[serde(rename = "last")]
    pub survivor: Option<SurvivingReplica>,
}

/// The surviving replica from which a shard can be recovered after it has lost its quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurvivingReplica {
    /// The replica's host.
    pub host: String,
    /// Whether the replica has data. If not, all of the shard's keys are lost.
    pub has_data: bool,
    /// When it lost its leader, in Unix milliseconds; `None` if it has restarted since.
    pub leaderless_since_ms: Option<u64>,
    /// Whether the other replicas may just be slow to start or to respond. No message then advises
    /// the recovery.
    #[serde(default)]
    pub is_starting: bool,
}

impl SurvivingReplica {
    /// How long a shard waits for silent replicas before a recovery without them is advised.
    pub const GRACE: Duration = Duration::from_secs(120);
}

/// A shard's role in the ring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ShardRole {
    /// Desired, but not yet in the committed ring document.
    #[default]
    Joining,
    /// A member of the ring.
    Member,
    /// Removed from the ring, or about to be. It may still own ranges.
    Leaving,
    /// Owns no ranges and accepts none. Its process and volume may be removed.
    Retired,
}

/// The progress of a rebalance: all the handoffs that one ring change requires.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rebalance {
    /// The number of shards before the change.
    pub from: usize,
    /// The number of shards after the change.
    pub to: usize,
    /// The epoch of the target ring document.
    pub epoch: u64,
    /// The handoffs in start order, including cancelled ones.
    pub handoffs: Vec<HandoffProgress>,
    /// The number of handoffs that have not started yet.
    #[serde(default)]
    pub handoffs_waiting: usize,
    /// Totals of the completed and running handoffs for each source and target.
    pub pairs: Vec<PairProgress>,
    /// Keys moved so far.
    pub keys_moved: u64,
    /// Keys to move, including those of queued handoffs. An estimate until all are done.
    pub keys_total: u64,
    /// Bytes moved so far.
    pub bytes_moved: u64,
    /// Bytes to move. An estimate until all handoffs are done.
    pub bytes_total: u64,
    /// The elapsed time, or the total time if the rebalance has finished, in milliseconds.
    pub duration_ms: u64,
}

/// The progress of one handoff.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HandoffProgress {
    /// The handoff's ID.
    pub id: HandoffId,
    /// The name of the source shard.
    pub source: String,
    /// The name of the target shard.
    pub target: String,
    /// The handoff's current stage.
    pub state: HandoffState,
    /// The fraction of the ring that it moves.
    #[serde(rename = "arc_share")]
    pub ring_share: f64,
    /// Keys moved so far.
    pub keys_moved: u64,
    /// Keys to move; an estimate until it is done.
    pub keys_total: u64,
    /// Bytes moved so far.
    pub bytes_moved: u64,
    /// Bytes to move.
    pub bytes_total: u64,
    /// The most recent error, unless it has been resolved.
    pub error: Option<String>,
}

/// The stage of a handoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HandoffState {
    /// Waiting for the target to accept.
    Starting,
    /// The source is streaming records and still serves the ranges.
    Copying,
    /// Commands are held until the target decides.
    Frozen,
    /// The target owns the ranges.
    Done,
    /// The handoff was aborted, and the source still owns the ranges.
    Cancelled,
}

impl HandoffState {
    /// Whether the handoff has completed or been cancelled.
    #[must_use]
    pub const fn is_finished(self) -> bool {
        matches!(self, Self::Done | Self::Cancelled)
    }
}

/// The progress of all handoffs from one shard to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairProgress {
    /// The name of the source shard.
    pub source: String,
    /// The name of the target shard.
    pub target: String,
    /// Keys moved.
    pub keys_moved: u64,
    /// Keys to move; an estimate until all handoffs are done.
    pub keys_total: u64,
    /// Bytes moved.
    pub bytes_moved: u64,
    /// Bytes to move; an estimate until all handoffs are done.
    #[serde(default)]
    pub bytes_total: u64,
}

/// A lost volume and the ranges that were lost with it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LostVolume {
    /// The shard's name and the lost volume's incarnation.
    #[serde(rename = "server")]
    pub shard: Shard,
    /// The fraction of the ring that is lost, in `0.0..=1.0`.
    pub share: f64,
    /// The lost ranges.
    #[serde(skip)]
    pub ranges: RangeSet,
}

/// The response to an accepted `POST /add-shard`, `POST /remove-shard` or `POST /scale`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberChange {
    /// The previous members, in join order.
    pub from: Vec<String>,
    /// The desired members.
    pub to: Vec<String>,
    /// The shards that join.
    pub joining: Vec<String>,
    /// The shards that leave.
    pub leaving: Vec<String>,
}

impl MemberChange {
    pub(crate) fn between(from: Vec<String>, to: Vec<String>) -> Self {
        let without = |all: &[String], others: &[String]| {
            all.iter().filter(|name| !others.contains(name)).cloned().collect()
        };
        Self { joining: without(&to, &from), leaving: without(&from, &to), from, to }
    }
}

/// Why a requested change was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The ring has no shard with this name.
    #[error("shard {name} is not in the ring; the shards are {}", shards.join(", "))]
    UnknownShard {
        /// The requested name.
        name: String,
        /// The current members.
        shards: Vec<String>,
    },
    /// The shard is already a member.
    #[error("shard {0} is already in the ring")]
    AlreadyMember(String),
    /// The shard's process and volume are being removed.
    #[error("shard {0} has retired and is being removed; retry when it is gone")]
    BeingRemoved(String),
    /// The change would leave the ring empty.
    #[error("cannot remove the last shard, because it holds all the data")]
    LastShard,
    /// The requested number of shards is out of range.
    #[error("a ring must have 1 to {max} shards, not {0}", max = ring::MAX_MEMBERS)]
    InvalidShardCount(usize),
    /// The change would make the ring document invalid, for example because of a bad shard name.
    #[error(transparent)]
    Document(#[from] ring::DocumentError),
    /// The ring document has not been loaded or created yet.
    #[error("the cluster is still starting; retry shortly")]
    Starting,
    /// The tokens of a ring with classic placement cannot move.
    #[error(
        "a cluster with classic placement cannot be balanced; restore a backup of it into a \
         cluster with balanced placement"
    )]
    ClassicPlacement,
    /// The ring document has a format without chosen tokens.
    #[error("the cluster cannot be balanced until it has been migrated; finish the upgrade")]
    OlderRing,
    /// The user tried to accept the loss of a volume that is not reported as lost.
    #[error("volume {incarnation} of shard {name} is not reported as lost; see `lost` in /status")]
    NotLost {
        /// The shard's name.
        name: String,
        /// The volume's incarnation.
        incarnation: String,
    },
}

impl From<ChangeError> for Problem {
    fn from(error: ChangeError) -> Self {
        let (status, title) = match &error {
            ChangeError::UnknownShard { .. } => (404, "unknown server"),
            ChangeError::NotLost { .. } => (404, "no such loss"),
            ChangeError::AlreadyMember(_) => (409, "already in the ring"),
            ChangeError::BeingRemoved(_) => (409, "being removed"),
            ChangeError::LastShard => (409, "the last server stays"),
            ChangeError::InvalidShardCount(_) => (400, "impossible number of servers"),
            ChangeError::Document(_) => (400, "impossible ring"),
            ChangeError::ClassicPlacement | ChangeError::OlderRing => (409, "cannot balance"),
            ChangeError::Starting => (503, "starting"),
        };
        Self::new(status, title, error.to_string())
    }
}
