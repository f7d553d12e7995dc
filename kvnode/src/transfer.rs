//! Shell. Handoffs as they run: a driver for each, on the side of the source or of the target, the
//! listener for sources, and the deletion of what was given away.

mod listener;
mod metrics;
mod rate_limit;
mod rests;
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
use shard_api::{Peers, Secret};
use shell::drain::DrainToken;
use store::{HybridClock, Store};
use tokio::sync::{mpsc, watch};
use tokio_util::task::TaskTracker;

use crate::executor::{ControlSender, Identity};
use crate::ownership::{DriverCommand, Drivers, Ownership, Progress, TrimJob};
use wire::Hello;

pub(crate) use listener::listen;
pub(crate) use metrics::HandoffMetrics;
pub(crate) use rate_limit::RateLimit;
pub use rests::Rests;
pub(crate) use throttle::Throttle;
pub(crate) use wire::{ToTarget, check_any as fuzz_frames};

/// The bounds of handoffs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandoffLimits {
    /// Bytes of records that a scan reads at a time.
    pub chunk_bytes: usize,
    /// Bytes that a source has sent and its target has not confirmed.
    pub window_bytes: u64,
    /// Captured bytes that wait; past it writers on the ranges wait.
    pub capture_bytes: usize,
    /// How long ranges may be frozen before the target is asked to decide at once.
    pub pause_limit: Duration,
    /// After how long without a word a peer counts as gone.
    pub silence_limit: Duration,
    /// For how long records are left that are to be deleted: a change of the ring is over sooner
    /// where nobody deletes meanwhile. A node that leaves deletes at once.
    pub trim_delay: Duration,
    /// Records deleted in a second after that.
    pub trim_records_per_second: u64,
}

impl HandoffLimits {
    /// Sizes with which some dozens of handoffs run at a time on a small machine.
    pub const USUAL: Self = Self {
        chunk_bytes: 64 << 10,
        window_bytes: 8 << 20,
        capture_bytes: 16 << 20,
        pause_limit: Duration::from_millis(500),
        silence_limit: Duration::from_secs(3),
        trim_delay: Duration::from_secs(3),
        trim_records_per_second: 100_000,
    };
}

/// What every driver works with.
pub(crate) struct Context {
    pub(crate) ownership: Ownership,
    pub(crate) identity: Identity,
    /// What sources show, where one is asked for.
    pub(crate) token: Option<Secret>,
    pub(crate) store: Store,
    pub(crate) clock: HybridClock,
    pub(crate) control: ControlSender,
    pub(crate) peers: watch::Receiver<Peers>,
    pub(crate) throttle: Throttle,
    pub(crate) metrics: HandoffMetrics,
    pub(crate) limits: HandoffLimits,
    pub(crate) drain: DrainToken,
    /// All that needs the ownership actor to come to its end.
    pub(crate) tasks: TaskTracker,
    pub(crate) drivers: Mutex<BTreeMap<HandoffId, DriverLinks>>,
}

/// The ways to a driver that runs.
pub(crate) struct DriverLinks {
    commands: mpsc::UnboundedSender<DriverCommand>,
    /// To that of a target: connections of its source.
    connections: Option<mpsc::UnboundedSender<Greeted>>,
}

/// A connection of a source, and its greeting.
type Greeted = (Link, Box<Hello>);

impl Drivers for Context {
    fn start(self: Arc<Self>, id: HandoffId, handoff: &Handoff, progress: Arc<Mutex<Progress>>) {
        let (terms, context) = (handoff.terms(), Arc::clone(&self));
        let (commands, to_obey) = mpsc::unbounded_channel();
        let (connections, to_hear) = mpsc::unbounded_channel();
        let (connections, driver): (_, Pin<Box<dyn Future<Output = ()> + Send>>) =
            match handoff.side {
                Side::Source(state) => {
                    let driver = source::Driver::new(context, id, state, terms, progress, to_obey);
                    (None, Box::pin(driver.run()))
                }
                Side::Target(state) => {
                    let driver = target::Driver::new(context, id, state, terms, progress);
                    (Some(connections), Box::pin(driver.run(to_obey, to_hear)))
                }
            };
        self.drivers.lock().insert(id, DriverLinks { commands, connections });
        let context = Arc::clone(&self);
        self.tasks.spawn(async move {
            driver.await;
            context.drivers.lock().remove(&id);
        });
    }

    fn tell(&self, id: HandoffId, command: DriverCommand) {
        if let Some(driver) = self.drivers.lock().get(&id) {
            let _ = driver.commands.send(command);
        }
    }

    fn trim(self: Arc<Self>, job: TrimJob) {
        self.tasks.spawn(trim::run(Arc::clone(&self), job));
    }
}

#[cfg(test)]
mod tests;
