//! Shell. Executes handoffs: a source or target driver for each one, the listener that accepts
//! connections from sources, and the deletion of records that were handed off.

mod listener;
mod metrics;
mod pauses;
mod rate_limit;
mod scan;
mod source;
mod target;
mod throttle;
mod trim;
mod wire;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use handoff::{Handoff, HandoffId, Side};
use net::link::Link;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use shard_api::{Access, Peers};
use shell::drain::DrainToken;
use shell::memory::MemoryBudget;
use store::{HybridClock, Store};
use tokio::sync::{mpsc, watch};
use tokio_util::task::TaskTracker;

use crate::executor::{ControlSender, Identity};
use crate::memory::ShardMemory;
use crate::ownership::{DriverCommand, Drivers, Ownership, Progress, TrimJob};
use wire::Hello;

pub(crate) use listener::listen;
pub(crate) use metrics::HandoffMetrics;
pub(crate) use pauses::PauseDeadline;
pub use pauses::ScanPauses;
pub(crate) use rate_limit::RateLimit;
pub(crate) use throttle::Throttle;
#[cfg(feature = "testing")]
pub(crate) use wire::{ToTarget, check_round_trip as fuzz_frames};

/// Size, time and rate limits for handoffs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandoffLimits {
    /// Bytes of records that a scan reads per chunk.
    pub chunk_bytes: usize,
    /// Maximum bytes that a source has sent but the target has not confirmed.
    pub window_bytes: u64,
    /// Maximum bytes of client writes queued for the target. Beyond it, writes to the ranges wait.
    pub capture_bytes: usize,
    /// How long the ranges may stay frozen before the source asks the target to decide at once.
    pub pause_limit: Duration,
    /// How long the target may be silent before the source reconnects.
    pub silence_limit: Duration,
    /// Delay before obsolete records are deleted, since deleting slows down a rebalance. A shard
    /// that is leaving deletes immediately.
    pub trim_delay: Duration,
    /// Maximum rate at which obsolete records are deleted.
    pub trim_records_per_second: u64,
}

impl HandoffLimits {
    /// Defaults that let a small machine run a few dozen handoffs concurrently.
    pub const DEFAULT: Self = Self {
        chunk_bytes: 64 << 10,
        window_bytes: 8 << 20,
        capture_bytes: 16 << 20,
        pause_limit: Duration::from_millis(500),
        silence_limit: Duration::from_secs(3),
        trim_delay: Duration::from_secs(3),
        trim_records_per_second: 100_000,
    };
}

/// State shared by all drivers.
pub(crate) struct Context {
    pub(crate) ownership: Ownership,
    pub(crate) identity: Identity,
    /// The token that sources must present, and the TLS settings.
    pub(crate) access: Access,
    pub(crate) store: Store,
    pub(crate) clock: HybridClock,
    pub(crate) control: ControlSender,
    pub(crate) peers: watch::Receiver<Peers>,
    /// The number of source drivers. A host keeps `peers` current only while there are any.
    pub(crate) n_sources: Gauge,
    pub(crate) throttle: Throttle,
    pub(crate) metrics: HandoffMetrics,
    pub(crate) limits: HandoffLimits,
    pub(crate) memory: ShardMemory,
    /// The part of the budget for the captured writes of all handoffs.
    pub(crate) captured: MemoryBudget,
    pub(crate) drain: DrainToken,
    /// Tasks that must finish before the ownership actor stops.
    pub(crate) tasks: TaskTracker,
    pub(crate) drivers: Mutex<BTreeMap<HandoffId, DriverHandle>>,
}

/// The channels to a running driver.
pub(crate) struct DriverHandle {
    commands: mpsc::UnboundedSender<DriverCommand>,
    /// Delivers the source's connections. Only target drivers have it.
    connections: Option<mpsc::UnboundedSender<IncomingConnection>>,
}

/// A connection from a source, with its hello frame.
struct IncomingConnection {
    link: Link,
    is_plaintext: bool,
    hello: Box<Hello>,
}

impl Drivers for Context {
    #[inline]
    fn start(self: Arc<Self>, id: HandoffId, handoff: &Handoff, progress: Arc<Mutex<Progress>>) {
        let (terms, context) = (handoff.terms(), Arc::clone(&self));
        let (commands, command_rx) = mpsc::unbounded_channel();
        let (connections, connection_rx) = mpsc::unbounded_channel();
        let (connections, driver): (_, Pin<Box<dyn Future<Output = ()> + Send>>) = match handoff
            .side
        {
            Side::Source(state) => {
                let driver = source::Driver::new(context, id, state, terms, progress, command_rx);
                (None, Box::pin(driver.run()))
            }
            Side::Target(state) => {
                let driver = target::Driver::new(context, id, state, terms, progress);
                (Some(connections), Box::pin(driver.run(command_rx, connection_rx)))
            }
        };
        self.drivers.lock().insert(id, DriverHandle { commands, connections });
        let context = Arc::clone(&self);
        self.tasks.spawn(shell::task::inherit(async move {
            // Raising the clock may block until more versions are reserved.
            shell::blocking::allow(driver).await;
            context.drivers.lock().remove(&id);
        }));
    }

    fn send_command(&self, id: HandoffId, command: DriverCommand) {
        if let Some(driver) = self.drivers.lock().get(&id) {
            let _ = driver.commands.send(command);
        }
    }

    #[inline]
    fn trim(self: Arc<Self>, job: TrimJob) {
        self.tasks.spawn(shell::task::inherit(trim::run(Arc::clone(&self), job)));
    }
}

#[cfg(test)]
mod tests;
