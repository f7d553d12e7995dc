//! Shell. The background work of eviction: scans the committed records for the data thread, which
//! decides what to evict.

use std::time::Duration;

use commands::collection::PageExtent;
use planted::Bug;
use resp::redis::DATABASES;
use ring::{PageRange, Point, RangeSet};
use shell::backoff::Backoff;
use shell::drain::DrainToken;
use store::{Flushes, HybridClock, OWNER_PAGE, ReadMode, RecordHeader, RecordKey, Slice};
use store::{Scope, Store, StoreError};
use tokio::sync::oneshot;

use crate::eviction::{Candidate, Found, Lane, Policies, ScanScope, Step, record_bytes};
use crate::executor::{
    ControlRequest, ControlSender, EvictionRequest, ScanResult, ScanStep, live_head,
};
use crate::maintenance::sleep_unless_draining;

/// A step ends after this many records, including removed ones that await compaction. The data
/// thread judges them all between two commands.
const MAX_STEP_RECORDS: usize = 512;
/// A step counts for at most this in the budget of reads, because large values are not read.
const MAX_STEP_BYTES: u64 = 2 << 20;
/// Pause after a step that has met keys that cannot be evicted now, or records that cannot be read.
const BLOCKED_PAUSE: Duration = Duration::from_millis(10);
/// Pause after a lap during which no write was committed. Uncommitted writes count against the
/// limit, but no lap can find them, so the scan would spin for as long as a commit hangs.
const IDLE_LAP_BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));
/// Pause after a lap through a database that has a limit, so that a small one costs little.
const QUOTA_LAP_PAUSE: Duration = Duration::from_millis(2);

/// The inputs and outputs of the scan.
#[derive(Clone)]
pub(crate) struct EvictionScan {
    pub(crate) policies: Policies,
    pub(crate) store: Store,
    pub(crate) clock: HybridClock,
    pub(crate) requests: ControlSender,
}

impl EvictionScan {
    /// Takes the steps of a lane whenever the data thread asks for them, until the drain signal.
    pub(crate) async fn run(self, lane: Lane, drain: DrainToken) -> Option<()> {
        let mut released = self.store.released_watch();
        let mut written_at_last_lap = [None; 2];
        let mut backoff = IDLE_LAP_BACKOFF;
        loop {
            let ready = async {
                let step = self.request(|step| EvictionRequest::NextStep(lane, step)).await?;
                let is_visible = released.wait_for(|batch| *batch >= step.batch).await.is_ok();
                is_visible.then_some(step)
            };
            let step = tokio::select! {
                biased;
                () = drain.signaled() => return None,
                step = ready => step?,
            };
            let (can_wait, scanner) = (step.can_wait, self.clone());
            let (scanned, has_failed) =
                shell::blocking::run(move || scanner.step(&step)).await.ok()?;
            let Step { scope, written, .. } = scanned.step;
            let mut pause = Duration::ZERO;
            if scanned.step.after.is_none() {
                let earlier = &mut written_at_last_lap[usize::from(scope == ScanScope::Others)];
                if lane == Lane::Databases {
                    pause = QUOTA_LAP_PAUSE;
                } else if earlier.replace(written) == Some(written) {
                    pause = backoff.next_delay();
                } else {
                    backoff.reset();
                }
            }
            if can_wait {
                let n_bytes = MAX_STEP_BYTES.min(scanned.found.iter().map(|it| it.n_bytes).sum());
                pause = pause.max(self.store.pacer().pause_after_read(n_bytes));
            }
            let evict = |is_blocked| EvictionRequest::Evict { scanned, is_blocked };
            if self.request(evict).await? || has_failed {
                pause = pause.max(BLOCKED_PAUSE);
            }
            if !pause.is_zero() {
                sleep_unless_draining(&drain, pause).await.then_some(())?;
            }
        }
    }

    async fn request<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> EvictionRequest,
    ) -> Option<T> {
        let (sender, response) = oneshot::channel();
        self.requests.send(ControlRequest::Eviction(request(sender))).ok()?;
        response.await.ok()
    }

    /// Takes a step. Also returns whether a read has failed, in which case it skips a slice of the
    /// ring.
    pub(crate) fn step(&self, request: &ScanStep) -> (ScanResult, bool) {
        let mut step = request.step.clone();
        let after = &mut step.after;
        let mut found = Vec::new();
        let failure = self.scan(request, after, &mut found).err().map(StoreError::or_fatal);
        if let Some(error) = &failure {
            tracing::debug!(%error, "cannot scan for keys to evict");
            let next_slice = Slice::of(after.as_ref().map_or(Point::MIN, RecordKey::point)).end();
            *after = next_slice.map(|point| RecordKey::with_point(point, &[]));
        }
        (ScanResult { step, found }, failure.is_some())
    }

    fn scan(
        &self,
        request: &ScanStep,
        after: &mut Option<RecordKey>,
        found: &mut Vec<Found>,
    ) -> Result<(), StoreError> {
        let flushes = self.store.flushes()?;
        let now_ms = self.clock.expiry_now();
        let start = after.clone();
        let is_database = matches!(request.step.scope, ScanScope::Database(_));
        let ranges = self.ranges(request, start.as_ref());
        let entries =
            ranges.iter().flat_map(|it| self.store.scan_scope(Scope::All, it, start.as_ref()));
        // The pages that are being scanned, and whether a live key in the scope has them.
        let mut collection: Option<(PageRange, bool)> = None;
        for (n_records, entry) in (1..).zip(entries) {
            let (key, header) = entry?;
            *after = Some(key.clone());
            let point = key.point();
            let n_bytes = header.as_ref().map_or(0, |header| bytes_of(&key, header));
            let header = header.ok().filter(|it| it.is_live(now_ms));
            match (header, key.as_page()) {
                (Some(_), Some((range, number))) => {
                    if collection.is_none_or(|(current, _)| current != range) {
                        let owner = self.owner_of(range, &flushes)?;
                        let owner = owner.filter(|(key, _)| self.covers(request, key.database()));
                        collection = Some((range, owner.is_some()));
                        let has_head = is_database && number == OWNER_PAGE;
                        found.extend(owner.map(|(key, header)| {
                            let n_bytes = if has_head { bytes_of(&key, &header) } else { 0 };
                            self.found(key, header, point, n_bytes)
                        }));
                    }
                    if let (Some((_, true)), Some(pages)) = (collection, found.last_mut()) {
                        pages.point = point;
                        pages.n_bytes += n_bytes;
                    }
                }
                (Some(header), None) if !flushes.hides(&key, header.version) => {
                    collection = None;
                    if !self.covers(request, key.database()) {
                        found.push(Found { point, n_bytes: 0, candidate: None });
                    } else if !is_database || !self.has_pages(&key, &header)? {
                        // A database's limit counts a head with its pages, to judge the key once.
                        found.push(self.found(key, header, point, n_bytes));
                    }
                }
                _ => {}
            }
            if n_records == MAX_STEP_RECORDS {
                if let Some((skipped, false)) = collection {
                    *after = after.take().max(Some(RecordKey::page(skipped, u64::MAX)));
                }
                return Ok(());
            }
        }
        *after = None;
        Ok(())
    }

    /// The ranges that a step must read. A cache that has few of the shard's keys has an index.
    fn ranges(&self, request: &ScanStep, after: Option<&RecordKey>) -> RangeSet {
        if request.step.scope == ScanScope::Others {
            return request.owned.clone();
        }
        let caches = (0..)
            .zip(&request.extents)
            .filter(|(database, _)| self.covers(request, Some(*database)));
        let ranges = caches.flat_map(|(database, extent)| {
            let ranges = self.store.ranges_of_database(database, *extent, after, MAX_STEP_RECORDS);
            // A damaged index must not hide the keys.
            ranges.map_err(StoreError::or_fatal).unwrap_or_else(|_| vec![*extent])
        });
        request.owned.intersection(&ranges.collect())
    }

    fn covers(&self, request: &ScanStep, database: Option<u8>) -> bool {
        match request.step.scope {
            ScanScope::Database(limited) => database == Some(limited),
            scope => {
                database.is_some_and(|it| self.policies.evicts(it)) == (scope == ScanScope::Caches)
            }
        }
    }

    fn found(&self, key: RecordKey, header: RecordHeader, point: Point, n_bytes: u64) -> Found {
        let database = key.database().unwrap_or(DATABASES);
        let has_ttl = header.expiry_ms.is_some() || planted::is(Bug::EvictsPersistentKeys);
        let order = self.policies.order(database, has_ttl);
        Found { point, n_bytes, candidate: order.map(|order| Candidate { key, header, order }) }
    }

    fn has_pages(&self, key: &RecordKey, header: &RecordHeader) -> Result<bool, StoreError> {
        let record = if header.kind.is_tree() { self.store.get(key)? } else { None };
        let head = record.filter(|it| it.kind.is_tree()).and_then(|it| it.value);
        Ok(head.is_some_and(|head| matches!(PageExtent::decode(&head), Ok(Some(_)))))
    }

    /// The key that has the pages in `range`, or `None` if they are garbage.
    fn owner_of(
        &self,
        range: PageRange,
        flushes: &Flushes,
    ) -> Result<Option<(RecordKey, RecordHeader)>, StoreError> {
        if live_head(&mut self.store.clone(), range)?.is_none() {
            return Ok(None);
        }
        let owner = self.store.get(&RecordKey::page(range, OWNER_PAGE))?.and_then(|it| it.value);
        let Some(key) = owner.and_then(RecordKey::from_raw) else { return Ok(None) };
        let header = self.store.header(&key, ReadMode::Blocking)?;
        Ok(header.filter(|it| !flushes.hides(&key, it.version)).map(|header| (key, header)))
    }
}

fn bytes_of(key: &RecordKey, header: &RecordHeader) -> u64 {
    record_bytes(key, header.value_bytes, header.expiry_ms.is_some())
}
