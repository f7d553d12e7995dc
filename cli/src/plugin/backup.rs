//! Shell. `kubectl ringkv backup`: creates a Job from the backup CronJob, and follows it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use crd::names::Component;
use serde_json::{Value, json};
use shell::rng::{OsRng, Rng as _};
use tokio::process::Child;
use tokio::time::{sleep, timeout};

use super::OutputOptions;
use super::cluster::{Cluster, Target};
use super::kubectl::{Kubectl, KubectlOptions};
use super::resource::{self, condition, text};
use crate::failure::Failure;
use crate::output::humanize;
use crate::output::terminal::Terminal;

/// Back up the cluster now, to the location in its spec, and wait for the result
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct BackupArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputOptions,
}

const EXAMPLES: &str = "\
Examples:
  kubectl ringkv backup orders
  kubectl ringkv backup -o json | jq -r .id

The backup runs in a Job, like the scheduled ones, and continues if you interrupt the command.";

const CONTAINER: &str = Component::Backup.as_str();
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How many consecutive polls may fail, for example while the API server restarts.
const MAX_FAILED_POLLS: u32 = 15;
/// How long to wait for the end of a log after the Job has finished.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(args: &BackupArgs, options: KubectlOptions) -> Result<(), Failure> {
    let cluster = args.target.find(options).await?;
    let job = create_job(&cluster).await?;
    let terminal = Terminal::new();
    terminal.eprintln(&format!("created job/{job}; it continues if you interrupt this command"));
    let mut result = follow(&cluster.kubectl, &job, &terminal).await.map_err(|failure| {
        let describe = cluster.kubectl.command_line(&format!("describe job/{job}"));
        Failure::with_code(failure.code(), anyhow::anyhow!("{failure}; see `{describe}`"))
    })?;
    let text = match (result["id"].as_str(), result["keys"].as_u64(), result["bytes"].as_u64()) {
        (Some(id), Some(keys), Some(bytes)) => {
            let (keys, size) = (humanize::plural(keys, "key"), humanize::bytes(bytes));
            format!("backup {id} succeeded: {keys}, {size}\n")
        }
        _ => "the backup succeeded\n".to_owned(),
    };
    result["job"] = json!(job);
    args.output.print(&result, text)
}

async fn create_job(cluster: &Cluster) -> Result<String, Failure> {
    let (name, cron_job) = (cluster.name(), cluster.names().backup());
    if cluster.resource["spec"]["backup"].is_null() {
        return Err(Failure::other(format!(
            "kvcluster/{name} has no backup destination; add one to its spec, as \
             docs/operate/backup.md explains:\n  backup:\n    location: s3://BUCKET/{name}\n    \
             credentialsSecret: SECRET\n    schedule: \"0 3 * * *\"\n    suspend: true    \
             # to back up only on request"
        )));
    }
    let source = format!("cronjob/{cron_job}");
    if cluster.kubectl.get(&[&source]).await?.is_null() {
        let cause =
            condition(&cluster.resource, "BackedUp", "False").map(|it| text(&it["message"]));
        let cause = cause.unwrap_or("check `kubectl ringkv status`, and try again");
        return Err(Failure::unavailable(format!(
            "the operator has not created {source}: {cause}"
        )));
    }
    let job = format!("{cron_job}-{:08x}", OsRng.next_u64() >> 32);
    cluster.kubectl.run(&["create", "job", &job, &format!("--from={source}")]).await?;
    Ok(job)
}

/// Shows the Job's progress until it ends, and returns its result as a JSON object.
async fn follow(kubectl: &Kubectl, job: &str, terminal: &Terminal) -> Result<Value, Failure> {
    let mut logs: BTreeMap<String, Child> = BTreeMap::new();
    let mut last_note = String::new();
    let outcome = loop {
        let (job, pods) = observe(kubectl, job).await?;
        for pod in pods.iter().filter(|pod| pod["status"]["phase"] != "Pending") {
            if let Entry::Vacant(entry) = logs.entry(resource::name(pod).to_owned()) {
                let arguments = ["logs", entry.key(), "--follow", "--container", CONTAINER];
                let log = kubectl.command(&arguments)?.stdout(io::stderr()).spawn();
                entry.insert(log.context("cannot start kubectl")?);
            }
        }
        let lacks_pod = pods.iter().all(|pod| pod["status"]["phase"] == "Failed");
        let events = if lacks_pod { events_of(kubectl, &job).await } else { Vec::new() };
        match state(&job, &pods, &events) {
            State::Succeeded(result) => break Ok(result),
            State::Failed(cause) => {
                break Err(Failure::other(format!("the backup failed: {cause}")));
            }
            State::Waiting(note) if note != last_note => {
                terminal.eprintln(&format!("waiting: {note}"));
                last_note = note;
            }
            State::Waiting(_) | State::Running => {}
        }
        sleep(POLL_INTERVAL).await;
    };
    for log in logs.values_mut() {
        let _ = timeout(LOG_TIMEOUT, log.wait()).await;
    }
    outcome
}

/// Fetches the Job, and then its pods, oldest first.
async fn observe(kubectl: &Kubectl, job: &str) -> Result<(Value, Vec<Value>), Failure> {
    let selector = format!("--selector=batch.kubernetes.io/job-name={job}");
    let mut failures = 0;
    loop {
        let attempt = async {
            let job = kubectl.get(&["job", job]).await?;
            let mut pods = kubectl.list(&["pods", &selector]).await?;
            pods.sort_by_key(|pod| text(&pod["metadata"]["creationTimestamp"]).to_owned());
            Ok((job, pods))
        };
        match attempt.await {
            Err(_) if failures < MAX_FAILED_POLLS => failures += 1,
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
    /// Holds the result of `ringkv backup`, which is empty if the pod is gone.
    Succeeded(Value),
    Failed(String),
}

/// `job` is null if it does not exist. `pods` are its attempts, oldest first.
fn state(job: &Value, pods: &[Value], events: &[Value]) -> State {
    let pod = pods.last().unwrap_or(&Value::Null);
    let container = resource::container(pod, CONTAINER).map_or(&Value::Null, |it| &it["state"]);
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
    // An injected sidecar keeps the Job from completing.
    let has_sidecar = pod["status"]["containerStatuses"][1].is_object();
    if job.is_null() {
        State::Failed("its Job was deleted".to_owned())
    } else if condition(job, "Complete", "True").is_some() || has_sidecar && exit["exitCode"] == 0 {
        State::Succeeded(result)
    } else if let Some(failed) = failed {
        // At the deadline, Kubernetes deletes the running pod, so only earlier attempts remain.
        if exit.is_null() || failed["reason"] == "DeadlineExceeded" {
            return State::Failed(explain(failed));
        }
        State::Failed(result["error"].as_str().map_or_else(|| explain(exit), str::to_owned))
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
            assert_eq!(state(&job, &pods, &[]), expected);
        }
    }

    #[test]
    fn a_sidecar_does_not_delay_the_result() {
        let exited = json!({ "name": "backup", "state": { "terminated": { "exitCode": 0 } } });
        let pod = json!({ "status": { "containerStatuses": [{ "name": "proxy" }, exited] } });
        assert_eq!(state(&job(""), &[pod], &[]), State::Succeeded(json!({})));
    }

    #[test]
    fn a_refused_pod_is_explained_until_one_is_created() {
        let events = [
            json!({ "reason": "SuccessfulCreate", "lastTimestamp": "2" }),
            json!({ "reason": "FailedCreate", "lastTimestamp": "1", "message": "quota" }),
        ];
        let waiting = |note: &str| State::Waiting(note.to_owned());
        assert_eq!(state(&job(""), &[], &events[1..]), waiting("FailedCreate: quota"));
        assert_eq!(state(&job(""), &[], &events), waiting("the Job has no pod yet"));
    }
}
