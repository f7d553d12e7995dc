//! Shell. The process of a replica in a simulation, which plays the part of the operating system.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use shard_api::ReplicaPorts;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::config::{Config, ReplicaAssignment, ReplicaConfig};
use crate::host::volume::replica_dir;
use crate::replication::Exit;

/// The wait status of a process that `SIGKILL` has ended.
const KILLED: i32 = 9;

thread_local! {
    static LAUNCHERS: RefCell<BTreeMap<String, mpsc::UnboundedSender<Launch>>> = RefCell::default();
}

/// A host's request to run a replica.
pub struct Launch {
    /// The configuration of the replica's shard.
    pub config: Config,
    /// Its replication settings.
    pub replication: ReplicaConfig,
    /// Cancelled when the replica should shut down gracefully.
    pub stop: CancellationToken,
    /// Cancelled when it must be killed.
    pub kill: CancellationToken,
    /// Tells the host that the process is gone; with `None` if it was killed.
    pub exited: oneshot::Sender<Option<Exit>>,
}

/// Receives the requests that the host with this name makes from now on.
pub fn launches(host: &str) -> mpsc::UnboundedReceiver<Launch> {
    let (sender, receiver) = mpsc::unbounded_channel();
    LAUNCHERS.with_borrow_mut(|launchers| launchers.insert(host.to_owned(), sender));
    receiver
}

/// Dropping it kills the process.
pub(super) struct Child {
    stop: CancellationToken,
    kill: CancellationToken,
    exit: oneshot::Receiver<Option<Exit>>,
}

impl Child {
    pub(super) fn spawn(
        host: &Config,
        shard: &str,
        group: u64,
        ports: ReplicaPorts,
    ) -> io::Result<Self> {
        let at = |port| SocketAddr::new(host.addresses.http.ip(), port);
        let mut config =
            Config { name: shard.to_owned(), data_dir: replica_dir(host, shard), ..host.clone() };
        config.addresses.resp = at(ports.resp);
        config.addresses.http = at(ports.http);
        config.addresses.peer = at(ports.peer);
        let assignment = ReplicaAssignment { group, host: host.name.clone() };
        let replication = ReplicaConfig { address: at(ports.raft), assignment, uses_leases: true };
        let stop = CancellationToken::new();
        let kill = CancellationToken::new();
        let (exited, exit) = oneshot::channel();
        let launch = Launch { config, replication, stop: stop.clone(), kill: kill.clone(), exited };
        let sent = LAUNCHERS.with_borrow(|launchers| launchers.get(&host.name)?.send(launch).ok());
        sent.ok_or_else(|| io::Error::other("nothing launches the replicas of this host"))?;
        Ok(Self { stop, kill, exit })
    }

    /// All simulated processes have the ID of the real one.
    pub(super) fn id(&self) -> Option<u32> {
        Some(std::process::id())
    }

    pub(super) fn request_stop(&mut self) {
        self.stop.cancel();
    }

    pub(super) fn kill(&mut self) -> io::Result<()> {
        self.kill.cancel();
        Ok(())
    }

    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        let code = (&mut self.exit).await.map_err(io::Error::other)?.and_then(Exit::code);
        Ok(ExitStatus::from_raw(code.map_or(KILLED, |code| i32::from(code) << 8)))
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.kill.cancel();
    }
}
