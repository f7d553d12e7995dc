//! Pure. Validates a stored KvCluster. The API server has checked almost every field, but against
//! the CRD that was installed at the time, which may have been an older one.

use std::collections::BTreeSet;
use std::time::Duration;

use crd::names::Names;
use crd::{Auth, Backup, FORCE_SCALE_IN, JobSettings, KvCluster, KvClusterSpec, SKIP_NODE_CHECK};
use handoff::ClusterId;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource as _, ResourceExt};
use ring::{ClusterVersion, DatabaseSet, MAX_MEMBERS, MAX_VIRTUAL_NODES};

use crate::quantity::bytes;

/// The same limit as in the CRD. Pods and Services are named after the cluster.
const MAX_NAME_LENGTH: usize = 40;
/// A shard reserves this much space so that it can compact and delete when its volume is full.
const MIN_STORAGE_BYTES: u128 = 64 << 20;
/// Smaller volumes are not replicated by default. The CRD has the same limit for `copies: 3`.
const MIN_REPLICATED_BYTES: u128 = 1 << 30;
/// The replication factor of a replicated cluster.
pub(crate) const REPLICATED: usize = 3;
/// The lowest number of pods of a replicated cluster.
pub(crate) const MIN_REPLICATED_PODS: i32 = 3;

/// A KvCluster that has passed validation.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ValidCluster {
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) uid: String,
    pub(crate) generation: Option<i64>,
    /// The ID that identifies the cluster's volumes.
    pub(crate) id: ClusterId,
    /// `spec.storage.size` in bytes.
    pub(crate) storage_bytes: u128,
    /// `spec.storage.maxSize` in bytes.
    pub(crate) max_storage_bytes: Option<u128>,
    /// The replication factor: `spec.copies`, or its [default](Self::resolve_replication_factor).
    pub(crate) replication_factor: usize,
    /// `spec.clusterVersion`.
    pub(crate) pinned_version: Option<ClusterVersion>,
    /// The version of the ring document in the status.
    pub(crate) stored_version: Option<ClusterVersion>,
    /// The newest cluster version that the image supports. A new image is taken to be of this
    /// release until its pods tell otherwise. `None` stands for an unknown earlier release.
    pub(crate) supported_version: Option<ClusterVersion>,
    /// Whether the resource has `spec.image`.
    pub(crate) is_image_specified: bool,
    /// Whether the resource has `spec.auth`, or `spec.allowAnonymous: true`.
    pub(crate) is_login_stated: bool,
    /// Whether Jobs log in as the operator's user, instead of with the single password.
    pub(crate) has_operator_login: bool,
    /// Whether [`SKIP_NODE_CHECK`] is set.
    pub(crate) skips_node_check: bool,
    /// Whether [`FORCE_SCALE_IN`] has the value of `spec.replicas`.
    pub(crate) is_scale_in_forced: bool,
    /// Whether the user has accepted the [loss](Self::loss_of_all_data) of all earlier data.
    pub(crate) is_empty_start_accepted: bool,
    /// The spec, with `image` always set. While an upgrade is held, that is the present image.
    /// Once the login is [resolved](Self::resolve_login), only an open cluster has no `auth`.
    /// `restore` includes what it inherits from `backup`.
    pub(crate) spec: KvClusterSpec,
}

impl ValidCluster {
    /// The command that restores a lost shard's keys from the cluster's backups, if it has any.
    /// `time` lies between the loss and its acceptance, when no restore points are taken.
    pub(crate) fn restore_shard_command(&self, shard: &str, time: &str) -> Option<String> {
        let source = match self.spec.backup.as_ref()?.is_continuous() {
            true => format!("--at {time}"),
            false => "--id LAST_BACKUP_BEFORE_THE_LOSS".to_owned(),
        };
        Some(format!(
            "kubectl ringkv restore {} --namespace {} --shard {shard} {source}",
            self.name, self.namespace
        ))
    }

    /// Whether the ID comes from existing PVCs. A new ID is the KvCluster's UID.
    pub(crate) fn has_adopted_id(&self) -> bool {
        self.uid.replace('-', "").parse().is_ok_and(|own: ClusterId| own != self.id)
    }

    /// The entry of the annotation that accepts a start on empty PVCs. The KvCluster's UID stands
    /// for the lost volumes, so that it accepts no later loss, even in a copy of the resource.
    pub(crate) fn loss_of_all_data(&self) -> String {
        format!("{}/{}", self.names().shard(0), self.uid.replace('-', ""))
    }

    /// Whether a new ring without a restore has to wait for the user's consent.
    pub(crate) fn must_accept_empty_start(&self) -> bool {
        self.has_adopted_id() && !self.is_empty_start_accepted
    }

    /// Whether a new ring starts closed to clients, because the cluster may have data elsewhere.
    pub(crate) fn starts_closed(&self) -> bool {
        self.spec.restore.is_some() || self.spec.backup.is_some() || self.has_adopted_id()
    }

    /// Whether `restore` asks for the newest state in another location than that of `backup`.
    pub(crate) fn restores_latest_elsewhere(&self) -> bool {
        let (Some(restore), Some(backup)) = (&self.spec.restore, &self.spec.backup) else {
            return false;
        };
        let [from, to] = [&restore.job, &backup.job]
            .map(|job| (job.location.trim_end_matches('/'), &job.volume_claim));
        restore.at.as_ref().unwrap_or(&restore.id) == "latest" && from != to
    }

    pub(crate) fn names(&self) -> Names<'_> {
        Names(&self.name)
    }

    /// The names of the desired shards, in ordinal order.
    pub(crate) fn shards(&self) -> Vec<String> {
        (0..self.spec.replicas).map(|number| self.names().shard(number)).collect()
    }

    /// Whether this is the name of a desired shard.
    pub(crate) fn is_desired(&self, shard: &str) -> bool {
        self.names().ordinal(shard).is_some_and(|ordinal| ordinal < self.spec.replicas)
    }

    /// `spec.replaceAfterSeconds`.
    pub(crate) fn replace_after(&self) -> Duration {
        Duration::from_secs(self.spec.replace_after_seconds.unsigned_abs().into())
    }

    /// Whether the image is of an earlier release, which reads Secrets that this one rejects.
    pub(crate) fn runs_earlier_release(&self) -> bool {
        self.supported_version < Some(ClusterVersion::NEWEST)
    }

    /// `spec.hibernated`.
    pub(crate) fn is_hibernated(&self) -> bool {
        self.spec.hibernated == Some(true)
    }

    /// `spec.networkPolicy.enabled`.
    pub(crate) fn has_network_policies(&self) -> bool {
        self.spec.network_policy.as_ref().is_none_or(|policy| policy.enabled != Some(false))
    }

    /// `spec.router.autoscaled`.
    pub(crate) fn are_routers_autoscaled(&self) -> bool {
        self.spec.router.autoscaled == Some(true)
    }

    /// `spec.colocatedDatabases`.
    pub(crate) fn colocated(&self) -> Option<DatabaseSet> {
        let numbers = self.spec.colocated_databases.as_ref()?;
        Some(numbers.iter().filter_map(|number| u8::try_from(*number).ok()).collect())
    }

    /// Whether the spec has enough pods and space for three replicas of each shard.
    pub(crate) const fn can_replicate(&self) -> bool {
        self.spec.replicas >= MIN_REPLICATED_PODS && self.storage_bytes >= MIN_REPLICATED_BYTES
    }

    /// The change of the spec that turns replication on.
    pub(crate) fn replication_advice(&self) -> String {
        let fields = match self.spec.replicas < MIN_REPLICATED_PODS {
            true => "spec.replicas and spec.copies",
            false => "spec.copies",
        };
        let size = match self.storage_bytes < MIN_REPLICATED_BYTES {
            true => " and spec.storage.size to at least 1Gi",
            false => "",
        };
        format!("set {fields} to {REPLICATED}{size}")
    }

    /// Without `spec.copies`, chooses as many replicas as the size allows. A lower `storage.size`
    /// shrinks no volume, so it removes none. A cluster that runs an earlier release gains none.
    pub(crate) fn resolve_replication_factor(&mut self, is_replicated: bool) {
        let is_kept = is_replicated && self.spec.replicas >= MIN_REPLICATED_PODS;
        let is_gained = self.can_replicate() && !self.runs_earlier_release();
        if self.spec.copies.is_none() && (is_kept || is_gained) {
            self.replication_factor = REPLICATED;
        }
    }

    /// Without a stated login, chooses a generated password. That would lock out the clients of a
    /// cluster that an earlier operator has left open, so its owner has to ask for it.
    pub(crate) fn resolve_login(&mut self, is_left_open: bool) {
        if !self.is_login_stated && !is_left_open {
            self.spec.auth = Some(Auth::default());
        }
    }

    pub(crate) fn as_owner(&self) -> OwnerReference {
        OwnerReference {
            api_version: KvCluster::api_version(&()).into_owned(),
            kind: KvCluster::kind(&()).into_owned(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            ..OwnerReference::default()
        }
    }
}

/// Validates a KvCluster. `default_image` is the default for `spec.image`.
///
/// # Errors
/// The name or the spec is invalid. The message says what to change.
pub(crate) fn validate(
    cluster: &KvCluster,
    id: ClusterId,
    default_image: &str,
) -> Result<ValidCluster, String> {
    let name = cluster.name_any();
    let mut spec = cluster.spec.clone();
    spec.inherit_restore_storage();
    check_name(&name)?;
    check_ranges(&spec)?;
    check_secret(&spec, Names(&name))?;
    let image = spec.image.get_or_insert_with(|| default_image.to_owned());
    if image.is_empty() || image.contains(char::is_whitespace) {
        let why =
            "spec.image is empty or has spaces; fix it, or omit it to use the operator's image";
        return Err(why.to_owned());
    }
    // A pod's pull secrets are keyed by name, so they must be unique.
    let mut named = BTreeSet::new();
    spec.image_pull_secrets.retain(|one| !one.name.is_empty() && named.insert(one.name.clone()));
    let max_size = spec.storage.max_size.as_ref();
    let document = cluster.status.as_ref().and_then(|status| status.ring_document().ok()?);
    let mut valid = ValidCluster {
        name,
        namespace: cluster.namespace().unwrap_or_default(),
        uid: cluster.uid().unwrap_or_default(),
        generation: cluster.metadata.generation,
        id,
        storage_bytes: storage_bytes("size", &spec.storage.size)?,
        max_storage_bytes: max_size.map(|size| storage_bytes("maxSize", size)).transpose()?,
        replication_factor: if spec.copies == Some(3) { REPLICATED } else { 1 },
        pinned_version: spec.cluster_version.as_deref().map(cluster_version).transpose()?,
        stored_version: document.map(|document| document.version()),
        supported_version: Some(ClusterVersion::NEWEST),
        is_image_specified: cluster.spec.image.is_some(),
        is_login_stated: spec.auth.is_some() || spec.allow_anonymous == Some(true),
        has_operator_login: false,
        skips_node_check: cluster
            .annotations()
            .get(SKIP_NODE_CHECK)
            .is_some_and(|value| value == "true"),
        is_scale_in_forced: cluster
            .annotations()
            .get(FORCE_SCALE_IN)
            .is_some_and(|value| value.trim().parse() == Ok(spec.replicas)),
        is_empty_start_accepted: false,
        spec,
    };
    valid.is_empty_start_accepted = cluster.accepted_losses().is_ok_and(|losses| {
        let all = valid.loss_of_all_data();
        losses.iter().any(|it| format!("{}/{}", it.shard, it.incarnation) == all)
    });
    Ok(valid)
}

fn check_name(name: &str) -> Result<(), String> {
    let is_valid = name.len() <= MAX_NAME_LENGTH
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && !name.ends_with('-')
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
        && !name.ends_with("-nodes")
        && !name.ends_with("-router");
    if is_valid {
        return Ok(());
    }
    Err(format!(
        "the name {name:?} is not valid for Services and pods; create a KvCluster whose name has \
         at most {MAX_NAME_LENGTH} lowercase letters, digits and hyphens, starts with a letter, \
         and does not end in a hyphen, -nodes or -router"
    ))
}

fn check_ranges(spec: &KvClusterSpec) -> Result<(), String> {
    let max_shards = i64::try_from(MAX_MEMBERS).unwrap_or(i64::MAX);
    let rate = spec.rebalance.max_bytes_per_second.unwrap_or(i64::MAX);
    let replication_factor = spec.copies.unwrap_or(1);
    if ![1, 3].contains(&replication_factor) {
        return Err(format!("spec.copies is {replication_factor}; set it to 1 or 3"));
    }
    let last_database = i32::from(DatabaseSet::CAPACITY) - 1;
    let mut databases = spec.colocated_databases.iter().flatten();
    if let Some(number) = databases.find(|number| !(0..=last_database).contains(number)) {
        return Err(format!(
            "spec.colocatedDatabases lists {number}; use numbers between 0 and {last_database}"
        ));
    }
    let auto = spec.rebalance.auto.unwrap_or_default();
    let pause = spec.rebalance.autoscaler_pause_seconds.unwrap_or(0);
    for (field, value, min, max) in [
        ("replicas", spec.replicas.into(), replication_factor.into(), max_shards),
        ("replaceAfterSeconds", spec.replace_after_seconds.into(), 10, i32::MAX.into()),
        ("virtualNodes", spec.virtual_nodes.into(), 1, MAX_VIRTUAL_NODES.into()),
        ("router.replicas", spec.router.replicas.into(), 1, 100),
        ("rebalance.parallelHandoffs", spec.rebalance.parallel_handoffs.into(), 1, 64),
        ("rebalance.maxBytesPerSecond", rate, 1024, i64::MAX),
        ("rebalance.auto.thresholdPercent", auto.threshold_percent.into(), 110, 1000),
        ("rebalance.auto.cooldownSeconds", auto.cooldown_seconds.into(), 10, i32::MAX.into()),
        ("rebalance.autoscalerPauseSeconds", pause.into(), 0, 3600),
        ("tls.validityDays", spec.tls.as_ref().map_or(1, |it| it.validity_days).into(), 1, 1095),
    ] {
        if !(min..=max).contains(&value) {
            return Err(format!("spec.{field} is {value}; set it between {min} and {max}"));
        }
    }
    Ok(())
}

fn check_secret(spec: &KvClusterSpec, names: Names<'_>) -> Result<(), String> {
    let ours = ["".to_owned(), names.auth_secret(), names.internal_secret()];
    match spec.auth.as_ref().and_then(|auth| auth.existing_secret.as_ref()) {
        Some(secret) if ours.contains(secret) => Err(format!(
            "spec.auth.existingSecret is {secret:?}; name a Secret of your own, or omit the field"
        )),
        _ => Ok(()),
    }
}

/// Validates `spec.backup`. This is not part of [`validate`], because a mistake in it must not keep
/// the cluster from being scaled or repaired. The API server validates the rest in the CronJob.
pub(crate) fn check_backup(backup: &Backup) -> Result<(), String> {
    for (field, value) in [
        ("keepLast", backup.keep_last),
        ("keepDays", backup.keep_days),
        ("holdDays", backup.hold_days),
    ] {
        if let Some(value) = value.filter(|value| *value < 1) {
            return Err(format!("spec.backup.{field} is {value}; set it to 1 or more, or omit it"));
        }
    }
    if backup.schedule.is_none() && !backup.is_continuous() {
        return Err("spec.backup needs a schedule, or continuous set to true".to_owned());
    }
    check_job("backup", &backup.job)
}

/// Validates the Job settings in this section of the spec, `backup` or `restore`.
pub(crate) fn check_job(section: &str, job: &JobSettings) -> Result<(), String> {
    let is_bucket = ["s3://", "gs://", "az://"].iter().any(|it| job.location.starts_with(it));
    let problem = if !is_bucket && !job.location.starts_with('/') {
        "location must start with s3://, gs://, az:// or /"
    } else if is_bucket == job.volume_claim.is_some() {
        "volumeClaim must be set if location is a directory, and only then"
    } else if is_bucket && job.credentials_secret.is_none() && job.service_account_name.is_none() {
        "credentialsSecret or serviceAccountName must be set for object storage"
    } else if job.deadline_seconds < 1 {
        "deadlineSeconds must be positive"
    } else {
        return Ok(());
    };
    Err(format!("spec.{section}.{problem}"))
}

fn cluster_version(text: &str) -> Result<ClusterVersion, String> {
    text.parse().map_err(|remedy| format!("spec.clusterVersion is {text:?}; {remedy}, or omit it"))
}

fn storage_bytes(field: &str, size: &str) -> Result<u128, String> {
    let invalid = |remedy| format!("spec.storage.{field} is {size:?}; set it to {remedy}");
    let bytes = bytes(size).ok_or_else(|| invalid("a number with a suffix, such as 10Gi"))?;
    if bytes < MIN_STORAGE_BYTES {
        return Err(invalid("at least 64Mi, preferably several Gi"));
    }
    Ok(bytes)
}

#[cfg(test)]
pub(crate) mod tests;
