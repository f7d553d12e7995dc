//! Shell. The process of one copy on a host: kept running, told its roster, and asked how it is.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use shard_api::{CopyState, Hosts, MAX_UNRESPONSIVE, NodeClient, Roster, Watchdog};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::api::HostApi;
use super::roster::roster;

/// Before another start: at first, and at most. One that ran for that long begins at the first.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));
/// Before the next question to a copy that does not answer.
const ASK_AGAIN: Duration = Duration::from_millis(20);

/// See the module.
pub(super) struct Process {
    pub(super) server: String,
    /// What differs from the arguments of the host.
    pub(super) arguments: Vec<OsString>,
    /// Where it is asked.
    pub(super) http: String,
    pub(super) client: NodeClient,
    pub(super) api: HostApi,
    pub(super) hosts: watch::Receiver<Hosts>,
    /// Has it hand over and end. It bounds the time for that itself.
    pub(super) stop: CancellationToken,
}

impl Process {
    /// Until it has been stopped. Where this is dropped the process is killed.
    pub(super) async fn keep(self) {
        let mut pause = Duration::ZERO;
        while !self.stop.is_cancelled() {
            let (began, hangs) = (Instant::now(), Notify::new());
            let end = tokio::select! {
                end = self.run(&hangs) => end.map_or_else(|it| it.to_string(), |it| it.to_string()),
                never = self.ask(&hangs) => match never {},
            };
            self.learn(None);
            let doubled = if began.elapsed() < BACKOFF.1 { pause * 2 } else { Duration::ZERO };
            pause = doubled.clamp(BACKOFF.0, BACKOFF.1);
            if !self.stop.is_cancelled() {
                tracing::warn!(server = self.server, end, ?pause, "a copy is started again");
                self.stop.run_until_cancelled(sleep(pause)).await;
            }
        }
    }

    /// Returns only once the process has exited, which a killed one in uninterruptible disk sleep
    /// has not: a second process must not be started on its store.
    async fn run(&self, hangs: &Notify) -> io::Result<ExitStatus> {
        let mut child = Command::from(shell::program::command()?)
            .args(std::env::args_os().skip(1))
            .args(&self.arguments)
            .arg("--exit-with-stdin")
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let (mut stdin, log) = (child.stdin.take(), child.stderr.take());
        let mut lines = BufReader::new(log.ok_or(io::ErrorKind::BrokenPipe)?).lines();
        loop {
            tokio::select! {
                // Unlike a signal that is not lost on a copy that is just beginning anew.
                () = self.stop.cancelled(), if stdin.is_some() => stdin = None,
                () = hangs.notified() => {
                    let (server, silence) = (&self.server, MAX_UNRESPONSIVE);
                    tracing::error!(server, ?silence, "a replica does not answer; killing it");
                    child.start_kill()?;
                }
                line = lines.next_line() => match line? {
                    Some(line) => drop(writeln!(io::stderr(), "{line} copy_of={}", self.server)),
                    None => return child.wait().await,
                },
            }
        }
    }

    async fn ask(&self, hangs: &Notify) -> Infallible {
        let (mut own, mut hosts) = (self.api.state.subscribe(), self.hosts.clone());
        let (mut known, mut watchdog) = (None, Watchdog::default());
        loop {
            let told = self.roster();
            let outdated = async {
                while self.roster() == told {
                    tokio::select! {
                        _ = own.changed() => {}
                        Ok(()) = hosts.changed() => {}
                    }
                }
            };
            let said = tokio::select! {
                said = self.client.copy(&self.http, &told, known) => said,
                () = outdated => continue,
            };
            if watchdog.observe(said.as_ref().err()) {
                hangs.notify_one();
            }
            let said = said.ok();
            known = said.as_ref().map(|said| said.generation);
            self.learn(said);
            if known.is_none() {
                sleep(ASK_AGAIN).await;
            }
        }
    }

    fn roster(&self) -> Roster {
        let own = self.api.copy(&self.server);
        own.map(|own| roster(&self.server, &own, &self.hosts.borrow())).unwrap_or_default()
    }

    fn learn(&self, said: Option<CopyState>) {
        self.api.edit(|copies| {
            if let Some(copy) = copies.get_mut(&self.server) {
                copy.state = said;
            }
        });
    }
}
