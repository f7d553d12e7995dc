//! Pure. Restricts elections after a power cut under `everysec` durability, which acknowledges
//! entries before syncing them. A replica may have lost such entries, so a quorum of votes does not
//! prove that the candidate has every committed entry. The most up-to-date log in the group still
//! holds every entry that any replica applied.

use raft::eraftpb::{Message, MessageType};

use crate::ReplicaId;
use crate::id::share_host;

/// The term and index of a log's last entry. The more up-to-date log compares greater.
pub type LastEntry = (u64, u64);

/// The rest of the group, as seen by a replica that may have lost acknowledged entries.
#[derive(Debug)]
pub struct VoteGuard {
    /// The other voters.
    pub voters: Vec<ReplicaId>,
    /// The last log entry of each other replica that is reachable, voter or not.
    pub logs: Vec<(ReplicaId, LastEntry)>,
}

impl VoteGuard {
    /// Whether the replica may send or receive `message`. A vote request is allowed only if the
    /// candidate's log is at least as up-to-date as the log of every voter.
    #[must_use]
    pub fn allows(&self, message: &Message) -> bool {
        use MessageType::{MsgRequestPreVote, MsgRequestVote};
        if !matches!(message.msg_type, MsgRequestVote | MsgRequestPreVote) {
            return true;
        }
        self.voters.iter().all(|voter| {
            let same_host = self.logs.iter().find(|(id, _)| share_host(*id, *voter));
            // A different replica on the voter's host means that the voter and its log are lost.
            same_host
                .is_some_and(|(id, last)| id != voter || *last <= (message.log_term, message.index))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica_id;

    #[test]
    fn only_the_most_up_to_date_log_gets_votes() {
        let [b, c, new_on_c, on_d] =
            [(2, 1), (3, 1), (3, 2), (4, 1)].map(|(on, n)| replica_id(on, n));
        let of = |msg_type| Message { msg_type, log_term: 5, index: 70, ..Message::default() };
        for (logs, is_allowed) in [
            (vec![(b, (5, 70)), (c, (4, 99))], true),
            (vec![(b, (5, 70)), (c, (5, 71))], false),
            (vec![(b, (5, 70))], false),
            (vec![(b, (5, 70)), (new_on_c, (0, 0))], true),
            (vec![(b, (5, 70)), (new_on_c, (5, 71))], true),
            (vec![(b, (5, 70)), (on_d, (0, 0))], false),
        ] {
            let guard = VoteGuard { voters: vec![b, c], logs };
            for kind in [MessageType::MsgRequestVote, MessageType::MsgRequestPreVote] {
                assert_eq!(guard.allows(&of(kind)), is_allowed, "{guard:?}");
            }
            assert!(guard.allows(&of(MessageType::MsgAppend)));
        }
    }
}
