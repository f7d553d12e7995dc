//! Pure. The status that the operator reports for a KvCluster.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use ring::{DocumentError, RingDocument};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::{BackupStatus, SucceededJob};
use crate::operation::{Operation, ReplicaRemoval};
use crate::schemas;
use crate::tls::TlsStatus;

/// The observed state of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
// Helm and Flux treat a resource without an observed generation as ready.
#[schemars(extend("default" = { "observedGeneration": -1 }))]
pub struct KvClusterStatus {
    /// The generation of the spec that this status describes, or -1 before the first reconcile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The ID that ties volumes to this cluster: 32 hexadecimal digits. It never changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The release of the operator that last reconciled the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operator_version: Option<String>,
    /// The namespace of the operator that manages the cluster. Other operators leave it alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operator_namespace: Option<String>,
    /// The cluster version, and whether an upgrade can still be rolled back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<VersionStatus>,
    /// Number of storage pods, including those that are joining or leaving.
    #[serde(default)]
    pub replicas: i32,
    /// Number of shards that are serving their ranges.
    #[serde(default)]
    pub ready_replicas: i32,
    /// Text for people, such as `2/3`: the serving shards out of the desired number. Programs
    /// should read `readyReplicas`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready: Option<String>,
    /// Text for people, such as `2/3`: `inSyncCopies` out of the replication factor.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub copies: Option<String>,
    /// The lowest number of in-sync replicas of any shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_sync_copies: Option<i32>,
    /// A short summary of what the cluster is doing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// The work in progress, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,
    /// Size of the smallest volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub volume_size: Option<String>,
    /// The storage class that the volumes are moving to, until all of them have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending_storage_class: Option<String>,
    /// Label selector for the storage pods, used by autoscalers. It matches no pod during the pause
    /// that `rebalance.autoscalerPauseSeconds` asks for, and is empty during hibernation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// When that pause ends, once the data has stopped moving. It stays until the autoscaler's
    /// stabilization windows have passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscaler_resume_time: Option<Time>,
    /// Internal: the committed ring document, whose format changes between releases. Only the
    /// operator writes it, using compare-and-swap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schemas::ring")]
    pub ring: Option<serde_json::Value>,
    /// The rebalance in progress, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<RebalanceStatus>,
    /// The outcome of balancing the shards by their size and load.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub balance: Option<BalanceStatus>,
    /// The last observed state of each shard.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<ShardSummary>,
    /// The colocated databases, each with the shard that holds its keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub colocated_databases: Vec<ColocatedDatabase>,
    /// PVCs that the operator will delete unless the reason for replacing them goes away.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volume_replacements: Vec<VolumeReplacement>,
    /// The deletion of replicas that `copies: 1` will cause, unless it is set back to 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replica_removal: Option<ReplicaRemoval>,
    /// Unsuccessful attempts to move a pod off a node or zone that it shares with other storage
    /// pods, as `<pod>/<node or zone>`. The operator does not retry them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attempted_moves: Vec<String>,
    /// The outcome of the most recent backups, if `spec.backup` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// The restore that filled the cluster, once its Job has succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<SucceededJob>,
    /// The TLS settings that the pods were given. Absent once TLS is completely off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsStatus>,
    /// The conditions Ready, Available, Progressing, Degraded and Rebalancing, plus Spread if
    /// `copies` is 3, BackedUp with `backup`, Restored with `restore`, Tls with `tls`, Users with
    /// `auth.usersSecret`, Colocated with `colocatedDatabases`, AutoGrowth with `storage.maxSize`,
    /// and Hibernated from `hibernated` until the cluster has woken up. Reconciling, Stalled,
    /// SettingsErased, StartedEmpty and UpgradeHeld are present only while they are true.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

impl KvClusterStatus {
    /// The serialized names of all fields, including those that are omitted while they are empty.
    #[must_use]
    pub fn field_names() -> Vec<String> {
        let schema = schemars::schema_for!(Self);
        let properties = schema.get("properties").and_then(serde_json::Value::as_object);
        properties.into_iter().flat_map(|properties| properties.keys().cloned()).collect()
    }

    /// Parses the committed ring document, if there is one.
    ///
    /// # Errors
    /// Fails if `status.ring` is not a ring document that this release can read.
    pub fn ring_document(&self) -> Result<Option<RingDocument>, DocumentError> {
        let Some(ring) = &self.ring else { return Ok(None) };
        RingDocument::from_json(ring.to_string().as_bytes()).map(Some)
    }
}

/// The cluster version and the state of the rollback window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VersionStatus {
    /// The cluster version, such as `0.5`.
    pub current: String,
    /// The oldest release that can run the cluster, such as `0.5.0`.
    pub oldest_release: String,
    /// The stage of the upgrade: `AwaitingRollout`, `Open`, `Closing`, `Finalizing`, `Finalized`,
    /// `Pinned`, `LongPinned`, `PinIgnored`, `NeedsConsent` or `Migrating`.
    pub stage: String,
    /// Healthy running time until the upgrade is finalized, in the stages `Open` and `Closing`.
    // It is written even if it is null, because a merge patch keeps a field that it omits.
    pub seconds_left: Option<i64>,
    /// What the stage means, and what you can do.
    pub message: String,
    /// For how long the cluster has been rolled out and healthy, in steps of ten minutes. A change
    /// of `image` or `pinned` resets it.
    pub healthy_seconds: i64,
    /// The image on which that time was spent.
    pub image: String,
    /// Whether the version was pinned during that time.
    pub pinned: bool,
}

/// The location of a colocated database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ColocatedDatabase {
    /// The database number.
    pub database: i32,
    /// The shard that holds all of its keys. Absent while that shard is unreachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<String>,
}

/// Advance notice that a PVC will be deleted and its replicas rebuilt from those on other pods.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeReplacement {
    /// The name of the PVC.
    pub claim: String,
    /// Why the volume is being replaced: `NodeGone`, `NodeUnreachable`, `AttachFailed`,
    /// `VolumeLost`, `SharedMachine`, `SharedZone`, `ClassChanged` or `NeverBound`.
    pub reason: String,
    /// The earliest time at which the PVC will be deleted.
    pub time: Time,
}

/// The outcome of balancing the shards by their size and load.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BalanceStatus {
    /// The last value of the annotation `ringkv.dev/balance` for which a placement has been chosen,
    /// up to 256 characters of it. Data may still be moving.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completed_request: Option<String>,
    /// The slots that are too large or too busy for any placement to balance the shards.
    // It is written even if it is empty, because a merge patch keeps a field that it omits.
    #[serde(default)]
    pub oversized_slots: Vec<String>,
    /// Whether the shards have been uneven for a minute, and a balance would help.
    #[serde(default)]
    pub advised: bool,
}

/// The progress of a rebalance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebalanceStatus {
    /// Number of shards before the rebalance.
    pub from: i32,
    /// Number of shards after the rebalance.
    pub to: i32,
    /// Text for people, such as `42 %`. Programs should compare `bytesMoved` with `bytesTotal`.
    pub progress: String,
    /// Keys moved so far.
    pub keys_moved: i64,
    /// Estimated total number of keys to move.
    pub keys_total: i64,
    /// Bytes moved so far.
    pub bytes_moved: i64,
    /// Estimated total number of bytes to move.
    pub bytes_total: i64,
    /// Number of unfinished handoffs.
    pub handoffs_open: i32,
}

/// The observed state of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ShardSummary {
    /// The name of the shard, which is also the name of its storage pod.
    pub name: String,
    /// The incarnation of the shard's data. It changes if the shard is recreated empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,
    /// The shard's role in the ring: `Member`, `Joining`, `Leaving` or `Retired`.
    pub role: String,
    /// Whether the shard is serving its ranges.
    pub ready: bool,
    /// Text for people, such as `33.3 %`: the share of the ring that the shard owns.
    pub share: String,
    /// The shard's current error, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// For a replicated shard, the pod that runs the current or most recent leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// For a replicated shard, the state of each replica, keyed by pod name: `Complete` (in sync),
    /// `Behind` (lagging), `Filling 40 %` (catching up), `Away` (unreachable), `Different`
    /// (diverged) or `Empty`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub copies: BTreeMap<String, String>,
}

/// The condition types in a KvCluster's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConditionType {
    /// Every range of the ring is being served.
    Available,
    /// The operator is moving the cluster toward its desired state.
    Progressing,
    /// The cluster has a fault that needs intervention or has not yet healed.
    Degraded,
    /// Data is moving between shards.
    Rebalancing,
    /// No shard has two replicas on the same node or in the same zone.
    Spread,
    /// The most recent backup succeeded, and neither it nor the continuous backup is too old.
    BackedUp,
    /// The cluster was filled from a backup.
    Restored,
    /// Every running pod uses the TLS settings that the spec asks for.
    Tls,
    /// Every running router has loaded the current contents of `auth.usersSecret`.
    Users,
    /// Exactly the databases in `colocatedDatabases` are colocated.
    Colocated,
    /// The volumes will grow by themselves before they are full.
    AutoGrowth,
    /// All pods have stopped, because `spec.hibernated` is set.
    Hibernated,
    /// The cluster took over PVCs that turned out to be empty.
    StartedEmpty,
    /// Fields of the spec were lost to the CRD of an earlier release.
    SettingsErased,
    /// This release does not run the cluster until its owner has made a decision.
    UpgradeHeld,
    /// The cluster is serving and is in its desired state.
    Ready,
    /// The cluster is not ready, and the operator is working or waiting. Defined by kstatus.
    Reconciling,
    /// The cluster will not become ready without manual intervention. Defined by kstatus.
    Stalled,
}

impl ConditionType {
    /// Returns the name used in `status.conditions[].type`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Available => "Available",
            Self::Progressing => "Progressing",
            Self::Degraded => "Degraded",
            Self::Rebalancing => "Rebalancing",
            Self::Spread => "Spread",
            Self::BackedUp => "BackedUp",
            Self::Restored => "Restored",
            Self::Tls => "Tls",
            Self::Users => "Users",
            Self::Colocated => "Colocated",
            Self::AutoGrowth => "AutoGrowth",
            Self::Hibernated => "Hibernated",
            Self::StartedEmpty => "StartedEmpty",
            Self::SettingsErased => "SettingsErased",
            Self::UpgradeHeld => "UpgradeHeld",
            Self::Ready => "Ready",
            Self::Reconciling => "Reconciling",
            Self::Stalled => "Stalled",
        }
    }
}

/// The reasons that conditions can carry. docs/troubleshooting.md explains each one.
pub mod condition_reasons {
    /// Available: every shard is serving its ranges.
    pub const ALL_ARCS_SERVED: &str = "AllArcsServed";
    /// Not Available: some shards are not responding.
    pub const SERVERS_UNAVAILABLE: &str = "ServersUnavailable";
    /// Not Available: no router is serving clients.
    pub const ROUTERS_UNAVAILABLE: &str = "RoutersUnavailable";
    /// Degraded and not Available: a shard refuses writes, because its disk is full.
    pub const DISK_FULL: &str = "DiskFull";
    /// Degraded and not Available: the pods are running, but a router reports that commands fail.
    pub const COMMANDS_FAILING: &str = "CommandsFailing";
    /// Progressing and not Available: the initial ring is being created.
    pub const BOOTSTRAPPING: &str = "Bootstrapping";
    /// The cluster is in its desired state.
    pub const AS_SPECIFIED: &str = "AsSpecified";
    /// Progressing: shards are joining or leaving.
    pub const SCALING: &str = "Scaling";
    /// Progressing: data is moving between the existing shards.
    pub const BALANCING: &str = "Balancing";
    /// Progressing: a rolling update is replacing the pods one at a time.
    pub const ROLLING: &str = "Rolling";
    /// Progressing: the shards are recording a new cluster version.
    pub const FINALIZING: &str = "Finalizing";
    /// Progressing, and possibly not Available: the cluster is being migrated to version 0.5.
    pub const MIGRATING: &str = "Migrating";
    /// UpgradeHeld: the cluster version is below 0.5, and `clusterVersion` does not raise it.
    pub const OLD_CLUSTER_VERSION: &str = "OldClusterVersion";
    /// UpgradeHeld: this release cannot read a Secret that the running one may be using.
    pub const UNREADABLE_SECRET: &str = "UnreadableSecret";
    /// UpgradeHeld: fields are unset whose defaults differ from those of the earlier release.
    pub const DEFAULTS_CHANGED: &str = "DefaultsChanged";
    /// Not Progressing: the cluster waits for its turn to get the operator's new image.
    pub const UPGRADE_QUEUED: &str = "UpgradeQueued";
    /// SettingsErased: the message lists the fields, with their last values.
    pub const FIELDS_PRUNED: &str = "FieldsPruned";
    /// Progressing: a storage pod is restarting.
    pub const RESTARTING: &str = "Restarting";
    /// Progressing: volumes are being expanded.
    pub const GROWING_VOLUMES: &str = "GrowingVolumes";
    /// Degraded: volumes cannot be expanded to the requested size. The message has the cause.
    pub const VOLUMES_CANNOT_GROW: &str = "VolumesCannotGrow";
    /// AutoGrowth: the volumes are smaller than `storage.maxSize`.
    pub const BELOW_MAXIMUM: &str = "BelowMaximum";
    /// Not AutoGrowth: the volumes have reached `storage.maxSize`.
    pub const MAXIMUM_REACHED: &str = "MaximumReached";
    /// Not AutoGrowth: the storage class does not allow expansion.
    pub const NOT_EXPANDABLE: &str = "NotExpandable";
    /// Not AutoGrowth: a volume is part of a larger file system, so expanding it adds no space.
    pub const SHARED_FILE_SYSTEM: &str = "SharedFileSystem";
    /// Progressing: the volumes are being replaced with those of another storage class.
    pub const CHANGING_CLASS: &str = "ChangingStorageClass";
    /// Progressing and not Hibernated: the pods are stopping, or the message says why not yet.
    pub const HIBERNATING: &str = "Hibernating";
    /// Hibernated and not Available: all pods have stopped.
    pub const HIBERNATED: &str = "Hibernated";
    /// Progressing and not Hibernated: the pods are starting after hibernation.
    pub const WAKING: &str = "Waking";
    /// Degraded and not Progressing: the operator is waiting for what the message describes.
    pub const BLOCKED: &str = "Blocked";
    /// Not Progressing: `spec.paused` is set.
    pub const PAUSED: &str = "Paused";
    /// Degraded: a volume that held the only replica of some data is lost.
    pub const DATA_LOST: &str = "DataLost";
    /// Degraded: a shard cannot read some of its data. The message names the file.
    pub const DATA_UNREADABLE: &str = "DataUnreadable";
    /// Degraded: the spec cannot be applied. The message has the cause.
    pub const INVALID_SPEC: &str = "InvalidSpec";
    /// Degraded: the API server rejected a request. The message has the details.
    pub const RECONCILE_FAILED: &str = "ReconcileFailed";
    /// Progressing: replicas are being created, moved or deleted.
    pub const COPYING: &str = "Copying";
    /// Degraded: a replica is missing or unhealthy, but its shard is still serving.
    pub const COPIES_MISSING: &str = "CopiesMissing";
    /// Degraded: a pod cannot reach its volume, and other pods have taken over its replicas.
    pub const VOLUME_UNREACHABLE: &str = "VolumeUnreachable";
    /// Degraded: nothing keeps a node autoscaler from removing a volume of a hibernated cluster.
    pub const NODES_UNPROTECTED: &str = "NodesUnprotected";
    /// Spread: the replicas of each shard are on different nodes and in different zones.
    pub const APART: &str = "Apart";
    /// Degraded and not Spread: losing one node would make a shard unavailable.
    pub const SHARED_MACHINE: &str = "SharedMachine";
    /// Not Spread: losing one zone would make a shard unavailable.
    pub const SHARED_ZONE: &str = "SharedZone";
    /// StartedEmpty: the PVCs had the ID of an earlier cluster, but none of its data.
    pub const EMPTY_VOLUMES: &str = "EmptyVolumes";
    /// Rebalancing: data is moving between shards.
    pub const MOVING: &str = "Moving";
    /// Not Rebalancing: no data is moving.
    pub const AT_REST: &str = "AtRest";
    /// BackedUp: the most recent backup succeeded within `maxAgeSeconds`, with the current storage.
    pub const BACKUP_SUCCEEDED: &str = "BackupSucceeded";
    /// Not BackedUp: the current storage lacks a backup or restore point, which is not overdue yet.
    pub const NO_BACKUP_YET: &str = "NoBackupYet";
    /// Not BackedUp: the most recent backup failed. The message has its error.
    pub const BACKUP_FAILED: &str = "BackupFailed";
    /// Not BackedUp: no backup has succeeded within `maxAgeSeconds`.
    pub const BACKUP_OVERDUE: &str = "BackupOverdue";
    /// Not BackedUp: backups cannot run as specified. The message has the cause.
    pub const BACKUP_BLOCKED: &str = "BackupBlocked";
    /// Not BackedUp: the continuous backup has no recent restore point.
    pub const ARCHIVE_BEHIND: &str = "ArchiveBehind";
    /// Restored: the restore Job succeeded, and the cluster serves clients.
    pub const RESTORE_SUCCEEDED: &str = "RestoreSucceeded";
    /// Progressing, not Available and not Restored: the cluster is being filled from a backup.
    pub const RESTORING: &str = "Restoring";
    /// Degraded, not Available and not Restored: the restore Job cannot start yet.
    pub const RESTORE_BLOCKED: &str = "RestoreBlocked";
    /// Degraded, not Available and not Restored: the restore failed. The message has the remedy.
    pub const RESTORE_FAILED: &str = "RestoreFailed";
    /// Not Restored: `spec.restore` has no effect, because the cluster's ring already existed.
    pub const RESTORE_IGNORED: &str = "RestoreIgnored";
    /// Not Restored: the location held no backup, and `ifExists` let the cluster start empty.
    pub const NO_BACKUP_FOUND: &str = "NoBackupFound";
    /// Tls: every connection must use TLS.
    pub const REQUIRED: &str = "Required";
    /// Tls: internal connections must use TLS, and clients may.
    pub const PLAINTEXT_ALLOWED: &str = "PlaintextAllowed";
    /// Not Tls or not Users: a change is waiting for the pods that the message names.
    pub const PROGRESSING: &str = "Progressing";
    /// Degraded, and not Tls or not Users: a Secret that the spec names is missing or unusable.
    pub const INVALID_SECRET: &str = "InvalidSecret";
    /// Degraded, and possibly not Available: running pods refuse the operator's token or its TLS.
    pub const ACCESS_REFUSED: &str = "AccessRefused";
    /// Progressing: the pods are loading new TLS settings, new users or a new cluster token.
    pub const SECURING: &str = "Securing";
    /// Not Tls: the key of the client CA is lost, and its successor has to be activated.
    pub const CLIENT_CA_LOST: &str = "ClientCaLost";
    /// Not Tls: the client CA expires soon, and has to be replaced.
    pub const CLIENT_CA_EXPIRING: &str = "ClientCaExpiring";
    /// Users: the Secret is valid, and the routers have loaded it.
    pub const USERS_ACCEPTED: &str = "UsersAccepted";
    /// Degraded and not Colocated: a database cannot change yet. The message has the remedy.
    pub const COLOCATION_REFUSED: &str = "ColocationRefused";
    /// Progressing and not Colocated: databases are being checked for keys, and then changed.
    pub const COLOCATING: &str = "Colocating";
}
