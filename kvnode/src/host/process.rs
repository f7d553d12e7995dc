//! Shell. Supervises a replica's process: restarts it, sends it its membership and polls its state.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use shard_api::{
    CopyPorts, CopyState, HostedCopy, Hosts, MAX_UNRESPONSIVE, NodeClient, Roster, Watchdog,
};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::api::HostApi;
use super::platform;
use super::roster::roster;
use super::volume::replica_dir;
use crate::config::Config;

/// How long a replica may take to respond. A long poll takes about a second.
pub(super) const MAX_SILENCE: Duration = Duration::from_secs(2);
/// The initial and maximum restart delay. A run that lasts the maximum resets the delay.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));
/// Delay before polling an unreachable replica again.
const ASK_AGAIN: Duration = Duration::from_millis(20);

pub(super) struct Process {
    /// The configuration of the host.
    pub(super) config: Config,
    pub(super) server: String,
    pub(super) group: u64,
    pub(super) api: HostApi,
    pub(super) hosts: watch::Receiver<Hosts>,
    /// Tells the replica to transfer leadership and exit. The replica applies its own time limit.
    pub(super) stop: CancellationToken,
}

impl Process {
    /// Keeps the process running until `stop` is cancelled. Dropping the future kills the process.
    pub(super) async fn keep(self) {
        let (mut pause, mut ports) = (Duration::ZERO, None);
        while !self.stop.is_cancelled() {
            let began = Instant::now();
            let end = self.run_once(&mut ports).await;
            let end = end.map_or_else(|it| it.to_string(), |it| it.to_string());
            self.learn(None);
            let doubled = if began.elapsed() < BACKOFF.1 { pause * 2 } else { Duration::ZERO };
            pause = doubled.clamp(BACKOFF.0, BACKOFF.1);
            if !self.stop.is_cancelled() {
                tracing::warn!(shard = self.server, end, ?pause, "replica is down; restarting it");
                self.stop.run_until_cancelled(sleep(pause)).await;
            }
        }
    }

    /// Allocates `ports` if there are none, and clears them if the replica could not listen.
    async fn run_once(&self, ports: &mut Option<CopyPorts>) -> io::Result<ExitStatus> {
        let current = match *ports {
            Some(current) => current,
            None => *ports.insert(platform::allocate_ports(&self.config, &self.server).await?),
        };
        self.edit(|copy| copy.ports = current);
        let hangs = Notify::new();
        let status = tokio::select! {
            status = self.run(current, &hangs) => status?,
            never = self.ask(current.http, &hangs) => match never {},
        };
        if status.code() == Some(shell::exit::UNAVAILABLE.into()) {
            *ports = None;
        }
        Ok(status)
    }

    /// The command line of the host, followed by the options that differ.
    fn command(&self, ports: CopyPorts) -> io::Result<Command> {
        let (config, shard) = (&self.config, &self.server);
        let at = |port| SocketAddr::new(config.addresses.http.ip(), port).to_string().into();
        let options: [(&str, OsString); 8] = [
            ("--name", shard.into()),
            ("--host", config.name.clone().into()),
            ("--group", self.group.to_string().into()),
            ("--data", replica_dir(config, shard).into()),
            ("--resp", at(ports.resp)),
            ("--http", at(ports.http)),
            ("--peer", at(ports.peer)),
            ("--copy", at(ports.copy)),
        ];
        let mut command = Command::from(shell::program::command()?);
        command
            .args(&config.arguments)
            .args(options.into_iter().flat_map(|(name, value)| [name.into(), value]))
            .arg("--exit-with-stdin")
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        if let Some(logs) = &config.replica_logs {
            let host = &config.name;
            let name = if shard == host { shard.clone() } else { format!("{shard}@{host}") };
            // The two names together may be too long for a file name.
            let path = logs.join(format!("{name:.240}.log"));
            // A separate process group keeps Ctrl-C from stopping the replica before the router.
            command.stderr(File::options().create(true).append(true).open(path)?).process_group(0);
        }
        Ok(command)
    }

    /// Returns only once the process has exited, so that a second one never starts on its store.
    /// Even a killed process does not exit while it is in uninterruptible disk sleep.
    async fn run(&self, ports: CopyPorts, hangs: &Notify) -> io::Result<ExitStatus> {
        let mut child = self.command(ports)?.spawn()?;
        let (mut stdin, shard) = (child.stdin.take(), &self.server);
        let mut log = child.stderr.take().map(|pipe| BufReader::new(pipe).lines());
        loop {
            tokio::select! {
                // Stop the replica by closing stdin: a signal could be lost while it re-executes.
                () = self.stop.cancelled(), if stdin.is_some() => stdin = None,
                () = hangs.notified() => {
                    let (server, silence) = (&self.server, MAX_UNRESPONSIVE);
                    tracing::error!(server, ?silence, "replica is unresponsive; killing it");
                    child.start_kill()?;
                }
                line = async { log.as_mut()?.next_line().await.transpose() }, if log.is_some() => {
                    match line.transpose()? {
                        Some(line) => drop(writeln!(io::stderr(), "{line} copy_of={shard}")),
                        None => log = None,
                    }
                }
                status = child.wait(), if log.is_none() => return status,
            }
        }
    }

    async fn ask(&self, port: u16, hangs: &Notify) -> Infallible {
        let address = SocketAddr::new(own_address(&self.config), port).to_string();
        let client = NodeClient::new(MAX_SILENCE).with_token(self.config.access.token.as_ref());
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
                said = client.copy(&address, &told, known) => said,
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
        self.edit(|copy| copy.state = said);
    }

    fn edit(&self, edit: impl FnOnce(&mut HostedCopy)) {
        self.api.edit(|copies| {
            if let Some(copy) = copies.get_mut(&self.server) {
                edit(copy);
            }
        });
    }
}

/// The address at which a host reaches its own replicas.
pub(super) fn own_address(config: &Config) -> IpAddr {
    let bound = config.addresses.http.ip();
    if bound.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { bound }
}
