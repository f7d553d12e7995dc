//! Shell. Runs `ringkv backup --follow`, and waits for the events that it prints.

use std::cell::RefCell;
use std::rc::Rc;

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use serde_json::Value;
use shell::clock::{Clock as _, SystemClock};
use testkit::TIMEOUT;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::process::Child;
use tokio::task::{JoinHandle, spawn_local};

use crate::cli::Ringkv;
use crate::cluster::LocalCluster;
use crate::process::{Signal, send};
use crate::wait;

/// A restore point that an archiver has published.
#[derive(Clone, Debug, Deserialize)]
pub struct Point {
    /// The argument for `--id`.
    pub id: String,
    /// The argument for `--at`.
    pub time: String,
    /// The same time, in Unix milliseconds.
    pub unix_ms: u64,
    /// The ID of the previous point, if there is a gap between the two.
    pub gap_after: Option<String>,
}

/// The lines of stdout and stderr. A line that is not JSON becomes a string.
type Lines = Rc<RefCell<Vec<Value>>>;

/// A running archiver, which is killed on drop.
pub struct Archiver {
    child: Child,
    lines: Lines,
    readers: [JoinHandle<()>; 2],
}

impl Archiver {
    /// Runs a `ringkv backup` command line with `--follow` and the shortest interval. Its output is
    /// read on the current `LocalSet`.
    ///
    /// # Errors
    /// Fails if the binary cannot be run.
    pub fn start(backup: Ringkv) -> anyhow::Result<Self> {
        let mut child = backup.args(["--follow", "--json", "--interval-seconds=2"]).spawn()?;
        let lines = Lines::default();
        let readers = [
            spawn_local(collect(child.stdout.take().context("no stdout")?, Rc::clone(&lines))),
            spawn_local(collect(child.stderr.take().context("no stderr")?, Rc::clone(&lines))),
        ];
        Ok(Self { child, lines, readers })
    }

    /// The events of one kind so far, such as `cut`, `base` or `warning`.
    #[must_use]
    pub fn events(&self, kind: &str) -> Vec<Value> {
        self.lines.borrow().iter().filter(|line| line["event"] == kind).cloned().collect()
    }

    /// The points so far, oldest first.
    ///
    /// # Errors
    /// Fails if an event is malformed.
    pub fn points(&self) -> anyhow::Result<Vec<Point>> {
        Ok(serde_json::from_value(self.events("point").into())?)
    }

    /// Waits for another event of this kind.
    ///
    /// # Errors
    /// Fails on a timeout, or if the archiver exits.
    pub async fn next_event(&self, kind: &str) -> anyhow::Result<Value> {
        let n_seen = self.events(kind).len();
        self.wait(kind, async || self.events(kind).into_iter().nth(n_seen).context("none yet"))
            .await
    }

    /// Waits for a point that has every write acknowledged so far. An idle cluster gets only one
    /// point a minute, so this keeps setting the key `tick` in database 14 meanwhile.
    ///
    /// # Errors
    /// Fails on a timeout, or if the archiver exits.
    pub async fn next_point(&self, cluster: &LocalCluster) -> anyhow::Result<Point> {
        let now_ms = SystemClock::new().unix_ms();
        let mut client = cluster.client().await?;
        client.require("SELECT 14", "OK").await?;
        self.wait("point", async || {
            client.require("SET tick 1", "OK").await?;
            self.points()?.into_iter().find(|point| point.unix_ms > now_ms).context("none yet")
        })
        .await
    }

    /// Sends SIGKILL, and waits until the process is gone.
    ///
    /// # Errors
    /// Fails if the signal cannot be sent.
    pub async fn kill(mut self) -> anyhow::Result<()> {
        Ok(self.child.kill().await?)
    }

    /// Sends SIGTERM, and returns all points that the archiver has reported.
    ///
    /// # Errors
    /// Fails on a timeout or an unsuccessful exit status.
    pub async fn stop(mut self) -> anyhow::Result<Vec<Point>> {
        send(self.child.id().context("the archiver has exited")?, Signal::TERM)?;
        let exit = tokio::time::timeout(TIMEOUT, self.child.wait()).await;
        let status = exit.context("the archiver did not exit")??;
        for reader in &mut self.readers {
            reader.await?;
        }
        ensure!(status.success(), "{status}; {}", self.output());
        self.points()
    }

    async fn wait<T>(
        &self,
        kind: &str,
        mut find: impl AsyncFnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let what = format!("the archiver reports a {kind}");
        let found = wait::until(&what, TIMEOUT, async || {
            let has_exited = self.readers.iter().all(JoinHandle::is_finished);
            if has_exited { Ok(None) } else { find().await.map(Some) }
        });
        let found = found.await.with_context(|| self.output())?;
        found.with_context(|| format!("the archiver has exited; {}", self.output()))
    }

    fn output(&self) -> String {
        let lines = Vec::from_iter(self.lines.borrow().iter().map(Value::to_string));
        format!("the archiver's output:\n{}", lines.join("\n"))
    }
}

async fn collect(stream: impl AsyncRead + Unpin, lines: Lines) {
    let mut stream = BufReader::new(stream).lines();
    while let Ok(Some(line)) = stream.next_line().await {
        let parsed = serde_json::from_str::<Value>(&line);
        lines.borrow_mut().push(parsed.unwrap_or(Value::String(line)));
    }
}
