//! Shell. Runs a single shard as an unsupervised process that a test starts, queries and kills.

use std::fs::{self, OpenOptions};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use shard_api::{Change, Request, ShardState};

use crate::cluster::{binary, free_address};
use crate::process::{Signal, children_of, freeze, send};
use crate::{http, wait};

/// The cluster ID of all standalone shards.
pub const CLUSTER: &str = "0123456789abcdef0123456789abcdef";
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const GRACE_PERIOD: Duration = Duration::from_secs(30);
/// Bytes of the process's output to include in an error.
const OUTPUT_BYTES_SHOWN: usize = 4_000;

/// A shard process, which can be stopped and restarted.
pub(crate) struct ShardProcess {
    pub(crate) name: String,
    pub(crate) data: PathBuf,
    /// The RESP address.
    pub(crate) resp: String,
    /// The address of the admin API.
    pub(crate) http: String,
    /// The address for incoming handoffs.
    pub(crate) peer: String,
    /// A command prefix for the next start, such as a tracer and its options.
    pub(crate) wrapper: Vec<String>,
    /// The binary for the next start, if it is not that of this build.
    pub(crate) program: Option<PathBuf>,
    /// The output file, which every start appends to.
    log: PathBuf,
    /// The `host:port` from which the shard fetches the ring document.
    coordinator: String,
    durability: &'static str,
    child: Option<Child>,
    /// The size of the output file at the latest start.
    log_start: usize,
}

impl ShardProcess {
    /// Chooses ports without starting the process. `durability` is `always` or `everysec`.
    pub(crate) fn prepare(
        name: String,
        data: PathBuf,
        log: PathBuf,
        coordinator: String,
        durability: &'static str,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            name,
            data,
            resp: free_address()?,
            http: free_address()?,
            peer: free_address()?,
            wrapper: Vec::new(),
            program: None,
            log,
            coordinator,
            durability,
            child: None,
            log_start: 0,
        })
    }

    /// Starts the process without waiting for it to become ready.
    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        ensure!(self.child.is_none() || self.exit_status()?.is_some(), "{} is running", self.name);
        let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        self.log_start = usize::try_from(log.metadata()?.len())?;
        let program = self.program.clone().map_or_else(binary, Ok)?;
        let mut words = self.wrapper.iter().map(Into::into).chain([program.into_os_string()]);
        let mut command = Command::new(words.next().context("nothing to start")?);
        testkit::invariants::enable(&mut command)
            .args(words)
            .args(["node", "--name", &self.name, "--cluster", CLUSTER, "--data"])
            .arg(&self.data)
            .args(["--resp", &self.resp, "--http", &self.http, "--peer", &self.peer])
            .args(["--coordinator", &format!("http://{}", self.coordinator)])
            .args(["--durability", self.durability, "--disk-reserve-bytes", "1048576"])
            .args(["--delete-after", "0"])
            // The process must not outlive the test.
            .arg("--exit-with-stdin")
            .stdin(Stdio::piped())
            .stdout(Stdio::from(log.try_clone()?))
            .stderr(Stdio::from(log));
        self.child = Some(command.spawn().context("cannot start ringkv node")?);
        Ok(())
    }

    /// Returns the exit status if the process has exited.
    pub(crate) fn exit_status(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        Ok(self.child.as_mut().context("the shard was never started")?.try_wait()?)
    }

    /// Waits until the shard is admitted. The inner `Err` means that it exited first.
    pub(crate) async fn wait_admitted_or_exit(
        &mut self,
    ) -> anyhow::Result<Result<ShardState, ExitStatus>> {
        self.wait_state_or_exit(READY_TIMEOUT, |state| state.admitted).await
    }

    /// Waits until the shard's state satisfies `condition`. The inner `Err` means that it exited.
    pub(crate) async fn wait_state_or_exit(
        &mut self,
        limit: Duration,
        condition: impl Fn(&ShardState) -> bool,
    ) -> anyhow::Result<Result<ShardState, ExitStatus>> {
        let what = format!("{} reaches the expected state", self.name);
        let result = wait::until(&what, limit, async || {
            if let Some(status) = self.exit_status()? {
                return Ok(Err(status));
            }
            let state = self.state().await?;
            ensure!(condition(&state), "{:?}", state.admission_error);
            Ok(Ok(state))
        });
        result.await.with_context(|| self.output())
    }

    /// Waits until the admin API responds, whether or not the shard is admitted.
    pub(crate) async fn wait_responsive(&mut self) -> anyhow::Result<ShardState> {
        let result = self.wait_state_or_exit(READY_TIMEOUT, |_| true).await?;
        result.map_err(|status| self.exit_error(status))
    }

    /// Waits until the shard is admitted.
    pub(crate) async fn wait_admitted(&mut self) -> anyhow::Result<ShardState> {
        let served = self.wait_admitted_or_exit().await?;
        served.map_err(|status| self.exit_error(status))
    }

    fn exit_error(&self, status: ExitStatus) -> anyhow::Error {
        anyhow!("{} exited ({status}):\n{}", self.name, self.output())
    }

    /// Fetches the shard's state from the admin API.
    pub(crate) async fn state(&self) -> anyhow::Result<ShardState> {
        http::get(&self.http, "/admin/v1/state").await
    }

    /// Requests a change and checks that it is accepted.
    pub(crate) async fn change(&self, term: u64, change: Change) -> anyhow::Result<()> {
        let (what, incarnation) = (change.name(), self.state().await?.shard.incarnation);
        let request = Request { term, incarnation, change };
        let response = http::post(&self.http, "/admin/v1/change", &request).await?;
        ensure!(response.status < 300, "{what} of {}: {}", self.name, response.text());
        Ok(())
    }

    /// Freezes the process with SIGSTOP. Pending I/O may still complete in the kernel, but the
    /// shard can no longer acknowledge it.
    pub(crate) fn freeze(&self) -> anyhow::Result<()> {
        let id = self.child.as_ref().context("the shard is not running")?.id();
        freeze(id).with_context(|| self.name.clone())
    }

    /// Sends SIGKILL and reaps the process. A wrapped shard does not die with its wrapper, so it is
    /// killed separately.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        let mut child = self.child.take().context("the shard is not running")?;
        if !self.wrapper.is_empty() && child.try_wait()?.is_none() {
            for wrapped in children_of(child.id()) {
                // The process may have exited already.
                let _ = send(wrapped.id, Signal::KILL);
            }
        }
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Shuts the shard down and waits for it to exit. A wrapper gets no signal: closing stdin stops
    /// the shard, and the wrapper exits with it.
    pub(crate) async fn stop(&mut self) -> anyhow::Result<ExitStatus> {
        let child = self.child.as_mut().context("the shard was never started")?;
        if self.wrapper.is_empty() && child.try_wait()?.is_none() {
            send(child.id(), Signal::TERM)?;
        }
        drop(child.stdin.take());
        self.wait_exit().await
    }

    /// Waits for the process to exit, without signalling it.
    pub(crate) async fn wait_exit(&mut self) -> anyhow::Result<ExitStatus> {
        let what = format!("{} exits", self.name);
        wait::until(&what, GRACE_PERIOD, async || self.exit_status()?.context("still running"))
            .await
    }

    /// Returns the tail of the output since the latest start.
    pub(crate) fn output(&self) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        let start = self.log_start.max(bytes.len().saturating_sub(OUTPUT_BYTES_SHOWN));
        String::from_utf8_lossy(bytes.get(start..).unwrap_or_default()).into_owned()
    }
}

impl Drop for ShardProcess {
    fn drop(&mut self) {
        // The process may not be running.
        let _ = self.kill();
        testkit::invariants::assert_held(std::slice::from_ref(&self.log));
    }
}
