//! Shell. The entry points for the simulation: an unreplicated shard, a host and a replica
//! (docs/adr/0013-simulation.md).

use std::io;
use std::sync::Arc;

use engine::{Engine, exit_on_failure};
use handoff::Decisions;
use handoff::invariants::{Records, Stored};
use ring::RingRange;
use shell::blocking;
use shell::clock::Clock;
use store::{Durability, OpenError, Record, Store, StoreConfig, StoreError};

use crate::app::Listeners;
pub use crate::app::simulated::Probe;
use crate::app::simulated::serve;
use crate::config::Config;
use crate::control;
pub use crate::host::{Launch, launches, run_simulated as run_host};
use crate::ownership::read_decisions;
pub use crate::replication::Exit;
pub use crate::replication::simulated::{RaftView, ReplicaProbe};
use crate::run_error::RunError;

/// The environment that the simulation provides to a shard.
pub struct Environment {
    /// The storage engine, including unsynced writes.
    pub engine: Arc<dyn Engine>,
    /// The shard's wall clock.
    pub wall: Arc<dyn Clock>,
    /// Called at startup with a probe for the shard.
    pub on_start: Box<dyn FnOnce(Probe)>,
}

/// Reads the decisions stored in `engine`. Returns `None` if there are none yet.
///
/// # Errors
/// Fails if the decisions are corrupt.
pub fn decisions(engine: Arc<dyn Engine>) -> Result<Option<Decisions>, StoreError> {
    read_decisions(&Store::without_thread(engine, StoreConfig::small(Durability::Always)))
}

/// Reads the version and liveness of every record in `engine`.
///
/// # Errors
/// Fails if a record is corrupt.
pub fn records(engine: Arc<dyn Engine>) -> Result<Records, StoreError> {
    let store = Store::without_thread(engine, StoreConfig::small(Durability::Always));
    let stored = store.scan(RingRange::FULL, None).map(|entry| {
        let (key, record) = entry?;
        let Record { version, value, .. } = Record::decode(record)?;
        let live = value.is_some();
        Ok(((key.point(), key.key().to_vec()), Stored { version, live }))
    });
    stored.collect()
}

/// Runs a shard in a `LocalSet` until `stop` completes. Dropping the future simulates a crash.
///
/// # Errors
/// Fails in the same cases as [`crate::run`].
pub async fn run(
    config: &Config,
    environment: Environment,
    stop: impl Future<Output = io::Result<()>>,
) -> Result<(), RunError> {
    let Environment { engine, wall, on_start } = environment;
    let listeners = Listeners::open(config)?;
    let owned = config.clone();
    let opening = blocking::allow(async move {
        control::open_parts(&owned, control::lock(&owned)?, wall, |dir| {
            Store::with_engine(engine, owned.store, exit_on_failure(dir))
                .map_err(|source| OpenError::from_io(dir, source))
        })
    });
    let prepare = |data| {
        on_start(Probe::of(&data));
        data
    };
    serve(config, listeners, opening.await?, prepare, stop).await
}
