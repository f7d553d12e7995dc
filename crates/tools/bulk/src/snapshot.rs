//! Shell. Takes a snapshot of the whole cluster, keeps it alive, and reads its pages.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt as _, stream};
use http::{Method, Response};
use rdb::{Item, Limits, Reader};
use ring::Point;
use shard_api::{
    ClusterSnapshot, KEYS_HEADER, MAX_PAGE_BYTES, NEXT_HEADER, OFFSET_HEADER, PageQuery, Problem,
    SNAPSHOT_KEEP_ALIVE_INTERVAL, SnapshotRequest,
};
use shell::backoff::Backoff;
use tokio::sync::{RwLock, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, Failed};
use crate::marker::{check_no_restore, is_during_import};
use crate::{Error, Progress};

/// A barrier pauses clients even if it fails, so it is retried less often than other requests.
const BARRIER_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
/// How long to wait for the cluster to end a snapshot. Failing that, it ends once it is idle.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of pages that [`Snapshot::pages`] reads at a time.
pub(crate) const MAX_CONCURRENT_PAGES: usize = 4;
/// Each shard is read in two halves, so that even a single shard reads while its client works.
const HALVES: [(Point, Option<Point>); 2] =
    [(Point::MIN, Some(Point(1 << 127))), (Point(1 << 127), None)];
/// The units of progress for reading one shard.
const UNITS_PER_SHARD: u64 = 1 << 32;

/// The task of each snapshot holds a read lock until the snapshot has ended.
static OPEN_SNAPSHOTS: RwLock<()> = RwLock::const_new(());

/// Waits briefly until the cluster has ended the snapshots that were dropped. Call this before
/// exiting, because an abandoned snapshot pins memory and disk space for a minute.
pub async fn wait_for_snapshots_to_end() {
    let _ = timeout(CLOSE_TIMEOUT, OPEN_SNAPSHOTS.write()).await;
}

/// The state of the whole cluster at one instant. Dropping it ends it in the background.
#[derive(Debug)]
pub struct Snapshot {
    cluster: Cluster,
    info: ClusterSnapshot,
    /// Dropping the sender tells the task to end the snapshot.
    in_use: oneshot::Sender<()>,
    task: JoinHandle<()>,
    /// Whether a shard has reported a collection. Then all pages need [`PageQuery::offset`].
    has_collections: AtomicBool,
    is_during_import: bool,
}

/// Where a page starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The point of its first key.
    pub point: Point,
    /// The number of elements at that point that earlier pages had. If it is not zero, the page
    /// continues a collection.
    pub offset: u64,
}

impl From<Point> for Position {
    fn from(point: Point) -> Self {
        Self { point, offset: 0 }
    }
}

/// About 1 MiB of one shard's keys and scripts.
#[derive(Clone, Debug)]
pub struct Page {
    /// The contents, as an [`rdb::Fragment`].
    pub fragment: Bytes,
    /// The number of keys. Scripts are not counted, and of the parts of a key only the last is.
    pub n_keys: u64,
    /// Where the next page starts, or `None` after the last one.
    pub next: Option<Position>,
    /// Whether the page may have parts, or values other than strings and hashes.
    pub has_collections: bool,
}

impl Page {
    /// Parses the keys and scripts.
    pub fn items(&self) -> impl Iterator<Item = Result<Item, Error>> + use<> {
        // The cluster may be configured for longer values than the default.
        let limits = Limits { string_bytes: resp::MAX_BULK_BYTES, ..Limits::default() };
        Reader::from_fragment(self.fragment.clone(), limits)
            .map(|item| item.map_err(Error::invalid))
    }

    fn parse(response: Response<Bytes>, from: Position, has_collections: bool) -> Option<Self> {
        let header = |name| response.headers().get(name).map(|value| value.to_str().ok());
        let n_keys = header(KEYS_HEADER)??.parse().ok()?;
        let offset = header(OFFSET_HEADER).map_or(Some(0), |text| text?.parse().ok())?;
        let next = match header(NEXT_HEADER) {
            Some(text) => Some(Position { point: text?.parse().ok()?, offset }),
            None => None,
        };
        let page = Self { fragment: response.into_body(), n_keys, next, has_collections };
        next.is_none_or(|next| next > from).then_some(page)
    }
}

impl Cluster {
    /// Takes a snapshot, for which clients pause for at most `max_pause`.
    ///
    /// # Errors
    /// [`Error::RestoreUnfinished`] or [`Error::Restoring`] if the snapshot might contain only a
    /// part of a backup.
    pub async fn snapshot(&self, max_pause: Duration) -> Result<Snapshot, Error> {
        let before = self.marker().await?;
        check_no_restore(before.as_ref(), before.as_ref())?;
        let was_filling = self.is_filling().await?;
        let mut snapshot = self.snapshot_for_restore(max_pause).await?;
        // There is no marker until the restore Job has started.
        if snapshot.info.restoring {
            snapshot.close().await;
            return Err(Error::Restoring);
        }
        let after = self.marker().await?;
        if let Err(error) = check_no_restore(before.as_ref(), after.as_ref()) {
            snapshot.close().await;
            return Err(error);
        }
        let is_filling = was_filling || self.is_filling().await?;
        snapshot.is_during_import = is_filling || is_during_import(before.iter().chain(&after));
        Ok(snapshot)
    }

    /// Like [`Self::snapshot`], but also during a restore, which uses it to check its result.
    pub async fn snapshot_for_restore(&self, max_pause: Duration) -> Result<Snapshot, Error> {
        let max_pause_ms = u64::try_from(max_pause.as_millis()).unwrap_or(u64::MAX);
        let mut retry = self.retry_with_backoff(BARRIER_BACKOFF);
        loop {
            let ((created, info), (in_use, dropped)) = (oneshot::channel(), oneshot::channel());
            let request = SnapshotRequest { max_pause_ms };
            let task = tokio::spawn(run_snapshot(self.clone(), request, created, dropped));
            match info.await.unwrap_or_else(|error| Err(Failed::Lost(error.to_string()))) {
                Ok(info) => {
                    let (cluster, has_collections) = (self.clone(), AtomicBool::new(false));
                    return Ok(Snapshot {
                        cluster,
                        info,
                        in_use,
                        task,
                        has_collections,
                        is_during_import: false,
                    });
                }
                Err(failed) => retry.wait(failed).await?,
            }
        }
    }
}

/// Creates a snapshot, keeps it alive and ends it. As a task of its own, it ends the snapshot even
/// if its caller is cancelled during the barrier.
async fn run_snapshot(
    cluster: Cluster,
    request: SnapshotRequest,
    created: oneshot::Sender<Result<ClusterSnapshot, Failed>>,
    dropped: oneshot::Receiver<()>,
) {
    let _open = OPEN_SNAPSHOTS.read().await;
    let result = create(&cluster, request).await;
    let path = result.as_ref().ok().map(|info| format!("/snapshots/{}", info.id));
    let _ = created.send(result);
    let Some(path) = path else { return };
    let keep_alive = async {
        loop {
            sleep(SNAPSHOT_KEEP_ALIVE_INTERVAL).await;
            // If the snapshot is gone, the next request for a page reports that.
            let _ = cluster.send(Method::POST, &format!("{path}/keep-alive"), Bytes::new()).await;
        }
    };
    tokio::select! {
        _ = dropped => {}
        () = keep_alive => {}
    }
    let _ = timeout(CLOSE_TIMEOUT, cluster.send(Method::DELETE, &path, Bytes::new())).await;
}

async fn create(cluster: &Cluster, request: SnapshotRequest) -> Result<ClusterSnapshot, Failed> {
    let body = serde_json::to_vec(&request).map_err(Error::invalid)?;
    let response = cluster.send(Method::POST, "/snapshots", body.into()).await?;
    Ok(serde_json::from_slice(response.body()).map_err(Error::invalid)?)
}

impl Snapshot {
    /// The warning for a copy of a snapshot that [`Self::is_during_import`].
    pub const IMPORT_WARNING: &str = "an import or a restore into the cluster had not finished \
        when the snapshot was taken, so keys of its source may be missing";

    /// Whether an import, or a restore of selected databases, was unfinished. Unlike a whole
    /// restore, that prevents no snapshot: an import may follow
    /// its source for days, or have been abandoned in a cluster that clients now use.
    pub const fn is_during_import(&self) -> bool {
        self.is_during_import
    }

    /// The snapshot's ID, time and shards.
    pub fn info(&self) -> &ClusterSnapshot {
        &self.info
    }

    /// Reads the page of a shard that starts at `from`, and ends before `to` at the latest.
    ///
    /// # Errors
    /// After [`Error::SnapshotGone`], the caller may start over with a new snapshot.
    /// [`Error::ResponseTooLarge`] means that the page exceeds `max_bytes`.
    pub async fn page(
        &self,
        shard: &str,
        from: Position,
        to: Option<Point>,
        max_bytes: usize,
    ) -> Result<Page, Error> {
        let query = PageQuery { from: Some(from.point), to, offset: Some(from.offset) };
        if self.has_collections.load(Relaxed) {
            return self.request_page(shard, from, query, max_bytes).await;
        }
        match self.request_page(shard, from, PageQuery { offset: None, ..query }, max_bytes).await {
            Err(Error::Refused(problem)) if problem.title == Problem::reader_too_old().title => {
                self.has_collections.store(true, Relaxed);
                self.request_page(shard, from, query, max_bytes).await
            }
            result => result,
        }
    }

    async fn request_page(
        &self,
        shard: &str,
        from: Position,
        query: PageQuery,
        max_bytes: usize,
    ) -> Result<Page, Error> {
        let path = format!("/snapshots/{}/{shard}?{query}", self.info.id);
        let mut retry = self.cluster.retry();
        loop {
            match self.cluster.get(&path, max_bytes).await {
                Ok(response) => {
                    let page = Page::parse(response, from, query.offset.is_some());
                    return page.ok_or_else(|| Error::invalid("a page has invalid headers"));
                }
                Err(failed) => retry.wait(failed).await?,
            }
        }
    }

    /// Reads all pages of all shards, several at a time and in no particular order. Reports its
    /// progress as the given phase.
    pub fn pages<'a>(
        &'a self,
        phase: &'static str,
        progress: &'a Progress,
    ) -> impl Stream<Item = Result<Page, Error>> + Send + Unpin + 'a {
        stream::iter(self.sections(phase, progress)).flatten_unordered(MAX_CONCURRENT_PAGES).boxed()
    }

    /// Divides the snapshot into sequences of consecutive pages. No key spans two of them.
    pub(crate) fn sections<'a>(
        &'a self,
        phase: &'static str,
        progress: &'a Progress,
    ) -> Vec<BoxStream<'a, Result<Page, Error>>> {
        progress.set_phase(phase, Some(UNITS_PER_SHARD * self.info.shards.len() as u64));
        // A shard's ranges are spread evenly over the ring, so a position measures its progress.
        let position =
            |point: Option<Point>| point.map_or(UNITS_PER_SHARD, |at| (at.0 >> 96) as u64);
        let mut sections = Vec::new();
        for (start, to) in HALVES {
            for shard in &self.info.shards {
                let pages =
                    stream::try_unfold(Some(Position::from(start)), move |from| async move {
                        let Some(from) = from else { return Ok(None) };
                        let page = self.page(&shard.name, from, to, MAX_PAGE_BYTES).await?;
                        let end = position(page.next.map(|next| next.point).or(to));
                        progress.advance(end.saturating_sub(position(Some(from.point))));
                        progress.add(page.n_keys, page.fragment.len() as u64);
                        let next = page.next;
                        Ok(Some((page, next)))
                    });
                sections.push(pages.boxed());
            }
        }
        sections
    }

    /// Ends the snapshot, and waits briefly for the cluster to confirm that.
    pub async fn close(self) {
        drop(self.in_use);
        let _ = self.task.await;
    }
}
