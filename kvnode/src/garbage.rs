//! Shell. Finds the pages of collections that were deleted, overwritten or have expired.
//!
//! Those operations touch only a collection's head, and SET does not even read it. This task
//! therefore cycles through all collections that have pages, and checks whether their keys still
//! refer to them. It reads committed records, so it only nominates: the data thread checks again.

use std::time::Duration;

use planted::Bug;
use ring::{PageRange, RangeSet};
use shell::drain::DrainToken;
use store::{Store, StoreError};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

use crate::executor::{Collected, ControlRequest, ControlSender, is_garbage};

/// Number of collections checked in one step.
const STEP_COLLECTIONS: usize = 128;
/// Ratio of the pause after a step that found no garbage to its duration.
const PAUSE_FACTOR: u32 = 100;
/// Limits that pause, so that one step on a stalled disk does not suspend the collection for long.
const MAX_STEP_PAUSE: Duration = Duration::from_secs(10);
/// Pause between two passes over all collections.
const PASS_PAUSE: Duration = Duration::from_secs(1);
/// Pause after a full batch of deletions, so that clients are served in between.
const BATCH_PAUSE: Duration = Duration::from_millis(2);

/// The inputs and outputs of the garbage collector.
pub(crate) struct Collector {
    pub(crate) store: Store,
    pub(crate) owned: watch::Receiver<RangeSet>,
    pub(crate) requests: ControlSender,
    pub(crate) drain: DrainToken,
}

/// The result of checking a few collections.
struct Step {
    garbage: Vec<PageRange>,
    /// The last collection checked, unless the pass is complete.
    last: Option<PageRange>,
}

impl Collector {
    /// Runs until the drain signal. While nothing changes, it reads nothing.
    pub(crate) async fn run(mut self) -> Option<()> {
        let mut clean_at = None;
        loop {
            self.pause(PASS_PAUSE).await?;
            let n_writes = self.store.write_counts().total();
            let has_changed = clean_at != Some(n_writes) || self.owned.has_changed().ok()?;
            if has_changed && !planted::is(Bug::KeepGarbagePages) {
                clean_at = self.pass().await?.then_some(n_writes);
            }
        }
    }

    /// Checks every collection once. Returns whether there was no garbage, or `None` at shutdown.
    async fn pass(&mut self) -> Option<bool> {
        let (owned, mut after, mut is_clean) = (self.owned.borrow_and_update().clone(), None, true);
        loop {
            let (store, owned, started) = (self.store.clone(), owned.clone(), Instant::now());
            let step = shell::blocking::run(move || check(&store, &owned, after)).await.ok()?;
            let Ok(Step { garbage, last }) = step.map_err(log_or_exit) else { return Some(false) };
            // The more garbage there is, the less time may pass before the next step.
            let pause = started.elapsed() * PAUSE_FACTOR / (1 + garbage.len() as u32).pow(2);
            for range in garbage {
                is_clean = false;
                self.collect(range).await?;
            }
            self.pause(pause.min(MAX_STEP_PAUSE)).await?;
            after = last;
            if after.is_none() {
                return Some(is_clean);
            }
        }
    }

    async fn collect(&self, range: PageRange) -> Option<()> {
        let mut after = None;
        loop {
            let (done, reply) = oneshot::channel();
            let _ = self.requests.send(ControlRequest::Collect { range, after, done });
            after = match reply.await.ok()?.map_err(log_or_exit) {
                Ok(Collected::Until(page)) => Some(page),
                Ok(Collected::All | Collected::Nothing) | Err(()) => return Some(()),
            };
            self.pause(BATCH_PAUSE).await?;
        }
    }

    /// Returns `None` if shutdown starts first.
    async fn pause(&self, duration: Duration) -> Option<()> {
        timeout(duration, self.drain.signaled()).await.err().map(drop)
    }
}

fn check(store: &Store, owned: &RangeSet, after: Option<PageRange>) -> Result<Step, StoreError> {
    let mut ranges: Vec<_> =
        store.page_ranges(after).take(STEP_COLLECTIONS).collect::<Result<_, _>>()?;
    let last = ranges.get(STEP_COLLECTIONS - 1).copied();
    ranges.retain(|range| {
        (owned.contains(range.points().start()) || planted::is(Bug::CollectUnservedPages))
            && is_garbage(*range, |key| store.get(key)).map_err(log_or_exit) == Ok(true)
    });
    Ok(Step { garbage: ranges, last })
}

/// Exits on a fatal error. Logs any other at debug level, since the store has already reported it.
fn log_or_exit(error: StoreError) {
    let error = error.or_fatal();
    tracing::debug!(%error, "cannot collect the pages of deleted collections");
}
