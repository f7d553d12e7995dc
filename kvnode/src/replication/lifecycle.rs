//! Shell. The life of a replica's process, apart from its threads and the way in which it ends.
//!
//! A [`Replica`] runs from the start, and returns how the process must end. Its [`Standby`] waits
//! until it is elected, and then opens the shard.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use engine::{Volume, exit_on_failure};
use futures_util::FutureExt as _;
use net::{StdListener, StreamListener};
use shell::clock::SystemClock;
use shell::{exit, task};
use store::{OpenError, Store};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::address_file;
use super::links::{Event, Links};
use super::raft_loop::{RaftLoop, ShutdownTokens};
use super::storage::{ReplicaStorage, ReplicatedEngine};
use crate::admin::{self, ReplicaApi};
use crate::app::{self, Listeners};
use crate::config::{Config, ReplicaConfig};
use crate::control::{self, OpenedVolume, STORE_DIR};
use crate::ownership::VolumeLock;
use crate::run_error::RunError;
use crate::server::DataServer;
use crate::volumes;

/// How long a stopping replica may take after its shard's time to drain.
const EXIT_GRACE: Duration = Duration::from_secs(4);

/// How the process of a replica ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "simulation"), expect(unreachable_pub))]
pub enum Exit {
    /// It starts again as a follower, without its state in memory. Its host sees no exit.
    Restart,
    /// It was asked to stop.
    Stop,
    /// It was asked to stop, but did not finish in time.
    Timeout,
    /// Its files are damaged. Its host must rebuild it, as the next process would not know.
    Rebuild,
}

impl Exit {
    /// The exit code that the host sees, if any.
    pub(crate) const fn code(self) -> Option<u8> {
        match self {
            Self::Restart => None,
            Self::Stop => Some(exit::OK),
            Self::Timeout => Some(exit::FAILURE),
            Self::Rebuild => Some(exit::DAMAGED),
        }
    }
}

/// Coordinates the shutdown of the Raft loop and the shard.
#[derive(Clone)]
pub(super) struct Handle {
    shutdown: ShutdownTokens,
    events: UnboundedSender<Event>,
}

impl Handle {
    /// Also returns the inbox for [`Replica::open`].
    pub(super) fn new() -> (Self, UnboundedReceiver<Event>) {
        let (events, inbox) = unbounded_channel();
        (Self { shutdown: ShutdownTokens::default(), events }, inbox)
    }

    /// Asks the replica to stop. The returned future completes when its time to do so is over.
    pub(super) fn stop(&self, drain_wait: Duration) -> impl Future<Output = Exit> + use<> {
        self.shutdown.stop.cancel();
        let _ = self.events.send(Event::Stop);
        tokio::time::sleep(drain_wait + EXIT_GRACE).map(|()| Exit::Timeout)
    }

    /// Completes when the shard must drain its connections.
    pub(super) async fn drain_requested(&self) -> io::Result<()> {
        self.shutdown.drain.cancelled().await;
        Ok(())
    }

    /// Makes the server report when it has drained. A leadership transfer does not wait for
    /// handoffs: the next leader resumes them, as after a restart.
    pub(super) fn watch_drain(&self, data: DataServer) -> DataServer {
        let events = self.events.clone();
        DataServer { on_drained: Box::new(move || drop(events.send(Event::Drained))), ..data }
    }
}

/// A member of a Raft group. It must live until the process ends, because the shard would take its
/// disappearance for a disk failure.
pub(super) struct Replica {
    pub(super) raft_loop: RaftLoop,
    shutdown: ShutdownTokens,
    _lock: Arc<VolumeLock>,
}

/// The shard of a replica that is not the leader yet.
pub(super) struct Standby {
    http: StdListener,
    pub(super) shard: ClosedShard,
}

/// What a leader needs to open its shard.
pub(super) struct ClosedShard {
    pub(super) api: ReplicaApi,
    engine: Arc<ReplicatedEngine>,
    lock: Arc<VolumeLock>,
}

impl Replica {
    /// Recovers the replica from its disk, which blocks. The connections to its peers are served
    /// by the current runtime.
    pub(super) fn open(
        config: &Config,
        replication: &ReplicaConfig,
        handle: Handle,
        inbox: UnboundedReceiver<Event>,
    ) -> Result<(Self, Standby), RunError> {
        let Handle { shutdown, events } = handle;
        let lock = control::lock(config)?;
        let volume = volumes::at(&config.data_dir.join(STORE_DIR));
        let disk = open_storage(Arc::clone(&volume), config, replication)?;
        let listener = app::listen(replication.address, "replication", "--copy")?;
        let http = app::listen(config.addresses.http, "HTTP", "--http")?;
        let api = ReplicaApi::new(address_file::load(&*volume));
        api.state.send_modify(|state| state.process_id = Some(std::process::id()));
        let links = Arc::new(Links::new(config, replication, &disk, events));
        let raft_loop = RaftLoop::start(
            disk,
            replication,
            Arc::clone(&links),
            inbox,
            api.clone(),
            shutdown.clone(),
        );
        let raft_loop = raft_loop.map_err(|error| RunError::ended("replica", &error))?;
        task::spawn(links.listen(StreamListener::from_std(listener).map_err(RunError::Start)?));
        task::spawn(address_file::persist_changes(volume, api.membership.subscribe()));
        let shard = ClosedShard { api, engine: raft_loop.engine(), lock: Arc::clone(&lock) };
        Ok((Self { raft_loop, shutdown, _lock: lock }, Standby { http, shard }))
    }

    /// Replicates until the process must end. Blocks its thread whenever it writes to the disk.
    pub(super) async fn run(&mut self) -> io::Result<Exit> {
        self.raft_loop.run().await?;
        Ok(if self.shutdown.stop.is_cancelled() {
            Exit::Stop
        } else if self.raft_loop.should_be_rebuilt {
            Exit::Rebuild
        } else {
            Exit::Restart
        })
    }
}

impl Standby {
    /// Serves the admin API of a follower until the replica is elected.
    pub(super) async fn elected(self, config: &Config) -> Result<ClosedShard, RunError> {
        let following = admin::serve_follower(self.http, self.shard.api.clone(), &config.access);
        following.await.map_err(RunError::Start)?;
        Ok(self.shard)
    }
}

impl ClosedShard {
    /// Binds the shard's ports and opens its store. Blocks until the first commits are complete.
    #[inline]
    pub(super) fn open(self, config: &Config) -> Result<(Listeners, OpenedVolume), RunError> {
        let Self { api, engine, lock } = self;
        let listeners = Listeners::open(config)?;
        let mut opened = control::open_parts(config, lock, Arc::new(SystemClock::new()), |dir| {
            Store::with_engine(engine, config.store, exit_on_failure(dir))
                .map_err(|source| OpenError::Io { path: dir.to_owned(), source })
        })?;
        opened.routes = api.routes();
        opened.replica = Some(api);
        Ok((listeners, opened))
    }
}

fn open_storage(
    volume: Arc<dyn Volume>,
    config: &Config,
    replication: &ReplicaConfig,
) -> Result<ReplicaStorage, RunError> {
    let on_failure = exit_on_failure(volume.path());
    ReplicaStorage::open_or_create(volume, &replication.assignment, config.store, &on_failure)
        .map_err(|error| match error {
            OpenError::Corrupt { .. } => RunError::DamagedReplica(error),
            _ => RunError::Open(error),
        })
}
