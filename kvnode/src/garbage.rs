//! Shell. Frees the pages of collections that were deleted, overwritten or trimmed, or have
//! expired.
//!
//! Those operations store a garbage list, and one task works through these lists. Another slowly
//! checks every collection that has pages, because a command such as SET may not know that it has
//! replaced one. Both read committed records, so the data thread checks again before it deletes.

use std::time::Duration;

use commands::CommandError;
use commands::collection::PageExtent;
use planted::Bug;
use ring::{PageRange, Point, RangeSet};
use shell::drain::DrainToken;
use store::{NOMINATION, Store, StoreError, Task};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

use crate::executor::{Collected, ControlRequest, ControlSender, live_head, preview_collection};

/// Number of garbage lists or collections checked in one step.
const STEP_ENTRIES: usize = 128;
/// Limits the pause after a step, so that one on a stalled disk does not suspend the collection
/// for long.
const MAX_STEP_PAUSE: Duration = Duration::from_secs(10);
/// Pause between two passes.
const PASS_PAUSE: Duration = Duration::from_secs(1);
/// The pass over all collections waits for one write for this many of them, beyond the first
/// [`FEW_COLLECTIONS`]. It waits no longer than [`MAX_PASS_DELAY`] or the store's interval for
/// leftovers, and not on a full disk.
const COLLECTIONS_PER_WRITE: u64 = 4;
const FEW_COLLECTIONS: u64 = 4_096;
const MAX_PASS_DELAY: Duration = Duration::from_secs(24 * 3_600);
/// Pause after a full batch of deletions, so that clients are served in between.
const BATCH_PAUSE: Duration = Duration::from_millis(2);

/// What a collector passes over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    GarbageLists,
    AllCollections,
}

impl Source {
    fn task(self, is_disk_full: bool) -> Task {
        if self == Self::GarbageLists || is_disk_full { Task::PageGarbage } else { Task::PageCheck }
    }
}

/// The inputs and outputs of a garbage collector.
pub(crate) struct Collector {
    pub(crate) source: Source,
    pub(crate) store: Store,
    pub(crate) owned: watch::Receiver<RangeSet>,
    pub(crate) requests: ControlSender,
    pub(crate) drain: DrainToken,
}

/// A collection's pages, and the number of one of its garbage lists.
type List = (PageRange, u64);

/// The result of checking a few entries of a [`Source`].
struct Step {
    garbage: Vec<List>,
    live: Vec<(Point, PageExtent)>,
    /// The last entry checked, unless the pass is complete.
    last: Option<List>,
}

/// A pass that has found no garbage.
#[derive(Clone, Copy)]
struct CleanPass {
    /// The store's total writes at its start.
    n_writes: u64,
    n_entries: u64,
    at: Instant,
}

impl CleanPass {
    fn is_outdated(self, n_writes: u64, is_disk_full: bool, max_delay: Duration) -> bool {
        let n_new_writes = n_writes - self.n_writes;
        let is_paid_for = self.n_entries <= FEW_COLLECTIONS + n_new_writes * COLLECTIONS_PER_WRITE;
        n_new_writes > 0 && (is_paid_for || is_disk_full || self.at.elapsed() >= max_delay)
    }
}

impl Collector {
    /// Runs until the drain signal. While nothing changes, it reads nothing.
    pub(crate) async fn run(mut self) -> Option<()> {
        let mut clean: Option<CleanPass> = None;
        let max_delay = MAX_PASS_DELAY.min(self.store.leftover_interval());
        loop {
            self.pause(PASS_PAUSE).await?;
            let n_writes = self.store.write_counts().total();
            let is_due = self.owned.has_changed().ok()?
                || clean.is_none_or(|it| {
                    it.is_outdated(n_writes, self.store.is_disk_full(), max_delay)
                });
            if is_due && !planted::is(Bug::KeepGarbagePages) {
                let n_entries = self.pass().await?;
                clean = n_entries.map(|n_entries| CleanPass {
                    n_writes,
                    n_entries,
                    at: Instant::now(),
                });
            }
        }
    }

    /// Checks every entry once. If there was no garbage, returns about how many there are. Returns
    /// `None` at shutdown.
    async fn pass(&mut self) -> Option<Option<u64>> {
        let mut n_entries = 0;
        let (owned, mut after, mut is_clean) = (self.owned.borrow_and_update().clone(), None, true);
        let source = self.source;
        loop {
            let (store, owned, started) = (self.store.clone(), owned.clone(), Instant::now());
            let step =
                shell::blocking::run(move || check(source, store, &owned, after)).await.ok()?;
            let Ok(Step { garbage, live, last }) = step.map_err(log_or_exit) else {
                return Some(None);
            };
            // The more garbage a step has found, the less it counts.
            let work = started.elapsed() / (1 + garbage.len() as u32).pow(2);
            let pause =
                self.store.pacer().pause_after(source.task(self.store.is_disk_full()), work);
            if !live.is_empty() {
                let _ = self.requests.send(ControlRequest::PagedKeys(live));
            }
            for list in garbage {
                is_clean = false;
                self.collect(list).await?;
            }
            self.pause(pause.min(MAX_STEP_PAUSE)).await?;
            after = last;
            if after.is_none() {
                return Some(is_clean.then_some(n_entries));
            }
            n_entries += STEP_ENTRIES as u64;
        }
    }

    async fn collect(&self, (range, list): List) -> Option<()> {
        let mut from = None;
        loop {
            let store = self.store.clone();
            let preview = move || {
                preview_collection(store, range, list, from.as_ref());
                from
            };
            from = shell::blocking::run(preview).await.ok()?;
            let (done, reply) = oneshot::channel();
            let _ = self.requests.send(ControlRequest::Collect { range, list, from, done });
            from = match reply.await.ok()?.map_err(log_or_exit) {
                Ok(Collected::Part(bookmark)) => bookmark,
                Ok(Collected::All | Collected::Nothing) | Err(()) => return Some(()),
            };
            self.pause(if self.store.is_disk_full() { Duration::ZERO } else { BATCH_PAUSE })
                .await?;
        }
    }

    /// Returns `None` if shutdown starts first.
    async fn pause(&self, duration: Duration) -> Option<()> {
        timeout(duration, self.drain.signaled()).await.err().map(drop)
    }
}

fn check(
    source: Source,
    mut store: Store,
    owned: &RangeSet,
    after: Option<List>,
) -> Result<Step, StoreError> {
    let mut garbage: Vec<List> = match source {
        Source::GarbageLists => {
            store.garbage_lists(after).take(STEP_ENTRIES).collect::<Result<_, _>>()?
        }
        Source::AllCollections => {
            let ranges = store.page_ranges(after.map(|(range, _)| range)).take(STEP_ENTRIES);
            ranges.map(|range| Ok((range?, NOMINATION))).collect::<Result<_, StoreError>>()?
        }
    };
    let last = garbage.get(STEP_ENTRIES - 1).copied();
    garbage.retain(|(range, _)| {
        owned.contains(range.points().start()) || planted::is(Bug::CollectUnservedPages)
    });
    let mut live = Vec::new();
    if source == Source::AllCollections {
        garbage.retain(|(range, _)| {
            let head = live_head(&mut store, *range).map_err(log_or_exit);
            live.extend(head.ok().flatten());
            head == Ok(None)
        });
    }
    Ok(Step { garbage, live, last })
}

/// Exits on a fatal error. Logs any other at debug level, since the store has already reported it.
fn log_or_exit(error: impl Into<CommandError>) {
    let error = match error.into() {
        CommandError::Store(error) => error.or_fatal().into(),
        other => other,
    };
    tracing::debug!(%error, "cannot collect the pages of deleted collections");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_writes_between_two_passes_grow_with_the_number_of_collections() {
        let pass = |n_entries| CleanPass { n_writes: 0, n_entries, at: Instant::now() };
        let is_outdated = |n_entries, n_writes, is_disk_full| {
            pass(n_entries).is_outdated(n_writes, is_disk_full, MAX_PASS_DELAY)
        };
        assert!(is_outdated(FEW_COLLECTIONS, 1, false) && !is_outdated(0, 0, true));
        assert!(is_outdated(100_000, 25_000, false) && !is_outdated(1_000_000, 25_000, false));
        assert!(is_outdated(1_000_000, 1, true));
        assert!(pass(1_000_000).is_outdated(1, false, Duration::ZERO));
    }

    #[test]
    fn only_the_pass_over_all_collections_is_slow_and_not_on_a_full_disk() {
        assert_eq!(Source::AllCollections.task(false), Task::PageCheck);
        assert_eq!(Source::AllCollections.task(true), Task::PageGarbage);
        assert_eq!(Source::GarbageLists.task(false), Task::PageGarbage);
    }
}
