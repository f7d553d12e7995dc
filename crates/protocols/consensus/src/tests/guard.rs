//! Tests of messages that must not reach raft-rs unchanged.

use raft::eraftpb::MessageType::{MsgAppend, MsgAppendResponse, MsgRequestVote, MsgSnapshot};

use super::group::Group;
use crate::guard::MAX_TERM_OR_INDEX;
use crate::{ConfState, Entry, Message};

/// A snapshot message from the leader to replica 2.
fn snapshot(term: u64, entry_term: u64, members: ConfState) -> Message {
    let mut message = Message { msg_type: MsgSnapshot, from: 1, to: 2, term, ..Message::default() };
    let metadata = message.mut_snapshot().mut_metadata();
    (metadata.index, metadata.term) = (1_000, entry_term);
    metadata.set_conf_state(members);
    message
}

#[test]
fn invalid_messages_are_ignored() {
    let mut group = Group::of_three();
    group.tick(5);
    let (term, last) = (group.leader().term(), group.leader().applied());
    let of = |msg_type, from, to| Message { msg_type, from, to, term, ..Message::default() };
    let members =
        |voters: &[u64], learners: &[u64]| ConfState::from((voters.to_vec(), learners.to_vec()));
    let (forced, without_term) =
        (raft::CAMPAIGN_TRANSFER, Entry { index: last + 1, ..Entry::default() });
    let after_last = Message { index: last, log_term: term, commit: 1_000, ..of(MsgAppend, 1, 2) };
    for message in [
        Message { term: 0, context: forced.into(), ..of(MsgRequestVote, 3, 2) },
        Message { term: MAX_TERM_OR_INDEX + 1, ..of(MsgAppend, 1, 2) },
        Message { index: 1_000, commit: 1_000, ..of(MsgAppend, 1, 2) },
        Message { entries: vec![without_term].into(), ..after_last },
        of(MsgAppend, 0, 2),
        of(MsgAppend, 2, 2),
        Message { index: 1_000, ..of(MsgAppendResponse, 2, 1) },
        Message {
            reject: true,
            index: 1_000,
            reject_hint: u64::MAX,
            ..of(MsgAppendResponse, 2, 1)
        },
        snapshot(term, 0, members(&[1, 2, 3], &[])),
        snapshot(term, term, members(&[], &[2])),
        snapshot(term, term, members(&[0, 2], &[])),
        snapshot(term, term, members(&[1, 2], &[2])),
        snapshot(term, term, ConfState { learners_next: vec![3], ..members(&[2], &[]) }),
        snapshot(term, term, ConfState { auto_leave: true, ..members(&[2], &[]) }),
    ] {
        group.deliver(vec![message.clone()]);
        assert!(!group.deliver_all(), "{message:?}");
    }
    group.leader().propose(b"entry".to_vec()).unwrap();
    group.tick(10);
    assert_eq!((group.replicas[&2].term(), group.replicas[&2].applied()), (term, last + 1));
    assert_eq!(group.faults, []);
}

#[test]
fn a_late_rejection_does_not_stall_a_follower() {
    let mut group = Group::of_three();
    group.tick(5);
    let (term, last) = (group.leader().term(), group.leader().applied());
    let rejection = |index| Message {
        msg_type: MsgAppendResponse,
        from: 2,
        to: 1,
        term,
        reject: true,
        index,
        reject_hint: index - 1,
        ..Message::default()
    };
    group.leader().propose(b"entry".to_vec()).unwrap();
    group.deliver(vec![rejection(last + 1), rejection(last)]);
    // Drop everything that the leader has sent so far.
    group.outgoing(1);
    group.tick(20);
    assert_eq!(group.replicas[&2].applied(), last + 1);
}
