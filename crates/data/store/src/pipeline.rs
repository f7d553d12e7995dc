//! Shell. The commit pipeline, which passes batches to the engine in order. A batch is sealed when
//! it accepts no more writes, and released when its writes may be acknowledged.
//!
//! The data thread commits a batch inline if that cannot block: with `EverySec` durability, or if
//! the replication thread completes the commit. It also runs the fsync inline if its
//! [`BlockingLimit`] allows that. Committer threads handle all other batches and fsyncs.
//!
//! With `Always`, one committer merges the queued batches into one commit with one fsync.
//! `EverySec` uses two, so that one can commit while the other is in a periodic or requested sync.
//!
//! Lock order: `commit_lock`, then `queue`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use engine::{
    Change, ColumnFamily, Durability, Engine, Lease, OnFailure, Pacer, ReadFailures, StoreConfig,
    StoreError, TableStatistics,
};
use invariant::invariant;
use parking_lot::{Mutex, MutexGuard};
use planted::Bug;
use shell::blocking::{self, Condvar};
use shell::memory::MemoryBudget;
use tokio::sync::watch;
use tokio::time::Instant;

use super::BatchNo;
use super::commit_queue::{Commit, Queue, SealedBatch};
use super::disk_watch::DiskWatch;
use super::records::{Records, drop_overwritten};
use super::sweep::LateEntries;
use super::write_counts::WriteCounts;

/// How long a commit may stay unsynced.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before retrying a commit on a full volume.
const NO_SPACE_RETRY: Duration = Duration::from_millis(200);

/// How long the data thread may block when it seals a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockingLimit {
    /// The thread may block only to write to the page cache.
    None,
    /// The thread has no other work, so it may also block for one fsync.
    OneFsync,
}

/// The commit state shared by the store, its writer and the committer threads.
pub struct Pipeline {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) records: Records,
    lease: Option<Arc<Lease>>,
    durability: Durability,
    leftover_interval: Duration,
    pub(super) disk: DiskWatch,
    pacer: Pacer,
    write_counts: WriteCounts,
    on_failure: OnFailure,
    /// Whether committer threads exist. If not, syncs run on the calling thread and
    /// [`Pipeline::step`] does the remaining work.
    has_threads: bool,
    /// The commit lock, held while running or starting a commit.
    commit_lock: Mutex<()>,
    pub(super) queue: Mutex<Queue>,
    work: Condvar,
    done: Condvar,
    /// A lock-free copy of `released`, because the data thread reads it for every reply.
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
            pacer: engine.pacer(),
            engine,
            durability: config.durability,
            leftover_interval: config.leftover_interval(),
            disk: DiskWatch::new(config.disk_reserve_bytes),
            write_counts: WriteCounts::new(),
            on_failure,
            has_threads,
            commit_lock: Mutex::default(),
            queue: Mutex::default(),
            work: Condvar::default(),
            done: Condvar::default(),
            released_no: AtomicU64::new(0),
            released: watch::Sender::new(0),
            durable: watch::Sender::new(0),
        }
    }

    /// Returns the configured durability mode.
    #[inline]
    pub const fn durability(&self) -> Durability {
        self.durability
    }

    /// See [`StoreConfig::leftover_interval`].
    pub const fn leftover_interval(&self) -> Duration {
        self.leftover_interval
    }

    /// Returns the last released batch, which is the last one whose writes may be acknowledged.
    #[inline]
    pub fn released(&self) -> BatchNo {
        self.released_no.load(Ordering::Acquire)
    }

    /// Returns the last durable batch.
    #[inline]
    pub fn durable(&self) -> BatchNo {
        *self.durable.borrow()
    }

    /// Subscribes to changes of [`Pipeline::released`].
    pub fn released_watch(&self) -> watch::Receiver<BatchNo> {
        self.released.subscribe()
    }

    /// Subscribes to changes of [`Pipeline::durable`].
    pub fn durable_watch(&self) -> watch::Receiver<BatchNo> {
        self.durable.subscribe()
    }

    /// Returns the leader's read lease, or `None` if the shard is unreplicated.
    #[inline]
    pub const fn lease(&self) -> Option<&Arc<Lease>> {
        self.lease.as_ref()
    }

    /// Returns the number of committed writes to each slice of the ring.
    pub const fn write_counts(&self) -> &WriteCounts {
        &self.write_counts
    }

    /// See [`Engine::pacer`].
    pub const fn pacer(&self) -> &Pacer {
        &self.pacer
    }

    /// Returns the engine's record of failed reads.
    pub fn read_failures(&self) -> ReadFailures {
        self.engine.read_failures()
    }

    /// Describes the engine's SSTs.
    pub fn table_statistics(&self) -> TableStatistics {
        self.engine.table_statistics()
    }

    /// Returns the bytes available for data, excluding the reserve and the engine's headroom.
    pub fn free_bytes(&self) -> Result<u64, StoreError> {
        Ok(self.disk.left_bytes(&*self.engine)?.unwrap_or(0))
    }

    /// Whether writes that grow the store must be refused because free space has fallen below the
    /// reserve. The result is cached, so this is cheap.
    #[inline]
    pub fn is_disk_full(&self) -> bool {
        self.disk.is_full(&*self.engine)
    }

    /// Whether the disk is full or about to be. The result is cached, so this is cheap.
    #[inline]
    pub fn is_short_of_space(&self) -> bool {
        self.disk.is_short(&*self.engine)
    }

    /// Counts the engine's memtables against `budget` from now on.
    pub fn charge_memtables_to(&self, budget: &MemoryBudget) {
        self.engine.charge_memtables_to(budget);
    }

    /// Whether the rest of the reserve must be kept for deletions. On a full disk, this takes a
    /// system call.
    pub fn is_disk_exhausted(&self) -> bool {
        self.disk.is_exhausted(&*self.engine)
    }

    /// Starts reclaiming space in the background if the volume is full. Call about once per second.
    pub fn manage_space(&self) -> Result<(), StoreError> {
        self.engine.manage_space(self.is_disk_full())
    }

    /// Commits a sealed batch inline if possible, and otherwise queues it for a committer thread.
    pub(super) fn submit(self: &Arc<Self>, batch: SealedBatch, blocking: BlockingLimit) {
        self.disk.record_write(batch.n_bytes);
        let mut queue = self.queue.lock();
        queue.batches.push_back(batch);
        let waits_for_disk = self.durability == Durability::Always && self.lease.is_none();
        let syncs_inline = waits_for_disk && blocking == BlockingLimit::OneFsync;
        if queue.is_committing
            || !syncs_inline && queue.remaining_group_wait(Instant::now()).is_some()
        {
            return;
        }
        if queue.batches.len() == 1
            && (syncs_inline || !waits_for_disk)
            && self.engine.can_commit_now()
            && let Some(_commits) = self.commit_lock.try_lock()
            && let Some((mut commit, batches)) = self.take_batches(&mut queue)
        {
            drop(queue);
            if syncs_inline {
                // The data thread had no other work, so do not wait for other clients afterwards.
                commit.n_writers = 1;
            }
            self.begin_commit(commit, batches);
        } else {
            self.work.notify_one();
        }
    }

    fn begin_commit(self: &Arc<Self>, commit: Commit, batches: Vec<SealedBatch>) {
        let (pipeline, committed) = (Arc::clone(self), batches.clone());
        let done = Box::new(move || pipeline.complete_commit(commit, committed));
        match self.engine.begin_commit(&self.changes(&batches), self.syncs_each_commit(), done) {
            Ok(()) => {}
            // Requeue the batches for a committer thread, which can wait for space.
            Err(error) if error.is_no_space() => {
                let mut queue = self.queue.lock();
                (queue.batches, queue.is_committing) = (batches.into(), false);
                self.work.notify_one();
            }
            Err(error) => self.fail(&error),
        }
    }

    /// Whether each commit of batches includes an fsync.
    fn syncs_each_commit(&self) -> bool {
        self.durability == Durability::Always && !planted::is(Bug::AckBeforeFsync)
    }

    /// Takes the commit lock, and waits for any commit that the data thread has started.
    fn lock_commits(&self) -> Result<MutexGuard<'_, ()>, StoreError> {
        let commits = blocking::lock(&self.commit_lock);
        let mut queue = self.queue.lock();
        self.done.wait_while(&mut queue, |queue| queue.is_committing && queue.failed.is_none());
        queue.check().map(|()| commits)
    }

    /// Commits, retrying for as long as the volume is full.
    fn commit_changes(&self, changes: &[Change], sync: bool) -> Result<(), StoreError> {
        let mut has_logged = false;
        loop {
            match self.engine.commit(changes, sync) {
                Err(error) if error.is_no_space() && !self.queue.lock().is_stopping => {
                    if !std::mem::replace(&mut has_logged, true) {
                        tracing::warn!(%error, "no space to commit; stalling writes");
                    }
                    blocking::sleep(NO_SPACE_RETRY);
                }
                committed => return committed,
            }
        }
    }

    /// Calls `decide` under the commit lock and commits the changes that it returns. They are
    /// visible immediately, and durable after the next [`Pipeline::sync`].
    pub(super) fn commit_with(
        &self,
        decide: impl FnOnce(&Records) -> Result<Vec<Change>, StoreError>,
    ) -> Result<(), StoreError> {
        let commits = self.lock_commits()?;
        let changes = decide(&self.records)?;
        if changes.is_empty() {
            return Ok(());
        }
        self.disk.record_write(changes.iter().map(Change::n_bytes).sum());
        self.mark_unsynced(&mut self.queue.lock());
        let committed = self.commit_changes(&changes, false);
        self.write_counts.record_changes(&changes);
        // Otherwise a caller that commits in a loop would retake the lock before waiters wake up.
        MutexGuard::unlock_fair(commits);
        committed
    }

    /// Calls `visit` while no commit is in progress.
    pub(super) fn with_commit_lock<T>(
        &self,
        visit: impl FnOnce(&LateEntries) -> T,
    ) -> Result<T, StoreError> {
        self.lock_commits().map(|_commits| visit(&self.records.late_entries))
    }

    /// Blocks until all earlier commits and sealed batches are durable.
    pub fn sync(&self) -> Result<(), StoreError> {
        let mut queue = self.queue.lock();
        if queue.is_clean() && queue.failed.is_none() {
            return Ok(());
        }
        queue.n_syncs_requested += 1;
        let ticket = queue.n_syncs_requested;
        while !self.has_threads && queue.n_syncs_done < ticket {
            MutexGuard::unlocked(&mut queue, || self.run_once())?;
        }
        self.work.notify_one();
        let waits = |queue: &mut Queue| queue.failed.is_none() && queue.n_syncs_done < ticket;
        self.done.wait_while(&mut queue, waits);
        queue.check()
    }

    /// Blocks until a sealed batch is released, and returns `false` if that takes over `timeout`. A
    /// store without committer threads does not wait, because only the caller could commit. Nor
    /// does the data thread of a simulation.
    pub fn wait_for_release(&self, batch: BatchNo, timeout: Duration) -> bool {
        let is_pending = || self.has_threads && blocking::is_allowed() && self.released() < batch;
        self.done.wait_while_for(&mut self.queue.lock(), |_| is_pending(), timeout);
        !is_pending()
    }

    /// Requests a sync without blocking. [`Pipeline::durable_watch`] reports its completion.
    pub fn request_sync(&self) {
        let mut queue = self.queue.lock();
        if !queue.is_clean() {
            queue.n_syncs_requested += 1;
            self.work.notify_one();
        }
    }

    /// Signals the committer threads to exit once everything is durable.
    pub(super) fn stop(&self) {
        self.queue.lock().is_stopping = true;
        self.work.notify_all();
    }

    /// Returns how many threads must call [`Pipeline::run`].
    pub(super) const fn n_committers(&self) -> usize {
        match self.durability {
            Durability::Always => 1,
            Durability::EverySec => 2,
        }
    }

    /// The loop of a committer thread. Returns after a failure or a clean stop.
    pub(super) fn run(&self) {
        let mut queue = self.queue.lock();
        while queue.failed.is_none() {
            match queue.next_work_in(Instant::now()) {
                Some(delay) if delay.is_zero() => {
                    // Any failure has been recorded in the queue.
                    let _ = MutexGuard::unlocked(&mut queue, || self.run_once());
                }
                Some(delay) => {
                    self.work.wait_for(&mut queue, delay);
                }
                None if queue.is_stopping && queue.is_clean() => return,
                None => self.work.wait(&mut queue),
            }
        }
    }

    /// Runs the commit and sync that are due, if any. For stores without committer threads.
    pub fn step(&self) {
        let queue = self.queue.lock();
        let delay = queue.next_work_in(Instant::now()).filter(|_| queue.failed.is_none());
        drop(queue);
        if delay == Some(Duration::ZERO) {
            // Any failure has been recorded in the queue.
            let _ = self.run_once();
        }
    }

    /// Commits the queued batches, syncs if a sync is due, and records any failure.
    fn run_once(&self) -> Result<(), StoreError> {
        self.commit_and_sync().inspect_err(|error| self.fail(error))
    }

    fn commit_and_sync(&self) -> Result<(), StoreError> {
        let commits = self.lock_commits()?;
        let mut queue = self.queue.lock();
        let mut n_syncs_covered = Some(queue.n_syncs_requested);
        if let Some((commit, batches)) = self.take_batches(&mut queue) {
            MutexGuard::unlocked(&mut queue, || {
                let result = self.commit_changes(&self.changes(&batches), self.syncs_each_commit());
                result.map(|()| self.complete_commit(commit, batches))
            })?;
            n_syncs_covered = commit.n_syncs_covered;
        }
        let is_sync_due = queue.sync_at.is_some_and(|at| queue.is_stopping || at <= Instant::now());
        let is_requested =
            n_syncs_covered.is_some_and(|n_syncs_covered| n_syncs_covered > queue.n_syncs_done);
        if queue.is_syncing || !is_sync_due && !is_requested {
            return Ok(());
        }
        queue.sync_at = None;
        queue.is_syncing = true;
        drop(queue);
        let no = self.released();
        drop(commits);
        self.engine.sync()?;
        let mut queue = self.queue.lock();
        queue.is_syncing = false;
        self.complete_sync(&mut queue, no, n_syncs_covered);
        self.work.notify_all();
        Ok(())
    }

    /// Dequeues the batches for the next commit. The caller must hold the commit lock.
    fn take_batches(&self, queue: &mut Queue) -> Option<(Commit, Vec<SealedBatch>)> {
        let taken = queue.take_batches(Instant::now())?;
        if !self.syncs_each_commit() {
            self.mark_unsynced(queue);
        }
        Some(taken)
    }

    fn changes(&self, batches: &[SealedBatch]) -> Vec<Change> {
        let mut changes = self.records.changes(batches.iter().flat_map(|batch| &*batch.ops));
        if batches.len() > 1 {
            drop_overwritten(&mut changes);
        }
        for receipts in batches.iter().filter_map(|batch| batch.receipts.as_deref()) {
            changes.extend_from_slice(receipts);
        }
        for (key, value) in batches.iter().filter_map(|batch| batch.meta.as_deref()).flatten() {
            changes.push(Change::Put(ColumnFamily::Meta, key.key().into(), value.clone()));
        }
        changes
    }

    /// Releases the batches of a completed commit, and marks them durable if it was synced.
    fn complete_commit(&self, commit: Commit, batches: Vec<SealedBatch>) {
        invariant!(
            batches.first().is_some_and(|first| first.no == self.released() + 1),
            "each batch is released once, and in order"
        );
        batches.into_iter().for_each(|batch| self.write_counts.record_ops(&batch.ops));
        let mut queue = self.queue.lock();
        if self.syncs_each_commit() {
            queue.start_group_window(commit, self.lease.is_some(), Instant::now());
            queue.sync_at = None;
            self.complete_sync(&mut queue, commit.last, commit.n_syncs_covered);
        }
        invariant!(
            !self.syncs_each_commit() || self.durable() >= commit.last,
            "with `Always`, a batch is durable before it is released"
        );
        self.released_no.store(commit.last, Ordering::Release);
        publish_if_higher(&self.released, commit.last);
        self.take_due_snapshots(&mut queue);
        queue.is_committing = false;
        self.done.notify_all();
        // A needless wakeup would take CPU time from the data thread when it serves one writer.
        if queue.is_stopping || queue.group.is_some() || !queue.batches.is_empty() {
            self.work.notify_all();
        }
    }

    /// Publishes that batches up to `no` are durable, and completes the covered sync requests.
    fn complete_sync(&self, queue: &mut Queue, no: BatchNo, n_syncs_covered: Option<u64>) {
        publish_if_higher(&self.durable, no);
        queue.n_syncs_done = queue.n_syncs_done.max(n_syncs_covered.unwrap_or(0));
        invariant!(queue.n_syncs_done <= queue.n_syncs_requested, "a sync covers no later request");
        self.done.notify_all();
    }

    /// Schedules a sync. Call this before the commit. Otherwise a reader could see the commit's
    /// changes and request a sync, which would be skipped because nothing seems unsynced.
    fn mark_unsynced(&self, queue: &mut Queue) {
        if queue.sync_at.is_none() {
            queue.sync_at = Some(Instant::now() + SYNC_INTERVAL);
            self.work.notify_one();
        }
    }

    /// Stops all further commits and calls the failure callback, which normally exits the process.
    fn fail(&self, error: &StoreError) {
        let mut queue = self.queue.lock();
        if queue.failed.is_some() {
            return;
        }
        queue.failed = Some(error.to_string());
        drop(queue);
        self.done.notify_all();
        self.work.notify_all();
        (self.on_failure)(error);
    }
}

/// Publishes `no` if it is higher than the current value.
fn publish_if_higher(watched: &watch::Sender<BatchNo>, no: BatchNo) {
    watched.send_if_modified(|current| std::mem::replace(current, no.max(*current)) < no);
}
