//! Shell. A shard's part in the snapshot of a cluster: it goes through the barrier, keeps the
//! snapshot open, and serves its pages (docs/internals/protocol.md). This runs on the control
//! thread.

mod archive;
mod catalog;
mod metrics;
mod reads;
mod routes;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use barrier::{PendingCommit, Unconfirmed};
use bytes::Bytes;
use dump::{PageError, apply_intents, read_page};
use engine::LogMarker;
use handoff::Shard;
use parking_lot::Mutex;
use ring::{RangeSet, RingRange};
use shard_api::{
    Committed, Confirmation, HoldRequest, MAX_RELEASE_WAIT, MarkerRequest, PageQuery, Problem,
    SnapshotId, SnapshotPage,
};
use shell::clock::{Clock as _, SystemClock, since_boot};
use shell::memory::{MemoryBudget, Reservation};
use store::{Durability, PendingSnapshot, Store, StoreError};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::executor::{BarrierRequest, BegunHold, ControlRequest, ControlSender, MAX_VOTE_WAIT};
use crate::transfer::PauseDeadline;
use catalog::Catalog;
pub(crate) use metrics::SnapshotMetrics;
use reads::Reads;
pub(crate) use routes::routes;

/// Maximum wait for a quorum to confirm this replica's leadership. On slow disks, that takes
/// several fsyncs. With [`MAX_RELEASE_WAIT`], it is below the routers' timeout for a release.
const MAX_LEASE_WAIT: Duration = Duration::from_secs(4);
/// Reserved for reading a page, which may end with a large value, until its size is known.
const PAGE_RESERVATION_BYTES: usize = 18 << 20;
/// Maximum wait for that reservation.
const MAX_MEMORY_WAIT: Duration = Duration::from_secs(5);
/// Interval between checks of whether the votes and the committed renames have finished.
const VOTE_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Interval between checks of whether an open snapshot has ended.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(250);

/// Takes and serves a shard's snapshots. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Snapshots {
    store: Store,
    /// Not part of `shared`, because the data thread cannot exit while a sender exists.
    control: ControlSender,
    shared: Arc<Shared>,
}

/// The state that background tasks need.
struct Shared {
    shard: Shard,
    catalog: Mutex<Catalog<Arc<OpenSnapshot>>>,
    /// The latest hold, until its release.
    held: Mutex<Option<Held>>,
    reads: Reads,
    memory: MemoryBudget,
    metrics: SnapshotMetrics,
}

struct Held {
    id: SnapshotId,
    begun: BegunHold,
    /// Reports that the snapshot is in the catalog, and cancels it if it is dropped before then.
    /// It is `None` for a marker.
    opened: Option<oneshot::Receiver<Result<(), Problem>>>,
}

struct OpenSnapshot {
    data: store::Snapshot,
    /// The time of the snapshot, in Unix milliseconds. Keys that had expired by then are left out.
    now_ms: u64,
}

impl Snapshots {
    pub(crate) fn new(
        shard: Shard,
        store: Store,
        control: ControlSender,
        pauses: PauseDeadline,
        memory: MemoryBudget,
        metrics: SnapshotMetrics,
    ) -> Self {
        let (catalog, reads) =
            (Mutex::new(Catalog::new()), Reads::new(store.pacer().clone(), pauses));
        let shared = Shared { shard, catalog, held: Mutex::default(), reads, memory, metrics };
        Self { store, control, shared: Arc::new(shared) }
    }

    /// Checks that a hold would succeed, so that a barrier that cannot complete holds no command.
    async fn prepare(&self, id: SnapshotId, request: HoldRequest) -> Result<(), Problem> {
        self.check_request(id, request)?;
        // Units stay paused only for as long as every shard's preparation may take.
        let leads = async {
            let checked = timeout(MAX_VOTE_WAIT, self.check_leader()).await;
            checked.unwrap_or_else(|_| Err(unconfirmed(Unconfirmed::NotLeader)))
        };
        tokio::try_join!(leads, self.drain()).map(drop)
    }

    /// Pauses units and renames, and waits for those that a hold must not interrupt.
    async fn drain(&self) -> Result<(), Problem> {
        let deadline = Instant::now() + MAX_VOTE_WAIT;
        while let Err(unfinished) = self.ask(BarrierRequest::Prepare).await?? {
            if Instant::now() >= deadline {
                return Err(busy(unfinished));
            }
            sleep(VOTE_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Holds commands until the release or the deadline, and requests a snapshot or logs a marker.
    /// The response does not wait for the disk, or a slow one would make every hold lapse.
    async fn hold(&self, id: SnapshotId, request: HoldRequest) -> Result<Committed, Problem> {
        let max_pause = self.check_request(id, request)?;
        let marker = match request.marker {
            Some(marker) => Some(self.new_marker(id, marker).await?),
            None => None,
        };
        let mut begun =
            self.ask(|reply| BarrierRequest::Hold(id, max_pause, marker, reply)).await??;
        self.shared.metrics.holds.inc();
        let opened = begun.snapshot.take().map(|pending| {
            let (sender, opened) = oneshot::channel();
            shell::task::spawn(Arc::clone(&self.shared).open(id, pending, begun.now_ms, sender));
            opened
        });
        let ids = begun.decisions.iter().copied().collect();
        *self.shared.held.lock() = Some(Held { id, begun, opened });
        Ok(Committed { ids })
    }

    async fn new_marker(
        &self,
        id: SnapshotId,
        request: MarkerRequest,
    ) -> Result<LogMarker, Problem> {
        let MarkerRequest { archived_index, mut restorable_ms } = request;
        let written_ms = SystemClock::new().unix_ms();
        // An archiver that has just started does not know its newest point yet.
        if restorable_ms == 0 {
            let store = self.store.clone();
            let previous = blocking(move || store.marker()).await?.map_err(problem_of)?;
            let previous = previous.filter(|marker| marker.is_live(written_ms));
            restorable_ms = previous.map_or(0, |marker| marker.restorable_ms);
        }
        Ok(LogMarker { id: id.0, archived_index, written_ms, restorable_ms })
    }

    /// Returns the maximum pause if the request is meant for this shard and there is room for it.
    fn check_request(&self, id: SnapshotId, request: HoldRequest) -> Result<Duration, Problem> {
        let max_pause = request.snapshot.max_pause()?;
        if request.incarnation != self.shared.shard.incarnation {
            return Err(self.wrong_shard());
        }
        if request.marker.is_some() {
            self.check_space_for_marker()?;
        } else {
            self.shared.catalog.lock().check_room(id, since_boot()).map_err(busy)?;
        }
        Ok(max_pause)
    }

    fn check_space_for_marker(&self) -> Result<(), Problem> {
        let is_exhausted = self.store.is_disk_exhausted();
        if is_exhausted { Err(busy("its disk is full; delete keys or add space")) } else { Ok(()) }
    }

    /// Resumes commands, and confirms the marker or the snapshot. An unconfirmed one is discarded.
    async fn release(&self, id: SnapshotId, committed: Committed) -> Result<Confirmation, Problem> {
        let released = self.ask(|reply| BarrierRequest::Release(id, reply)).await?;
        // Another hold may begin while this one waits for its confirmation.
        let held = self.shared.held.lock().take_if(|held| released.is_ok() && held.id == id);
        let confirmed = match released {
            Ok(released) => released.confirm(self.is_leader().await),
            // This may be a repeated request, which must not discard a confirmed snapshot.
            Err(error @ Unconfirmed::Unknown) => return Err(unconfirmed(error)),
            Err(error) => Err(error),
        };
        let discard = |_: &Problem| self.shared.discard(id);
        let (claims, pause) = confirmed.map_err(unconfirmed).inspect_err(discard)?;
        let ranges = claims.ranges.ranges();
        let pause_us = u64::try_from(pause.as_micros()).unwrap_or(u64::MAX);
        let Held { begun, opened, .. } =
            held.ok_or_else(|| unconfirmed(Unconfirmed::Unknown)).inspect_err(discard)?;
        if let Some(opened) = opened {
            wait_for_commit(opened).await.flatten().inspect_err(discard)?;
            self.complete(id, begun, ranges.clone(), committed).await.inspect_err(discard)?;
            tracing::info!(%id, pause_us, "took a snapshot");
        } else {
            self.await_marker(begun.pending).await?;
        }
        self.shared.metrics.pause_seconds.observe(pause.as_secs_f64());
        let table_bytes = self.store.table_statistics().uncompressed_bytes;
        Ok(Confirmation { ranges, pause_us, table_bytes })
    }

    async fn await_marker(&self, pending: PendingCommit) -> Result<(), Problem> {
        if self.store.durability() != Durability::Always {
            self.store.request_sync();
        }
        let mut durable = self.store.durable_watch();
        wait_for_commit(durable.wait_for(|batch| *batch >= pending.last_batch())).await.map(drop)
    }

    /// Adds the committed intents to a snapshot, and opens it for readers.
    async fn complete(
        &self,
        id: SnapshotId,
        begun: BegunHold,
        ranges: RangeSet,
        Committed { ids: committed }: Committed,
    ) -> Result<(), Problem> {
        let BegunHold { decisions, mut intents, .. } = begun;
        if !decisions.iter().all(|id| committed.contains(id)) {
            return Err(unconfirmed(Unconfirmed::Committing));
        }
        if !self.shared.edit(|catalog| catalog.confirm(id, ranges)) {
            return Err(unconfirmed(Unconfirmed::Unknown));
        }
        intents.retain(|intent| committed.contains(&intent.id));
        if intents.is_empty() {
            return Ok(());
        }
        // No reader knows the ID before the router has this response.
        let (snapshot, _) = self.shared.renew(id)?;
        blocking(move || apply_intents(&snapshot.data, intents)).await?.map_err(problem_of)
    }

    /// Ends the hold and the snapshot with this ID, if they exist.
    async fn end(&self, id: SnapshotId) {
        let _ = self.ask(|reply| BarrierRequest::Release(id, reply)).await;
        self.shared.discard(id);
    }

    /// Restarts the snapshot's idle timeout, and returns its ranges.
    fn keep_alive(&self, id: SnapshotId) -> Result<RangeSet, Problem> {
        self.shared.renew(id).map(|(_, ranges)| ranges)
    }

    async fn page(
        &self,
        id: SnapshotId,
        shard: &str,
        query: PageQuery,
    ) -> Result<SnapshotPage, Problem> {
        self.check_name(shard)?;
        let permit = self.shared.reads.admit().await;
        let permit = permit.ok_or_else(|| busy("too many pages are being read"))?;
        let mut memory = self.reserve_page().await?;
        // A waiting request has no reference, so it cannot drop the last one on this thread.
        let (snapshot, ranges) = self.shared.renew(id)?;
        let shared = Arc::clone(&self.shared);
        let read = blocking(move || {
            let _permit = permit;
            let ranges: Vec<RingRange> = ranges.into();
            shared.reads.measure(|| read_page(&snapshot.data, &ranges, query, snapshot.now_ms))
        });
        let page = read.await?.map_err(|error| match error {
            PageError::Store(error) => problem_of(error),
            PageError::ReaderTooOld => Problem::reader_too_old(),
        })?;
        self.shared.metrics.read_bytes.inc_by(page.fragment.len() as u64);
        memory.resize(page.fragment.len());
        Ok(SnapshotPage { fragment: Bytes::from_owner(memory.attach(page.fragment)), ..page })
    }

    /// All shards use the same IDs, and the router's address for `shard` may be outdated.
    fn check_name(&self, shard: &str) -> Result<(), Problem> {
        if shard == self.shared.shard.name { Ok(()) } else { Err(self.wrong_shard()) }
    }

    async fn reserve_page(&self) -> Result<Reservation, Problem> {
        let memory = timeout(MAX_MEMORY_WAIT, self.shared.memory.reserve(PAGE_RESERVATION_BYTES));
        memory.await.map_err(|_| busy("the shard's memory is in use"))
    }

    async fn check_leader(&self) -> Result<(), Problem> {
        if self.is_leader().await { Ok(()) } else { Err(unconfirmed(Unconfirmed::NotLeader)) }
    }

    /// Whether this replica was the leader at some time during the call.
    async fn is_leader(&self) -> bool {
        let Some(lease) = self.store.lease() else { return true };
        let Err(asked_at) = lease.check(&Cell::default()) else { return true };
        timeout(MAX_LEASE_WAIT, lease.wait(asked_at)).await.is_ok()
    }

    /// Sends a request to the data thread, and waits for its response.
    async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> BarrierRequest,
    ) -> Result<T, Problem> {
        let (reply, response) = oneshot::channel();
        let _ = self.control.send(ControlRequest::Barrier(request(reply)));
        response.await.map_err(|_| stopping())
    }

    fn wrong_shard(&self) -> Problem {
        let detail = format!("its address now belongs to {}", self.shared.shard.name);
        Problem::new(503, "other incarnation", detail)
    }
}

impl Shared {
    fn edit<T>(&self, edit: impl FnOnce(&mut Catalog<Arc<OpenSnapshot>>) -> T) -> T {
        let mut catalog = self.catalog.lock();
        let result = edit(&mut catalog);
        self.metrics.open.set(i64::try_from(catalog.len()).unwrap_or(i64::MAX));
        result
    }

    /// Removes a snapshot, or cancels it if it has yet to be taken.
    fn discard(&self, id: SnapshotId) {
        self.held.lock().take_if(|held| held.id == id);
        self.edit(|catalog| catalog.remove(id));
    }

    /// Adds a snapshot to the catalog as soon as it is taken, so that it expires without a release.
    async fn open(
        self: Arc<Self>,
        id: SnapshotId,
        pending: PendingSnapshot,
        now_ms: u64,
        mut opened: oneshot::Sender<Result<(), Problem>>,
    ) {
        let taken = tokio::select! {
            biased;
            () = opened.closed() => return,
            taken = pending => taken.map_err(|_| stopping()),
        };
        let inserted = taken.and_then(|data| {
            let snapshot = Arc::new(OpenSnapshot { data: data.map_err(problem_of)?, now_ms });
            let entry = Arc::clone(&snapshot);
            self.edit(|catalog| catalog.insert(id, entry, since_boot())).map_err(busy)?;
            shell::task::spawn(Arc::clone(&self).close_when_ended(id, snapshot));
            Ok(())
        });
        let _ = opened.send(inserted);
    }

    fn renew(&self, id: SnapshotId) -> Result<(Arc<OpenSnapshot>, RangeSet), Problem> {
        let mut catalog = self.catalog.lock();
        let (snapshot, ranges) = catalog.renew(id, since_boot()).ok_or_else(|| {
            Problem::snapshot_gone(
                "the snapshot has expired, or was lost to a restart, a failover or a lack of disk \
                 space",
            )
        })?;
        snapshot.data.check().map_err(problem_of)?;
        Ok((Arc::clone(snapshot), ranges.clone()))
    }

    /// Waits until a snapshot is deleted, evicted, expired or revoked. This task keeps a reference
    /// so that the last one is dropped on a blocking thread: that may delete many SST files.
    async fn close_when_ended(self: Arc<Self>, id: SnapshotId, snapshot: Arc<OpenSnapshot>) {
        while snapshot.data.check().is_ok() && self.catalog.lock().is_live(id, since_boot()) {
            sleep(EXPIRY_INTERVAL).await;
        }
        self.edit(|catalog| catalog.remove(id));
        tracing::debug!(%id, "closing a snapshot");
        let _ = shell::blocking::run(move || drop(snapshot)).await;
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    shell::blocking::run(work).await.map_err(|error| Problem::new(500, "failed", error.to_string()))
}

/// Waits for the writes before a hold. `committed` fails if the store has closed.
async fn wait_for_commit<T, E>(
    committed: impl Future<Output = Result<T, E>>,
) -> Result<T, Problem> {
    let too_slow = |_| {
        let seconds = MAX_RELEASE_WAIT.as_secs();
        busy(format_args!("its writes were not committed within {seconds} s; check its disk"))
    };
    timeout(MAX_RELEASE_WAIT, committed).await.map_err(too_slow)?.map_err(|_| stopping())
}

fn stopping() -> Problem {
    Problem::new(503, "stopping", "the shard is shutting down")
}

fn unconfirmed(error: Unconfirmed) -> Problem {
    let remedy = match error {
        Unconfirmed::Lapsed => "; if this keeps happening, raise --max-pause-ms",
        _ => "",
    };
    Problem::new(503, "barrier failed", format!("{error}{remedy}"))
}

fn busy(reason: impl Display) -> Problem {
    Problem::new(503, "busy", reason.to_string())
}

fn problem_of(error: StoreError) -> Problem {
    match error.or_fatal() {
        error @ StoreError::SnapshotRevoked(_) => Problem::snapshot_gone(error),
        error @ StoreError::TooManySnapshots => busy(error),
        error => Problem::new(500, "unreadable data", error.to_string()),
    }
}
