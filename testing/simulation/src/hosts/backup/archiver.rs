//! Shell. Runs the real archiver, kills it at random, and checks each point that it publishes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::http::Method;
use backup::archive::{self, Event, FollowOptions};
use backup::{BackupId, Error, Location, Retention, Storage, StorageOptions};
use bulk::Cluster;
use bytes::Bytes;
use engine::{Engine, MemoryEngine};
use futures_util::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use net::http::HttpClient;
use rdb::Entry;
use shard_api::{ClusterSnapshot, DEFAULT_PAUSE_MS};
use shell::simulation::next_u64;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::sleep;

use super::{Backup, INTERVAL, Moment, RETRY_INTERVAL, TIMEOUT, Window, add_page};
use crate::coverage::Situation;
use crate::hosts::{HTTP_PORT, below};
use crate::plan::Host;
use crate::shared::{Phase, Shared};
use crate::snapshot;
use crate::violation::Invariant;

/// Leaves a second between the end of one hold and the start of the next.
const CUT_INTERVAL: Duration = Duration::from_millis(1_200);
const MAX_LIFETIME_MS: u64 = 12_000;
const MAX_DOWNTIME_MS: u64 = 1_500;
/// The wait after a failed start of the archiver, or a failed snapshot.
const BACKOFF: Duration = Duration::from_millis(200);
/// Stops the writer of numbered keys after a failed cut, which has no event.
const MAX_STEPS_PER_CUT: u64 = 16;
/// On average, a shard loses its retained log before one of this many cuts.
const CUTS_PER_LOST_LOG: usize = 10;

/// A published restore point.
#[derive(Clone, Copy)]
struct Point {
    id: BackupId,
    window: Window,
    /// Whether an earlier archiver took its cut.
    is_recovered: bool,
}

struct Archiver<'a> {
    client: &'a Backup,
    shared: &'a Shared,
    storage: Storage,
    /// When the latest cut was requested.
    cut_start: Cell<Moment>,
    /// The cuts of all archivers.
    cuts: RefCell<BTreeMap<BackupId, Window>>,
}

/// Archives the cluster until the clients have finished. Fails if a point is wrong.
pub(super) async fn run(client: &Backup) -> anyhow::Result<()> {
    let shared = &*client.shared;
    let location = Location::Directory(shared.new_dir("archive")?);
    let archiver = &Archiver {
        client,
        shared,
        storage: Storage::new(location, &StorageOptions::default())?,
        cut_start: Cell::new(client.now()),
        cuts: RefCell::default(),
    };
    let (sender, mut points) = unbounded_channel::<Point>();
    // With slow disks, a replay takes longer than the time between two points.
    let checks = stream::poll_fn(move |context| points.poll_recv(context))
        .map(anyhow::Ok)
        .try_for_each_concurrent(None, |point| archiver.check(point).map_ok(drop));
    tokio::try_join!(archiver.follow_through_faults(sender), checks)?;
    // The transaction workload counts its retries now, which no barrier may disturb.
    shared.has_backup_ended.set(true);
    wait_until(|| shared.have_clients_finished()).await;
    archiver.compare_final_point().await?;
    shared.is_archive_checked.set(true);
    Ok(())
}

impl Archiver<'_> {
    /// Returns once the workload is over, and a cut after the faults has become a point. The last
    /// archiver is not killed before that, because a restart would hide that it is stuck.
    async fn follow_through_faults(&self, points: UnboundedSender<Point>) -> anyhow::Result<()> {
        let has_resumed = Cell::new(false);
        let on_point = |point: Point| {
            has_resumed.set(point.window.start.is_healed);
            // The receiver is dropped only after a violation.
            let _ = points.send(point);
        };
        let is_done = || has_resumed.get() && self.shared.phase.get() != Phase::Workload;
        while !is_done() {
            let lifetime = Duration::from_millis(next_u64() % MAX_LIFETIME_MS);
            let end = async {
                tokio::select! {
                    biased;
                    () = wait_until(|| self.shared.is_healed.get()) => wait_until(is_done).await,
                    () = sleep(lifetime) => self.shared.coverage.count(Situation::ArchiverKilled),
                }
            };
            self.follow_until(end, &on_point).await?;
            if !is_done() {
                sleep(Duration::from_millis(next_u64() % MAX_DOWNTIME_MS)).await;
            }
        }
        Ok(())
    }

    /// Runs an archiver, and kills it when `end` completes.
    async fn follow_until(
        &self,
        end: impl Future<Output = ()>,
        on_point: &dyn Fn(Point),
    ) -> anyhow::Result<()> {
        tokio::select! {
            biased;
            () = end => self.client.log("archiver is killed"),
            error = Box::pin(self.follow(on_point)) => {
                return Err(Invariant::NoUnexplainedError.violated(error.to_string()));
            }
        }
        self.client.writer_router.send_replace(None);
        Ok(())
    }

    /// Restarts an archiver that has exited, as Kubernetes does, unless no fault explains that.
    async fn follow(&self, on_point: &dyn Fn(Point)) -> Error {
        let options = FollowOptions {
            key: None,
            retention: Retention::default(),
            max_pause: Duration::from_millis(DEFAULT_PAUSE_MS),
            interval: CUT_INTERVAL,
            namespace: None,
        };
        let reconnect = || Some(self.connect());
        let report = |event: Event| self.on_event(&event, on_point);
        loop {
            let never = async || std::future::pending::<()>().await;
            let work = archive::follow(
                self.connect(),
                &reconnect,
                &self.storage,
                &options,
                &report,
                never,
            );
            let error = work.await.expect_err("nothing stops the archiver");
            self.client.log(&format!("archiver exits: {error}"));
            match error {
                Error::Cluster(bulk::Error::Unreachable { .. } | bulk::Error::Refused(_)) => {
                    self.client.writer_router.send_replace(None);
                    sleep(BACKOFF).await;
                }
                error => return error,
            }
        }
    }

    fn connect(&self) -> Cluster {
        let router = Host::Router(below(self.shared.plan.routers)).name();
        Cluster::new(format!("http://{router}:{HTTP_PORT}"), HttpClient::new(TIMEOUT))
    }

    fn on_event(&self, event: &Event, on_point: &dyn Fn(Point)) {
        self.client.log(&format!("archiver reports {event:?}"));
        match *event {
            Event::Cutting => {
                let start = self.client.now();
                self.cut_start.set(start);
                self.client.last_step.set(start.n_acknowledged + MAX_STEPS_PER_CUT);
                self.client.writer_router.send_replace(Some(below(self.shared.plan.routers)));
                if !start.is_healed && below(CUTS_PER_LOST_LOG) == 0 {
                    self.lose_log();
                }
            }
            Event::Cut { id, .. } => {
                let window = Window { start: self.cut_start.get(), end: self.client.now() };
                self.cuts.borrow_mut().insert(id, window);
                self.client.writer_router.send_replace(None);
            }
            Event::Point { id, flushed, gap_after, .. } => {
                let cuts = self.cuts.borrow();
                let is_recovered = !cuts.contains_key(&id);
                let earlier = cuts.iter().find(|(cut, _)| cut.unix_ms() == id.unix_ms());
                let window = cuts.get(&id).or(earlier.map(|(_, window)| window));
                let window = *window.expect("a point has a cut");
                if !window.end.is_healed {
                    self.shared.coverage.count(Situation::PointDuringFaults);
                }
                if !flushed.is_empty() {
                    self.shared.coverage.count(Situation::PointAfterFlush);
                }
                if gap_after.is_some() {
                    self.shared.coverage.count(Situation::PointAfterGap);
                }
                on_point(Point { id, window, is_recovered });
            }
            Event::Base { .. } | Event::Pruned(_) | Event::Warning(_) => {}
        }
    }

    /// Affects only unreplicated shards. A replica retains so little that it loses its log anyway.
    fn lose_log(&self) {
        let name = Host::Shard(below(self.shared.desired.borrow().len())).name();
        if let Some(disk) = self.shared.disks.borrow().get(&name) {
            self.client.log(&format!("{name} loses its retained log"));
            disk.engine.drop_retained_log();
        }
    }

    /// Replays a point, checks it like a snapshot, and returns its keys.
    async fn check(&self, Point { id, window, .. }: Point) -> anyhow::Result<Vec<Entry>> {
        let new_engine = || -> Arc<dyn Engine> { Arc::new(MemoryEngine::default()) };
        let name = || format!("point {id}");
        let replayed = Box::pin(archive::pages_of(&self.storage, id, new_engine)).await;
        let (instant, pages) = replayed.with_context(name).context(Invariant::Restorable)?;
        let mut entries = Vec::new();
        for page in pages {
            add_page(&mut entries, page.fragment)?;
        }
        self.client.check(&instant, &entries, window).with_context(name)?;
        self.client.log(&format!("checked point {id} of {} keys", entries.len()));
        Ok(entries)
    }

    /// Has a new archiver add a point between two snapshots. One would not do, because eviction
    /// and expiry go on without clients.
    async fn compare_final_point(&self) -> anyhow::Result<()> {
        let before = self.snapshot().await?;
        sleep(INTERVAL).await;
        let published = Cell::new(None::<Point>);
        let on_point = |point: Point| published.set((!point.is_recovered).then_some(point));
        self.follow_until(wait_until(|| published.get().is_some()), &on_point).await?;
        let point = published.get().context("the archiver was killed before its point")?;
        let (mut entries, after) = tokio::try_join!(self.check(point), self.snapshot())?;
        // A point has the time of a router, and the shards' clocks are now ahead of that.
        let now_ms = point.id.unix_ms() + u64::from(self.shared.plan.max_clock_offset_ms);
        entries.retain(|entry| entry.end_ms().is_none_or(|end_ms| end_ms > now_ms));
        snapshot::check_between(&before, &entries, &after).context(Invariant::OneInstant)?;
        self.shared.coverage.count(Situation::FinalPointCompared);
        Ok(())
    }

    /// Returns the keys of the first snapshot that succeeds.
    async fn snapshot(&self) -> anyhow::Result<Vec<Entry>> {
        loop {
            let router = below(self.shared.plan.routers);
            let response = self.client.send(Method::POST, router, "", Bytes::new()).await?;
            if let Some(response) = response {
                let taken: ClusterSnapshot = serde_json::from_slice(response.body())?;
                let entries = self.client.read(&taken).await?;
                let path = format!("/{}", taken.id);
                self.client.send(Method::DELETE, router, &path, Bytes::new()).await?;
                if let Some(entries) = entries {
                    return Ok(entries);
                }
            }
            sleep(BACKOFF).await;
        }
    }
}

async fn wait_until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(RETRY_INTERVAL).await;
    }
}
