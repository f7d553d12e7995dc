//! Tests which outcomes the crash oracle accepts and which it rejects.

use std::collections::BTreeMap;

use super::{LossWindow, Oracle, State, WriteCounts};

fn value(text: &str) -> State {
    State::Value { bytes: text.as_bytes().to_vec(), expires: false }
}

/// Two keys on shard 0: `a` is written at times 10 and 30, and `b` at 20 and 40. Each write is
/// acknowledged 5 ns later, except the last write to `b`.
fn oracle() -> Oracle {
    let mut oracle = Oracle::default();
    for key in ["a", "b"] {
        oracle.add_key(key.to_owned());
    }
    for (key, text, at) in [("a", "a1", 10), ("b", "b1", 20), ("a", "a2", 30), ("b", "b2", 40)] {
        oracle.sent(key, value(text), 0, at);
        if text != "b2" {
            oracle.acknowledged(key, at + 5);
        }
    }
    oracle
}

fn check(a: State, b: State, losses: &[LossWindow]) -> Result<WriteCounts, String> {
    oracle().check(&BTreeMap::from([("a".to_owned(), a), ("b".to_owned(), b)]), losses)
}

#[test]
fn acknowledged_writes_must_survive_and_unacknowledged_writes_may() {
    let found = check(value("a2"), value("b2"), &[]);
    assert_eq!(found, Ok(WriteCounts { kept: 3, applied: 1, ..WriteCounts::default() }));
    let found = check(value("a2"), value("b1"), &[]);
    assert_eq!(found, Ok(WriteCounts { kept: 3, not_applied: 1, ..WriteCounts::default() }));
}

#[test]
fn detects_lost_stale_and_unknown_values() {
    for a in [State::Absent, value("a1"), value("a3"), value("b1")] {
        assert!(check(a.clone(), value("b1"), &[]).is_err(), "{a:?}");
    }
    let expires = State::Value { bytes: b"a2".to_vec(), expires: true };
    assert!(check(expires, value("b1"), &[]).is_err(), "must reject an unexpected TTL");
}

#[test]
fn a_refused_write_must_not_be_applied() {
    let mut oracle = oracle();
    oracle.sent("a", value("a3"), 0, 50);
    oracle.refused("a");
    assert_eq!(oracle.known("a"), Some(&value("a2")));
    let observed = |a| BTreeMap::from([("a".to_owned(), a), ("b".to_owned(), value("b1"))]);
    assert!(oracle.clone().check(&observed(value("a3")), &[]).is_err());
    assert!(oracle.check(&observed(value("a2")), &[]).is_ok());
}

#[test]
fn a_power_loss_may_lose_only_a_recent_suffix_of_writes() {
    let window = |durable_until| [LossWindow { shard: 0, durable_until }];
    let found = check(value("a1"), value("b1"), &window(30));
    assert_eq!(found, Ok(WriteCounts { kept: 2, lost: 1, applied: 0, not_applied: 1 }));
    assert!(check(value("a1"), value("b1"), &window(36)).is_err(), "a2 is too old to be lost");
    assert!(check(value("a1"), value("b2"), &window(0)).is_err(), "b2 must imply a2");
    assert!(check(value("a1"), State::Absent, &window(0)).is_ok());
    assert!(
        check(State::Absent, value("b1"), &window(0)).is_err(),
        "a1 must survive if the later b1 did"
    );
    let other = [LossWindow { shard: 1, durable_until: 0 }];
    assert!(check(value("a1"), value("b1"), &other).is_err(), "shard 0 must lose nothing");
}

#[test]
fn a_checked_state_must_not_roll_back() {
    let mut oracle = oracle();
    let observed = BTreeMap::from([("a".to_owned(), value("a2")), ("b".to_owned(), value("b2"))]);
    assert!(oracle.check(&observed, &[]).is_ok());
    let back = BTreeMap::from([("a".to_owned(), value("a2")), ("b".to_owned(), value("b1"))]);
    assert!(oracle.check(&back, &[LossWindow { shard: 0, durable_until: 0 }]).is_err());
    assert_eq!(oracle.n_present(), 2);
}

#[test]
fn an_absent_key_does_not_prove_that_its_delete_survived() {
    let mut oracle = oracle();
    oracle.add_key("c".to_owned());
    for (state, at) in [(value("c1"), 50), (State::Absent, 60)] {
        oracle.sent("c", state, 0, at);
        oracle.acknowledged("c", at + 5);
    }
    let observed = [("a", value("a1")), ("b", value("b1")), ("c", State::Absent)];
    let observed = BTreeMap::from(observed.map(|(key, state)| (key.to_owned(), state)));
    let found = oracle.check(&observed, &[LossWindow { shard: 0, durable_until: 0 }]);
    assert_eq!(found.map(|found| found.lost), Ok(1));
}
