//! Tests of the rules for the coordinator's requests.

use ring::{DeadShard, Phase};

use super::{document, empty_shard, id, owner, ranges, shard, terms};
use crate::{
    Acceptance, Decisions, NotAdmitted, OwnershipError, SourceEvent, SourceEventData, TargetEvent,
    TargetEventData,
};

fn target(decisions: &mut Decisions, number: u128, event: TargetEvent) {
    let terms = decisions.handoffs()[&id(number)].terms();
    decisions.target_event(id(number), &terms, event, &TargetEventData::default()).unwrap();
}

fn source(decisions: &mut Decisions, number: u128, event: SourceEvent) {
    decisions.source_event(id(number), event, &SourceEventData::default()).unwrap();
}

#[test]
fn receive_needs_free_ranges_and_a_new_epoch() {
    let a = ranges(0, 9);
    let mut owner = owner(0, &a);
    let overlapping = terms(1, &ranges(9, 20), 2);
    assert!(matches!(
        owner.accept_receive(id(1), &overlapping),
        Err(OwnershipError::AlreadyOwned { .. })
    ));

    let mut free = empty_shard(1);
    assert_eq!(free.accept_receive(id(1), &terms(0, &a, 2)), Ok(Acceptance::New));
    assert_eq!(free.accept_receive(id(1), &terms(0, &a, 2)), Ok(Acceptance::Repeat));
    let other = OwnershipError::OtherHandoff { id: id(1) };
    assert_eq!(free.accept_receive(id(1), &terms(0, &a, 3)), Err(other.clone()));
    assert_eq!(free.accept_give(id(1), &terms(0, &a, 2)), Err(other));
    let open = Err(OwnershipError::OpenHandoff { id: id(1) });
    assert_eq!(free.accept_receive(id(2), &terms(0, &ranges(5, 5), 3)), open);
    target(&mut free, 1, TargetEvent::Cancel);
    let low = Err(OwnershipError::EpochTooLow { requested: 2, highest: 2 });
    assert_eq!(free.accept_receive(id(2), &terms(0, &ranges(5, 5), 2)), low);
    assert_eq!(free.accept_receive(id(2), &terms(0, &ranges(5, 5), 3)), Ok(Acceptance::New));
    assert_eq!(
        owner.accept_receive(id(3), &terms(0, &ranges(50, 60), 3)),
        Err(OwnershipError::PeerIsSelf)
    );
}

#[test]
fn a_refused_id_stays_refused_after_it_is_forgotten() {
    let a = ranges(0, 9);
    let mut decisions = empty_shard(1);
    let requested = terms(0, &a, 2);
    let data = TargetEventData::default();
    decisions.target_event(id(1), &requested, TargetEvent::Decide, &data).unwrap();
    for number in 2..=u128::from(crate::MAX_FINISHED_HANDOFFS as u64) + 2 {
        let other = terms(0, &ranges(100, 100), 2);
        decisions.target_event(id(number), &other, TargetEvent::Decide, &data).unwrap();
    }
    assert!(!decisions.handoffs().contains_key(&id(1)));
    assert_eq!(decisions.handoffs().len(), crate::MAX_FINISHED_HANDOFFS);
    let low = Err(OwnershipError::EpochTooLow { requested: 2, highest: 2 });
    assert_eq!(decisions.accept_receive(id(1), &requested), low);
}

#[test]
fn give_needs_owned_ranges_no_open_handoff_and_a_new_epoch() {
    let a = ranges(0, 9);
    let mut decisions = owner(0, &a);
    assert!(matches!(
        decisions.accept_give(id(1), &terms(1, &ranges(5, 10), 2)),
        Err(OwnershipError::NotOwned { .. })
    ));
    let low = Err(OwnershipError::EpochTooLow { requested: 1, highest: 1 });
    assert_eq!(decisions.accept_give(id(1), &terms(1, &a, 1)), low);
    assert_eq!(decisions.accept_give(id(1), &terms(1, &ranges(0, 4), 2)), Ok(Acceptance::New));
    assert_eq!(decisions.accept_give(id(1), &terms(1, &ranges(0, 4), 2)), Ok(Acceptance::Repeat));
    let open = Err(OwnershipError::OpenHandoff { id: id(1) });
    assert_eq!(decisions.accept_give(id(2), &terms(2, &a, 3)), open);
    assert_eq!(decisions.accept_give(id(2), &terms(2, &ranges(5, 9), 3)), Ok(Acceptance::New));

    source(&mut decisions, 1, SourceEvent::Cancel);
    assert_eq!(decisions.accept_give(id(1), &terms(1, &ranges(0, 4), 2)), Ok(Acceptance::Repeat));
    let low = Err(OwnershipError::EpochTooLow { requested: 2, highest: 2 });
    assert_eq!(decisions.accept_give(id(3), &terms(2, &ranges(0, 4), 2)), low);
    assert_eq!(decisions.accept_give(id(3), &terms(2, &ranges(0, 4), 3)), Ok(Acceptance::New));
}

#[test]
fn a_target_cannot_hand_off_ranges_before_its_source_confirms() {
    let a = ranges(0, 9);
    let mut decisions = empty_shard(1);
    decisions.accept_receive(id(1), &terms(0, &a, 2)).unwrap();
    target(&mut decisions, 1, TargetEvent::Reached);
    let open = Err(OwnershipError::OpenHandoff { id: id(1) });
    assert_eq!(decisions.accept_give(id(2), &terms(2, &a, 3)), open);
    assert_eq!(decisions.check_cancel(id(1)), Err(OwnershipError::Decided { id: id(1) }));
    target(&mut decisions, 1, TargetEvent::Given);
    assert_eq!(decisions.accept_give(id(2), &terms(2, &a, 3)), Ok(Acceptance::New));
}

#[test]
fn a_duplicate_give_after_completion_changes_nothing() {
    let a = ranges(0, 9);
    let mut decisions = owner(0, &a);
    decisions.accept_give(id(1), &terms(1, &a, 2)).unwrap();
    source(&mut decisions, 1, SourceEvent::CaughtUp);
    source(&mut decisions, 1, SourceEvent::Yes);
    source(&mut decisions, 1, SourceEvent::Settled);
    decisions.take_changed();
    assert_eq!(decisions.accept_give(id(1), &terms(1, &a, 2)), Ok(Acceptance::Repeat));
    assert!(!decisions.take_changed(), "a duplicate changes nothing");
    assert_eq!(decisions.given().get(ring::Point(3)).unwrap().target, shard(1));
}

#[test]
fn the_bootstrap_grant_is_accepted_once() {
    let a = ranges(0, 9);
    let mut decisions = empty_shard(0);
    let unlisted = Err(OwnershipError::NotListed { incarnation: shard(0).incarnation });
    assert_eq!(decisions.accept_grant(&a, 1, 1), unlisted);
    decisions.record_ring(document(1, &[0, 1])).unwrap();
    assert_eq!(decisions.accept_grant(&a, 1, 1), Ok(Acceptance::New));
    assert_eq!(decisions.accept_grant(&a, 1, 1), Ok(Acceptance::Repeat));
    assert_eq!(decisions.accept_grant(&ranges(0, 10), 1, 1), Err(OwnershipError::AlreadyGranted));
}

#[test]
fn a_later_grant_needs_a_fence_at_exactly_its_epoch() {
    let a = ranges(0, 9);
    let mut decisions = empty_shard(0);
    decisions.record_ring(document(1, &[0, 1])).unwrap();
    assert_eq!(decisions.accept_grant(&a, 7, 1), Err(OwnershipError::NotFenced { requested: 7 }));
    decisions.fence(&a, 7).unwrap();
    assert_eq!(decisions.accept_grant(&a, 8, 1), Err(OwnershipError::NotFenced { requested: 8 }));
    assert_eq!(decisions.accept_grant(&a, 7, 1), Ok(Acceptance::New));
    assert_eq!(decisions.accept_grant(&a, 7, 1), Ok(Acceptance::Repeat));
    assert_eq!(decisions.fence(&a, 7), Ok(Acceptance::Repeat));
    assert!(matches!(decisions.fence(&a, 8), Err(OwnershipError::AlreadyOwned { .. })));

    decisions.accept_give(id(1), &terms(1, &a, 8)).unwrap();
    source(&mut decisions, 1, SourceEvent::CaughtUp);
    source(&mut decisions, 1, SourceEvent::Yes);
    let low = Err(OwnershipError::EpochTooLow { requested: 7, highest: 8 });
    assert_eq!(decisions.accept_grant(&a, 7, 1), low, "a grant is accepted only once");
}

#[test]
fn a_fence_refuses_lower_epochs_and_cannot_overlap_an_open_handoff() {
    let a = ranges(0, 9);
    let mut decisions = empty_shard(1);
    decisions.fence(&a, 7).unwrap();
    let fenced = Err(OwnershipError::Fenced { requested: 6, fence: 7 });
    assert_eq!(decisions.accept_receive(id(1), &terms(0, &ranges(9, 12), 6)), fenced);
    assert_eq!(decisions.accept_receive(id(1), &terms(0, &ranges(9, 12), 7)), Ok(Acceptance::New));
    let open = Err(OwnershipError::OpenHandoff { id: id(1) });
    assert_eq!(decisions.fence(&ranges(10, 10), 9), open);
}

#[test]
fn retiring_needs_an_empty_shard_and_a_recorded_ring_without_it() {
    let a = ranges(0, 9);
    let mut decisions = owner(0, &a);
    let missing = Err(OwnershipError::RingNotRecorded { requested: 2, recorded: 1 });
    assert_eq!(decisions.retire(2), missing);
    assert_eq!(decisions.retire(1), Err(OwnershipError::StillListed { epoch: 1 }));
    decisions.record_ring(document(2, &[1, 2])).unwrap();
    assert!(matches!(decisions.retire(2), Err(OwnershipError::AlreadyOwned { .. })));
    decisions.accept_give(id(1), &terms(1, &a, 3)).unwrap();
    source(&mut decisions, 1, SourceEvent::CaughtUp);
    source(&mut decisions, 1, SourceEvent::Yes);
    assert_eq!(decisions.retire(2), Err(OwnershipError::UnfinishedHandoff { id: id(1) }));
    source(&mut decisions, 1, SourceEvent::Settled);
    assert!(!decisions.trims().is_empty());
    assert_eq!(decisions.retire(2), Ok(Acceptance::New), "pending trims do not block retirement");
    assert_eq!(decisions.retire(2), Ok(Acceptance::Repeat));
    assert!(crate::invariants::last_out(&decisions).is_ok());

    let retired = Err(OwnershipError::Retired { epoch: 2 });
    assert_eq!(decisions.accept_receive(id(2), &terms(1, &a, 9)), retired);
    decisions.record_ring(document(3, &[0, 1, 2])).unwrap();
    assert_eq!(decisions.accept_receive(id(2), &terms(1, &a, 9)), retired, "not committed yet");
    decisions.observe_committed(&document(3, &[0, 1, 2]));
    assert_eq!(decisions.accept_receive(id(2), &terms(1, &a, 9)), Ok(Acceptance::New));
}

#[test]
fn a_stale_or_conflicting_ring_document_is_refused() {
    let mut decisions = empty_shard(0);
    decisions.record_ring(document(2, &[0, 1])).unwrap();
    let old = Err(OwnershipError::StaleRing { requested: 1, recorded: 2 });
    assert_eq!(decisions.record_ring(document(1, &[0, 1])), old);
    let other = Err(OwnershipError::OtherRing { epoch: 2 });
    assert_eq!(decisions.record_ring(document(2, &[0, 2])), other);
    let mut bootstrapped = document(2, &[0, 1]);
    bootstrapped.phase = Phase::Bootstrapped;
    assert_eq!(decisions.record_ring(bootstrapped.clone()), Ok(Acceptance::New));
    assert_eq!(decisions.record_ring(bootstrapped), Ok(Acceptance::Repeat));
    let mut foreign = document(3, &[0]);
    foreign.cluster = "x".into();
    assert!(matches!(decisions.record_ring(foreign), Err(OwnershipError::OtherCluster { .. })));
}

#[test]
fn a_dead_peer_stays_recorded_and_its_handoff_can_be_cancelled() {
    let a = ranges(0, 9);
    let mut decisions = owner(0, &a);
    decisions.accept_give(id(1), &terms(1, &a, 2)).unwrap();
    let mut ring = document(2, &[0, 2]);
    let incarnation = shard(1).incarnation.to_string();
    ring.dead = vec![DeadShard { name: shard(1).name, incarnation, settled: false }];
    decisions.record_ring(ring).unwrap();
    assert_eq!(decisions.handoffs_with_dead_peer(), vec![id(1)]);
    let forgetful = decisions.record_ring(document(3, &[0, 2]));
    assert!(matches!(forgetful, Err(OwnershipError::DeadForgotten { .. })));
    let dead = Err(OwnershipError::PeerDead { shard: shard(1) });
    assert_eq!(decisions.accept_receive(id(2), &terms(1, &ranges(20, 30), 5)), dead);

    source(&mut decisions, 1, SourceEvent::CaughtUp);
    source(&mut decisions, 1, SourceEvent::TargetDead);
    assert_eq!(decisions.frozen(), a, "the dead target may have acknowledged writes");
    source(&mut decisions, 1, SourceEvent::Cancel);
    assert_eq!(decisions.serving(), a);
    assert_eq!(decisions.owned().get(ring::Point(0)), Some(&2), "the handoff's epoch is used up");
}

#[test]
fn admission_depends_on_the_committed_ring() {
    let mut decisions = empty_shard(0);
    let mut ring = document(2, &[0, 1]);
    assert_eq!(decisions.admit(&ring), Err(NotAdmitted::Bootstrapping));
    ring.phase = Phase::Bootstrapped;
    let behind = Err(NotAdmitted::Behind { committed: 2, recorded: 0 });
    assert_eq!(decisions.admit(&ring), behind);
    decisions.record_ring(ring.clone()).unwrap();
    assert_eq!(decisions.admit(&ring), Ok(()));
    ring.members[0].incarnation = shard(9).incarnation.to_string();
    assert!(matches!(decisions.admit(&ring), Err(NotAdmitted::OtherIncarnation { .. })));
    ring.members.remove(0);
    assert_eq!(decisions.admit(&ring), Ok(()), "a leaving shard serves what it still owns");
    let incarnation = shard(0).incarnation.to_string();
    ring.dead = vec![DeadShard { name: shard(0).name, incarnation, settled: false }];
    assert_eq!(decisions.admit(&ring), Err(NotAdmitted::Dead { shard: shard(0) }));
}

#[test]
fn a_contradiction_changes_nothing() {
    let a = ranges(0, 9);
    let mut decisions = owner(0, &a);
    decisions.accept_give(id(1), &terms(1, &a, 2)).unwrap();
    let before = decisions.clone();
    let refused = decisions.source_event(id(1), SourceEvent::Yes, &SourceEventData::default());
    assert!(matches!(refused, Err(OwnershipError::Contradiction { .. })));
    assert_eq!(decisions, before);
}

#[test]
fn the_number_of_open_handoffs_is_bounded() {
    let mut decisions = empty_shard(1);
    let limit = crate::MAX_OPEN_HANDOFFS as u128;
    for number in 0..limit {
        let accepted = decisions.accept_receive(id(number), &terms(0, &ranges(number, number), 2));
        assert_eq!(accepted, Ok(Acceptance::New));
    }
    let refused = decisions.accept_receive(id(limit), &terms(0, &ranges(limit, limit), 2));
    assert_eq!(refused, Err(OwnershipError::TooManyHandoffs));
}

#[test]
fn a_late_grant_of_an_older_ring_is_refused() {
    let a = ranges(50, 99);
    let mut decisions = owner(0, &ranges(0, 49));
    decisions.record_ring(document(2, &[0, 1])).unwrap();
    decisions.fence(&a, 7).unwrap();
    let late = Err(OwnershipError::StaleRing { requested: 1, recorded: 2 });
    assert_eq!(decisions.accept_grant(&a, 7, 1), late);
    let early = Err(OwnershipError::RingNotRecorded { requested: 3, recorded: 2 });
    assert_eq!(decisions.accept_grant(&a, 7, 3), early);
    assert_eq!(decisions.accept_grant(&a, 7, 2), Ok(Acceptance::New));
    assert_eq!(
        decisions.accept_grant(&a, 7, 1),
        Ok(Acceptance::Repeat),
        "the grant is already recorded"
    );
}
