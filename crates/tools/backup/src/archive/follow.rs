//! Shell. The archiver. One task takes [`cuts`], another has the [`writer`] store the logs up to
//! each cut and publish its point, others copy bases, and the last does the [`maintenance`].
//! Cuts that wait for the storage are recorded in the [`backlog`].

mod backlog;
mod chain;
mod cuts;
mod maintenance;
mod writer;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bulk::Cluster;
use futures_util::future::select_all;
use invariant::invariant;
use ring::DatabaseSet;
use shard_api::{CutRequest, SnapshotId, SnapshotRequest};
use shell::rng::{OsRng, Rng as _};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep};

use self::chain::Cut;
use self::writer::Writer;
use super::moment::format_time;
use super::names::PointName;
use super::timeline::MAX_DISTANCE_MS;
use crate::crypto::Key;
use crate::error::{Defect, Error, StorageProblem};
use crate::layout::BackupId;
use crate::policy::Retention;
use crate::storage::Storage;

/// The default of [`FollowOptions::interval`].
pub const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
/// How many cuts can wait for the storage. At the default interval, they span over five hours.
const MAX_WAITING_CUTS: usize = 4_096;
const MAX_CONCURRENT_BASES: usize = 2;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// How long the last point may take. Kubernetes kills a pod 30 seconds after SIGTERM.
const MAX_STOP_TIME: Duration = Duration::from_secs(20);

/// The settings of an archiver.
#[derive(Clone, Debug)]
pub struct FollowOptions {
    /// Encrypts the archive.
    pub key: Option<Key>,
    /// Applies to the points of the cluster's lineage, once an hour.
    pub retention: Retention,
    /// How long clients may be paused for each cut.
    pub max_pause: Duration,
    /// The time from one cut to the next. Shards allow one a second.
    pub interval: Duration,
    /// The Kubernetes namespace in which the cluster must be.
    pub namespace: Option<String>,
}

/// What an archiver reports.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// It is about to request a cut.
    Cutting,
    /// All shards have marked their logs.
    Cut {
        /// The ID that the point will have, if the cut becomes one.
        id: BackupId,
        /// How long clients were paused.
        pause: Duration,
    },
    /// It has stored a page of a base.
    Base {
        /// The name of the shard.
        shard: String,
        /// How much of the base is done, from 0 to 1.
        share: f64,
    },
    /// A point can now be restored.
    Point {
        /// Its ID, which includes its time.
        id: BackupId,
        /// The stored size of its new segments.
        n_bytes: u64,
        /// The databases that have been flushed since the previous point.
        flushed: DatabaseSet,
        /// The previous point, if the time since then cannot be restored.
        gap_after: Option<BackupId>,
    },
    /// Retention has deleted this many points.
    Pruned(u64),
    /// Something needs attention. The archiver carries on.
    Warning(String),
}

/// Archives the cluster until `stop_request` returns, and then stores a last point, unless it
/// returns again. Dropping the future is safe at any time. After failures, this calls `reconnect`
/// for a client with current credentials.
///
/// # Errors
/// At the start, the cluster, the storage or the key is misconfigured. At the end, the last point
/// was not stored in time. Other outages are waited out.
pub async fn follow(
    cluster: Cluster,
    reconnect: &dyn Fn() -> Option<Cluster>,
    storage: &Storage,
    options: &FollowOptions,
    report: &dyn Fn(Event),
    mut stop_request: impl AsyncFnMut(),
) -> Result<(), Error> {
    tokio::select! {
        biased;
        prepared = storage.prepare() => prepared?,
        () = stop_request() => return Err(unarchived(0)),
    }
    let max_pause_ms = u64::try_from(options.max_pause.as_millis()).unwrap_or(u64::MAX);
    let request = CutRequest { barrier: SnapshotRequest { max_pause_ms }, ..CutRequest::default() };
    let archiver = Archiver {
        cluster: RefCell::new(cluster),
        storage,
        options,
        report,
        run: OsRng.next_u64(),
        n_cuts: Cell::new(0),
        closed_cut: Cell::new(0),
        request: RefCell::new(request),
        newest_cut: RefCell::default(),
        writer: RefCell::default(),
        cut_closed: Notify::new(),
        cut_wanted: Notify::new(),
        restorable_cut: Cell::new(0),
    };
    let (sender, receiver) = mpsc::channel(MAX_WAITING_CUTS);
    let bases = (0..MAX_CONCURRENT_BASES).map(|_| Box::pin(archiver.copy_bases()));
    let ended = tokio::select! {
        biased;
        stopped = Box::pin(archiver.stop(stop_request)) => return stopped,
        ended = Box::pin(cuts::take_all(&archiver, reconnect, sender)) => ended,
        ended = Box::pin(archiver.publish_all(receiver)) => ended,
        (ended, ..) = select_all(bases) => ended,
        never = Box::pin(maintenance::run(&archiver)) => match never {},
    };
    ended.map(|never| match never {})
}

/// The error for a stop without a last point. `restorable_ms` is 0 if it is unknown.
fn unarchived(restorable_ms: u64) -> Error {
    Error::Unarchived(match restorable_ms {
        0 => "the newest point in `ringkv backup list`".to_owned(),
        unix_ms => format_time(unix_ms),
    })
}

struct Archiver<'a> {
    cluster: RefCell<Cluster>,
    storage: &'a Storage,
    options: &'a FollowOptions,
    report: &'a dyn Fn(Event),
    /// A random number that keeps the names of two archivers apart.
    run: u64,
    /// The number of cuts that have been requested.
    n_cuts: Cell<u64>,
    /// The number of the newest cut that no longer waits for the storage.
    closed_cut: Cell<u64>,
    /// What the next cut tells the shards. It reflects only stored points.
    request: RefCell<CutRequest>,
    newest_cut: RefCell<Option<Cut>>,
    writer: RefCell<Option<Rc<Writer<'a>>>>,
    cut_closed: Notify,
    /// Brings the next cut forward.
    cut_wanted: Notify,
    /// The number of the newest cut whose state can be restored.
    restorable_cut: Cell<u64>,
}

/// Consecutive failures of one task.
#[derive(Default)]
struct Failures {
    report_at: Option<Instant>,
}

impl<'a> Archiver<'a> {
    fn cluster(&self) -> Cluster {
        self.cluster.borrow().clone()
    }

    fn writer(&self) -> Option<Rc<Writer<'a>>> {
        self.writer.borrow().clone()
    }

    fn warn(&self, text: String) {
        (self.report)(Event::Warning(text));
    }

    /// Waits until a failed step may be repeated. Fails if that is not going to help.
    async fn back_off(&self, failures: &mut Failures, error: Error) -> Result<(), Error> {
        let is_denied = matches!(error, Error::Storage { problem: StorageProblem::Denied(_), .. });
        let is_final = matches!(error, Error::TooLarge(_) | Error::Unusable { .. });
        if is_final || is_denied && self.request.borrow().archived.is_empty() {
            return Err(error);
        }
        let now = Instant::now();
        if *failures.report_at.get_or_insert(now + shell::retrying::QUIET_TIME) <= now {
            failures.report_at = Some(now + WARNING_INTERVAL);
            self.warn(format!("archiving is delayed: {error}"));
        }
        // Two archivers that collide at the barrier must not do so again.
        sleep(RETRY_INTERVAL + RETRY_INTERVAL * u32::from(OsRng.next_u64() as u8) / 256).await;
        Ok(())
    }

    async fn retry<T>(&self, step: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
        let mut failures = Failures::default();
        loop {
            match step().await {
                Ok(value) => return Ok(value),
                Err(error) => self.back_off(&mut failures, error).await?,
            }
        }
    }

    /// Waits for a request to stop, and then until a cut after that request can be restored.
    async fn stop(&self, mut request: impl AsyncFnMut()) -> Result<(), Error> {
        request().await;
        let n_cuts = self.n_cuts.get();
        self.cut_wanted.notify_one();
        let stored = async {
            while self.restorable_cut.get() <= n_cuts {
                self.cut_closed.notified().await;
            }
        };
        tokio::select! {
            biased;
            () = stored => return Ok(()),
            () = request() => {}
            () = sleep(MAX_STOP_TIME) => {}
        }
        Err(unarchived(self.request.borrow().restorable_ms))
    }

    async fn publish_all(&self, mut cuts: mpsc::Receiver<Cut>) -> Result<!, Error> {
        while let Some(cut) = cuts.recv().await {
            invariant!(self.closed_cut.get() < cut.number, "each cut is closed once, and in order");
            let writer = self.retry(async || self.writer_for(&cut).await).await?;
            let former = self.writer.replace(Some(Rc::clone(&writer)));
            let mut earlier = Vec::new();
            if former.is_none_or(|former| former.path != writer.path)
                && let Some(stored) = writer.stored.get()
            {
                earlier = Box::pin(self.recover_cuts(stored, &cut)).await;
            }
            for cut in earlier.iter().chain([&cut]) {
                // The clocks of two routers can differ, but the times of points must rise.
                if cut.id.unix_ms() > writer.chain.borrow().cut_ms {
                    self.publish(&writer, cut).await?;
                    self.cut_closed.notify_waiters();
                }
            }
            self.closed_cut.set(cut.number);
        }
        Err(Error::Internal("the archiver has stopped taking cuts".to_owned()))
    }

    /// The cuts between the `stored` point and the `first` of this archiver that still wait.
    async fn recover_cuts(&self, stored: PointName, first: &Cut) -> Vec<Cut> {
        let cluster = self.cluster();
        let run = self.run as u32;
        let found = backlog::recover(&cluster, stored.unix_ms(), first, run, MAX_WAITING_CUTS);
        found.await.unwrap_or_else(|error| {
            self.warn(format!(
                "cannot look for restore points that were not stored after {}: {error}",
                format_time(stored.unix_ms())
            ));
            Vec::new()
        })
    }

    /// Continues the current chain of points, or else the stored one, or else starts a new one.
    async fn writer_for(&self, cut: &Cut) -> Result<Rc<Writer<'a>>, Error> {
        let key = self.options.key.as_ref();
        let writer = match self.writer().filter(|it| it.path == cut.source.archive()) {
            Some(writer) => writer.check().await.map(|()| writer),
            None => Writer::resume(self.storage, cut, key).await.map(Rc::new),
        };
        let reason = match writer {
            Ok(it) if it.chain.borrow().cut_ms < cut.id.unix_ms() + MAX_DISTANCE_MS => {
                return Ok(it);
            }
            Ok(_) => "the routers' clock has gone back".to_owned(),
            Err(Error::BrokenArchive { problem, .. }) => problem,
            // A forgotten key must not end the encryption.
            Err(error @ Error::Unusable { defect: Defect::KeyRequired(_), .. }) => {
                return Err(error);
            }
            Err(error @ Error::Unusable { .. }) => error.to_string(),
            Err(error) => return Err(error),
        };
        self.warn(format!("taking new bases, as the archive cannot be continued: {reason}"));
        Ok(Rc::new(Writer::new(self.storage, cut.source.archive(), key)))
    }

    async fn publish(&self, writer: &Writer<'_>, cut: &Cut) -> Result<(), Error> {
        let on_gap = |shard: &str| {
            self.warn(format!(
                "shard {shard} no longer has its unarchived log, so the archive has a gap until a \
                 new base is complete"
            ));
        };
        let may_give_up = |shard: &str| {
            self.newest_cut.borrow().as_ref().is_some_and(|newest| cut.may_give_up(shard, newest))
        };
        let ship = async || writer.ship_logs(&self.cluster(), cut, &may_give_up, &on_gap).await;
        self.retry(ship).await?;
        if let Some(point) = writer.close(cut) {
            self.retry(async || writer.put_manifest(&point).await).await?;
            let archived = point.shards.iter().map(|shard| (shard.name.clone(), shard.index));
            self.request.borrow_mut().archived = archived.collect();
            let PointName { id, previous, flushed, follows_gap, .. } = point.name;
            let n_bytes = point.segments().map(|segment| segment.bytes).sum();
            let gap_after = previous.filter(|_| follows_gap);
            (self.report)(Event::Point { id, n_bytes, flushed, gap_after });
        }
        let restorable_ms = writer.chain.borrow().restorable_ms;
        self.request.borrow_mut().restorable_ms = restorable_ms;
        if restorable_ms == cut.id.unix_ms() {
            self.restorable_cut.set(cut.number);
        }
        Ok(())
    }

    async fn copy_bases(&self) -> Result<!, Error> {
        let mut failures = Failures::default();
        loop {
            let marker = SnapshotId(OsRng.next_u128());
            let writer = self.writer();
            let task = writer.as_ref().and_then(|it| it.chain.borrow_mut().next_base_page(marker));
            let Some((writer, task)) = writer.zip(task) else {
                self.cut_closed.notified().await;
                continue;
            };
            match writer.copy_base_page(&self.cluster(), &task).await {
                Ok((segment, next)) => {
                    failures = Failures::default();
                    writer.chain.borrow_mut().on_base_page(&task, segment, next, self.n_cuts.get());
                    if writer.chain.borrow().awaits_cut() {
                        self.cut_wanted.notify_one();
                    }
                    let share = next.map_or(1.0, |next| next.0 as f64 / u128::MAX as f64);
                    (self.report)(Event::Base { shard: task.shard, share });
                }
                Err(error) => {
                    self.back_off(&mut failures, error).await?;
                    writer.chain.borrow_mut().on_base_page_failed(&task);
                }
            }
        }
    }
}
