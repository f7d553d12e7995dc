//! Whom a copy votes for, asked one by one.

use std::time::Duration;

use raft::eraftpb::{Message, MessageType};

use super::disk::Disk;
use crate::timing::PROMISE;
use crate::{ServerCopy, TICK};

const GROUP: [u64; 3] = [1, 2, 3];

/// Whether it votes for this one in this term.
fn votes(copy: &mut ServerCopy<Disk>, candidate: u64, term: u64, now: Duration) -> bool {
    let mut message = Message { from: candidate, to: 1, term, ..Message::default() };
    message.set_msg_type(MessageType::MsgRequestVote);
    copy.receive(message, now).unwrap();
    let mut answers = Vec::new();
    while let Some((writing, messages)) = copy.begin_write() {
        answers.extend(messages);
        answers.extend(copy.end_write(writing, now).unwrap().0);
    }
    let is_vote = |message: &Message| message.get_msg_type() == MessageType::MsgRequestVoteResponse;
    answers.iter().any(|answer| is_vote(answer) && !answer.reject)
}

#[test]
fn a_copy_votes_for_one_only_also_after_a_restart() {
    let disk = Disk::new(&GROUP);
    let start = |now| ServerCopy::start(1, disk.clone(), now).unwrap().0;
    // No longer, or it would want to lead itself.
    let wait = TICK * 20;
    let mut copy = start(Duration::ZERO);
    assert!(votes(&mut copy, 2, 5, wait));
    assert!(!votes(&mut copy, 3, 5, wait));
    let mut copy = start(wait);
    assert!(!votes(&mut copy, 3, 5, 2 * wait));
    assert!(votes(&mut copy, 2, 5, 2 * wait));
}

#[test]
fn a_copy_that_was_just_started_does_not_vote() {
    let mut copy = ServerCopy::start(1, Disk::new(&GROUP), Duration::ZERO).unwrap().0;
    assert!(!votes(&mut copy, 2, 5, TICK * 19));
    assert!(votes(&mut copy, 2, 5, TICK * 20));
}

#[test]
fn no_message_of_a_later_term_ends_the_promise_to_a_leader() {
    use MessageType::*;
    for msg_type in
        [MsgRequestPreVoteResponse, MsgRequestVoteResponse, MsgAppendResponse, MsgHeartbeatResponse]
    {
        let mut copy = ServerCopy::start(1, Disk::new(&GROUP), Duration::ZERO).unwrap().0;
        let message =
            |msg_type, from, term| Message { msg_type, from, to: 1, term, ..Message::default() };
        let heard = PROMISE;
        copy.receive(message(MsgHeartbeat, 2, 5), heard).unwrap();
        copy.receive(Message { reject: true, ..message(msg_type, 3, 6) }, heard).unwrap();
        assert_eq!((copy.term(), copy.leader()), (6, None));
        for term in [6, 7] {
            assert!(!votes(&mut copy, 3, term, heard + PROMISE - TICK), "after {msg_type:?}");
        }
        assert!(votes(&mut copy, 3, 7, heard + PROMISE));
    }
}
