//! Pure. The CronJob that backs a cluster up, the Deployment that archives it, and the Jobs that
//! take its first backup, look for its backups and restore it. All run the command line against the
//! routers' HTTP port, and get neither the cluster token nor an API token.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use crd::names::{CLUSTER_ID_LABEL, Component, Names, OPERATOR_USER, ROUTER_HTTP_PORT};
use crd::{Backup, JobSettings, PodSettings, Restore};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use ring::DatabaseSet;
use serde_json::{Value, json};

use super::pod::{self, HOSTNAME, MountedSecret, extend, non_empty};
use super::{Manifest, PASSWORD, labels, manifest, metadata, selector};
use crate::observed::{ObservedJob, SECRETS_HASH, SPEC_HASH, STORAGE_TAG, URL_OPTION};
use crate::validate::ValidCluster;

/// The key of `encryptionKeySecret` that holds the encryption key.
pub(crate) const ENCRYPTION_KEY: &str = "key";
/// The key of `caSecret` that holds the certificate.
pub(crate) const CA_CERTIFICATE: &str = "ca.crt";

/// The name of the volume of `volumeClaim`, and its directory in the root of the file system.
const VOLUME: &str = "backups";
/// The same for the volume in which a restore point is rebuilt.
const SCRATCH: &str = "scratch";
/// The kubelet copies this file into the pod's status, where the operator reads the result.
const RESULT_FILE: &str = "/dev/termination-log";
/// How much later than the command the Job times out. Kubernetes then deletes the pod, and with it
/// the error message.
const DEADLINE_MARGIN_SECONDS: i64 = 120;
const MAX_BACKUP_RETRIES: u32 = 2;
const MAX_RESTORE_RETRIES: u32 = 4;
/// The status names the choices only once the check has failed for good.
const MAX_CHECK_RETRIES: u32 = 1;
/// How long the archiver stays on a failed node. The default of 300 s can outlast the retained log.
const NODE_FAILURE_SECONDS: u32 = 30;

/// The values of the annotations that tell with which storage an object was created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StorageVersion {
    /// The value of [`STORAGE_TAG`].
    pub(crate) tag: String,
    /// The value of [`SECRETS_HASH`].
    pub(crate) secrets_hash: String,
}

/// Builds the CronJob. `routers` is the cluster IP of their Service, which needs no DNS. `storage`
/// is unknown while a Secret cannot be read.
pub(crate) fn backup(
    cluster: &ValidCluster,
    backup: &Backup,
    routers: IpAddr,
    storage: Option<&StorageVersion>,
) -> Manifest {
    let job = backup_spec(cluster, backup, routers, retention(backup));
    let mut annotations = hash_annotation(&job.to_string());
    annotations.extend(storage.map(|it| (STORAGE_TAG.to_owned(), it.tag.clone())));
    let spec = json!({
        // Without a schedule, the CronJob is only the template for backups on request.
        "schedule": backup.schedule.as_deref().unwrap_or("@yearly"),
        "timeZone": backup.time_zone,
        "suspend": backup.suspend || backup.schedule.is_none(),
        "concurrencyPolicy": "Forbid",
        "successfulJobsHistoryLimit": 3,
        "failedJobsHistoryLimit": 3,
        // `kubectl create job --from` copies these labels too, so manual backups count.
        "jobTemplate": {
            "metadata": {
                "labels": job_labels(cluster, Component::Backup),
                "annotations": annotations,
            },
            "spec": job,
        },
    });
    let metadata = metadata(cluster, Component::Backup, cluster.names().backup());
    manifest::<CronJob>(metadata, json!({ "spec": spec }))
}

/// Builds the Job that takes the first backup with new storage settings. Nobody has asked for that
/// backup, so it prunes nothing, and fails instead of hiding other data from `latest`.
pub(crate) fn first_backup(
    cluster: &ValidCluster,
    backup: &Backup,
    routers: IpAddr,
    storage: &StorageVersion,
) -> Manifest {
    let mut spec = backup_spec(cluster, backup, routers, Vec::new());
    // An older image would reject an option.
    let variable = json!({ "name": "RINGKV_PROTECT_LATEST", "value": "true" });
    extend(&mut spec["template"]["spec"]["containers"][0]["env"], [variable]);
    // A Job with another hash than the CronJob's counts as outdated.
    let scheduled = backup_spec(cluster, backup, routers, retention(backup));
    let mut annotations = hash_annotation(&scheduled.to_string());
    annotations.insert(STORAGE_TAG.to_owned(), storage.tag.clone());
    annotations.insert(SECRETS_HASH.to_owned(), storage.secrets_hash.clone());
    let mut metadata = metadata(cluster, Component::Backup, cluster.names().first_backup());
    metadata.labels = Some(job_labels(cluster, Component::Backup));
    metadata.annotations = Some(annotations);
    manifest::<Job>(metadata, json!({ "spec": spec }))
}

fn backup_spec(
    cluster: &ValidCluster,
    backup: &Backup,
    routers: IpAddr,
    options: Vec<String>,
) -> Value {
    let mut job = job_spec(cluster, Component::Backup, &backup.job, routers, options);
    share_node(cluster, backup, Component::Archiver, &mut job["template"]["spec"]);
    job
}

/// Builds the archiver's Deployment. The command reads the storage's Secrets only when it starts,
/// so a new `storage` replaces the pod.
pub(crate) fn archiver(
    cluster: &ValidCluster,
    backup: &Backup,
    routers: IpAddr,
    storage: &StorageVersion,
) -> Manifest {
    let component = Component::Archiver;
    // Without a schedule, the last backups would keep every later point forever.
    let keep_last =
        backup.keep_last.filter(|_| backup.schedule.is_some() || backup.keep_days.is_none());
    let options = retention(&Backup { keep_last, ..backup.clone() });
    let interval = backup.interval_seconds.map(|it| format!("--interval-seconds={it}"));
    let options = ["--follow".to_owned()].into_iter().chain(interval).chain(options);
    let mut template = command_template(cluster, component, &backup.job, routers, options);
    template["metadata"]["annotations"][SECRETS_HASH] = json!(storage.secrets_hash);
    template["metadata"]["annotations"][STORAGE_TAG] = json!(storage.tag);
    let pod = &mut template["spec"];
    pod["restartPolicy"] = json!("Always");
    share_node(cluster, backup, Component::Backup, pod);
    let tolerations = ["not-ready", "unreachable"].map(|failure| {
        json!({
            "key": format!("node.kubernetes.io/{failure}"),
            "operator": "Exists",
            "effect": "NoExecute",
            "tolerationSeconds": NODE_FAILURE_SECONDS,
        })
    });
    extend(&mut pod["tolerations"], tolerations);
    let spec = json!({
        "replicas": 1,
        "revisionHistoryLimit": 0,
        "selector": selector(cluster, component),
        // `Recreate` would wait for a pod on a dead node, and two archivers do no harm.
        "strategy": {
            "type": "RollingUpdate",
            "rollingUpdate": { "maxSurge": 0, "maxUnavailable": 1 },
        },
        "template": template,
    });
    let metadata = metadata(cluster, component, cluster.names().archiver());
    manifest::<Deployment>(metadata, json!({ "spec": spec }))
}

fn retention(backup: &Backup) -> Vec<String> {
    let options = [
        ("--keep-last", backup.keep_last),
        ("--keep-days", backup.keep_days),
        ("--hold-days", backup.hold_days),
    ];
    options.into_iter().filter_map(|(name, it)| Some(format!("{name}={}", it?))).collect()
}

/// Draws a pod to the `other` user of `volumeClaim`, since only one node can mount a ReadWriteOnce
/// volume. A required affinity would tie it to a dead node even if any node could mount the volume.
fn share_node(cluster: &ValidCluster, backup: &Backup, other: Component, pod: &mut Value) {
    if backup.is_continuous() && backup.job.volume_claim.is_some() {
        let term = json!({ "labelSelector": selector(cluster, other), "topologyKey": HOSTNAME });
        pod["affinity"]["podAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] =
            json!([{ "weight": 100, "podAffinityTerm": term }]);
    }
}

/// Builds the restore Job. A Job is immutable, so [`SPEC_HASH`] tells when to replace it. The
/// hash covers the ring's `colocated` databases, because a restore fails without those it needs.
pub(crate) fn restore(
    cluster: &ValidCluster,
    restore: &Restore,
    routers: IpAddr,
    colocated: DatabaseSet,
) -> Manifest {
    let options = restore_options(restore);
    let mut spec = job_spec(cluster, Component::Restore, &restore.job, routers, options);
    add_scratch(restore.scratch_size.as_deref(), &mut spec["template"]["spec"]);
    let settings = colocated.iter().fold(spec.to_string(), |all, it| format!("{all} {it}"));
    restore_job(cluster, cluster.names().restore(), &spec, &settings)
}

/// The name of the Job that [`check`] builds.
pub(crate) fn check_name(names: Names<'_>) -> String {
    format!("{}-check", names.0)
}

/// Builds the Job that fails if `storage` has a backup or restore point of this cluster. It is not
/// part of the restore's pod, which may need another ServiceAccount, or another node.
pub(crate) fn check(cluster: &ValidCluster, storage: &JobSettings, routers: IpAddr) -> Manifest {
    let options = vec!["--fail-if-exists".to_owned()];
    let mut spec = job_spec(cluster, Component::Restore, storage, routers, options);
    spec["backoffLimit"] = json!(MAX_CHECK_RETRIES);
    restore_job(cluster, check_name(cluster.names()), &spec, &spec.to_string())
}

/// Whether `job` was created with the settings of `desired`.
pub(crate) fn is_current(job: &ObservedJob, desired: &Manifest) -> bool {
    job.spec_hash.as_ref() == desired.object.annotations().get(SPEC_HASH)
}

fn restore_job(cluster: &ValidCluster, name: String, spec: &Value, settings: &str) -> Manifest {
    let mut metadata = metadata(cluster, Component::Restore, name);
    metadata.labels = Some(job_labels(cluster, Component::Restore));
    metadata.annotations = Some(hash_annotation(settings));
    manifest::<Job>(metadata, json!({ "spec": spec }))
}

/// Tells the restore in `container` whether the databases that were colocated in the backup must be
/// colocated in the cluster. Unlike `--spread`, the variable works with every release.
pub fn require_colocation(is_required: bool, container: &mut Value) {
    let variable = json!({ "name": "RINGKV_REQUIRE_COLOCATION", "value": is_required.to_string() });
    extend(&mut container["env"], [variable]);
}

/// Adds a volume for rebuilding a restore point to the spec of a pod, which must have a container.
/// Without a `size`, it is on the node's disk. `TMPDIR` selects the volume, because an older image
/// would reject `--scratch-dir`.
pub fn add_scratch(size: Option<&str>, pod: &mut Value) {
    let volume = match size {
        None => json!({ "name": SCRATCH, "emptyDir": {} }),
        Some(size) => {
            let resources = json!({ "requests": { "storage": size } });
            let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": resources });
            json!({ "name": SCRATCH, "ephemeral": { "volumeClaimTemplate": { "spec": claim } } })
        }
    };
    extend(&mut pod["volumes"], [volume]);
    let path = format!("/{SCRATCH}");
    let container = &mut pod["containers"][0];
    extend(&mut container["volumeMounts"], [json!({ "name": SCRATCH, "mountPath": path })]);
    extend(&mut container["env"], [json!({ "name": "TMPDIR", "value": path })]);
}

/// An option is passed only if the spec asks for it, because an older image would reject it.
fn restore_options(restore: &Restore) -> Vec<String> {
    let source = match &restore.at {
        Some(time) => Some(format!("--at={time}")),
        None => (restore.id != "latest").then(|| format!("--id={}", restore.id)),
    };
    let mut options = Vec::from_iter(source);
    options.extend((restore.if_exists == Some(true)).then(|| "--if-exists".to_owned()));
    for database in &restore.databases {
        let target = database.target.unwrap_or(database.source);
        options.push(format!("--db={}:{target}", database.source));
    }
    options
}

fn hash_annotation(settings: &str) -> BTreeMap<String, String> {
    let hash = ring::Point::of(settings.as_bytes()).0;
    [(SPEC_HASH.to_owned(), format!("{hash:032x}"))].into()
}

/// The cluster ID tells a Job from those of an earlier cluster of the same name.
fn job_labels(cluster: &ValidCluster, component: Component) -> BTreeMap<String, String> {
    let mut labels = labels(cluster, component);
    labels.insert(CLUSTER_ID_LABEL.to_owned(), cluster.id.to_string());
    labels
}

fn job_spec(
    cluster: &ValidCluster,
    component: Component,
    job: &JobSettings,
    routers: IpAddr,
    options: Vec<String>,
) -> Value {
    let is_restore = component == Component::Restore;
    let unattended = [
        format!("--timeout-seconds={}", job.deadline_seconds),
        format!("--result-file={RESULT_FILE}"),
    ];
    let mut template = command_template(cluster, component, job, routers, unattended);
    extend(&mut template["spec"]["containers"][0]["args"], options);
    let disrupted = json!({ "type": "DisruptionTarget", "status": "True" });
    json!({
        "backoffLimit": if is_restore { MAX_RESTORE_RETRIES } else { MAX_BACKUP_RETRIES },
        "activeDeadlineSeconds": i64::from(job.deadline_seconds) + DEADLINE_MARGIN_SECONDS,
        // A node drain does not use up a retry.
        "podFailurePolicy": { "rules": [{ "action": "Ignore", "onPodConditions": [disrupted] }] },
        "template": template,
    })
}

/// The template of a pod that runs `ringkv backup` or `ringkv restore` with these options.
fn command_template(
    cluster: &ValidCluster,
    component: Component,
    job: &JobSettings,
    routers: IpAddr,
    options: impl IntoIterator<Item = String>,
) -> Value {
    let is_restore = component == Component::Restore;
    let command = if is_restore { "restore" } else { "backup" };
    let (files, secrets): (Vec<_>, Vec<_>) = secret_files(cluster, job).unzip();
    let directory = job.volume_claim.as_ref().map(|_| format!("/{VOLUME}"));
    let mut args = vec![
        command.to_owned(),
        format!("{}{}", directory.as_deref().unwrap_or_default(), job.location),
        format!("{URL_OPTION}{}", SocketAddr::new(routers, ROUTER_HTTP_PORT)),
    ];
    args.extend(options);
    let is_ambient = job.service_account_name.is_some() && directory.is_none();
    args.extend(is_ambient.then(|| "--ambient-credentials".to_owned()));
    args.extend(cluster.has_operator_login.then(|| format!("--user={OPERATOR_USER}")));
    args.extend(files);
    let mount =
        directory.map(|it| json!({ "name": VOLUME, "mountPath": it, "readOnly": is_restore }));
    let credentials = job.credentials_secret.as_ref();
    // A copy of this pod in another namespace then refuses to back up the original.
    let own = json!({ "fieldRef": { "apiVersion": "v1", "fieldPath": "metadata.namespace" } });
    let namespace =
        (!is_restore).then(|| json!({ "name": "RINGKV_REQUIRE_NAMESPACE", "valueFrom": own }));
    let mut container = json!({
        "name": component.as_str(),
        "args": args,
        "env": Vec::from_iter(namespace),
        "envFrom": credentials.map(|name| json!([{ "secretRef": { "name": name } }])),
        "volumeMounts": Vec::from_iter(mount),
        // The log explains a failure that left no result, such as an image without the command.
        "terminationMessagePolicy": "FallbackToLogsOnError",
    });
    if is_restore {
        // Unless the spec decides, the restore names the databases to colocate.
        require_colocation(cluster.colocated().is_none(), &mut container);
    }
    let (secrets, container) = pod::with_reloaded(cluster, component, secrets, container);
    template(cluster, component, job, &secrets, container)
}

/// The Secrets to mount, each with the option that names its file.
fn secret_files(
    cluster: &ValidCluster,
    job: &JobSettings,
) -> impl Iterator<Item = (String, MountedSecret)> {
    let key = job.encryption_key_secret.clone().map(|name| ("encryption", name, ENCRYPTION_KEY));
    let authority = job.ca_secret.clone().map(|name| ("storage-ca", name, CA_CERTIFICATE));
    let own = || ("auth", cluster.names().operator_login_secret(), PASSWORD);
    let password = cluster.has_operator_login.then(own).or_else(|| pod::password(cluster));
    [("--password-file", password), ("--key-file", key), ("--storage-ca-file", authority)]
        .into_iter()
        .filter_map(|(option, it)| it.map(|it| (format!("{option}={}", pod::file(&it)), it)))
}

/// The pod runs as the same user as the routers and, by default, on the same nodes. It does not get
/// their labels, which a user's Services and anti-affinity rules may select.
fn template(
    cluster: &ValidCluster,
    component: Component,
    job: &JobSettings,
    secrets: &[MountedSecret],
    container: Value,
) -> Value {
    let router = &cluster.spec.router.pod;
    let settings = PodSettings {
        resources: Some(job.resources.clone().unwrap_or_else(|| default_resources(cluster))),
        security_context: router.security_context.clone(),
        container_security_context: router.container_security_context.clone(),
        ..PodSettings::default()
    };
    let mut labels = job.labels.clone();
    labels.extend(job_labels(cluster, component));
    let claim = job.volume_claim.iter();
    let claim =
        claim.map(|it| json!({ "name": VOLUME, "persistentVolumeClaim": { "claimName": it } }));
    let volumes = secrets.iter().map(|secret| pod::volume(secret, &settings)).chain(claim);
    let has_own_nodes = !job.node_selector.is_empty();
    let node_selector = if has_own_nodes { &job.node_selector } else { &router.node_selector };
    let affinity = router.affinity.as_ref().filter(|_| !has_own_nodes);
    let nodes = affinity.and_then(|it| it.node_affinity.as_ref());
    // With a higher priority than the storage pods, a backup could preempt one.
    let of_storage = cluster.spec.node.pod.priority_class_name.as_ref();
    let shared = router.priority_class_name.as_ref().filter(|it| Some(*it) == of_storage);
    let mut template = json!({
        "metadata": { "labels": labels, "annotations": non_empty(&job.annotations) },
        "spec": {
            // Each attempt gets its own pod, which keeps that attempt's result and log.
            "restartPolicy": "Never",
            "serviceAccountName": job.service_account_name,
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "securityContext": pod::security_context(&settings),
            "imagePullSecrets": non_empty(&cluster.spec.image_pull_secrets),
            "affinity": nodes.map(|it| json!({ "nodeAffinity": it })),
            "tolerations": non_empty([&*router.tolerations, &*job.tolerations].concat()),
            "nodeSelector": non_empty(node_selector),
            "containers": [pod::with_common_settings(cluster, &settings, secrets, container)],
            "volumes": non_empty(volumes.collect::<Value>()),
        },
    });
    // Even a null would change the hash of release 0.5.0's restore Job, and so restart it.
    if let Some(name) = job.priority_class_name.as_ref().or(shared) {
        template["spec"]["priorityClassName"] = json!(name);
    }
    template
}

/// The commands use at most 256 MiB, whatever the size of the cluster, if values have up to 16 MiB.
/// With values of 64 MiB, they use about 440 MiB, so the limit has room for eight values.
fn default_resources(cluster: &ValidCluster) -> ResourceRequirements {
    let value_mib = (cluster.spec.max_value_bytes.unwrap_or(0) >> 20).max(64);
    let amount = |kind: &str, amount: &str| (kind.to_owned(), Quantity(amount.to_owned()));
    ResourceRequirements {
        requests: Some([amount("cpu", "100m"), amount("memory", "256Mi")].into()),
        limits: Some([amount("memory", &format!("{}Mi", 8 * value_mib))].into()),
        ..ResourceRequirements::default()
    }
}

#[cfg(test)]
mod tests;
