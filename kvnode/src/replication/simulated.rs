//! Shell. Runs a replica as a simulated process, whose threads are tasks.

use std::cell::{Cell, OnceCell, RefCell};
use std::future::pending;
use std::net::IpAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use engine::Lease;
use ring::RangeSet;
use shard_api::ReplicaState;
use shell::simulation::Process;
use shell::{blocking, task};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::lifecycle::{Exit, Handle, Replica, Standby};
use crate::app::simulated::{Probe, serve};
use crate::config::{Config, ReplicaConfig};
use crate::control::STORE_DIR;
use crate::memory::ShardMemory;
use crate::run_error::RunError;
use crate::transfer::ScanPauses;
use crate::volumes;

/// What a replica's Raft loop believes at this instant, whether or not it has published it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftView {
    /// The current term.
    pub term: u64,
    /// Whether it has won the election of this term.
    pub is_leader: bool,
    /// When its lease expires, by the monotonic clock of its machine.
    pub lease_until: Option<Duration>,
}

/// Lets the simulation observe and disturb the process of a replica. A restart makes a new one.
pub struct ReplicaProbe {
    /// The name of the replica's shard.
    pub shard: String,
    /// The name of its host.
    pub host: String,
    /// The ID of its group.
    pub group: u64,
    /// The directory that identifies its simulated volume.
    pub store_dir: PathBuf,
    process: Process,
    recovered: OnceCell<Recovered>,
    leading: RefCell<Option<Probe>>,
    outcome: Cell<Option<Result<Exit, RunError>>>,
}

/// What can be observed once the replica has recovered from its disk.
struct Recovered {
    state: watch::Receiver<ReplicaState>,
    term_and_leadership: watch::Receiver<(u64, bool)>,
    lease: Arc<Lease>,
}

impl ReplicaProbe {
    /// Starts a process in the current `LocalSet`. Cancelling `stop` shuts it down gracefully.
    pub fn start(
        config: &Config,
        replication: ReplicaConfig,
        machine: IpAddr,
        stop: CancellationToken,
    ) -> Rc<Self> {
        let host = replication.assignment.host.clone();
        let probe = Rc::new(Self {
            process: Process::new(&format!("{}@{host}", config.name), machine),
            shard: config.name.clone(),
            host,
            group: replication.assignment.group,
            store_dir: config.data_dir.join(STORE_DIR),
            recovered: OnceCell::new(),
            leading: RefCell::default(),
            outcome: Cell::default(),
        });
        let config = Config {
            replication: Some(replication.clone()),
            // Clones of these share their state, which separate processes do not.
            memory: ShardMemory::default(),
            scan_pauses: ScanPauses::default(),
            ..config.clone()
        };
        let main = Rc::clone(&probe).main(config, replication, stop);
        task::spawn_local(probe.process.clone().adopt(Box::pin(main)));
        probe
    }

    /// Waits until the process is gone. Returns `None` if it was killed.
    ///
    /// # Errors
    /// The replica could not start, or one of its components failed.
    pub async fn wait(&self) -> Result<Option<Exit>, RunError> {
        self.process.exited().await;
        self.outcome.take().transpose()
    }

    /// Kills the process. What it has written stays in the page cache.
    pub fn kill(&self) {
        if self.is_alive() {
            self.process.kill();
            volumes::simulated(&self.store_dir).crash();
        }
    }

    /// Suspends the process.
    pub fn freeze(&self) {
        self.process.freeze();
    }

    /// Resumes the process.
    pub fn thaw(&self) {
        self.process.thaw();
    }

    /// Whether the process is running or frozen.
    pub fn is_alive(&self) -> bool {
        self.process.is_alive()
    }

    /// The state that the replica reports to its host.
    pub fn state(&self) -> ReplicaState {
        self.recovered.get().map(|it| it.state.borrow().clone()).unwrap_or_default()
    }

    /// The state of its Raft loop.
    pub fn raft(&self) -> RaftView {
        self.recovered.get().map_or_else(RaftView::default, |recovered| {
            let (term, is_leader) = *recovered.term_and_leadership.borrow();
            RaftView { term, is_leader, lease_until: recovered.lease.expiry() }
        })
    }

    /// The ranges that a leader serves, if its view has changed since the last call.
    pub fn serving(&self) -> Option<RangeSet> {
        self.leading.borrow_mut().as_mut()?.serving()
    }

    async fn main(
        self: Rc<Self>,
        config: Config,
        replication: ReplicaConfig,
        stop: CancellationToken,
    ) {
        let (handle, inbox) = Handle::new();
        let opening = blocking::allow({
            let config = config.clone();
            let handle = handle.clone();
            async move { Replica::open(&config, &replication, handle, inbox) }
        });
        let running = async {
            let (replica, standby) = opening.await?;
            self.run(replica, standby, &config, &handle).await
        };
        let stopping = async {
            stop.cancelled().await;
            handle.stop(config.drain_wait).await
        };
        let outcome = tokio::select! {
            outcome = running => outcome,
            exit = stopping => Ok(exit),
        };
        // No other task has run since the replica was dropped, and none will.
        self.kill();
        self.outcome.set(Some(outcome));
    }

    async fn run(
        &self,
        mut replica: Replica,
        standby: Standby,
        config: &Config,
        handle: &Handle,
    ) -> Result<Exit, RunError> {
        self.recovered.get_or_init(|| Recovered {
            state: standby.shard.api.state.subscribe(),
            term_and_leadership: replica.raft_loop.term_and_leadership.subscribe(),
            lease: Arc::clone(&replica.raft_loop.engine().lease),
        });
        tokio::select! {
            exit = blocking::allow(async move { replica.run().await }) => {
                exit.map_err(|error| RunError::ended("replica", &error))
            }
            Err(error) = self.lead(standby, config, handle) => Err(error),
        }
    }

    async fn lead(
        &self,
        standby: Standby,
        config: &Config,
        handle: &Handle,
    ) -> Result<!, RunError> {
        let shard = standby.elected(config).await?;
        let owned = config.clone();
        let (listeners, opened) = blocking::allow(async move { shard.open(&owned) }).await?;
        let prepare = |data| {
            self.leading.replace(Some(Probe::of(&data)));
            handle.watch_drain(data)
        };
        serve(config, listeners, opened, prepare, handle.drain_requested()).await?;
        pending().await
    }
}
