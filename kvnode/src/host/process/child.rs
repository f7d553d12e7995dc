//! Shell. The operating system's process of a replica.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::process::{ExitStatus, Stdio};

use shard_api::ReplicaPorts;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{ChildStderr, ChildStdin, Command};

use crate::config::Config;
use crate::host::volume::replica_dir;

/// Dropping it kills the process.
pub(super) struct Child {
    process: tokio::process::Child,
    /// Taken out of `process`, which would close it as soon as it is awaited.
    stdin: Option<ChildStdin>,
    log: Option<Lines<BufReader<ChildStderr>>>,
    shard: String,
}

impl Child {
    pub(super) fn spawn(
        host: &Config,
        shard: &str,
        group: u64,
        ports: ReplicaPorts,
    ) -> io::Result<Self> {
        let mut process = command(host, shard, group, ports)?.spawn()?;
        let stdin = process.stdin.take();
        let log = process.stderr.take().map(|pipe| BufReader::new(pipe).lines());
        Ok(Self { process, stdin, log, shard: shard.to_owned() })
    }

    /// The process ID, until the process has been awaited.
    pub(super) fn id(&self) -> Option<u32> {
        self.process.id()
    }

    /// Closes the replica's standard input. A signal could be lost while it re-executes itself.
    pub(super) fn request_stop(&mut self) {
        drop(self.stdin.take());
    }

    pub(super) fn kill(&mut self) -> io::Result<()> {
        self.process.start_kill()
    }

    /// Forwards the replica's log until it exits. Cancelling the future loses nothing.
    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        while let Some(log) = &mut self.log {
            match log.next_line().await? {
                Some(line) => drop(writeln!(io::stderr(), "{line} copy_of={}", self.shard)),
                None => self.log = None,
            }
        }
        self.process.wait().await
    }
}

/// The command line of the host, followed by the options that differ.
fn command(config: &Config, shard: &str, group: u64, ports: ReplicaPorts) -> io::Result<Command> {
    let at = |port| SocketAddr::new(config.addresses.http.ip(), port).to_string().into();
    let options: [(&str, OsString); 8] = [
        ("--name", shard.into()),
        ("--host", config.name.clone().into()),
        ("--group", group.to_string().into()),
        ("--data", replica_dir(config, shard).into()),
        ("--resp", at(ports.resp)),
        ("--http", at(ports.http)),
        ("--peer", at(ports.peer)),
        ("--copy", at(ports.raft)),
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
        let name = if shard == host { shard.to_owned() } else { format!("{shard}@{host}") };
        // The two names together may be too long for a file name.
        let path = logs.join(format!("{name:.240}.log"));
        // A separate process group keeps Ctrl-C from stopping the replica before the router.
        command.stderr(File::options().create(true).append(true).open(path)?).process_group(0);
    }
    Ok(command)
}
