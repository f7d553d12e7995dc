//! Pure. Checks on messages from other replicas, where the library trusts them too far: it would
//! panic, commit the wrong entries, or keep them (docs/adr/0015-raft-library.md).

use planted::Bug;
use raft::eraftpb::{Message, MessageType, SnapshotMetadata};
use raft::{INVALID_ID, Raft, RaftLog, Storage};

/// The largest term or index. The library adds to them without checking for overflow.
pub(crate) const MAX_NUMBER: u64 = u64::MAX / 2;

/// A leader's message shows that this replica must not go on. What is left of it can be filled
/// again as a new replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogFault {
    /// It does not have what it has confirmed before, so its votes are worth nothing.
    #[error("a copy has lost entries that it had confirmed")]
    Forgotten,
    /// It has applied entries that are not in the leader's log, so its data is wrong.
    #[error("a copy has applied entries that the leader does not have")]
    Diverged,
}

/// Whether the library can be given this message. Term 0 is its mark for local messages, and
/// also the term that it reports for any index outside the log.
pub(crate) fn is_valid<L: Storage>(message: &Message, raft: &Raft<L>) -> bool {
    let is_from_peer = message.to == raft.id && ![raft.id, INVALID_ID].contains(&message.from);
    let largest = message.term.max(message.index).max(message.reject_hint);
    if !is_from_peer || message.term == 0 || largest > MAX_NUMBER {
        return false;
    }
    let is_in_log = message.index <= raft.raft_log.last_index();
    match message.msg_type {
        MessageType::MsgAppend => {
            (is_in_log || message.log_term > 0) && message.entries.iter().all(|it| it.term > 0)
        }
        MessageType::MsgAppendResponse => is_in_log || message.reject || message.term != raft.term,
        MessageType::MsgSnapshot => is_valid_snapshot(message.get_snapshot().get_metadata()),
        // A sole voter would lead at once, perhaps with entries that are not on disk yet.
        MessageType::MsgTimeoutNow => !raft.prs().is_singleton(),
        _ => true,
    }
}

fn is_valid_snapshot(about: &SnapshotMetadata) -> bool {
    let members = about.get_conf_state();
    let voters = || members.voters.iter().chain(&members.voters_outgoing);
    about.term > 0
        && (1..=MAX_NUMBER).contains(&about.index)
        && !members.voters.is_empty()
        && voters().chain(&members.learners).all(|id| *id != INVALID_ID)
        && voters().all(|id| !members.learners.contains(id))
        // Voters are removed, never demoted.
        && members.learners_next.is_empty()
        && !(members.auto_leave && members.voters_outgoing.is_empty())
}

/// Compares a message of the current leader with this replica's log, and takes out a commit index
/// that may stand for other entries here.
pub(crate) fn compare_logs<L: Storage>(
    message: &mut Message,
    log: &RaftLog<L>,
) -> Result<(), LogFault> {
    match message.msg_type {
        // It names nothing as committed there that this copy has not confirmed.
        MessageType::MsgHeartbeat if message.commit > log.last_index() => Err(LogFault::Forgotten),
        // A power cut can bring back entries that the confirmed ones had replaced. Only an entry of
        // the leader's own term proves that the logs agree up to there.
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
        // That entry is compacted away, but terms never decrease along a log.
        return term > log.commit_info().1;
    }
    index <= log.committed && !log.match_term(index, term)
}
