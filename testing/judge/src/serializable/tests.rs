use proptest::prelude::*;

use super::Outcome::{Committed, Lost, Refused, Unknown};
use super::*;
use crate::operation::is_linearizable;
use crate::random::Random;

fn append(key: Key, token: Token) -> (Key, Access) {
    (key, Access::Append(token))
}

fn read(key: Key, tokens: &[Token]) -> (Key, Access) {
    (key, Access::Read(tokens.to_vec()))
}

/// A transaction that overlaps with those that are called less than ten units of time later.
fn at(called: u64, outcome: Outcome, accesses: &[(Key, Access)]) -> Transaction {
    let action = Action { accesses: accesses.to_vec(), outcome };
    Transaction { action, called, replied: called + 9 }
}

#[test]
fn a_transaction_applies_once_and_completely_or_not_at_all() {
    let passes = |outcome, first: &[Token], second: &[Token]| {
        let writer = at(1, outcome, &[append(0, 1), append(1, 2)]);
        check(&[writer, at(20, Committed, &[read(0, first), read(1, second)])], &[], Order::PerKey)
            .is_ok()
    };
    for outcome in [Committed, Refused, Unknown] {
        assert_eq!(passes(outcome, &[1], &[2]), outcome != Refused);
        assert_eq!(passes(outcome, &[], &[]), outcome != Committed);
        assert!(!passes(outcome, &[1], &[]));
        assert!(!passes(outcome, &[1, 1], &[2, 2]));
    }
}

#[test]
fn write_skew_is_rejected() {
    let passes = |seen: &[Token]| {
        let first = at(1, Committed, &[read(0, &[]), append(1, 1)]);
        check(&[first, at(2, Committed, &[read(1, seen), append(0, 2)])], &[], Order::PerKey)
            .is_ok()
    };
    assert!(passes(&[1]));
    assert!(!passes(&[]));
}

#[test]
fn only_another_connection_may_overtake_a_write() {
    let passes = |called| {
        let writer = at(1, Committed, &[append(0, 1)]);
        check(&[writer, at(called, Committed, &[read(0, &[])])], &[], Order::PerKey).is_ok()
    };
    assert!(passes(2));
    assert!(!passes(1));
}

#[test]
fn a_snapshot_has_whole_transactions_and_what_they_have_read() {
    let history = [
        at(10, Committed, &[append(0, 0), append(1, 1)]),
        at(11, Committed, &[read(0, &[0]), append(2, 2)]),
    ];
    let passes = |called, keys: &[Key]| {
        let action = keys.iter().map(|&key| (key, vec![key])).collect();
        check(&history, &[Snapshot { action, called, replied: called + 1 }], Order::PerKey).is_ok()
    };
    assert!(passes(12, &[]) && passes(12, &[0, 1]) && passes(30, &[0, 1, 2]));
    assert!(!passes(12, &[0]) && !passes(12, &[2]));
    assert!(!passes(1, &[0, 1]) && !passes(30, &[0, 1]));
}

#[test]
fn a_snapshot_has_a_prefix_of_each_connection() {
    let passes = |first, called, keys: &[Key]| {
        let history = [at(1, first, &[append(0, 0)]), at(called, Committed, &[append(1, 1)])];
        let action = keys.iter().map(|&key| (key, vec![key])).collect();
        check_snapshot_prefix(&history, &Snapshot { action, called: 1, replied: 40 }).is_ok()
    };
    for called in [1, 20] {
        assert!([&[][..], &[0], &[0, 1]].iter().all(|keys| passes(Committed, called, keys)));
        assert!(!passes(Committed, called, &[1]) && passes(Refused, called, &[1]));
    }
    assert!(passes(Committed, 2, &[1]) && !passes(Unknown, 1, &[1]));
}

#[test]
fn times_must_rise_in_the_serial_order() {
    let passes = |time| {
        let writer = at(1, Committed, &[append(0, 1), (0, Access::Time(5))]);
        let reader = at(2, Committed, &[read(0, &[1]), (0, Access::Time(time))]);
        check(&[writer, reader], &[], Order::PerKey).is_ok()
    };
    assert_eq!([4, 5, 6].map(passes), [false, false, true]);
}

#[test]
fn only_a_strict_pipeline_orders_different_keys() {
    let history = [
        at(1, Committed, &[append(0, 1)]),
        at(1, Committed, &[append(1, 2)]),
        at(2, Committed, &[read(0, &[]), read(1, &[2])]),
    ];
    assert!(check(&history, &[], Order::PerKey).is_ok());
    assert!(check(&history, &[], Order::Strict).is_err());
}

#[test]
fn no_write_takes_effect_behind_a_lost_one() {
    let passes = |outcomes: [Outcome; 2], first: &[Token], has_refusals| {
        let history = [
            at(1, outcomes[0], &[append(0, 1)]),
            at(1, outcomes[1], &[append(1, 2)]),
            at(20, Committed, &[read(0, first), read(1, &[2])]),
        ];
        check_prefix(&history, has_refusals).is_ok()
    };
    assert!(!passes([Lost, Committed], &[], true) && !passes([Lost, Unknown], &[], true));
    assert!(!passes([Unknown, Unknown], &[], false) && passes([Unknown, Unknown], &[], true));
    assert!(passes([Unknown, Unknown], &[1], false) && passes([Refused, Committed], &[], false));
}

/// A serial execution on two keys, with shifted times and some stale reads.
fn random_history(random: &mut Random) -> Vec<Transaction> {
    let mut state = [Vec::new(), Vec::new()];
    let transaction = |number: u64| {
        let outcome = if random.once_in(4) { Unknown } else { Committed };
        let accesses = [2 * number, 2 * number + 1].map(|token| {
            let key = random.below(2);
            let tokens = &mut state[key as usize];
            if outcome == Unknown || random.once_in(2) {
                tokens.push(token);
                return append(key.into(), token);
            }
            read(key.into(), &tokens[..tokens.len().saturating_sub(random.once_in(5).into())])
        });
        at(2 + 2 * number + 10 * u64::from(random.below(2)), outcome, &accesses)
    };
    (0..5).map(transaction).collect()
}

fn apply(action: &Action, state: &[Vec<Token>; 2]) -> Option<[Vec<Token>; 2]> {
    let mut state = state.clone();
    for (key, access) in &action.accesses {
        match access {
            Access::Append(token) => state[*key as usize].push(*token),
            Access::Read(tokens) if *tokens == state[*key as usize] => {}
            Access::Read(_) => return None,
            Access::Time(_) => {}
        }
    }
    Some(state)
}

proptest! {
    #[test]
    fn the_verdict_is_that_of_an_exhaustive_search(seed: u64) {
        let history = random_history(&mut Random::new(seed));
        let is_unknown = |action: &Action| action.outcome == Unknown;
        let expected = is_linearizable(&history, &Default::default(), is_unknown, apply);
        prop_assert_eq!(check(&history, &[], Order::PerKey).is_ok(), expected, "{:#?}", history);
    }
}
