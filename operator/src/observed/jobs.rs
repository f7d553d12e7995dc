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

/// The start of the argument that gives a Job the routers' address.
pub(crate) const URL_OPTION: &str = "--url=http://";

/// Maximum length of a Job's error or warning, in characters. It leaves room for a remedy.
const MAX_ERROR: usize = 600;

/// The Jobs of one cluster, and what they depend on.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ObservedJobs {
    /// Whether Jobs and CronJobs have been listed. Older RBAC rules do not allow that.
    pub(crate) is_listed: bool,
    /// The cluster IP of the Service that has the routers' HTTP port.
    pub(crate) routers: Option<IpAddr>,
    pub(crate) cron_job: Option<ObservedCronJob>,
    /// The backup Jobs, both scheduled and manual.
    pub(crate) backups: Vec<ObservedJob>,
    pub(crate) restore: Option<ObservedJob>,
    pub(crate) archiver: Option<ObservedArchiver>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ObservedArchiver {
    /// The UID of the Deployment.
    pub(crate) uid: String,
    /// The address that it connects to.
    pub(crate) routers: Option<IpAddr>,
    /// Why its pod cannot run, or has crashed repeatedly. It may have recovered from the latter.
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
    /// The address that it connects to.
    pub(crate) routers: Option<IpAddr>,
    /// The pod that it is waiting for. Even a Job that has failed waits for its pod to end.
    pub(crate) pod: Option<JobPod>,
    pub(crate) lingering: Option<LingeringPod>,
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
    /// Summarizes the Deployment. `pods` may include the cluster's other pods.
    pub(crate) fn of<'a>(deployment: &Deployment, pods: impl Iterator<Item = &'a Pod>) -> Self {
        let name = Component::Archiver.as_str();
        let mut pods = pods.filter(|pod| {
            pod.labels().get(COMPONENT_LABEL).is_some_and(|label| label == name)
                && JobPod::of(pod).is_some_and(|it| it.deadline.is_none())
        });
        let failure = pods.find_map(|pod| {
            let status = pod.status.as_ref()?;
            let failure = pod_failure(status)?;
            let container = status.container_statuses.iter().flatten().find(|it| it.name == name);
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
            routers: job.spec.as_ref().and_then(|spec| routers(&spec.template)),
            pod: pods.iter().find_map(|pod| JobPod::of(pod)),
            lingering: pods.last().and_then(|pod| LingeringPod::of(pod)),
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
        let result = exits.find(|it| it.exit_code == 0).map(result).unwrap_or_default();
        let id = result["id"].as_str().map(str::to_owned);
        let (keys, bytes) = (result["keys"].as_i64(), result["bytes"].as_i64());
        let warnings = result["warnings"].as_array().into_iter().flatten();
        let warnings: Vec<&str> = warnings.filter_map(Value::as_str).collect();
        let warning = (!warnings.is_empty()).then(|| one_line(&warnings.join("; ")));
        let job = job.name_any();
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
mod tests {
    use serde_json::json;

    use super::*;

    fn state_of(condition: Option<(&str, &str)>, containers: &[Value]) -> JobState {
        job_with(condition, containers).state
    }

    /// A Job that has this condition, and one pod in each of these container states.
    fn job_with(condition: Option<(&str, &str)>, containers: &[Value]) -> ObservedJob {
        let conditions = condition.map(|(kind, reason)| {
            let time = "2030-01-01T00:00:00Z";
            json!([{
                "type": kind, "reason": reason, "status": "True", "lastTransitionTime": time,
            }])
        });
        let job = json!({
            "metadata": { "name": "demo-backup-1", "uid": "1" },
            "status": { "conditions": conditions },
        });
        let pod = |number: usize, owner: &str, state: &Value| {
            let pod = json!({
                "metadata": {
                    "name": number.to_string(),
                    "labels": { COMPONENT_LABEL: "backup" },
                    "ownerReferences": [{ "uid": owner }],
                },
                "status": { "containerStatuses": [{ "name": "backup", "state": state }] },
            });
            serde_json::from_value::<Pod>(pod).unwrap()
        };
        let own = containers.iter().enumerate().map(|(number, state)| pod(number, "1", state));
        let pods: Vec<Pod> = own.chain([pod(9, "2", &exited(1, "of another Job"))]).collect();
        ObservedJob::of(&serde_json::from_value(job).unwrap(), pods.iter())
    }

    fn exited(code: i32, message: &str) -> Value {
        json!({ "terminated": { "exitCode": code, "message": message } })
    }

    #[test]
    fn a_success_has_its_result_as_long_as_the_pod_exists() {
        let pods = [exited(1, "{}"), exited(0, r#"{"id": "b1", "keys": 5, "bytes": 70}"#)];
        for (pods, expected) in
            [(&pods[..], json!(["b1", 5, 70])), (&[], json!([null, null, null]))]
        {
            let JobState::Succeeded(it) = state_of(Some(("Complete", "")), pods) else { panic!() };
            assert_eq!(json!([it.id, it.keys, it.bytes]), expected);
        }
    }

    #[test]
    fn a_failure_has_the_error_of_the_last_attempt() {
        let denied = exited(1, r#"{"error": "access denied"}"#);
        let killed = json!({ "terminated": { "exitCode": 137, "reason": "OOMKilled" } });
        for (reason, pods, expected) in [
            ("", vec![exited(1, "earlier"), denied.clone()], "access denied"),
            ("", vec![exited(2, "unknown\n  command\n")], "exit code 2 unknown command"),
            ("", vec![exited(2, &"é".repeat(4_000))], "exit code 2 é"),
            ("", vec![exited(64, "unexpected argument")], "spec.image may be too old"),
            ("", vec![killed], "it ran out of memory"),
            ("", vec![], "its pods are gone"),
            ("DeadlineExceeded", vec![denied], "it did not finish within deadlineSeconds"),
        ] {
            let JobState::Failed(it) = state_of(Some(("Failed", reason)), &pods) else { panic!() };
            assert!(it.message.starts_with(expected), "{}", it.message);
            assert!(it.message.chars().count() <= MAX_ERROR);
        }
    }

    #[test]
    fn an_unfinished_job_says_what_holds_it_up() {
        let (denied, running) = (exited(1, r#"{"error": "denied"}"#), json!({ "running": {} }));
        let waiting = json!({ "waiting": { "reason": "ErrImagePull" } });
        for (pods, trouble) in [
            (vec![running.clone()], None),
            (vec![denied.clone(), running], Some("an attempt failed: denied")),
            (vec![denied, waiting], Some("its pod is not running: ErrImagePull")),
        ] {
            let trouble = trouble.map(str::to_owned);
            assert_eq!(state_of(None, &pods), JobState::Running { trouble });
        }
    }

    #[test]
    fn beside_a_sidecar_the_exit_of_the_command_decides() {
        let job = serde_json::from_value(json!({ "metadata": { "uid": "1" } })).unwrap();
        for (code, phase, lingers) in
            [(0, "Running", true), (0, "Failed", false), (1, "Running", true), (1, "Failed", false)]
        {
            let mut state = exited(code, "{}");
            state["terminated"]["finishedAt"] = json!("2030-01-01T00:00:00Z");
            let containers = json!([{ "name": "proxy" }, { "name": "backup", "state": state }]);
            let pod = json!({
                "metadata": {
                    "labels": { COMPONENT_LABEL: "backup" },
                    "ownerReferences": [{ "uid": "1" }],
                },
                "status": { "phase": phase, "containerStatuses": containers },
            });
            let found = ObservedJob::of(&job, [serde_json::from_value(pod).unwrap()].iter());
            assert_eq!(matches!(found.state, JobState::Succeeded(_)), code == 0);
            assert_eq!(found.lingering.is_some(), lingers, "{code} {phase}");
        }
    }

    #[test]
    fn an_archiver_with_an_earlier_image_says_so() {
        for (component, expected) in [("archiver", Some(true)), ("router", None)] {
            let crash = exited(64, "unexpected argument '--follow'");
            let container = json!({ "name": component, "restartCount": 9, "lastState": crash });
            let pod = json!({
                "metadata": { "labels": { COMPONENT_LABEL: component } },
                "status": { "containerStatuses": [container] },
            });
            let pods: [Pod; 1] = [serde_json::from_value(pod).unwrap()];
            let trouble = ObservedArchiver::of(&Deployment::default(), pods.iter()).trouble;
            assert_eq!(trouble.map(|it| it.contains("spec.image may be too old")), expected);
        }
    }

    #[test]
    fn a_job_has_failed_even_if_its_pod_never_ends() {
        let condition = Some(("FailureTarget", "DeadlineExceeded"));
        assert!(matches!(state_of(condition, &[json!({ "running": {} })]), JobState::Failed(_)));
    }

    #[test]
    fn a_result_may_have_warnings_or_ask_for_colocation() {
        let pods = [exited(1, r#"{"colocate": [2]}"#), exited(0, r#"{"warnings": ["a", "b"]}"#)];
        let job = job_with(Some(("Complete", "")), &pods);
        assert_eq!(job.to_colocate, Some([2].into_iter().collect()));
        let JobState::Succeeded(success) = job.state else { panic!() };
        assert_eq!(success.warning.as_deref(), Some("a; b"));
    }
}
