//! Pure. Elections after a power cut, where logs are synced once a second. A copy may then lack
//! what it has confirmed, so a majority proves nothing. The longest log of all still has whatever
//! any copy has applied.

use raft::eraftpb::{Message, MessageType};

use crate::CopyId;
use crate::id::share_host;

/// The term and index of the last entry of a log. The greater one is of the longer log.
pub type LastEntry = (u64, u64);

/// What a copy that may have forgotten knows of the others.
#[derive(Debug)]
pub struct Amnesia {
    /// The other copies that vote.
    pub voters: Vec<CopyId>,
    /// The other copies that answer, whether they vote or not.
    pub logs: Vec<(CopyId, LastEntry)>,
}

impl Amnesia {
    /// Whether that copy may send or take this message: it asks for votes, and gives its own, only
    /// for the longest log.
    #[must_use]
    pub fn allows(&self, message: &Message) -> bool {
        use MessageType::{MsgRequestPreVote, MsgRequestVote};
        if !matches!(message.msg_type, MsgRequestVote | MsgRequestPreVote) {
            return true;
        }
        self.voters.iter().all(|voter| {
            let on_its_host = self.logs.iter().find(|(id, _)| share_host(*id, *voter));
            // Where that is another copy the voter is lost, and its log with it.
            on_its_host
                .is_some_and(|(id, last)| id != voter || *last <= (message.log_term, message.index))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copy_id;

    #[test]
    fn only_the_longest_log_of_all_gets_votes() {
        let [b, c, new_on_c, on_d] = [(2, 1), (3, 1), (3, 2), (4, 1)].map(|(on, n)| copy_id(on, n));
        let of = |msg_type| Message { msg_type, log_term: 5, index: 70, ..Message::default() };
        for (logs, is_allowed) in [
            (vec![(b, (5, 70)), (c, (4, 99))], true),
            (vec![(b, (5, 70)), (c, (5, 71))], false),
            (vec![(b, (5, 70))], false),
            (vec![(b, (5, 70)), (new_on_c, (0, 0))], true),
            (vec![(b, (5, 70)), (new_on_c, (5, 71))], true),
            (vec![(b, (5, 70)), (on_d, (0, 0))], false),
        ] {
            let amnesia = Amnesia { voters: vec![b, c], logs };
            for kind in [MessageType::MsgRequestVote, MessageType::MsgRequestPreVote] {
                assert_eq!(amnesia.allows(&of(kind)), is_allowed, "{amnesia:?}");
            }
            assert!(amnesia.allows(&of(MessageType::MsgAppend)));
        }
    }
}
