//! Shell. A temporary local cluster for one benchmark run.

use std::fs::{self, File};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::cluster_api::is_converged;
use crate::cluster_client::ClusterClient;
use crate::commands::local::free_ports;
use crate::failure::Failure;
use crate::options::Durability;
use crate::variables::Variables;

/// How long the cluster may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the cluster may take to shut down before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Number of trailing output lines to show if the cluster fails.
const LINES_SHOWN: usize = 20;

/// A running `ringkv local` process. Dropping it kills the process and deletes its data.
pub(super) struct Cluster {
    process: Child,
    directory: TempDir,
    resp: u16,
}

impl Cluster {
    /// Starts a cluster and waits until all of its shards are ready.
    pub(super) async fn start(
        shards: u16,
        durability: Option<Durability>,
    ) -> Result<Self, Failure> {
        let [resp, http] = free_ports().map_err(Failure::unavailable)?;
        let mut cluster = Self::spawn(shards, durability, resp, http)?;
        let client = ClusterClient::new(&net::http::url_of(format_args!("127.0.0.1:{http}")))?;
        let ready = async {
            loop {
                if let Ok(response) = client.status("/status?count=false").await
                    && response.status.shards.len() == usize::from(shards)
                    && response.status.shards.iter().all(|shard| shard.ready)
                    && is_converged(&response.status)
                {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            () = ready => Ok(cluster),
            status = cluster.process.wait() => Err(cluster.start_error("exited", status.ok())),
            () = sleep(READY_TIMEOUT) => Err(cluster.start_error("was not ready in time", None)),
        }
    }

    fn spawn(
        shards: u16,
        durability: Option<Durability>,
        resp: u16,
        http: u16,
    ) -> Result<Self, Failure> {
        let directory = tempfile::Builder::new().prefix("ringkv-bench-").tempdir();
        let directory =
            directory.context("cannot create a temporary directory").map_err(Failure::storage)?;
        let output = File::create(directory.path().join("output"))
            .context("cannot create the output file")
            .map_err(Failure::storage)?;
        let mut command = Command::from(shell::program::command().context("cannot locate ringkv")?);
        // They describe the user's own cluster.
        for name in Variables::new(std::env::vars_os()).names() {
            command.env_remove(name);
        }
        command
            .arg("local")
            .arg("--data")
            .arg(directory.path().join("data"))
            .args([format!("--shards={shards}"), format!("--resp-port={resp}")])
            .arg(format!("--http-port={http}"))
            .args(durability.map(|durability| format!("--durability={}", durability.as_str())))
            // Keep Ctrl-C from reaching the child, because this process stops it.
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(output.try_clone().context("cannot share the output file")?)
            .stderr(output);
        let process = command.spawn().context("cannot start a local cluster")?;
        Ok(Self { process, directory, resp })
    }

    /// The address for Redis clients.
    pub(super) fn resp(&self) -> String {
        format!("127.0.0.1:{}", self.resp)
    }

    /// Shuts the cluster down gracefully and deletes its data.
    pub(super) async fn stop(mut self) -> Result<(), Failure> {
        let pid = self.process.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        if let Some(pid) = pid {
            // This fails harmlessly if the process has already exited.
            let _ = kill_process(pid, Signal::TERM);
        }
        match timeout(STOP_TIMEOUT, self.process.wait()).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(status) => Err(self.start_error("did not shut down cleanly", status.ok())),
            Err(_) => Err(self.start_error("did not shut down in time", None)),
        }
    }

    fn start_error(&self, what: &str, status: Option<ExitStatus>) -> Failure {
        let status = status.map_or_else(String::new, |status| format!(" ({status})"));
        let text = fs::read_to_string(self.directory.path().join("output")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let last = lines.get(lines.len().saturating_sub(LINES_SHOWN)..).unwrap_or_default();
        let last = last.join("\n");
        Failure::unavailable(format!("the local cluster {what}{status}; its output was:\n{last}"))
    }
}

impl Drop for Cluster {
    /// Kills the process without a graceful shutdown, since its data is about to be deleted.
    fn drop(&mut self) {
        let _ = self.process.start_kill();
        while self.process.try_wait().is_ok_and(|status| status.is_none()) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
