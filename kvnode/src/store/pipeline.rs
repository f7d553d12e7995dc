//! Shell. How batches reach the engine: in order, without the data thread waiting for a disk.
//!
//! Committer threads do every fsync, and the commits that could wait for one. `Always`: all queued
//! batches become one commit with one fsync, by one thread. `EverySec`: the data thread commits by
//! itself where nothing can make it wait, else it leaves the batch to a committer. There are two:
//! one may be in the sync of each second, or in one that was asked for. Lock order: `commits`, then
//! `queue`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use planted::Bug;
use tokio::sync::watch;
use tokio::time::Instant;

use super::disk_watch::DiskWatch;
use super::engine::{Change, Engine, ReadFailures};
use super::error::StoreError;
use super::group_commit::GroupCommit;
use super::lease::Lease;
use super::records::Records;
use super::{BatchNo, Durability, OnFailure, Op, StoreConfig};

/// How long a commit may stay unsynced.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// Between two attempts to commit on a volume that is full.
const NO_SPACE_RETRY: Duration = Duration::from_millis(200);
/// How much one merged commit holds, at least one batch.
const MAX_MERGED_BYTES: usize = 8 << 20;

/// A batch that takes no more writes; no key stands twice in it.
#[derive(Clone)]
pub(super) struct Sealed {
    pub(super) no: BatchNo,
    pub(super) ops: Arc<Vec<Op>>,
    pub(super) n_bytes: usize,
}

#[derive(Default)]
struct Queue {
    batches: VecDeque<Sealed>,
    group: Option<GroupCommit>,
    /// When the oldest unsynced commit must be on disk.
    sync_at: Option<Instant>,
    /// A thread is in a sync; the next one begins after it.
    is_syncing: bool,
    /// Syncs asked for and syncs done, counted.
    n_wanted: u64,
    n_done: u64,
    stops: bool,
    failed: Option<String>,
}

/// What store, writer and committer threads share.
pub(crate) struct Pipeline {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) records: Records,
    lease: Option<Arc<Lease>>,
    durability: Durability,
    disk: DiskWatch,
    on_failure: OnFailure,
    /// Committers [`Pipeline::run`]. Else who asks for a sync does it, and [`Pipeline::step`] the
    /// rest.
    has_threads: bool,
    /// Held by whoever commits.
    commits: Mutex<()>,
    queue: Mutex<Queue>,
    work: Condvar,
    done: Condvar,
    /// As `released`, for the data thread, which asks at every answer.
    released_no: AtomicU64,
    released: watch::Sender<BatchNo>,
    durable: watch::Sender<BatchNo>,
}

impl Pipeline {
    pub(super) fn new(
        engine: Arc<dyn Engine>,
        config: StoreConfig,
        on_failure: OnFailure,
        has_threads: bool,
    ) -> Self {
        Self {
            records: Records::new(Arc::clone(&engine)),
            lease: engine.lease().cloned(),
            engine,
            durability: config.durability,
            disk: DiskWatch::new(config.disk_reserve_bytes),
            on_failure,
            has_threads,
            commits: Mutex::default(),
            queue: Mutex::default(),
            work: Condvar::new(),
            done: Condvar::new(),
            released_no: AtomicU64::new(0),
            released: watch::Sender::new(0),
            durable: watch::Sender::new(0),
        }
    }

    /// When a write may be answered.
    pub(crate) const fn durability(&self) -> Durability {
        self.durability
    }

    /// Batches of the writer up to this one may be answered.
    pub(crate) fn released(&self) -> BatchNo {
        self.released_no.load(Ordering::Acquire)
    }

    fn release(&self, no: BatchNo) {
        self.released_no.store(no, Ordering::Release);
        raise(&self.released, no);
    }

    /// Batches of the writer up to this one are on disk.
    pub(crate) fn durable(&self) -> BatchNo {
        *self.durable.borrow()
    }

    /// [`Pipeline::released`] to wait for.
    pub(crate) fn released_watch(&self) -> watch::Receiver<BatchNo> {
        self.released.subscribe()
    }

    /// [`Pipeline::durable`] to wait for.
    pub(crate) fn durable_watch(&self) -> watch::Receiver<BatchNo> {
        self.durable.subscribe()
    }

    /// Until when it may answer, where others could take the place of this server.
    pub(crate) const fn lease(&self) -> Option<&Arc<Lease>> {
        self.lease.as_ref()
    }

    /// Reads of stored data that failed.
    pub(crate) fn read_failures(&self) -> ReadFailures {
        self.engine.read_failures()
    }

    /// What the volume has left for data.
    pub(crate) fn free_bytes(&self) -> Result<u64, StoreError> {
        Ok(self.disk.left_bytes(&*self.engine)?.unwrap_or(0))
    }

    /// Whether writes that grow the store are to be refused, because the free space has fallen
    /// below the reserve. Cheap: looks at the volume a few times a second.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.disk.is_full(&*self.engine)
    }

    /// Has what was deleted leave the disk where that is full. To be called about once a second;
    /// the work is done in the background.
    pub(crate) fn manage_space(&self) -> Result<(), StoreError> {
        self.engine.manage_space(self.is_disk_full())
    }

    /// Takes a sealed batch of the writer; it is committed now or soon.
    pub(super) fn submit(&self, batch: Sealed) {
        self.disk.writes(batch.n_bytes);
        if self.durability == Durability::EverySec {
            match self.commit_at_once(&batch) {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => return self.fail(&error),
            }
        }
        let mut queue = self.queue.lock();
        queue.batches.push_back(batch);
        if queue.waits_for_group(Instant::now()).is_none() {
            self.work.notify_one();
        }
    }

    /// Commits where no other thread and no background work can make it wait.
    fn commit_at_once(&self, batch: &Sealed) -> Result<bool, StoreError> {
        let Some(_commits) = self.commits.try_lock() else { return Ok(false) };
        if !self.queue.lock().batches.is_empty() || !self.engine.is_calm() {
            return Ok(false);
        }
        self.mark_unsynced();
        match self.engine.commit(&self.records.changes(&*batch.ops), false) {
            // A committer waits for it.
            Err(error) if error.is_no_space() => return Ok(false),
            committed => committed?,
        }
        self.release(batch.no);
        Ok(true)
    }

    /// Commits, once there is space on the volume.
    fn commit_changes(&self, changes: &[Change], sync: bool) -> Result<(), StoreError> {
        let mut is_told = false;
        loop {
            match self.engine.commit(changes, sync) {
                Err(error) if error.is_no_space() && !self.queue.lock().stops => {
                    if !std::mem::replace(&mut is_told, true) {
                        tracing::warn!(%error, "no space to commit; writes wait");
                    }
                    std::thread::sleep(NO_SPACE_RETRY);
                }
                committed => return committed,
            }
        }
    }

    /// Commits what `decide` finds to change while nobody else commits. Visible at once; on disk
    /// after the next [`Pipeline::sync`].
    pub(super) fn change(
        &self,
        decide: impl FnOnce(&Records) -> Result<Vec<Change>, StoreError>,
    ) -> Result<(), StoreError> {
        let commits = self.commits.lock();
        let changes = decide(&self.records)?;
        if changes.is_empty() {
            return Ok(());
        }
        self.disk.writes(changes.iter().map(Change::n_bytes).sum());
        self.mark_unsynced();
        let committed = self.commit_changes(&changes, false);
        // Else who commits piece by piece has it again before others wake up.
        MutexGuard::unlock_fair(commits);
        committed
    }

    /// Everything committed before, and every batch sealed before, is on disk after. Blocks.
    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        let mut queue = self.queue.lock();
        if queue.is_clean() && queue.failed.is_none() {
            return Ok(());
        }
        queue.n_wanted += 1;
        let ticket = queue.n_wanted;
        while !self.has_threads && queue.n_done < ticket {
            MutexGuard::unlocked(&mut queue, || self.work_off())?;
        }
        self.work.notify_one();
        let waits = |queue: &mut Queue| queue.failed.is_none() && queue.n_done < ticket;
        self.done.wait_while(&mut queue, waits);
        queue.failed.clone().map_or(Ok(()), |message| Err(StoreError::Stopped(message)))
    }

    /// Asks for a sync soon; [`Pipeline::durable_watch`] tells when.
    pub(crate) fn request_sync(&self) {
        let mut queue = self.queue.lock();
        if !queue.is_clean() {
            queue.n_wanted += 1;
            self.work.notify_one();
        }
    }

    /// Lets the committer threads end when everything is on disk.
    pub(super) fn stop(&self) {
        self.queue.lock().stops = true;
        self.work.notify_all();
    }

    /// How many threads are to [`Pipeline::run`].
    pub(super) const fn n_committers(&self) -> usize {
        match self.durability {
            Durability::Always => 1,
            Durability::EverySec => 2,
        }
    }

    /// A committer thread.
    pub(super) fn run(&self) {
        let mut queue = self.queue.lock();
        while queue.failed.is_none() {
            match queue.next_work_in(Instant::now()) {
                Some(rest) if rest.is_zero() => {
                    // A failure is on record.
                    let _ = MutexGuard::unlocked(&mut queue, || self.work_off());
                }
                Some(rest) => {
                    self.work.wait_for(&mut queue, rest);
                }
                None if queue.stops && !queue.is_syncing => return,
                None => self.work.wait(&mut queue),
            }
        }
    }

    /// Commits and syncs what is to be committed and synced by now, where no thread does.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn step(&self) {
        let queue = self.queue.lock();
        let rest = queue.next_work_in(Instant::now()).filter(|_| queue.failed.is_none());
        drop(queue);
        if rest == Some(Duration::ZERO) {
            // A failure is on record.
            let _ = self.work_off();
        }
    }

    /// One commit of what is queued, then an fsync where one is due.
    fn work_off(&self) -> Result<(), StoreError> {
        self.commit_and_sync().inspect_err(|error| self.fail(error))
    }

    fn commit_and_sync(&self) -> Result<(), StoreError> {
        let commits = self.commits.lock();
        let (batches, n_covered) = self.queue.lock().take_batches();
        if let Some(last) = batches.last() {
            self.commit_batches(&batches, last.no, n_covered)?;
        }
        let mut queue = self.queue.lock();
        let is_late = queue.sync_at.is_some_and(|at| queue.stops || at <= Instant::now());
        let is_wanted = n_covered.is_some_and(|n_covered| n_covered > queue.n_done);
        if queue.is_syncing || !is_late && !is_wanted {
            return Ok(());
        }
        queue.sync_at = None;
        queue.is_syncing = true;
        drop(queue);
        let no = self.released();
        drop(commits);
        self.engine.sync()?;
        self.synced(no, n_covered);
        Ok(())
    }

    fn commit_batches(
        &self,
        batches: &[Sealed],
        last: BatchNo,
        n_covered: Option<u64>,
    ) -> Result<(), StoreError> {
        let syncs = self.durability == Durability::Always && !planted::is(Bug::AckBeforeFsync);
        let began = Instant::now();
        let changes = self.records.changes(batches.iter().flat_map(|batch| &*batch.ops));
        self.commit_changes(&changes, syncs)?;
        if syncs {
            let mut queue = self.queue.lock();
            queue.sync_at = None;
            let now = Instant::now();
            let n_writes = n_writes(batches) + n_writes(&queue.batches);
            // What did not fit into this one makes the next one large enough.
            queue.group = n_covered
                .and_then(|_| GroupCommit::after(n_writes, now - began, self.lease.is_some(), now));
            drop(queue);
            self.synced(last, n_covered);
        }
        self.release(last);
        Ok(())
    }

    fn synced(&self, no: BatchNo, n_covered: Option<u64>) {
        // Before others may sync: it never goes back.
        raise(&self.durable, no);
        let mut queue = self.queue.lock();
        queue.n_done = queue.n_done.max(n_covered.unwrap_or(0));
        queue.is_syncing = false;
        drop(queue);
        self.done.notify_all();
        self.work.notify_all();
    }

    /// Before a commit, whose changes others see at once: a sync that they ask for covers them.
    fn mark_unsynced(&self) {
        let mut queue = self.queue.lock();
        if queue.sync_at.is_none() {
            queue.sync_at = Some(Instant::now() + SYNC_INTERVAL);
            self.work.notify_one();
        }
    }

    /// Nothing is committed from now on; by default the process ends here.
    fn fail(&self, error: &StoreError) {
        self.queue.lock().failed = Some(error.to_string());
        self.done.notify_all();
        self.work.notify_all();
        (self.on_failure)(error);
    }
}

impl Queue {
    fn is_clean(&self) -> bool {
        self.batches.is_empty() && self.sync_at.is_none() && !self.is_syncing
    }

    /// How long the next commit waits for more writes.
    fn waits_for_group(&self, now: Instant) -> Option<Duration> {
        let is_urgent = self.stops || self.n_wanted > self.n_done;
        self.group.filter(|_| !is_urgent)?.rest(n_writes(&self.batches), now)
    }

    /// How long until there is something to do; `None` where nobody can tell.
    fn next_work_in(&self, now: Instant) -> Option<Duration> {
        let rest = self.waits_for_group(now);
        if rest.is_some() {
            return rest;
        }
        if !self.batches.is_empty() || !self.is_syncing && self.n_wanted > self.n_done {
            return Some(Duration::ZERO);
        }
        let sync_at = self.sync_at.filter(|_| !self.is_syncing)?;
        Some(if self.stops { Duration::ZERO } else { sync_at.saturating_duration_since(now) })
    }

    /// What one commit takes; and, where that is all, how many of the syncs that were asked for a
    /// sync after it covers.
    fn take_batches(&mut self) -> (Vec<Sealed>, Option<u64>) {
        self.group = None;
        let (mut taken, mut n_bytes) = (Vec::new(), 0);
        while let Some(batch) = self.batches.front() {
            n_bytes += batch.n_bytes;
            if n_bytes > MAX_MERGED_BYTES && !taken.is_empty() {
                break;
            }
            taken.extend(self.batches.pop_front());
        }
        if !taken.is_empty() {
            self.sync_at.get_or_insert_with(|| Instant::now() + SYNC_INTERVAL);
        }
        (taken, self.batches.is_empty().then_some(self.n_wanted))
    }
}

fn n_writes<'a>(batches: impl IntoIterator<Item = &'a Sealed>) -> usize {
    batches.into_iter().map(|batch| batch.ops.len()).sum()
}

/// Tells whoever waits, where it is another number.
fn raise(watched: &watch::Sender<BatchNo>, no: BatchNo) {
    watched.send_if_modified(|current| std::mem::replace(current, no) != no);
}
