//! Shell. One server of a ring as a process of its own: started, asked and killed without anybody
//! who supervises it.

use std::fs::{self, OpenOptions};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use shard_api::{Change, NodeState, Request};

use crate::cluster::{binary, free_address};
use crate::process::{Signal, children_of, freeze, send};
use crate::{http, wait};

/// The cluster to which all servers of these tests belong.
pub const CLUSTER: &str = "0123456789abcdef0123456789abcdef";
/// How long a server may take to serve after its start.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// How long a server may take to end once it has been told to, or once it must.
const ENDS_WITHIN: Duration = Duration::from_secs(30);
/// How much of the output is shown where something fails.
const OUTPUT_BYTES_SHOWN: usize = 4_000;

/// A server, running or not.
pub(crate) struct Server {
    /// Its name in the ring.
    pub(crate) name: String,
    /// Its data directory.
    pub(crate) data: PathBuf,
    /// Where it speaks RESP.
    pub(crate) resp: String,
    /// Where it is administered.
    pub(crate) http: String,
    /// Where other servers hand over data.
    pub(crate) peer: String,
    /// A program before the server's own at the next start, such as a tracer with its options.
    pub(crate) wrapper: Vec<String>,
    /// Where its output goes; it grows over all starts.
    log: PathBuf,
    /// Where it reads the ring document, `host:port`.
    coordinator: String,
    durability: &'static str,
    child: Option<Child>,
    /// How long the output was at the latest start.
    log_start: usize,
}

impl Server {
    /// Chooses ports, and starts nothing. Durability is `always` or `everysec`.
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
            log,
            coordinator,
            durability,
            child: None,
            log_start: 0,
        })
    }

    /// Starts the process and waits for nothing.
    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        ensure!(self.child.is_none() || self.ended()?.is_some(), "{} runs already", self.name);
        let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        self.log_start = usize::try_from(log.metadata()?.len())?;
        let mut words = self.wrapper.iter().map(Into::into).chain([binary()?.into_os_string()]);
        let mut command = Command::new(words.next().context("nothing to start")?);
        command
            .args(words)
            .args(["node", "--name", &self.name, "--cluster", CLUSTER, "--data"])
            .arg(&self.data)
            .args(["--resp", &self.resp, "--http", &self.http, "--peer", &self.peer])
            .args(["--coordinator", &format!("http://{}", self.coordinator)])
            .args(["--durability", self.durability, "--disk-reserve-bytes", "1048576"])
            .args(["--delete-after", "0"])
            // It must not outlive the tests.
            .arg("--exit-with-stdin")
            .stdin(Stdio::piped())
            .stdout(Stdio::from(log.try_clone()?))
            .stderr(Stdio::from(log));
        self.child = Some(command.spawn().context("cannot start ringkv node")?);
        Ok(())
    }

    /// How it ended, if it has.
    pub(crate) fn ended(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        Ok(self.child.as_mut().context("it was never started")?.try_wait()?)
    }

    /// Waits until it serves, or has ended: `Err` inside.
    pub(crate) async fn serves_or_ends(&mut self) -> anyhow::Result<Result<NodeState, ExitStatus>> {
        self.answers_or_ends(READY_WITHIN, |state| state.admitted).await
    }

    /// The same for any condition on what it says of itself, and within any time.
    pub(crate) async fn answers_or_ends(
        &mut self,
        limit: Duration,
        condition: impl Fn(&NodeState) -> bool,
    ) -> anyhow::Result<Result<NodeState, ExitStatus>> {
        let what = format!("{} answers as it should", self.name);
        let answered = wait::until(&what, limit, async || {
            if let Some(status) = self.ended()? {
                return Ok(Err(status));
            }
            let state = self.state().await?;
            ensure!(condition(&state), "{:?}", state.admission_error);
            Ok(Ok(state))
        });
        answered.await.with_context(|| self.output())
    }

    /// Waits until it answers, whether it serves or not.
    pub(crate) async fn wait_answers(&mut self) -> anyhow::Result<NodeState> {
        let answered = self.answers_or_ends(READY_WITHIN, |_| true).await?;
        answered.map_err(|status| self.ended_with(status))
    }

    /// Waits until it serves.
    pub(crate) async fn wait_serves(&mut self) -> anyhow::Result<NodeState> {
        let served = self.serves_or_ends().await?;
        served.map_err(|status| self.ended_with(status))
    }

    fn ended_with(&self, status: ExitStatus) -> anyhow::Error {
        anyhow!("{} ended ({status}):\n{}", self.name, self.output())
    }

    /// What it says of itself.
    pub(crate) async fn state(&self) -> anyhow::Result<NodeState> {
        http::get(&self.http, "/admin/v1/state").await
    }

    /// Asks for a change, and expects that it is accepted.
    pub(crate) async fn change(&self, term: u64, change: Change) -> anyhow::Result<()> {
        let (what, incarnation) = (change.name(), self.state().await?.server.incarnation);
        let request = Request { term, incarnation, change };
        let answer = http::post(&self.http, "/admin/v1/change", &request).await?;
        ensure!(answer.status < 300, "{what} of {}: {}", self.name, answer.text());
        Ok(())
    }

    /// Stops it in the middle of whatever it does. What it waits for in the kernel may still come
    /// to an end there, but nobody is told any more.
    pub(crate) fn freeze(&self) -> anyhow::Result<()> {
        let id = self.child.as_ref().context("it does not run")?.id();
        freeze(id).with_context(|| self.name.clone())
    }

    /// Kills it without notice, and waits until it is gone. A wrapper does not take the server with
    /// it.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        let mut child = self.child.take().context("it does not run")?;
        if !self.wrapper.is_empty() && child.try_wait()?.is_none() {
            for wrapped in children_of(child.id()) {
                // What cannot be killed has ended already.
                let _ = send(wrapped.id, Signal::KILL);
            }
        }
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Asks it to end, and waits until it has. A wrapper is not told anything, and ends as the
    /// server does, whose standard input ends.
    pub(crate) async fn stop(&mut self) -> anyhow::Result<ExitStatus> {
        let child = self.child.as_mut().context("it was never started")?;
        if self.wrapper.is_empty() && child.try_wait()?.is_none() {
            send(child.id(), Signal::TERM)?;
        }
        drop(child.stdin.take());
        self.wait_end().await
    }

    /// Waits until it has ended by itself.
    pub(crate) async fn wait_end(&mut self) -> anyhow::Result<ExitStatus> {
        let what = format!("{} ends", self.name);
        wait::until(&what, ENDS_WITHIN, async || self.ended()?.context("it runs")).await
    }

    /// The end of what it printed since its latest start.
    pub(crate) fn output(&self) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        let start = self.log_start.max(bytes.len().saturating_sub(OUTPUT_BYTES_SHOWN));
        String::from_utf8_lossy(bytes.get(start..).unwrap_or_default()).into_owned()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may not run.
        let _ = self.kill();
    }
}
