//! Tests of how a single replica responds to vote requests.

use std::time::Duration;

use raft::eraftpb::{Message, MessageType};

use super::disk::Disk;
use crate::timing::VOTE_HOLDOFF;
use crate::{Replica, TICK};

const GROUP: [u64; 3] = [1, 2, 3];

/// Whether the replica grants its vote to `candidate` in `term`.
fn votes(replica: &mut Replica<Disk>, candidate: u64, term: u64, now: Duration) -> bool {
    let mut message = Message { from: candidate, to: 1, term, ..Message::default() };
    message.set_msg_type(MessageType::MsgRequestVote);
    replica.receive(message, now).unwrap();
    let mut responses = Vec::new();
    while let Some((pending, messages)) = replica.begin_write() {
        responses.extend(messages);
        responses.extend(replica.end_write(pending, now).unwrap().0);
    }
    let is_vote = |message: &Message| message.get_msg_type() == MessageType::MsgRequestVoteResponse;
    responses.iter().any(|response| is_vote(response) && !response.reject)
}

#[test]
fn a_replica_votes_once_per_term_across_restarts() {
    let disk = Disk::new(&GROUP);
    let start = |now| Replica::start(1, disk.clone(), now).unwrap().0;
    // Any longer, and the replica would start its own campaign.
    let wait = TICK * 20;
    let mut replica = start(Duration::ZERO);
    assert!(votes(&mut replica, 2, 5, wait));
    assert!(!votes(&mut replica, 3, 5, wait));
    let mut replica = start(wait);
    assert!(!votes(&mut replica, 3, 5, 2 * wait));
    assert!(votes(&mut replica, 2, 5, 2 * wait));
}

#[test]
fn a_replica_does_not_vote_right_after_it_starts() {
    let mut replica = Replica::start(1, Disk::new(&GROUP), Duration::ZERO).unwrap().0;
    assert!(!votes(&mut replica, 2, 5, TICK * 19));
    assert!(votes(&mut replica, 2, 5, TICK * 20));
}

#[test]
fn a_message_from_a_later_term_does_not_allow_voting_during_a_lease() {
    use MessageType::*;
    for msg_type in
        [MsgRequestPreVoteResponse, MsgRequestVoteResponse, MsgAppendResponse, MsgHeartbeatResponse]
    {
        let mut replica = Replica::start(1, Disk::new(&GROUP), Duration::ZERO).unwrap().0;
        let message =
            |msg_type, from, term| Message { msg_type, from, to: 1, term, ..Message::default() };
        let received = VOTE_HOLDOFF;
        replica.receive(message(MsgHeartbeat, 2, 5), received).unwrap();
        replica.receive(Message { reject: true, ..message(msg_type, 3, 6) }, received).unwrap();
        assert_eq!((replica.term(), replica.leader()), (6, None));
        for term in [6, 7] {
            assert!(
                !votes(&mut replica, 3, term, received + VOTE_HOLDOFF - TICK),
                "after {msg_type:?}"
            );
        }
        assert!(votes(&mut replica, 3, 7, received + VOTE_HOLDOFF));
    }
}
