//! Pure. What a replica needs of its disk, and in which order it writes there. A crash may come
//! between any two writes.

use std::io;

use planted::Bug;
use raft::Storage;
use raft::eraftpb::{Entry, HardState, Snapshot};

use crate::CopyId;

/// The disk of a copy: tables, which hold what entries up to some index have changed, the log from
/// there on, and for whom the copy has voted. As [`Storage`] it gives the members of the group and
/// the commit index as the tables have them, and the tables as a [`Snapshot`]: its data says to
/// another copy's host how to get them.
///
/// Whatever is found when the disk is opened has to be durable. After any error the state of the
/// disk is unknown, and the replica must stop.
pub trait Log: Storage {
    /// The last entry whose changes are in the tables.
    fn in_tables(&self) -> u64;

    /// The indexes of the membership changes that the log held beyond the tables when the disk was
    /// opened, in ascending order.
    fn membership_changes(&self) -> Vec<u64>;

    /// The index that was last given to [`Log::store_commit`], or 0.
    fn stored_commit(&self) -> u64;

    /// Durably stores the term, and the vote in that term (0 for none).
    fn store_vote(&mut self, term: u64, vote: CopyId) -> io::Result<()>;

    /// Durably stores a commit index. The entries up to it have to be durable already.
    fn store_commit(&mut self, index: u64) -> io::Result<()>;

    /// Appends entries, which replace all from the index of the first one on. They are durable
    /// afterwards unless the user has chosen `everysec`.
    fn append(&mut self, entries: &[Entry]) -> io::Result<()>;

    /// Makes the whole log durable.
    fn sync(&mut self) -> io::Result<()>;

    /// Atomically and durably replaces the tables and the log with a snapshot. The disk has to be
    /// opened again afterwards.
    fn install(&mut self, tables: &Snapshot) -> io::Result<()>;
}

/// What has to be on disk before a replica's answers are sent.
#[derive(Debug, Default)]
pub struct Write {
    /// The term and the vote, where either has changed. The commit index is not stored with them.
    pub state: Option<HardState>,
    /// Tables of another copy, which take the place of all that was there.
    pub tables: Option<Snapshot>,
    /// The first one takes its place in the log, and what followed there is gone.
    pub entries: Vec<Entry>,
}

impl Write {
    /// Writes it. The term comes first, so that the disk never holds data of a later term. After
    /// tables the replica has to start again, and the leader sends the entries anew.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn store(&self, log: &mut impl Log) -> io::Result<()> {
        if let Some(state) = &self.state {
            log.store_vote(state.term, state.vote)?;
            if planted::is(Bug::CommitBeforeEntries) {
                log.store_commit(state.commit)?;
            }
        }
        match &self.tables {
            Some(tables) => log.install(tables),
            None if self.entries.is_empty() => Ok(()),
            None => log.append(&self.entries),
        }
    }
}

/// The last membership change in the log that a starting replica knows to be committed, or 0. It
/// needs that to ask the right voters; the leader tells it what else is committed.
pub(crate) fn committed_change(log: &impl Log) -> u64 {
    let (changes, stored) = (log.membership_changes(), log.stored_commit());
    if planted::is(Bug::CommitBeforeEntries) {
        return stored.min(log.last_index().unwrap_or_default());
    }
    // Not the stored index itself: in directories of earlier releases it can cover entries that
    // were about to be replaced.
    let known = changes.iter().rfind(|index| **index <= stored);
    // A leader proposes a change only after the previous one is committed. A replica that is two
    // changes behind its own log could be elected by a quorum that the group has left behind.
    let implied = changes.iter().nth_back(1).filter(|_| !planted::is(Bug::TwoChangesBehind));
    known.max(implied).copied().unwrap_or_default()
}
