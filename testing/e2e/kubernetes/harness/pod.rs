//! Shell. Inspects pods, and signals or kills their processes.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use serde_json::Value;
use stages::processes::output_of;

use super::kubectl::Kubectl;
use super::settings::Settings;
use super::wait;

/// Time for a deleted pod to disappear from the API server.
const DELETION_TIMEOUT: Duration = Duration::from_secs(60);
/// An argument that distinguishes a pod's replica processes from its host process.
pub(crate) const REPLICA_ARGUMENT: &str = "--exit-with-stdin";
/// Prints the ids of the processes whose cgroup matches `$1` and whose command line matches `$2`.
const FIND_PROCESSES: &str = r#"for id in $(grep -ls -e "$1" /proc/[0-9]*/cgroup | cut -d/ -f3); do
    if grep -qas -e "$2" "/proc/$id/cmdline"; then echo "$id"; fi
done"#;
/// Sends the signal `$1` to the PIDs in the other arguments, and prints those that it reached.
const SIGNAL_PROCESSES: &str =
    r#"signal=$1; shift; for id; do if kill -s "$signal" "$id"; then echo "$id"; fi; done"#;

/// Whether a pod is ready and not terminating.
pub(crate) fn is_ready(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null() && has_condition(pod, "Ready", "True")
}

/// Whether an object has a condition of that type and status.
pub(crate) fn has_condition(object: &Value, kind: &str, status: &str) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    conditions.is_some_and(|conditions| {
        conditions.iter().any(|found| found["type"] == kind && found["status"] == status)
    })
}

/// The name of an object.
pub(crate) fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// The UID of an object.
pub(crate) fn uid(object: &Value) -> &str {
    object["metadata"]["uid"].as_str().unwrap_or_default()
}

/// Sends SIGKILL to a pod's processes if its node is accessible, then deletes the pod. Waits until
/// it is gone; a replacement with the same name may exist by then.
pub(crate) fn kill(settings: &Settings, kubectl: &Kubectl, pod: &Value) -> anyhow::Result<()> {
    let (name, uid) = (name(pod), uid(pod));
    kill_processes(settings, pod)?;
    kubectl.run(&["delete", "pod", name, "--grace-period=1", "--wait=false"])?;
    wait::until(&format!("the old pod {name} is gone"), DELETION_TIMEOUT, || {
        let found = kubectl.find(&["pod", name])?;
        ensure!(found.is_none_or(|found| found["metadata"]["uid"] != *uid), "still exists");
        Ok(())
    })
}

/// Sends SIGKILL to the processes of a pod; returns how many it reached.
pub(crate) fn kill_processes(settings: &Settings, pod: &Value) -> anyhow::Result<usize> {
    signal(settings, pod, "KILL", &processes(settings, pod, "")?)
}

/// Returns the PIDs, on the pod's node, of its processes whose command line contains `text`.
pub(crate) fn processes(
    settings: &Settings,
    pod: &Value,
    text: &str,
) -> anyhow::Result<Vec<String>> {
    ensure!(!uid(pod).is_empty(), "the pod has no UID");
    // The systemd cgroup driver, which kind uses, writes a UID with underscores.
    let cgroup = format!("pod{}", uid(pod).replace('-', "[-_]"));
    run_on_node(settings, pod, FIND_PROCESSES, &[&cgroup, text])
}

/// Sends a signal such as `STOP` to some of a pod's [`processes`]; returns how many it reached.
pub(crate) fn signal(
    settings: &Settings,
    pod: &Value,
    signal: &str,
    ids: &[String],
) -> anyhow::Result<usize> {
    let arguments: Vec<&str> = [signal].into_iter().chain(ids.iter().map(String::as_str)).collect();
    Ok(run_on_node(settings, pod, SIGNAL_PROCESSES, &arguments)?.len())
}

/// Runs a script as root on a pod's node, and returns the lines that it prints. Does nothing if the
/// pod is unscheduled or the cluster's nodes are not accessible.
fn run_on_node(
    settings: &Settings,
    pod: &Value,
    script: &str,
    arguments: &[&str],
) -> anyhow::Result<Vec<String>> {
    let (program, prefix) = match (pod["spec"]["nodeName"].as_str(), &settings.kind) {
        (Some(node), Some(kind)) => (kind.engine.as_str(), vec!["exec", node, "sh"]),
        (Some(_), None) if settings.own_cluster => ("sh", Vec::new()),
        _ => return Ok(Vec::new()),
    };
    let mut command = Command::new(program);
    let printed = output_of(command.args(prefix).args(["-c", script, "sh"]).args(arguments))?;
    Ok(printed.lines().map(str::to_owned).collect())
}
