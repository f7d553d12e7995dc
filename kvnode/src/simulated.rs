//! Shell. Runs a whole shard on the simulation's single thread, with a simulated disk.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use engine::Engine;
use handoff::Decisions;
use handoff::invariants::{Records, Stored};
use ring::{RangeSet, RingRange};
use shard_api::{RangeClaim, ShardView};
use shell::clock::Clock;
use shell::simulation;
use store::{Durability, Record, Store, StoreConfig, StoreError};
use tokio::sync::{oneshot, watch};
use tokio::task::spawn_local;

use crate::app::{self, Listeners, Parts};
use crate::config::Config;
use crate::control;
use crate::executor::PublishedView;
use crate::ownership::read_decisions;
use crate::run_error::RunError;

/// Maximum interval between the store's commit and sync steps, in microseconds.
const MAX_STEP_US: u64 = 3_000;

/// The environment that the simulation provides to a shard.
pub struct Environment {
    /// The storage engine, including unsynced writes.
    pub engine: Arc<dyn Engine>,
    /// The shard's wall clock.
    pub wall: Arc<dyn Clock>,
    /// Called at startup with a probe for the shard.
    pub on_start: Box<dyn FnOnce(Probe)>,
}

/// Lets the simulation observe which ranges a running shard serves.
#[derive(Debug)]
pub struct Probe(watch::Receiver<PublishedView>);

impl Probe {
    /// Returns the ranges being served, or `None` if the view is unchanged since the last call.
    pub fn serving(&mut self) -> Option<RangeSet> {
        if !self.0.has_changed().unwrap_or(false) {
            return None;
        }
        let view: ShardView = serde_json::from_slice(&self.0.borrow_and_update().json).ok()?;
        let serves = |claim: &RangeClaim| view.admitted && !claim.frozen;
        Some(view.ranges.ranges_where(serves))
    }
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
    let open = |_: &_| Ok(Store::without_thread(engine, config.store));
    let opened = control::open_parts(config, control::lock(config)?, wall, open)?;
    let store = opened.store.clone();
    spawn_local(async move {
        loop {
            let pause = Duration::from_micros(simulation::next_u64() % MAX_STEP_US);
            tokio::time::sleep(pause).await;
            store.step();
        }
    });
    let Parts { data, control, drain } = app::assemble(config, listeners, &opened)?;
    let mut view = data.executor.watch_view();
    view.mark_changed();
    on_start(Probe(view));
    let (ended, mut end) = oneshot::channel();
    spawn_local(async move { ended.send(data.serve().await) });
    let outcome = app::supervise(opened, control, drain, &mut end, stop).await;
    if end.is_terminated() { outcome } else { outcome.and(app::data_thread_result(end.await)) }
}
