//! Shell. Local clusters that last for one run.

use std::fs::{self, File};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::cluster_api::is_at_rest;
use crate::cluster_client::ClusterClient;
use crate::failure::Failure;
use crate::local::free_ports;
use crate::options::Durability;

/// How long a cluster may take to serve.
const MAX_READY: Duration = Duration::from_secs(120);
/// How long one may take to end before it is killed.
const MAX_END: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// How much of what a cluster printed is shown where it fails.
const LINES_SHOWN: usize = 20;

/// A running cluster, which is one process. Dropped, it ends, and its data is gone.
pub(super) struct Cluster {
    process: Child,
    directory: TempDir,
    resp: u16,
}

impl Cluster {
    /// Starts a cluster of so many servers and waits until all of it serves.
    pub(super) async fn start(
        servers: u16,
        durability: Option<Durability>,
    ) -> Result<Self, Failure> {
        let [resp, http] = free_ports().map_err(Failure::unavailable)?;
        let mut cluster = Self::spawn(servers, durability, resp, http)?;
        let client = ClusterClient::new(&net::http::url_of(format_args!("127.0.0.1:{http}")))?;
        let serves = async {
            loop {
                if let Ok(whole) = client.status("/status?count=false").await
                    && whole.status.servers.len() == usize::from(servers)
                    && whole.status.servers.iter().all(|server| server.ready)
                    && is_at_rest(&whole.status)
                {
                    return;
                }
                sleep(LOOK_EVERY).await;
            }
        };
        tokio::select! {
            () = serves => Ok(cluster),
            status = cluster.process.wait() => Err(cluster.failed("ended", status.ok())),
            () = sleep(MAX_READY) => Err(cluster.failed("does not serve in time", None)),
        }
    }

    fn spawn(
        servers: u16,
        durability: Option<Durability>,
        resp: u16,
        http: u16,
    ) -> Result<Self, Failure> {
        let directory = tempfile::Builder::new().prefix("ringkv-bench-").tempdir();
        let directory =
            directory.context("make a temporary directory").map_err(Failure::storage)?;
        let output = File::create(directory.path().join("output"))
            .context("make a file for what the cluster prints")
            .map_err(Failure::storage)?;
        let mut command = Command::from(shell::program::command().context("find this program")?);
        command
            .arg("local")
            .arg("--data")
            .arg(directory.path().join("data"))
            .args([format!("--shards={servers}"), format!("--resp-port={resp}")])
            .arg(format!("--http-port={http}"))
            .args(durability.map(|durability| format!("--durability={}", durability.as_str())))
            // Ctrl-C at the terminal is for this process, which ends the cluster by itself.
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(output.try_clone().context("share the file")?)
            .stderr(output);
        let process = command.spawn().context("start a local cluster")?;
        Ok(Self { process, directory, resp })
    }

    /// Where clients connect.
    pub(super) fn resp(&self) -> String {
        format!("127.0.0.1:{}", self.resp)
    }

    /// Ends it in order and removes its data.
    pub(super) async fn stop(mut self) -> Result<(), Failure> {
        let pid = self.process.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        if let Some(pid) = pid {
            // What has ended needs no signal.
            let _ = kill_process(pid, Signal::TERM);
        }
        match timeout(MAX_END, self.process.wait()).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(status) => Err(self.failed("did not end well", status.ok())),
            Err(_) => Err(self.failed("does not end", None)),
        }
    }

    fn failed(&self, what: &str, status: Option<ExitStatus>) -> Failure {
        let status = status.map_or_else(String::new, |status| format!(" ({status})"));
        let text = fs::read_to_string(self.directory.path().join("output")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let last = lines.get(lines.len().saturating_sub(LINES_SHOWN)..).unwrap_or_default();
        let last = last.join("\n");
        Failure::unavailable(format!("the local cluster {what}{status}; it said:\n{last}"))
    }
}

impl Drop for Cluster {
    /// Nobody needs its data any more.
    fn drop(&mut self) {
        let _ = self.process.start_kill();
        while self.process.try_wait().is_ok_and(|status| status.is_none()) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
