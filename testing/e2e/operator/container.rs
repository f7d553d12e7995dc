//! Shell. The container of a pod, as a local process with a loopback address and local directories
//! in place of the pod's IP and volumes.

use std::fs::{self, OpenOptions};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;
use e2e::http;
use kube::config::Kubeconfig;

use crate::api::text;
use crate::mounts::Mounts;
use crate::pod::Pod;
use crate::process::Running;

/// The address on which a container listens.
pub(crate) const WILDCARD: &str = "[::]";
/// Interval between the probes of a drill's pod while it is ready, as in the pod template.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The process of a storage pod or router, which is restarted whenever it exits.
pub(crate) struct Server {
    command: Command,
    pub(crate) process: Running,
    pub(crate) restarts: u32,
    /// The readiness and the number of restarts in the pod's status.
    reported: Option<(bool, u32)>,
    probed: Instant,
}

impl Server {
    pub(crate) fn start(pod: &Pod, mut command: Command) -> anyhow::Result<Self> {
        // The process exits when this pipe closes, so it cannot outlive the test.
        command.arg("--exit-with-stdin").stdin(Stdio::piped());
        command.env("KUBECONFIG", kubeconfig(pod)?);
        let process = spawn(&mut command)?;
        Ok(Self { command, process, restarts: 0, reported: None, probed: Instant::now() })
    }

    /// Restarts the process if it has exited, and reports its readiness if that has changed.
    pub(crate) async fn probe(&mut self, pod: &Pod, ip: &str, port: u16) -> anyhow::Result<()> {
        if !self.process.is_alive() {
            testkit::invariants::check(&[log_path(pod)?])?;
            self.restarts += 1;
            println!("{}/{} exited unexpectedly; restarting it", pod.namespace, pod.name);
            self.process = spawn(&mut self.command)?;
        }
        let was_ready = self.reported == Some((true, self.restarts));
        if pod.is_in_drill() && was_ready && self.probed.elapsed() < PROBE_INTERVAL {
            return Ok(());
        }
        self.probed = Instant::now();
        let result = http::request(&format!("{ip}:{port}"), "GET", "/readyz", "", b"").await;
        let is_ready = result.is_ok_and(|response| response.status == 200);
        if self.reported != Some((is_ready, self.restarts)) {
            pod.report_running(ip, is_ready, self.restarts).await?;
            self.reported = Some((is_ready, self.restarts));
        }
        Ok(())
    }
}

/// Builds the container's command. `localize` rewrites each argument and variable.
pub(crate) fn command(
    pod: &Pod,
    mounts: &Mounts,
    localize: impl Fn(&str) -> String,
) -> anyhow::Result<Command> {
    let container = &pod.object["spec"]["containers"][0];
    let mut command = Command::new(&pod.kubelet.binary);
    for argument in container["args"].as_array().into_iter().flatten() {
        command.arg(mounts.localize(&localize(&text(argument))));
    }
    for variable in container["env"].as_array().into_iter().flatten() {
        if let Some(value) = variable["value"].as_str() {
            command.env(text(&variable["name"]), mounts.localize(&localize(value)));
        }
    }
    testkit::invariants::enable(&mut command);
    let log = OpenOptions::new().create(true).append(true).open(log_path(pod)?)?;
    command.env("NO_COLOR", "1").stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    Ok(command)
}

fn log_path(pod: &Pod) -> anyhow::Result<PathBuf> {
    let name = format!("{}-{}-{}.log", pod.namespace, pod.name, pod.uid);
    Ok(pod.kubelet.directory("logs")?.join(name))
}

pub(crate) fn spawn(command: &mut Command) -> anyhow::Result<Running> {
    command.spawn().map(Running).context("cannot start a container")
}

/// Returns the pod's kubeconfig. In a drill, it has only the permissions of the ServiceAccount.
fn kubeconfig(pod: &Pod) -> anyhow::Result<PathBuf> {
    if !pod.is_in_drill() {
        return Ok(pod.kubelet.kubeconfig.clone());
    }
    let account = text(&pod.object["spec"]["serviceAccountName"]);
    let mut config = Kubeconfig::read_from(&pod.kubelet.kubeconfig)?;
    for user in config.auth_infos.iter_mut().filter_map(|user| user.auth_info.as_mut()) {
        user.impersonate = Some(format!("system:serviceaccount:{}:{account}", pod.namespace));
    }
    let path = pod.directory()?.join("kubeconfig");
    fs::write(&path, serde_json::to_vec(&config)?)?;
    Ok(path)
}
