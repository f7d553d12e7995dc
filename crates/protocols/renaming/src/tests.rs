//! Tests of the encodings and limits. `testing/model` checks the protocol itself.

use bytes::{Bytes, BytesMut};
use resp::{Command, Protocol, Value};

use super::*;

fn request(id: u64, step: Step) -> Request {
    let (source, target) = (b"old\xff".to_vec(), Vec::new());
    Request { rename: Rename { id, database: 3, source, target }, step }
}

fn holding(version: u64) -> CurrentRecord {
    CurrentRecord { record: Some(Content::Whole(Bytes::new())), version }
}

#[test]
fn requests_and_replies_round_trip() {
    use Step::*;
    let part = Part { offset: 7, record: vec![1; 100_000].into() };
    let whole = [Try, Open, Lock, Commit("record".into()), Resolve, Delete, Unlock, Forget];
    for step in whole.into_iter().chain([Read(7), Stage(part.clone()), Install(part)]) {
        let request = request(u64::MAX, step);
        assert_eq!(request.command().arg(1), Some(request.keys()[0]));
        assert_eq!(Request::parse(&request.command(), 3), Some(request));
    }
    for reply in [
        StepReply::Yes,
        StepReply::No,
        StepReply::Missing,
        StepReply::Locked("1".into()),
        StepReply::LockedLarge,
        StepReply::Part { record: "1".into(), next: Some(9) },
        StepReply::Part { record: "1".into(), next: None },
    ] {
        let mut frame = BytesMut::new();
        reply.clone().into_reply().encode(&mut frame, Protocol::Resp2);
        assert_eq!(StepReply::parse(&Value::parse(&frame.freeze()).unwrap()), Some(reply));
    }
    for line in ["R a b 1", "R a b x OPEN", "R a b 1 WHAT", "R a b 1 COMMIT", "R a b 1 OPEN v"] {
        let command = Command::new(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(Request::parse(&command, 0), None, "{line}");
    }
}

#[test]
fn the_storage_format_is_stable() {
    let stored = b"*7\r\n$6\r\nlocked\r\n$1\r\n7\r\n$1\r\n3\r\n$2\r\n50\r\n\
        $1\r\n9\r\n$4\r\nold\xff\r\n$0\r\n\r\n";
    let mut intents = Intents::default();
    intents.apply(&request(7, Step::Lock), holding(9), 50);
    assert_eq!(intents.encode(), &stored[..]);
    assert_eq!(Intents::decode(stored), Some(intents));
    for length in 0..stored.len() {
        assert_eq!(Intents::decode(&stored[..length]), None, "truncated to {length} bytes");
    }
}

#[test]
fn a_key_has_a_bounded_number_of_intents() {
    let mut intents = Intents::default();
    for id in 0..MAX_INTENTS as u64 {
        assert_eq!(
            intents.apply(&request(id, Step::Open), CurrentRecord::default(), 0),
            Effect::Reply(StepReply::Yes)
        );
    }
    assert_eq!(intents.apply(&request(99, Step::Open), CurrentRecord::default(), 0), Effect::Wait);
    let locked = Effect::Reply(StepReply::Locked(Bytes::new()));
    assert_eq!(intents.clone().apply(&request(98, Step::Lock), holding(1), 0), locked);
    intents.apply(&request(0, Step::Resolve), CurrentRecord::default(), 0);
    assert_eq!(
        intents.apply(&request(99, Step::Open), CurrentRecord::default(), 0),
        Effect::Reply(StepReply::Yes)
    );
}

#[test]
fn an_intent_is_abandoned_by_its_age_even_if_the_clock_went_back() {
    let mut intents = Intents::default();
    intents.apply(&request(1, Step::Open), CurrentRecord::default(), 10_000);
    let count = |now_ms| intents.abandoned(now_ms).count();
    assert_eq!(count(10_000 + ABANDONED_AFTER_MS - 1), 0);
    assert_eq!((count(10_000 + ABANDONED_AFTER_MS), count(0)), (1, 1));
}

#[test]
fn a_source_written_despite_its_lock_is_not_deleted() {
    let kept = Effect::Reply(StepReply::Yes);
    for (locked, found, effect) in [(5, 5, Effect::Delete), (5, 6, kept), (0, 6, Effect::Delete)] {
        let mut intents = Intents::default();
        intents.apply(&request(1, Step::Lock), holding(locked), 0);
        assert_eq!(intents.apply(&request(1, Step::Delete), holding(found), 0), effect);
        assert!(intents.is_empty());
    }
}
