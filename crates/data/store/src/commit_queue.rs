//! Pure. The commit queue: tracks sealed batches and sync requests, and decides when each is due.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::Change;
use invariant::invariant;
use planted::Bug;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::group_commit::GroupCommit;
use super::{BatchNo, MetaKey, Op, Snapshot, StoreError};

/// Size limit for merging batches into one commit. A larger batch is committed on its own.
const MAX_MERGED_BYTES: usize = 8 << 20;

/// A batch that accepts no more writes. Each key occurs at most once.
#[derive(Clone)]
pub(super) struct SealedBatch {
    pub(super) no: BatchNo,
    pub(super) ops: Arc<Vec<Op>>,
    /// The metadata that it writes, if any. A marker comes last.
    pub(super) meta: Option<Arc<[(MetaKey, Bytes)]>>,
    /// Its changes to the stored receipts and votes, if any.
    pub(super) receipts: Option<Arc<[Change]>>,
    pub(super) n_bytes: usize,
}

/// An in-flight commit of one or more batches.
#[derive(Clone, Copy)]
pub(super) struct Commit {
    pub(super) last: BatchNo,
    /// Upper limit on the number of clients waiting for this commit.
    pub(super) n_writers: usize,
    /// The value of `n_syncs_requested` when the commit started. Syncing the commit satisfies those
    /// requests. `None` if batches remain queued, because the requests may cover them too.
    pub(super) n_syncs_covered: Option<u64>,
    started: Instant,
}

#[derive(Default)]
pub(super) struct Queue {
    pub(super) batches: VecDeque<SealedBatch>,
    /// Batches have been dequeued, but their commit has not completed.
    pub(super) is_committing: bool,
    pub(super) group: Option<GroupCommit>,
    /// The batches after which a snapshot is due, so that no later batch may share their commit.
    pub(super) snapshots: VecDeque<(BatchNo, oneshot::Sender<Result<Snapshot, StoreError>>)>,
    /// When the oldest unsynced commit must be on disk.
    pub(super) sync_at: Option<Instant>,
    /// A sync is in progress. Only one runs at a time.
    pub(super) is_syncing: bool,
    /// Running totals of requested and completed syncs.
    pub(super) n_syncs_requested: u64,
    pub(super) n_syncs_done: u64,
    pub(super) is_stopping: bool,
    pub(super) failed: Option<String>,
}

impl Queue {
    pub(super) fn check(&self) -> Result<(), StoreError> {
        self.failed.clone().map_or(Ok(()), |message| Err(StoreError::Stopped(message)))
    }

    pub(super) fn is_clean(&self) -> bool {
        self.batches.is_empty() && !self.is_committing && self.sync_at.is_none() && !self.is_syncing
    }

    /// Returns how much longer the next commit should wait for more writes, if at all.
    pub(super) fn remaining_group_wait(&self, now: Instant) -> Option<Duration> {
        let is_urgent = self.is_stopping || self.n_syncs_requested > self.n_syncs_done;
        self.group.filter(|_| !is_urgent)?.remaining(n_writes(&self.batches), now)
    }

    /// Returns the time until work is due, or `None` if nothing is scheduled.
    pub(super) fn next_work_in(&self, now: Instant) -> Option<Duration> {
        let rest = self.remaining_group_wait(now);
        if rest.is_some() {
            return rest;
        }
        let may_commit = !self.batches.is_empty() && !self.is_committing;
        if may_commit || !self.is_syncing && self.n_syncs_requested > self.n_syncs_done {
            return Some(Duration::ZERO);
        }
        let sync_at = self.sync_at.filter(|_| !self.is_syncing)?;
        Some(if self.is_stopping { Duration::ZERO } else { sync_at.saturating_duration_since(now) })
    }

    /// Dequeues the batches for the next commit, if there are any.
    pub(super) fn take_batches(&mut self, started: Instant) -> Option<(Commit, Vec<SealedBatch>)> {
        self.group = None;
        let (mut taken, mut n_bytes) = (Vec::new(), 0);
        while let Some(batch) = self.batches.front() {
            n_bytes += batch.n_bytes;
            if n_bytes > MAX_MERGED_BYTES && !taken.is_empty() {
                break;
            }
            let has_marker = matches!(batch.meta.as_deref(), Some([.., (MetaKey::LogMarker, _)]));
            let has_snapshot = self.snapshots.iter().any(|(no, _)| *no == batch.no);
            taken.extend(self.batches.pop_front());
            if has_snapshot || has_marker && !planted::is(Bug::MarkerJoinsLaterWrites) {
                break;
            }
        }
        let last = taken.last()?.no;
        invariant!(!self.is_committing, "one commit of batches runs at a time");
        invariant!(taken.is_sorted_by(|one, next| one.no + 1 == next.no), "a commit has no gaps");
        self.is_committing = true;
        let n_syncs_covered = self.batches.is_empty().then_some(self.n_syncs_requested);
        Some((Commit { last, n_writers: n_writes(&taken), n_syncs_covered, started }, taken))
    }

    /// Starts a group commit window for the clients whose writes `commit` has just made durable.
    pub(super) fn start_group_window(&mut self, commit: Commit, is_replicated: bool, now: Instant) {
        let n_writes = commit.n_writers + n_writes(&self.batches);
        // If batches did not fit into this commit, the next one is already large enough.
        self.group = commit
            .n_syncs_covered
            .and_then(|_| GroupCommit::after(n_writes, now - commit.started, is_replicated, now));
    }
}

fn n_writes<'a>(batches: impl IntoIterator<Item = &'a SealedBatch>) -> usize {
    batches.into_iter().map(|batch| batch.ops.len()).sum()
}
