//! Snapshots of both transition tables, so that any change to the protocol shows up as a diff.

use std::fmt::{Debug, Write};

use crate::source::{self, SourceEvent, SourceState};
use crate::target::{self, TargetEvent, TargetState};

fn table<S: Debug + Copy + PartialEq, V: Debug + Copy, E: Debug + 'static>(
    states: &[S],
    events: &[V],
    step: impl Fn(S, V) -> Option<(S, &'static [E])>,
) -> String {
    let mut text = String::new();
    for state in states {
        for event in events {
            let outcome = match step(*state, *event) {
                None => "illegal".to_owned(),
                Some((next, effects)) => {
                    let durable = if next == *state { "" } else { "durably " };
                    format!("{durable}{next:?} {effects:?}")
                }
            };
            writeln!(text, "{state:?} + {event:?} -> {outcome}").unwrap();
        }
    }
    text
}

#[test]
fn source_pairs() {
    use SourceState::{Copying, Dropped, DroppedSettled, Frozen, Given, GivenSettled};
    let states = [Copying, Frozen, Given, Dropped, GivenSettled, DroppedSettled];
    insta::assert_snapshot!(table(&states, &SourceEvent::ALL, source::step));
}

#[test]
fn target_pairs() {
    use TargetState::{Owned, OwnedSettled, Receiving, Refused, Unknown};
    let states = [Unknown, Receiving, Owned, Refused, OwnedSettled];
    insta::assert_snapshot!(table(&states, &TargetEvent::ALL, target::step));
}
