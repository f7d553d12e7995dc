//! The checker must agree with an exhaustive search, and reject any token that is lost, duplicated
//! or moved in a valid history.

use proptest::prelude::*;

use super::*;

fn operation(action: Action, called: u64, replied: u64) -> Operation {
    Operation { action, called, replied }
}

/// Reference implementation that tries every order of the operations.
fn is_linearizable(operations: &[Operation], list: &[Token]) -> bool {
    let may_be_missing = |action: &Action| matches!(action, Action::Uncertain(_));
    let appended = |list: &[Token], token| [list, &[token]].concat();
    operation::is_linearizable(operations, &list.to_vec(), may_be_missing, |action, list| {
        match action {
            Action::Read(seen) => (seen == list).then(|| list.clone()),
            Action::Length(length) => (list.len() as u64 == *length).then(|| list.clone()),
            Action::Appended(token, length) => {
                Some(appended(list, *token)).filter(|list| list.len() as u64 == *length)
            }
            Action::Uncertain(token) => Some(appended(list, *token)),
            Action::Refused(_) => Some(list.clone()),
        }
    })
}

/// Generates up to three appends, some of them uncertain, and up to three reads.
fn small_history() -> impl Strategy<Value = Vec<Operation>> {
    let appends = proptest::collection::vec((0_u32..4, 1_u64..4, 1_u64..12, 0_u64..6), 1..=3);
    let seen = proptest::collection::vec(1_u32..=4, 0..=3);
    let reads = proptest::collection::vec((seen, 0_usize..=3, 1_u64..12, 0_u64..6), 0..=3);
    (appends, reads).prop_map(|(appends, reads)| {
        let appends = appends.into_iter().zip(1..).map(|((kind, length, called, took), token)| {
            let action = match kind {
                0 => Action::Uncertain(token),
                1 => Action::Appended(token, length),
                _ => Action::Appended(token, u64::from(token)),
            };
            operation(action, called, called + took)
        });
        let reads = reads.into_iter().map(|(seen, count, called, took)| {
            let usual = (1..=u32::try_from(count).unwrap_or(0)).collect();
            let action = match called % 4 {
                0 => Action::Read(seen),
                1 => Action::Length(count as u64),
                _ => Action::Read(usual),
            };
            operation(action, called, called + took)
        });
        appends.chain(reads).collect()
    })
}

/// Generates a valid history of concurrent clients.
fn valid_history() -> impl Strategy<Value = Vec<Operation>> {
    let steps = proptest::collection::vec((0_u32..5, 0_u64..400, 0_u64..400), 4..60);
    steps.prop_map(|steps| {
        let mut moment = 1_000;
        let mut list = vec![1];
        let mut history = vec![operation(Action::Appended(1, 1), 1, 2)];
        for ((kind, before, after), token) in steps.into_iter().zip(2..) {
            moment += 100;
            let action = match kind {
                0 | 1 => {
                    list.push(token);
                    Action::Appended(token, list.len() as u64)
                }
                2 => {
                    list.push(token);
                    Action::Uncertain(token)
                }
                3 => Action::Refused(token),
                _ => Action::Read(list.clone()),
            };
            history.push(operation(action, moment - before, moment + after));
        }
        history.push(operation(Action::Read(list), moment + 1_000, moment + 1_001));
        history
    })
}

/// Mutates the final read, which sees every token, and checks the result.
fn mutated(
    mut history: Vec<Operation>,
    change: impl FnOnce(&mut Vec<Token>),
) -> Result<(), String> {
    let Some(Operation { action: Action::Read(tokens), .. }) = history.last_mut() else {
        panic!("the last operation is a read");
    };
    change(tokens);
    check(&history)
}

#[test]
fn errors_describe_the_violation() {
    let check = |one: Action, two: Action| check(&[operation(one, 1, 2), operation(two, 3, 4)]);
    assert_eq!(check(Action::Appended(1, 1), Action::Uncertain(2)), Ok(()), "no reads yet");
    for (one, two, why) in [
        (Action::Refused(7), Action::Read(vec![7]), "refused"),
        (Action::Refused(8), Action::Read(vec![7]), "never appended"),
        (Action::Appended(1, 1), Action::Appended(2, 1), "acknowledged at position 1"),
    ] {
        let error = check(one, two).expect_err(why);
        assert!(error.contains(why), "{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_096))]

    #[test]
    fn agrees_with_exhaustive_search(history in small_history()) {
        prop_assert_eq!(check(&history).is_ok(), is_linearizable(&history, &[]), "{:?}", history);
    }

    #[test]
    fn a_valid_history_is_accepted(history in valid_history()) {
        prop_assert_eq!(check(&history), Ok(()));
    }

    #[test]
    fn a_lost_token_is_rejected(history in valid_history(), pick in any::<prop::sample::Index>()) {
        let acknowledged: Vec<Token> = history.iter().filter_map(|it| match it.action {
            Action::Appended(token, _) => Some(token),
            _ => None,
        }).collect();
        let lost = *pick.get(&acknowledged);
        prop_assert!(mutated(history, |tokens| tokens.retain(|token| *token != lost)).is_err());
    }

    #[test]
    fn a_duplicated_token_is_rejected(
        history in valid_history(),
        pick in any::<prop::sample::Index>(),
    ) {
        let doubled = mutated(history, |tokens| tokens.push(*pick.get(tokens)));
        prop_assert!(doubled.is_err_and(|error| error.contains("appears twice")));
    }

    #[test]
    fn reordered_tokens_are_rejected(history in valid_history()) {
        let before = |it: &Operation| matches!(it.action, Action::Appended(..));
        prop_assume!(history.iter().filter(|it| before(it)).count() > 1);
        let swapped = mutated(history, |tokens| tokens.reverse());
        prop_assert!(swapped.is_err());
    }

    /// Clients read only the length, and the last read misses an acknowledged increment.
    #[test]
    fn a_lost_increment_is_rejected(mut history in valid_history()) {
        for operation in &mut history {
            if let Action::Read(tokens) = &operation.action {
                operation.action = Action::Length(tokens.len() as u64);
            }
        }
        prop_assert_eq!(check(&history), Ok(()));
        let Some(Operation { action: Action::Length(length), replied, .. }) = history.last() else {
            panic!("the last operation is a read");
        };
        let (length, end) = (*length, *replied + 1);
        history.push(operation(Action::Appended(0, length + 1), end, end + 1));
        history.push(operation(Action::Length(length), end + 2, end + 3));
        prop_assert!(check(&history).is_err());
    }
}
