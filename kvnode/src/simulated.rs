//! Shell. A node inside a simulation: all of it on the one thread of the simulation, on a disk
//! that the simulation holds.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use engine::Engine;
use handoff::Decisions;
use handoff::invariants::{Records, Stored};
use ring::{RangeSet, RingRange};
use shard_api::{Claim, NodeView};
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

/// Between two looks of a store at what is to be committed and synced, at most.
const MAX_STEP_US: u64 = 3_000;

/// What a node finds outside.
pub struct Outside {
    /// The records, synced or not.
    pub engine: Arc<dyn Engine>,
    /// Its wall clock.
    pub wall: Arc<dyn Clock>,
    /// Given, at the start, the way to look at what the node serves.
    pub on_start: Box<dyn FnOnce(Probe)>,
}

/// Looks at a running node from outside.
#[derive(Debug)]
pub struct Probe(watch::Receiver<PublishedView>);

impl Probe {
    /// On what the node executes commands at this instant; `None` where that has not changed since
    /// the last look.
    pub fn serving(&mut self) -> Option<RangeSet> {
        if !self.0.has_changed().unwrap_or(false) {
            return None;
        }
        let view: NodeView = serde_json::from_slice(&self.0.borrow_and_update().json).ok()?;
        let serves = |claim: &Claim| view.admitted && !claim.frozen;
        Some(view.ranges.ranges_where(serves))
    }
}

/// The decisions in this engine; `None` before the first.
///
/// # Errors
/// They are damaged.
pub fn decisions(engine: Arc<dyn Engine>) -> Result<Option<Decisions>, StoreError> {
    read_decisions(&Store::without_thread(engine, StoreConfig::small(Durability::Always)))
}

/// The records that a command would see in this engine.
///
/// # Errors
/// A record is damaged.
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

/// Runs a node until `stop` says so; dropped, it has crashed. Must be inside a `LocalSet`.
///
/// # Errors
/// As [`crate::run`].
pub async fn run(
    config: &Config,
    outside: Outside,
    stop: impl Future<Output = io::Result<()>>,
) -> Result<(), RunError> {
    let Outside { engine, wall, on_start } = outside;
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
    if end.is_terminated() { outcome } else { outcome.and(app::end_of_data(end.await)) }
}
