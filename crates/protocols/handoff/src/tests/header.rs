//! Tests of request headers, and of terms and epochs at and just above their limits.

use ring::MAX_EPOCH;

use super::{document, empty_shard, header, id, owner, ranges, shard, terms};
use crate::{
    Acceptance, Decisions, Incarnation, MAX_TERM, OwnershipError, RequestHeader, TargetEvent,
    TargetEventData,
};

/// One past the highest valid epoch.
const PAST: u64 = MAX_EPOCH + 1;
const TOO_HIGH: OwnershipError = OwnershipError::EpochTooHigh { requested: PAST };

fn check_refused(decisions: &mut Decisions, header: RequestHeader, refusal: &OwnershipError) {
    decisions.take_changed();
    let before = decisions.clone();
    assert_eq!(decisions.accept_header(header), Err(refusal.clone()));
    assert_eq!(*decisions, before, "a refused request changes nothing");
}

#[test]
fn terms_never_decrease() {
    let mut decisions = empty_shard(0);
    decisions.accept_header(header(0, 3)).unwrap();
    assert_eq!(decisions.term(), 3);
    check_refused(&mut decisions, header(0, 2), &OwnershipError::StaleTerm { seen: 3 });
    decisions.take_changed();
    decisions.accept_header(header(0, 3)).unwrap();
    assert!(!decisions.take_changed(), "a repeated term changes nothing");
    decisions.accept_header(header(0, 4)).unwrap();
    assert!(decisions.take_changed());
}

#[test]
fn terms_are_bounded() {
    let mut decisions = empty_shard(0);
    for requested in [MAX_TERM + 1, u64::MAX] {
        check_refused(
            &mut decisions,
            header(0, requested),
            &OwnershipError::TermTooHigh { requested },
        );
    }
    decisions.accept_header(header(0, MAX_TERM)).unwrap();
    assert_eq!(decisions.term(), MAX_TERM);
    let mut highest = document(1, &[0]);
    highest.term = MAX_TERM;
    assert!(highest.validate().is_ok(), "a ring document has the same limit");
    highest.term = MAX_TERM + 1;
    assert!(highest.validate().is_err());
}

#[test]
fn a_request_for_another_volume_is_refused() {
    let own = shard(0).incarnation;
    let mut decisions = empty_shard(0);
    for requested in [Incarnation(own.0 - 1), Incarnation(own.0 + 1), shard(1).incarnation] {
        // The incarnation is checked before the term.
        for term in [0, 1, MAX_TERM, u64::MAX] {
            let header = RequestHeader { term, incarnation: requested };
            check_refused(
                &mut decisions,
                header,
                &OwnershipError::OtherIncarnation { requested, own },
            );
        }
    }
    decisions.accept_header(header(0, 1)).unwrap();
}

#[test]
fn receive_and_give_enforce_the_epoch_limit() {
    let a = ranges(0, 9);
    let mut free = empty_shard(1);
    assert_eq!(free.accept_receive(id(1), &terms(0, &a, PAST)), Err(TOO_HIGH));
    assert_eq!(free.accept_receive(id(1), &terms(0, &a, MAX_EPOCH)), Ok(Acceptance::New));
    let mut owner = owner(0, &a);
    assert_eq!(owner.accept_give(id(1), &terms(1, &a, PAST)), Err(TOO_HIGH));
    assert_eq!(owner.accept_give(id(1), &terms(1, &a, MAX_EPOCH)), Ok(Acceptance::New));
}

#[test]
fn fence_and_grant_enforce_the_epoch_limit() {
    let a = ranges(50, 99);
    let mut decisions = owner(0, &ranges(0, 9));
    assert_eq!(decisions.fence(&a, PAST), Err(TOO_HIGH));
    assert_eq!(decisions.fence(&a, MAX_EPOCH), Ok(Acceptance::New));
    assert_eq!(decisions.accept_grant(&a, PAST, 1), Err(TOO_HIGH));
    assert_eq!(decisions.accept_grant(&a, MAX_EPOCH, PAST), Err(TOO_HIGH));
    let early = OwnershipError::RingNotRecorded { requested: MAX_EPOCH, recorded: 1 };
    assert_eq!(decisions.accept_grant(&a, MAX_EPOCH, MAX_EPOCH), Err(early));
    assert_eq!(decisions.accept_grant(&a, MAX_EPOCH, 1), Ok(Acceptance::New));
    assert_eq!(decisions.highest_epoch(), MAX_EPOCH);
}

#[test]
fn retire_enforces_the_epoch_limit() {
    let mut decisions = empty_shard(0);
    assert_eq!(decisions.retire(PAST), Err(TOO_HIGH));
    let early = OwnershipError::RingNotRecorded { requested: MAX_EPOCH, recorded: 0 };
    assert_eq!(decisions.retire(MAX_EPOCH), Err(early));
    decisions.record_ring(document(MAX_EPOCH, &[1])).unwrap();
    assert_eq!(decisions.retire(MAX_EPOCH), Ok(Acceptance::New));
}

#[test]
fn a_greeting_enforces_the_epoch_limit() {
    let (a, data) = (ranges(0, 9), TargetEventData::default());
    let mut decisions = empty_shard(1);
    let greet = |decisions: &mut Decisions, epoch| {
        let refused =
            decisions.target_event(id(1), &terms(0, &a, epoch), TargetEvent::Decide, &data);
        refused.map(drop)
    };
    assert_eq!(greet(&mut decisions, PAST), Err(TOO_HIGH));
    assert!(decisions.handoffs().is_empty());
    assert_eq!(greet(&mut decisions, MAX_EPOCH), Ok(()));
    assert_eq!(decisions.highest_epoch(), MAX_EPOCH);
}
