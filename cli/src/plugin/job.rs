//! Shell. Creates the Jobs of the plugin's commands, and follows them to their end.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, Write as _};
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};
use shell::exit;
use shell::rng::{OsRng, Rng as _};
use tempfile::NamedTempFile;
use tokio::process::Child;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::Cluster;
use super::kubectl::Kubectl;
use super::manual_job::MANUAL_CONTAINER;
use super::resource::{self, condition, text};
use crate::failure::Failure;
use crate::output::terminal::Terminal;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How many consecutive polls may fail, for example while the API server restarts.
const MAX_FAILED_POLLS: u32 = 15;
/// How long to wait for the end of a log after the Job has finished.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);

/// Where the log of a Job is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Log {
    Stdout,
    Stderr,
    Hidden,
}

/// A Job that has ended.
#[derive(Debug)]
pub(super) struct Ended {
    /// The command's result as a JSON object, or the cause of the failure.
    pub(super) outcome: Result<Value, String>,
    /// The pod of the last attempt, or null if it is gone.
    pub(super) pod: Value,
}

/// Fetches the CronJob that has the settings for reaching the cluster and its backups.
pub(super) async fn backup_cron_job(cluster: &Cluster) -> Result<Value, Failure> {
    let name = cluster.name();
    if cluster.resource["spec"]["backup"].is_null() {
        return Err(Failure::other(format!(
            "kvcluster/{name} has no backup destination; add one to its spec, as \
             docs/operate/backup.md explains:\n  backup:\n    location: s3://BUCKET/{name}\n    \
             credentialsSecret: SECRET\n    schedule: \"0 3 * * *\"\n    suspend: true    \
             # to back up only on request"
        )));
    }
    let source = format!("cronjob/{}", cluster.names().backup());
    let cron_job = cluster.kubectl.get(&[&source]).await?;
    if cron_job.is_null() {
        let cause =
            condition(&cluster.resource, "BackedUp", "False").map(|it| text(&it["message"]));
        let cause = cause.unwrap_or("check `kubectl ringkv status`, and try again");
        return Err(Failure::unavailable(format!(
            "the operator has not created {source}: {cause}"
        )));
    }
    Ok(cron_job)
}

/// Appends a hyphen and eight random digits to `prefix`.
pub(super) fn unique_name(prefix: &str) -> String {
    format!("{prefix}-{:08x}", OsRng.next_u64() >> 32)
}

/// Creates a Job. It is passed in a file, because a credential plugin may need the standard input.
pub(super) async fn create(kubectl: &Kubectl, job: &Value) -> Result<(), Failure> {
    let mut file = NamedTempFile::new().context("cannot create a temporary file")?;
    file.write_all(job.to_string().as_bytes()).context("cannot write a temporary file")?;
    kubectl.run(&["create", &format!("--filename={}", file.path().display())]).await.map(drop)
}

/// Advice on where to find the details of a failure.
pub(super) fn see(kubectl: &Kubectl, job: &str) -> String {
    format!("see `{}`", kubectl.command_line(&format!("describe job/{job}")))
}

/// Shows the Job's progress until the command in `container` has ended for good.
pub(super) async fn follow(
    kubectl: &Kubectl,
    job: &str,
    container: &str,
    log: Log,
) -> Result<Ended, Failure> {
    let terminal = Terminal::new();
    let mut logs: BTreeMap<String, Child> = BTreeMap::new();
    let mut last_note = String::new();
    let ended = loop {
        let (object, mut pods) = observe(kubectl, job).await.map_err(|failure| {
            let error = anyhow::anyhow!("{failure}; {}", see(kubectl, job));
            Failure::with_code(failure.code(), error)
        })?;
        for pod in pods.iter().filter(|it| log != Log::Hidden && it["status"]["phase"] != "Pending")
        {
            if let Entry::Vacant(entry) = logs.entry(resource::name(pod).to_owned()) {
                let arguments = ["logs", entry.key(), "--follow", "--container", container];
                let output =
                    if log == Log::Stdout { Stdio::inherit() } else { io::stderr().into() };
                let child = kubectl.command(&arguments)?.stdout(output).spawn();
                entry.insert(child.context("cannot start kubectl")?);
            }
        }
        let lacks_pod = pods.iter().all(|pod| pod["status"]["phase"] == "Failed");
        let events = if lacks_pod { events_of(kubectl, &object).await } else { Vec::new() };
        let current = state(&object, &pods, &events, container);
        let pod = pods.pop().unwrap_or_default();
        match current {
            State::Succeeded(result) => break Ended { outcome: Ok(result), pod },
            State::Failed(cause) => break Ended { outcome: Err(cause), pod },
            State::Waiting(note) if note != last_note => {
                terminal.eprintln(&format!("waiting: {note}"));
                last_note = note;
            }
            State::Waiting(_) | State::Running => {}
        }
        sleep(POLL_INTERVAL).await;
    };
    for child in logs.values_mut() {
        let _ = timeout(LOG_TIMEOUT, child.wait()).await;
    }
    Ok(ended)
}

impl Ended {
    /// The result of a Job that the operator does not look after. A failure has the exit code of
    /// the command, and says that `what` failed.
    pub(super) async fn finish(
        self,
        kubectl: &Kubectl,
        job: &str,
        what: &str,
    ) -> Result<Value, Failure> {
        // A sidecar would keep the pod and its volumes until the deadline.
        let is_deleted = has_sidecar(&self.pod)
            && kubectl.run(&["delete", "job", job, "--wait=false"]).await.is_ok();
        let code = exit_code(&self.pod);
        self.outcome.map_err(|cause| {
            let advice =
                if is_deleted { String::new() } else { format!("; {}", see(kubectl, job)) };
            Failure::with_code(code, anyhow::anyhow!("{what} failed: {cause}{advice}"))
        })
    }
}

/// The exit code of a manual Job that has failed. Only those of ringkv itself are passed on.
fn exit_code(pod: &Value) -> u8 {
    let status = resource::container(pod, MANUAL_CONTAINER).unwrap_or(&Value::Null);
    let code = &status["state"]["terminated"]["exitCode"];
    let known = [exit::USAGE, exit::UNAVAILABLE, exit::STORAGE];
    known.into_iter().find(|it| *code == *it).unwrap_or(exit::FAILURE)
}

/// Whether the command in `container` is running, or may yet start.
pub(super) async fn is_active(
    kubectl: &Kubectl,
    job: &Value,
    container: &str,
) -> Result<bool, Failure> {
    let is_open = |it: State| matches!(it, State::Waiting(_) | State::Running);
    if !is_open(state(job, &[], &[], container)) {
        return Ok(false);
    }
    let (job, pods) = observe(kubectl, resource::name(job)).await?;
    Ok(is_open(state(&job, &pods, &[], container)))
}

/// An injected sidecar keeps the Job from finishing.
fn has_sidecar(pod: &Value) -> bool {
    pod["status"]["containerStatuses"][1].is_object()
}

/// Fetches the Job, and then its pods, oldest first.
async fn observe(kubectl: &Kubectl, job: &str) -> Result<(Value, Vec<Value>), Failure> {
    let selector = format!("--selector=batch.kubernetes.io/job-name={job}");
    let (started, mut failures) = (Instant::now(), 0);
    loop {
        let attempt = async {
            let job = kubectl.get(&["job", job]).await?;
            let mut pods = kubectl.list(&["pods", &selector]).await?;
            pods.sort_by_key(|pod| text(&pod["metadata"]["creationTimestamp"]).to_owned());
            Ok((job, pods))
        };
        match attempt.await {
            Err(failure) if failures < MAX_FAILED_POLLS => {
                failures += 1;
                shell::retrying::report(started, failure);
            }
            result => return result,
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The Job's events, or none if they cannot be listed. They only serve to explain a delay.
async fn events_of(kubectl: &Kubectl, job: &Value) -> Vec<Value> {
    let selector = format!("--field-selector=involvedObject.uid={}", text(&job["metadata"]["uid"]));
    kubectl.list(&["events", &selector]).await.unwrap_or_default()
}

#[derive(Debug, PartialEq)]
enum State {
    /// No pod is running, for this reason.
    Waiting(String),
    Running,
    /// Holds the result of the command, which is empty if the pod is gone.
    Succeeded(Value),
    Failed(String),
}

/// `job` is null if it does not exist. `pods` are its attempts, oldest first.
fn state(job: &Value, pods: &[Value], events: &[Value], container: &str) -> State {
    let pod = pods.last().unwrap_or(&Value::Null);
    let container = resource::container(pod, container).map_or(&Value::Null, |it| &it["state"]);
    let exit = &container["terminated"];
    let result = serde_json::from_str(text(&exit["message"])).ok().filter(Value::is_object);
    let result = result.unwrap_or_else(|| json!({}));
    let explain = |it: &Value| {
        let parts = [text(&it["reason"]), text(&it["message"]).trim()];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
    };
    // `Failed` follows only once the pod has ended, which never happens on a dead node.
    let failed = ["Failed", "FailureTarget"].into_iter().find_map(|it| condition(job, it, "True"));
    let last_event = events.iter().max_by_key(|event| text(&event["lastTimestamp"]));
    let error = || result["error"].as_str().map_or_else(|| explain(exit), str::to_owned);
    if job.is_null() {
        State::Failed("its Job was deleted".to_owned())
    } else if condition(job, "Complete", "True").is_some()
        || has_sidecar(pod) && exit["exitCode"] == 0
    {
        State::Succeeded(result)
    } else if let Some(failed) = failed {
        // At the deadline, Kubernetes deletes the running pod, so only earlier attempts remain.
        if exit.is_null() || failed["reason"] == "DeadlineExceeded" {
            return State::Failed(explain(failed));
        }
        State::Failed(error())
    } else if job["spec"]["backoffLimit"] == 0 && exit.is_object() && exit["exitCode"] != 0 {
        State::Failed(error())
    } else if let Some(refusal) = last_event.filter(|it| it["reason"] == "FailedCreate") {
        State::Waiting(explain(refusal))
    } else if let Some(unscheduled) = condition(pod, "PodScheduled", "False") {
        State::Waiting(explain(unscheduled))
    } else if container["waiting"].is_object() {
        State::Waiting(explain(&container["waiting"]))
    } else if pod["status"]["phase"] == "Failed" {
        State::Waiting(format!("pod {} has failed; the Job may retry", resource::name(pod)))
    } else if pod.is_null() {
        State::Waiting("the Job has no pod yet".to_owned())
    } else {
        State::Running
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(condition: &str) -> Value {
        let (kind, reason) = condition.split_once(' ').unwrap_or((condition, ""));
        let condition = json!({ "type": kind, "status": "True", "reason": reason });
        json!({ "status": { "conditions": [condition] } })
    }

    fn pod(state: &str, reason: &str, message: &str) -> Value {
        let state = json!({ state: { "reason": reason, "message": message } });
        json!({ "status": { "containerStatuses": [{ "name": "backup", "state": state }] } })
    }

    #[test]
    fn the_state_comes_from_the_job_and_its_last_attempt() {
        let denied = pod("terminated", "Error", r#"{"error": "denied"}"#);
        let done = pod("terminated", "Completed", r#"{"id": "b1"}"#);
        let (waiting, failed) =
            (|it: &str| State::Waiting(it.into()), |it: &str| State::Failed(it.into()));
        for (job, pods, expected) in [
            (job(""), vec![], waiting("the Job has no pod yet")),
            (job(""), vec![pod("waiting", "ErrImagePull", "gone")], waiting("ErrImagePull: gone")),
            (job(""), vec![denied.clone(), pod("running", "", "")], State::Running),
            (job("Complete"), vec![denied.clone(), done], State::Succeeded(json!({ "id": "b1" }))),
            (job("Complete"), vec![pod("terminated", "", "[]")], State::Succeeded(json!({}))),
            (job("Failed"), vec![denied.clone()], failed("denied")),
            (job("Failed DeadlineExceeded"), vec![denied], failed("DeadlineExceeded")),
            (job("Failed"), vec![pod("terminated", "OOMKilled", "")], failed("OOMKilled")),
            (job("Failed BackoffLimitExceeded"), vec![], failed("BackoffLimitExceeded")),
            (job("FailureTarget DeadlineExceeded"), vec![], failed("DeadlineExceeded")),
            (Value::Null, vec![], failed("its Job was deleted")),
        ] {
            assert_eq!(state(&job, &pods, &[], "backup"), expected);
        }
    }

    #[test]
    fn a_sidecar_does_not_delay_the_result() {
        let exited = json!({ "name": "backup", "state": { "terminated": { "exitCode": 0 } } });
        let pod = json!({ "status": { "containerStatuses": [{ "name": "proxy" }, exited] } });
        assert_eq!(state(&job(""), &[pod], &[], "backup"), State::Succeeded(json!({})));
    }

    #[test]
    fn without_retries_the_first_failure_is_final_and_has_its_exit_code() {
        let job = json!({ "spec": { "backoffLimit": 0 } });
        for (code, expected) in [(1, 1), (74, 74), (137, 1)] {
            let ended = json!({ "exitCode": code, "message": r#"{"error": "damaged"}"# });
            let status = json!({ "name": MANUAL_CONTAINER, "state": { "terminated": ended } });
            let pod = json!({ "status": { "containerStatuses": [{ "name": "proxy" }, status] } });
            assert_eq!(exit_code(&pod), expected);
            assert_eq!(state(&job, &[pod], &[], MANUAL_CONTAINER), State::Failed("damaged".into()));
        }
    }

    #[test]
    fn a_refused_pod_is_explained_until_one_is_created() {
        let events = [
            json!({ "reason": "SuccessfulCreate", "lastTimestamp": "2" }),
            json!({ "reason": "FailedCreate", "lastTimestamp": "1", "message": "quota" }),
        ];
        let waiting = |note: &str| State::Waiting(note.to_owned());
        assert_eq!(state(&job(""), &[], &events[1..], "backup"), waiting("FailedCreate: quota"));
        assert_eq!(state(&job(""), &[], &events, "backup"), waiting("the Job has no pod yet"));
    }
}
