//! Pure. The parts of the spec and the status that concern backups and restores.
#![allow(unreachable_pub, reason = "KubeSchema copies each type into a function")]

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ResourceRequirements, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{rules, schemas};

/// Scheduled and continuous backups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = rules::BACKUP_NEEDS_LOCATION)]
pub struct Backup {
    /// When to back up, in cron format, such as `0 3 * * *`. It may be omitted if `continuous` is
    /// set. Ordinary backups then run only on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    #[x_kube(validation = rules::SCHEDULE)]
    #[x_kube(validation = rules::SCHEDULE_IN_RANGE)]
    pub schedule: Option<String>,
    /// The time zone of the schedule, such as `Europe/Berlin`.
    #[serde(default = "defaults::time_zone")]
    #[schemars(length(max = 64))]
    #[x_kube(validation = Rule::from(rules::TIME_ZONE).optional_old_self(true))]
    pub time_zone: String,
    /// Suspends the schedule, and the backup that follows a change of the storage or the key.
    /// Backups still become overdue after `maxAgeSeconds`.
    #[serde(default)]
    pub suspend: bool,
    /// Also archives every write, so that any moment can be restored. `suspend` does not stop this.
    /// Restore points are kept for `keepDays`, and since the oldest backup that `keepLast` keeps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub continuous: Option<bool>,
    /// Time between restore points, if `continuous` is set. A longer one takes fewer requests to
    /// the storage, but more writes are lost with the cluster. If unset, it is 5 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 2, max = 20))]
    pub interval_seconds: Option<i32>,
    /// Number of this cluster's newest backups to keep. A backup is deleted once neither this field
    /// nor `keepDays` keeps it. If both are unset, all backups are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub keep_last: Option<i32>,
    /// Number of days for which to keep this cluster's backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub keep_days: Option<i32>,
    /// Number of days for which to keep the last backup before the cluster lost more than half of
    /// its data, whatever `keepLast` and `keepDays` say. If unset, it is kept for 14 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub hold_days: Option<i32>,
    /// How long the cluster may go without a successful backup before it is reported as overdue.
    /// The default of 26 hours suits a daily schedule. Without a schedule, restore points count.
    #[serde(default = "defaults::max_age_seconds")]
    #[schemars(range(min = 60))]
    pub max_age_seconds: i32,
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub job: JobSettings,
}

impl Backup {
    /// Whether the cluster should have an archiver.
    #[must_use]
    pub const fn is_continuous(&self) -> bool {
        matches!(self.continuous, Some(true))
    }
}

/// The backup that a new cluster starts from.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// The ID of a backup or restore point, as `ringkv backup list` shows it, or `latest` for the
    /// newest of either, unless that is unclear.
    #[serde(default = "defaults::id")]
    #[schemars(length(max = 128))]
    pub id: String,
    /// The moment to restore from a continuous backup, instead of `id`: a time with a zone, such as
    /// `2026-03-14T14:02:55Z`, or `latest` for the newest restore point or backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    #[x_kube(validation = rules::RESTORE_TIME)]
    pub at: Option<String>,
    /// Size of a temporary volume of the default storage class, in which the Job rebuilds a restore
    /// point. It must hold one and a half times the largest shard, plus a backup. If unset, the
    /// node's disk is used.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = rules::SCRATCH_SIZE_IS_A_QUANTITY)]
    pub scratch_size: Option<String>,
    /// Starts the cluster empty if the location holds no backup, so that one manifest serves both
    /// the first start and recovery. It has no effect with a specific `id` or `at`. A location that
    /// cannot be read is an error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub if_exists: Option<bool>,
    /// The databases to restore. By default, all are restored under their own numbers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = rules::RESTORED_DATABASES_UNIQUE)]
    pub databases: Vec<RestoredDatabase>,
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub job: JobSettings,
}

/// A database to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestoredDatabase {
    /// Its number in the backup.
    #[schemars(range(min = 0, max = 15))]
    pub source: i32,
    /// Its number in this cluster. By default, it keeps its number.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 15))]
    pub target: Option<i32>,
}

/// Settings that apply to both backup and restore Jobs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct JobSettings {
    /// Where the backups are stored: `s3://bucket/prefix`, `gs://bucket/prefix`,
    /// `az://container/prefix`, or a directory on `volumeClaim`, such as `/demo`. `restore` may
    /// omit it to use the storage of `backup`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 1024))]
    #[x_kube(validation = rules::LOCATION)]
    pub location: String,
    /// Name of a Secret whose keys become the Job's environment variables, such as
    /// AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    #[x_kube(validation = rules::OBJECT_NAME)]
    pub credentials_secret: Option<String>,
    /// Name of a ServiceAccount that has access to the storage through workload identity. Only if
    /// it is set does the Job look for credentials that the platform provides.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    #[x_kube(validation = rules::OBJECT_NAME)]
    pub service_account_name: Option<String>,
    /// Name of a Secret that holds the encryption key under the key `key`. If unset, backups are
    /// not encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    #[x_kube(validation = rules::OBJECT_NAME)]
    pub encryption_key_secret: Option<String>,
    /// Name of a Secret that holds the storage's CA certificate under the key `ca.crt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    #[x_kube(validation = rules::OBJECT_NAME)]
    pub ca_secret: Option<String>,
    /// Name of the PersistentVolumeClaim that holds the backups, if `location` is a directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    #[x_kube(validation = rules::OBJECT_NAME)]
    pub volume_claim: Option<String>,
    /// How long a Job may take before it fails. The default is six hours.
    #[serde(default = "defaults::deadline_seconds")]
    #[schemars(range(min = 60))]
    pub deadline_seconds: i32,
    /// Resource requests and limits for the container. By default, it requests 100m of CPU and
    /// 256Mi of memory, and is limited to 512Mi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schemas::resources")]
    pub resources: Option<ResourceRequirements>,
    /// Labels that a node must have to run the Job's pods. If set, it replaces the node selector
    /// and the node affinity of the routers, which apply otherwise.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schemas::labels")]
    #[x_kube(validation = rules::KEYS)]
    #[x_kube(validation = rules::LABEL_VALUES)]
    pub node_selector: BTreeMap<String, String>,
    /// Tolerations for the Job's pods, in addition to those of the routers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schemas::tolerations")]
    #[x_kube(validation = rules::TOLERATIONS)]
    pub tolerations: Vec<Toleration>,
    /// Name of the PriorityClass of the Job's pods. Defaults to the one that routers and storage
    /// pods have in common, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    #[x_kube(validation = rules::PRIORITY_CLASS)]
    pub priority_class_name: Option<String>,
    /// Additional labels for the Job's pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schemas::labels")]
    #[x_kube(validation = rules::KEYS)]
    #[x_kube(validation = rules::RESERVED_KEYS)]
    #[x_kube(validation = rules::LABEL_VALUES)]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations for the Job's pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schemas::annotations")]
    #[x_kube(validation = rules::RESERVED_KEYS)]
    pub annotations: BTreeMap<String, String>,
}

// The optional fields of the status types are serialized as null, which removes their old values
// in a merge patch.

/// The outcome of the most recent backups. It outlives their Jobs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// When the operator first saw `spec.backup`. The first backup is due `maxAgeSeconds` later.
    pub enabled_time: Time,
    /// The settings on which reading a backup depends, such as the location and the key.
    pub storage: Option<StorageStatus>,
    /// The most recent backup that succeeded, even if it had earlier settings.
    pub last_success: Option<SucceededJob>,
    /// The most recent backup that failed, unless one has succeeded since.
    pub last_failure: Option<FailedJob>,
    /// The continuous backup. Absent while the cluster is paused, hibernated or being restored.
    pub archive: Option<ArchiveStatus>,
}

/// Identifies the settings on which reading a backup depends.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StorageStatus {
    /// A hash of the settings, including the contents of the encryption key.
    pub hash: String,
    /// Starts at 1, and grows with every change of the settings, also back to earlier ones.
    pub revision: i64,
    /// When the most recent backup with this revision finished.
    pub backup_time: Option<Time>,
}

/// How far a continuous backup has come.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveStatus {
    /// Since when the operator has been expecting restore points.
    pub enabled_time: Time,
    /// Since when only archivers with the current `storage` have run. Earlier points do not count.
    pub start_time: Option<Time>,
    /// The time of the newest restore point. It is updated about once a minute.
    pub restorable_time: Option<Time>,
}

/// A backup or restore that succeeded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SucceededJob {
    /// The name of the Job.
    pub job: String,
    /// When the Job finished.
    pub time: Time,
    /// The ID of the backup. Absent if the Job's pod was deleted before the operator saw it, or if
    /// a restore found no backup, in which case `keys` is 0.
    pub id: Option<String>,
    /// Number of keys in the backup.
    pub keys: Option<i64>,
    /// Size of the backup in the storage, in bytes. Absent for a restore.
    pub bytes: Option<i64>,
    /// What the Job warned about, such as a sharp drop in the number of keys.
    pub warning: Option<String>,
}

/// A backup or restore that failed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FailedJob {
    /// The name of the Job.
    pub job: String,
    /// When the Job failed.
    pub time: Time,
    /// The error.
    pub message: String,
}

mod defaults {
    pub(super) fn time_zone() -> String {
        "Etc/UTC".to_owned()
    }

    pub(super) const fn max_age_seconds() -> i32 {
        26 * 3_600
    }

    pub(super) const fn deadline_seconds() -> i32 {
        6 * 3_600
    }

    pub(super) fn id() -> String {
        "latest".to_owned()
    }
}
