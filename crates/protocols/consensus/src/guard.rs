//! Pure. Validates messages from other replicas. Given a bad message, raft-rs can panic, or commit
//! or retain the wrong entries (docs/internals/replication-design.md).

use planted::Bug;
use raft::eraftpb::{Message, MessageType, SnapshotMetadata};
use raft::{INVALID_ID, Raft, RaftLog, Storage};

/// The largest accepted term or index. raft-rs adds to them without checking for overflow.
pub(crate) const MAX_TERM_OR_INDEX: u64 = u64::MAX / 2;

/// A log inconsistency revealed by a message from the leader. The replica must stop; it can rejoin
/// as a new replica through a snapshot transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogFault {
    /// The replica has lost entries that it acknowledged, so its votes cannot be trusted.
    #[error("the replica has lost entries that it acknowledged")]
    LostEntries,
    /// The replica has applied entries that are not in the leader's log, so its data is wrong.
    #[error("the replica has applied entries that the leader does not have")]
    Diverged,
}

/// Whether `message` is safe to pass to raft-rs, which uses term 0 both to mark local messages and
/// as the term of any index outside the log.
pub(crate) fn is_valid<L: Storage>(message: &Message, raft: &Raft<L>) -> bool {
    let is_from_peer = message.to == raft.id && ![raft.id, INVALID_ID].contains(&message.from);
    let largest = message.term.max(message.index).max(message.reject_hint);
    if !is_from_peer || message.term == 0 || largest > MAX_TERM_OR_INDEX {
        return false;
    }
    let is_in_log = message.index <= raft.raft_log.last_index();
    match message.msg_type {
        MessageType::MsgAppend => {
            (is_in_log || message.log_term > 0) && message.entries.iter().all(|it| it.term > 0)
        }
        MessageType::MsgAppendResponse => is_in_log || message.reject || message.term != raft.term,
        MessageType::MsgSnapshot => is_valid_snapshot(message.get_snapshot().get_metadata()),
        // A sole voter would become leader at once, possibly with entries not yet on disk.
        MessageType::MsgTimeoutNow => !raft.prs().is_singleton(),
        _ => true,
    }
}

fn is_valid_snapshot(metadata: &SnapshotMetadata) -> bool {
    let members = metadata.get_conf_state();
    let voters = || members.voters.iter().chain(&members.voters_outgoing);
    metadata.term > 0
        && (1..=MAX_TERM_OR_INDEX).contains(&metadata.index)
        && !members.voters.is_empty()
        && voters().chain(&members.learners).all(|id| *id != INVALID_ID)
        && voters().all(|id| !members.learners.contains(id))
        // Voters are removed, never demoted.
        && members.learners_next.is_empty()
        && !(members.auto_leave && members.voters_outgoing.is_empty())
}

/// Checks a message from the current leader against the local log. Clears a heartbeat's commit
/// index if the local entries up to that index might differ from the leader's.
pub(crate) fn compare_logs<L: Storage>(
    message: &mut Message,
    log: &RaftLog<L>,
) -> Result<(), LogFault> {
    match message.msg_type {
        // A heartbeat's commit index never exceeds what this replica has acknowledged.
        MessageType::MsgHeartbeat if message.commit > log.last_index() => {
            Err(LogFault::LostEntries)
        }
        // A power cut can undo the replacement of conflicting entries, even if it was acknowledged.
        // Only an entry from the leader's own term proves that the logs match up to the commit
        // index.
        MessageType::MsgHeartbeat if !log.match_term(message.commit, message.term) => {
            if !planted::is(Bug::HeartbeatCommitsBlindly) {
                message.commit = 0;
            }
            Ok(())
        }
        MessageType::MsgAppend if contradicts_committed(message, log) => Err(LogFault::Diverged),
        _ => Ok(()),
    }
}

fn contradicts_committed<L: Storage>(append: &Message, log: &RaftLog<L>) -> bool {
    let last = append.entries.iter().take_while(|entry| entry.index <= log.committed).last();
    let (index, term) = last.map_or((append.index, append.log_term), |it| (it.index, it.term));
    if index + 1 < log.first_index() {
        // The entry has been compacted, but terms never decrease along a log.
        return term > log.commit_info().1;
    }
    index <= log.committed && !log.match_term(index, term)
}
