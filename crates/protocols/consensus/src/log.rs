//! Pure. The storage interface of a replica, and the order of its writes. A crash may occur between
//! any two writes.

use std::io;

use planted::Bug;
use raft::Storage;
use raft::eraftpb::{Entry, HardState, Snapshot};

use crate::ReplicaId;

/// The persistent state of a replica: a snapshot (the engine's tables) up to some index, the log
/// after that index, and the term and vote.
///
/// As [`Storage`], it reports the membership and commit index as of the snapshot. The data of a
/// [`Snapshot`] describes how another replica's host can fetch the tables.
///
/// Everything found when the storage is opened must be durable. After any error the state of the
/// disk is unknown, and the replica must stop.
pub trait Log: Storage {
    /// The index of the last entry included in the snapshot.
    fn snapshot_index(&self) -> u64;

    /// The indexes, in ascending order, of the membership changes that the log held after the
    /// snapshot when the storage was opened.
    fn membership_changes(&self) -> Vec<u64>;

    /// The index last passed to [`Log::store_commit`], or 0.
    fn stored_commit(&self) -> u64;

    /// Persists the term and the vote in that term (0 for none).
    fn store_vote(&mut self, term: u64, vote: ReplicaId) -> io::Result<()>;

    /// Persists a commit index. The entries up to it must already be durable.
    fn store_commit(&mut self, index: u64) -> io::Result<()>;

    /// Appends entries, replacing any at or after the first one's index. They are durable on
    /// return, except with `everysec` durability, which syncs about once a second.
    fn append(&mut self, entries: &[Entry]) -> io::Result<()>;

    /// Makes the whole log durable.
    fn sync(&mut self) -> io::Result<()>;

    /// Atomically and durably replaces the tables and the log with a snapshot. The storage must be
    /// reopened afterwards.
    fn install(&mut self, snapshot: &Snapshot) -> io::Result<()>;
}

/// The state that a replica must persist before it sends its responses.
#[derive(Debug, Default)]
pub struct Write {
    /// The term and vote, if either has changed. The commit index is not stored with them.
    pub state: Option<HardState>,
    /// A snapshot from the leader, which replaces the local tables and log.
    pub snapshot: Option<Snapshot>,
    /// Entries to append, replacing any at or after the first one's index.
    pub entries: Vec<Entry>,
}

impl Write {
    /// Persists the write. The term goes first, so that the disk never holds data from a later
    /// term. After a snapshot the replica must restart, and the leader resends the entries.
    ///
    /// # Errors
    /// Returns any I/O error from `log`.
    pub fn store(&self, log: &mut impl Log) -> io::Result<()> {
        if let Some(state) = &self.state {
            log.store_vote(state.term, state.vote)?;
            if planted::is(Bug::CommitBeforeEntries) {
                log.store_commit(state.commit)?;
            }
        }
        match &self.snapshot {
            Some(snapshot) => log.install(snapshot),
            None if self.entries.is_empty() => Ok(()),
            None => log.append(&self.entries),
        }
    }
}

/// The index of the last membership change known to be committed, or 0. A starting replica applies
/// the log up to it, so that it requests votes from the right voters. The leader reports which
/// later entries are committed.
pub(crate) fn committed_change(log: &impl Log) -> u64 {
    let (changes, stored) = (log.membership_changes(), log.stored_commit());
    if planted::is(Bug::CommitBeforeEntries) {
        return stored.min(log.last_index().unwrap_or_default());
    }
    // Commit only up to a membership change, not up to `stored`: in data written by earlier
    // releases, `stored` can cover entries that were about to be replaced.
    let known = changes.iter().rfind(|index| **index <= stored);
    // A leader proposes a change only after the previous one is committed, so the second-to-last
    // change is committed too. A replica that is two changes behind its own log could be elected by
    // an obsolete quorum.
    let implied = changes.iter().nth_back(1).filter(|_| !planted::is(Bug::TwoChangesBehind));
    known.max(implied).copied().unwrap_or_default()
}
