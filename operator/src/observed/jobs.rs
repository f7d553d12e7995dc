//! Pure. The observed state of a cluster's archiver and of its backup and restore Jobs, with the
//! results that their pods left in their termination messages.

use std::net::{IpAddr, SocketAddr};

use crd::names::{CLUSTER_ID_LABEL, COMPONENT_LABEL, Component, ROUTER_HTTP_PORT};
use crd::{FailedJob, SucceededJob};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod, PodTemplateSpec, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use ring::DatabaseSet;
use serde_json::Value;

use super::pod_failure;

/// The annotation on a Job that identifies the spec that it was created with.
pub(crate) const SPEC_HASH: &str = "ringkv.dev/spec-hash";

/// The annotation that changes with the contents of the storage's Secrets.
pub(crate) const SECRETS_HASH: &str = "ringkv.dev/secrets-hash";

/// The annotation on a backup Job and on the archiver's pod that identifies the revision of
/// `status.backup.storage` that they were created with.
pub(crate) const STORAGE_TAG: &str = "ringkv.dev/storage";

/// The start of the argument that gives a Job the routers' address.
pub(crate) const URL_OPTION: &str = "--url=http://";

/// Maximum length of a Job's error or warning, in characters. It leaves room for a remedy.
const MAX_ERROR: usize = 600;

/// After this many seconds without a crash, the archiver has recovered. The kubelet then resets its
/// backoff too, but reports the crashes for as long as the pod exists.
const RECOVERY_SECONDS: i64 = 600;

/// The Jobs of one cluster, and what they depend on.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ObservedJobs {
    /// The cluster IP of the Service that has the routers' HTTP port.
    pub(crate) routers: Option<IpAddr>,
    pub(crate) cron_job: Option<ObservedCronJob>,
    /// The backup Jobs, both scheduled and manual.
    pub(crate) backups: Vec<ObservedJob>,
    pub(crate) restore: Option<ObservedJob>,
    /// The Job that looks for the data of a new cluster in `backup.location`.
    pub(crate) check: Option<ObservedJob>,
    pub(crate) archiver: Option<ObservedArchiver>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ObservedArchiver {
    /// The UID of the Deployment.
    pub(crate) uid: String,
    /// The address that it connects to.
    pub(crate) routers: Option<IpAddr>,
    /// The [`STORAGE_TAG`] of each of its pods that may still store a restore point.
    pub(crate) storage_tags: Vec<Option<String>>,
    /// Why its pod cannot run, or has crashed repeatedly and recently.
    pub(crate) trouble: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ObservedCronJob {
    pub(crate) uid: String,
    /// The address that its Jobs connect to.
    pub(crate) routers: Option<IpAddr>,
    /// The [`SPEC_HASH`] of the Jobs that it creates.
    pub(crate) spec_hash: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ObservedJob {
    pub(crate) name: String,
    pub(crate) uid: String,
    /// The ID of the cluster that it was created for.
    pub(crate) cluster_id: Option<String>,
    /// The value of the [`SPEC_HASH`] annotation.
    pub(crate) spec_hash: Option<String>,
    /// The value of the [`SECRETS_HASH`] annotation.
    pub(crate) secrets_hash: Option<String>,
    /// The value of the [`STORAGE_TAG`] annotation.
    pub(crate) storage_tag: Option<String>,
    /// The address that it connects to.
    pub(crate) routers: Option<IpAddr>,
    /// The pod that it is waiting for. Even a Job that has failed waits for its pod to end.
    pub(crate) pod: Option<JobPod>,
    pub(crate) lingering: Option<LingeringPod>,
    /// The names and UIDs of the failed pods that hold a PVC, except the one with the last error.
    pub(crate) obsolete_pods: Vec<(String, String)>,
    /// Why the API server refuses to create its pod, for example because of a quota.
    pub(crate) refusal: Option<String>,
    /// The databases that a restore has asked to have colocated before it writes.
    pub(crate) to_colocate: Option<DatabaseSet>,
    pub(crate) state: JobState,
}

/// A Job's pod that has not ended. Times are in Unix seconds.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct JobPod {
    pub(crate) node_name: Option<String>,
    pub(crate) created: i64,
    /// For a terminating pod, the end of its grace period.
    pub(crate) deadline: Option<i64>,
    /// Whether it is unschedulable, or its container cannot start.
    pub(crate) cannot_run: bool,
}

/// A Job's pod whose command has exited, but which an injected sidecar keeps from ending.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LingeringPod {
    pub(crate) name: String,
    pub(crate) since: Time,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum JobState {
    /// The Job has not finished. `trouble` says why its pod cannot run, or why an attempt failed.
    Running {
        trouble: Option<String>,
    },
    Succeeded(SucceededJob),
    Failed(FailedJob),
}

impl ObservedJobs {
    /// Whether a Job connects to another address than the cluster's Service. In a copy of a
    /// namespace, that is the address of the original cluster.
    pub(crate) fn is_misdirected(&self, job: &ObservedJob) -> bool {
        self.routers.zip(job.routers).is_some_and(|(own, used)| own != used)
    }
}

impl ObservedCronJob {
    pub(crate) fn of(cron_job: &CronJob) -> Self {
        let template = cron_job.spec.as_ref().map(|spec| &spec.job_template);
        let annotations = template.and_then(|it| it.metadata.as_ref()?.annotations.as_ref());
        Self {
            uid: cron_job.uid().unwrap_or_default(),
            routers: template.and_then(|it| routers(&it.spec.as_ref()?.template)),
            spec_hash: annotations.and_then(|it| it.get(SPEC_HASH)).cloned(),
        }
    }
}

impl ObservedArchiver {
    /// Summarizes the Deployment. `pods` may include the cluster's other pods. `now` is in Unix
    /// seconds.
    pub(crate) fn of<'a>(
        deployment: &Deployment,
        pods: impl Iterator<Item = &'a Pod>,
        now: i64,
    ) -> Self {
        let name = Component::Archiver.as_str();
        // A terminating pod stores a last point. On a dead node, it stays beyond its deadline.
        let pods = Vec::from_iter(pods.filter(|pod| {
            pod.labels().get(COMPONENT_LABEL).is_some_and(|label| label == name)
                && JobPod::of(pod).is_some_and(|it| it.deadline.is_none_or(|end| now <= end))
        }));
        let storage_tags =
            pods.iter().map(|it| it.annotations().get(STORAGE_TAG).cloned()).collect();
        let mut pods = pods.into_iter().filter(|pod| pod.metadata.deletion_timestamp.is_none());
        let failure = pods.find_map(|pod| {
            let status = pod.status.as_ref()?;
            let failure = pod_failure(status)?;
            let container = status.container_statuses.iter().flatten().find(|it| it.name == name);
            let running = container.and_then(|it| it.state.as_ref()?.running.as_ref());
            let started = running.and_then(|it| it.started_at.as_ref());
            if started.is_some_and(|time| time.0.as_second() + RECOVERY_SECONDS <= now) {
                return None;
            }
            Some(match container.and_then(|it| it.last_state.as_ref()?.terminated.as_ref()) {
                Some(exit) => format!("the archiver's last crash: {}", error(exit)),
                None => format!("the archiver is not running: {failure}"),
            })
        });
        let mut conditions = deployment.status.iter().flat_map(|it| it.conditions.iter().flatten());
        let refusal = conditions
            .find(|it| it.type_ == "ReplicaFailure" && it.status == "True")
            .and_then(|it| it.message.as_ref())
            .map(|why| format!("the archiver's pod cannot be created: {why}"));
        Self {
            uid: deployment.uid().unwrap_or_default(),
            routers: deployment.spec.as_ref().and_then(|spec| routers(&spec.template)),
            storage_tags,
            trouble: failure.or(refusal),
        }
    }
}

impl JobPod {
    fn of(pod: &Pod) -> Option<Self> {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        (!matches!(phase, Some("Failed" | "Succeeded"))).then(|| Self {
            node_name: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
            created: pod.creation_timestamp().map_or(0, |time| time.0.as_second()),
            deadline: pod.metadata.deletion_timestamp.as_ref().map(|time| time.0.as_second()),
            cannot_run: pod.status.as_ref().and_then(pod_failure).is_some(),
        })
    }
}

impl LingeringPod {
    fn of(pod: &Pod) -> Option<Self> {
        let since = exit_beside_sidecar(pod)?.finished_at.clone()?;
        JobPod::of(pod).map(|_| Self { name: pod.name_any(), since })
    }
}

impl ObservedJob {
    /// Summarizes a Job. `pods` may include the pods of other owners.
    pub(crate) fn of<'a>(job: &Job, pods: impl Iterator<Item = &'a Pod>) -> Self {
        let uid = job.uid().unwrap_or_default();
        let mut pods: Vec<&Pod> =
            pods.filter(|pod| pod.owner_references().iter().any(|it| it.uid == uid)).collect();
        pods.sort_by_key(|pod| (&pod.metadata.creation_timestamp, &pod.metadata.name));
        Self {
            name: job.name_any(),
            uid,
            cluster_id: job.labels().get(CLUSTER_ID_LABEL).cloned(),
            spec_hash: job.annotations().get(SPEC_HASH).cloned(),
            secrets_hash: job.annotations().get(SECRETS_HASH).cloned(),
            storage_tag: job.annotations().get(STORAGE_TAG).cloned(),
            routers: job.spec.as_ref().and_then(|spec| routers(&spec.template)),
            pod: pods.iter().find_map(|pod| JobPod::of(pod)),
            lingering: pods.last().and_then(|pod| LingeringPod::of(pod)),
            obsolete_pods: obsolete_pods(&pods),
            refusal: None,
            to_colocate: pods.iter().rev().find_map(|pod| {
                serde_json::from_value(result(exit(pod)?)["colocate"].clone()).ok()
            }),
            state: state(job, &pods),
        }
    }

    /// Whether it keeps the next Job from starting.
    pub(crate) const fn is_active(&self) -> bool {
        match self.state {
            JobState::Running { .. } => true,
            JobState::Failed(_) => self.pod.is_some(),
            JobState::Succeeded(_) => self.lingering.is_some(),
        }
    }
}

/// The cluster IP of a Service, if it has the routers' HTTP port.
pub(crate) fn http_address(service: &Service) -> Option<IpAddr> {
    let spec = service.spec.as_ref()?;
    spec.ports.iter().flatten().find(|it| it.port == i32::from(ROUTER_HTTP_PORT))?;
    spec.cluster_ip.as_ref()?.parse().ok()
}

fn routers(template: &PodTemplateSpec) -> Option<IpAddr> {
    let containers = &template.spec.as_ref()?.containers;
    let mut arguments = containers.iter().flat_map(|it| it.args.iter().flatten());
    let address = arguments.find_map(|it| it.strip_prefix(URL_OPTION))?;
    Some(address.parse::<SocketAddr>().ok()?.ip())
}

/// The PVC of an ephemeral volume lasts as long as its pod. `pods` are oldest first.
fn obsolete_pods(pods: &[&Pod]) -> Vec<(String, String)> {
    let last_error = pods.iter().rfind(|pod| exit(pod).is_some_and(|it| it.exit_code != 0));
    let obsolete = pods.iter().filter(|pod| {
        let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        volumes.any(|volume| volume.ephemeral.is_some())
            && pod.status.as_ref().and_then(|it| it.phase.as_deref()) == Some("Failed")
            && pod.metadata.deletion_timestamp.is_none()
            && last_error.is_none_or(|it| it.metadata.name != pod.metadata.name)
    });
    obsolete.map(|pod| (pod.name_any(), pod.uid().unwrap_or_default())).collect()
}

/// `pods` are the Job's attempts, oldest first.
fn state(job: &Job, pods: &[&Pod]) -> JobState {
    let ended = |kind: &str| {
        let mut conditions = job.status.as_ref()?.conditions.iter().flatten();
        let found = conditions.find(|it| it.type_ == kind && it.status == "True")?;
        Some((found.last_transition_time.clone()?, found))
    };
    let mut exits = pods.iter().rev().filter_map(|pod| exit(pod));
    // Only the last attempt counts, because a later one may still be writing.
    let last_exit = pods.last().and_then(|pod| exit_beside_sidecar(pod));
    let succeeded_at =
        last_exit.filter(|it| it.exit_code == 0).and_then(|it| it.finished_at.clone());
    if let Some(time) = ended("Complete").map(|(time, _)| time).or(succeeded_at) {
        let result = exits.find(|it| it.exit_code == 0).map(result);
        let is_unreadable = result.as_ref().is_some_and(|it| !it.is_object());
        let result = result.unwrap_or_default();
        let id = result["id"].as_str().map(str::to_owned);
        let (keys, bytes) = (result["keys"].as_i64(), result["bytes"].as_i64());
        let warnings = result["warnings"].as_array().into_iter().flatten();
        let warnings: Vec<&str> = warnings.filter_map(Value::as_str).collect();
        let warning = (!warnings.is_empty()).then(|| one_line(&warnings.join("; ")));
        let job = job.name_any();
        let warning = warning.or(is_unreadable.then(|| {
            format!("the Job's result is unreadable; for any warnings, see kubectl logs job/{job}")
        }));
        return JobState::Succeeded(SucceededJob { job, time, id, keys, bytes, warning });
    }
    let error = exits.find(|it| it.exit_code != 0).map(error);
    // `Failed` follows only once all pods have ended, which never happens on a dead node.
    let Some((time, failed)) = ended("FailureTarget").or_else(|| ended("Failed")) else {
        let stuck = pods.last().and_then(|pod| pod_failure(pod.status.as_ref()?));
        let stuck = stuck.map(|why| format!("its pod is not running: {why}"));
        let trouble = stuck.or_else(|| error.map(|it| format!("an attempt failed: {it}")));
        return JobState::Running { trouble };
    };
    let message = match error {
        _ if failed.reason.as_deref() == Some("DeadlineExceeded") => format!(
            "it did not finish within deadlineSeconds; see kubectl describe job {}",
            job.name_any()
        ),
        Some(error) => error,
        None => failed.message.clone().unwrap_or_else(|| "its pods are gone".to_owned()),
    };
    JobState::Failed(FailedJob { job: job.name_any(), time, message })
}

/// How the pod's command ended, if it has. Ignores sidecars.
fn exit(pod: &Pod) -> Option<&ContainerStateTerminated> {
    let name = pod.labels().get(COMPONENT_LABEL)?;
    let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    containers.find(|it| it.name == *name)?.state.as_ref()?.terminated.as_ref()
}

/// Like [`exit`], if the Job also waits for another container. It does not wait for native
/// sidecars, which are listed among the init containers.
fn exit_beside_sidecar(pod: &Pod) -> Option<&ContainerStateTerminated> {
    let containers = pod.status.as_ref()?.container_statuses.as_ref()?;
    exit(pod).filter(|_| containers.len() > 1)
}

/// The contents of the command's `--result-file`, or null.
fn result(exit: &ContainerStateTerminated) -> Value {
    exit.message.as_deref().and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default()
}

fn error(exit: &ContainerStateTerminated) -> String {
    if exit.reason.as_deref() == Some("OOMKilled") {
        return "it ran out of memory; raise the memory limit in resources".to_owned();
    }
    let error = match (result(exit)["error"].as_str(), exit.message.as_deref()) {
        (Some(error), _) => error.to_owned(),
        (None, Some(log)) if exit.exit_code == i32::from(shell::exit::USAGE) => {
            format!("spec.image may be too old for these settings: {log}")
        }
        (None, log) => format!("exit code {} {}", exit.exit_code, log.unwrap_or_default()),
    };
    one_line(&error)
}

fn one_line(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").chars().take(MAX_ERROR).collect()
}

#[cfg(test)]
mod tests;
