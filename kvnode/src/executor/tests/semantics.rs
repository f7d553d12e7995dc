//! Command semantics, tested through the executor of a shard that owns the whole ring.

/// Defines one test per name and script; see [`check`]. The script also runs with cold records.
macro_rules! scripts {
    ($($name:ident $script:literal)*) => {
        $(#[test]
        fn $name() {
            super::check(&mut super::Fixture::at(1_000_000), $script);
            let mut cold = super::Fixture::at(1_000_000);
            super::check_with(&mut cold, $script, super::Fixture::call_cold);
        })*
    };
}

mod bits;
mod conditions;
mod dump;
mod expiry;
mod geo;
mod hash;
mod hyperloglog;
mod json;
mod keys;
mod list;
mod model;
mod number;
mod set;
mod sorted_set;
mod stream;
mod string;
mod versioned;

use resp::commands::{COMMANDS, CommandSpec};

use super::{Fixture, Reply};

/// Formats a reply as `OK`, `(nil)`, `3`, `"bytes"` or `[1, (nil)]`. Errors start with their code.
pub(super) fn show(reply: &Reply) -> String {
    match reply {
        Reply::Ok => "OK".to_owned(),
        Reply::Simple(text) => (*text).to_owned(),
        Reply::Error(text) => text.clone().into_owned(),
        Reply::Integer(value) => value.to_string(),
        Reply::Bulk(value) => format!("\"{}\"", value.escape_ascii()),
        Reply::Null => "(nil)".to_owned(),
        Reply::Array(values) => {
            format!("[{}]", values.iter().map(show).collect::<Vec<_>>().join(", "))
        }
        Reply::Status(text) | Reply::Double(text) => String::from_utf8_lossy(text).into_owned(),
        Reply::PairMap(pairs) => {
            let pair = |(key, value)| Reply::Array(vec![key, value]);
            show(&Reply::Array(pairs.iter().cloned().map(pair).collect()))
        }
        Reply::Map(pairs) => {
            show(&Reply::Array(pairs.iter().cloned().flat_map(<[Reply; 2]>::from).collect()))
        }
        Reply::ByProtocol(forms) => format!("{} | {}", show(&forms[0]), show(&forms[1])),
        Reply::NullArray => "(nil array)".to_owned(),
        other => panic!("unexpected reply to a key command: {other:?}"),
    }
}

/// Runs lines of the form `command -> reply`. A line `+n` advances the clock by n milliseconds.
fn check(fixture: &mut Fixture, script: &str) {
    check_with(fixture, script, Fixture::call);
}

fn check_with(fixture: &mut Fixture, script: &str, call: fn(&mut Fixture, &str) -> String) {
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if let Some(ms) = line.strip_prefix('+') {
            fixture.time.advance(ms.parse().expect("milliseconds"));
            continue;
        }
        let (sent, expected) = line.split_once(" -> ").expect("command -> reply");
        // The router's tests check which errors are refusals.
        assert_eq!(call(fixture, sent).trim_end_matches(resp::refusal!("")), expected, "{sent}");
    }
}

#[test]
fn every_command_is_implemented_by_the_family_in_its_row() {
    let is_implemented_here = |spec: &&CommandSpec| spec.family().is_some() && !spec.is_script();
    for spec in COMMANDS.iter().filter(is_implemented_here) {
        let line = spec.name.to_owned() + &" 1".repeat(spec.arity.unsigned_abs() as usize - 1);
        let reply = format!("{:?}", Fixture::new().reply(&line));
        assert!(!reply.contains("is not a command on keys"), "{line}: {reply}");
    }
}
