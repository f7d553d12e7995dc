//! The checker must agree with an exhaustive search, accept valid histories, and reject any lost
//! write or stale read injected into them.

use proptest::prelude::*;

use super::*;

fn operation(action: Action, called: u64, replied: u64) -> Operation {
    Operation { action, called, replied }
}

#[test]
fn errors_describe_the_violation() {
    use Action::{Read, Refused, Uncertain, Write};
    let check = |actions: &[Action]| {
        let times = (1..).step_by(2).map(|called| (called, called + 1));
        let history =
            actions.iter().zip(times).map(|(action, (from, to))| operation(*action, from, to));
        check(&history.collect::<Vec<_>>())
    };
    assert_eq!(check(&[Write(1), Write(2), Read(2)]), Ok(()));
    assert_eq!(check(&[Write(1), Uncertain(2), Read(1), Read(2)]), Ok(()), "applied late");
    assert_eq!(check(&[Refused(1), Read(NIL)]), Ok(()));
    for (actions, why) in [
        (&[Write(1), Write(2), Read(1)][..], "value 1 was seen"),
        (&[Write(1), Read(NIL)], "value 0 was seen"),
        (&[Write(1), Uncertain(2), Read(2), Read(1)], "value 1 was seen"),
        (&[Refused(1), Read(1)], "a read of a refused write"),
        (&[Read(7)], "a read of a value that was never written"),
        (&[Read(7), Write(7)], "a read before its write"),
    ] {
        let error = check(actions).expect_err(why);
        assert!(error.contains(why), "{actions:?}: {error}");
    }
}

#[test]
fn concurrent_writes_take_effect_in_one_order() {
    use Action::{Read, Write};
    let mut history = vec![
        operation(Write(1), 1, 10),
        operation(Write(2), 1, 10),
        operation(Read(1), 3, 4),
        operation(Read(2), 5, 6),
    ];
    assert_eq!(check(&history), Ok(()));
    history.push(operation(Read(1), 7, 8));
    assert!(check(&history).is_err(), "an overwritten value must not be read again");
}

/// Reference implementation that tries every order of the operations.
fn is_linearizable(operations: &[Operation], value: Value) -> bool {
    let may_be_missing =
        |action: &Action| matches!(action, Action::Uncertain(_) | Action::Refused(_));
    operation::is_linearizable(operations, &value, may_be_missing, |action, value| match *action {
        Action::Read(seen) => (seen == *value).then_some(*value),
        Action::Write(written) | Action::Uncertain(written) => Some(written),
        Action::Refused(_) => None,
    })
}

/// Generates up to three writes of the values 1 to 3, some of them uncertain or refused, and up to
/// three reads, some of them of values that were never written.
fn small_history() -> impl Strategy<Value = Vec<Operation>> {
    let writes = proptest::collection::vec((0_u32..5, 1_u64..12, 0_u64..6), 1..=3);
    let reads = proptest::collection::vec((0_u64..=4, 1_u64..12, 0_u64..6), 0..=3);
    (writes, reads).prop_map(|(writes, reads)| {
        let writes = writes.into_iter().zip(1..).map(|((kind, called, took), value)| {
            let action = match kind {
                0 => Action::Refused(value),
                1 | 2 => Action::Uncertain(value),
                _ => Action::Write(value),
            };
            operation(action, called, called + took)
        });
        let reads = reads
            .into_iter()
            .map(|(value, called, took)| operation(Action::Read(value), called, called + took));
        writes.chain(reads).collect()
    })
}

/// Generates a valid history of concurrent clients: each operation takes effect between its call
/// and its reply.
fn valid_history() -> impl Strategy<Value = Vec<Operation>> {
    let steps = proptest::collection::vec((any::<bool>(), 0_u64..400, 0_u64..400), 2..60);
    steps.prop_map(|steps| {
        let mut value = NIL;
        let mut moment = 1_000;
        let mut history = Vec::new();
        for (is_write, before, after) in steps {
            moment += 100;
            let action = if is_write {
                value = moment;
                Action::Write(value)
            } else {
                Action::Read(value)
            };
            history.push(operation(action, moment - before, moment + after));
        }
        history
    })
}

/// Compares every pair of groups, whereas `check` compares only neighbours.
fn no_two_contradict(history: &[Operation]) -> bool {
    let Ok(groups) = group(history) else { return false };
    let fit = |one: &Group, other: &Group| {
        one.first_reply >= other.last_call || other.first_reply >= one.last_call
    };
    groups.iter().enumerate().all(|(at, one)| groups[..at].iter().all(|other| fit(one, other)))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8_192))]

    #[test]
    fn agrees_with_the_pairwise_check_on_a_mutated_read(
        mut history in valid_history(),
        position in any::<prop::sample::Index>(),
        seen in any::<prop::sample::Index>(),
    ) {
        let written = |it: &Operation| match it.action {
            Action::Write(value) => Some(value),
            _ => None,
        };
        let values: Vec<Value> = history.iter().filter_map(written).chain([NIL]).collect();
        let position = position.index(history.len());
        if let Action::Read(value) = &mut history[position].action {
            *value = *seen.get(&values);
        }
        prop_assert_eq!(check(&history).is_ok(), no_two_contradict(&history));
    }

    #[test]
    fn agrees_with_exhaustive_search(history in small_history()) {
        prop_assert_eq!(check(&history).is_ok(), is_linearizable(&history, NIL));
    }

    #[test]
    fn a_valid_history_is_accepted(history in valid_history()) {
        prop_assert_eq!(check(&history), Ok(()));
    }

    /// Extends a valid history with one more write, followed by a read of an older value.
    #[test]
    fn a_stale_read_is_rejected(history in valid_history(), pick in any::<prop::sample::Index>()) {
        let end = 1_000_000;
        let mut history = history;
        let mut old: Vec<Value> = history
            .iter()
            .filter_map(|operation| match operation.action {
                Action::Write(value) => Some(value),
                _ => None,
            })
            .collect();
        old.push(NIL);
        history.push(operation(Action::Write(end), end, end + 1));
        history.push(operation(Action::Read(*pick.get(&old)), end + 2, end + 3));
        prop_assert!(check(&history).is_err());
    }
}
