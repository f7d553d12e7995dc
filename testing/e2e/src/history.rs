//! Shell. Records client operations and checks them key by key. The only side effect is reading the
//! clock; the checkers are in [`register`], [`append`] and [`sequence`].

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::ensure;

use crate::client_error::{ClientError, ErrorKind};
use crate::{append, operation, register, sequence};

/// The maximum number of errors or violations in one message.
const MAX_SHOWN: usize = 8;

/// A key of the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// A register, which every client writes.
    Register(u32),
    /// A list: its generation and its index in that generation.
    List(u32, u32),
    /// A counter.
    Counter(u32),
    /// A single-writer key: its writer, its generation and its index in that generation.
    Sequence(u16, u32, u32),
}

/// An operation and its outcome. The variant matches the kind of key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// An operation on a register.
    Register(register::Action),
    /// An operation on a list or a counter.
    List(append::Action),
    /// An operation on a single-writer key.
    Sequence(sequence::Action),
}

/// An action with its invocation and completion times.
pub type Operation = operation::Operation<Action>;

/// A key whose history is not linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The key.
    pub key: Key,
    /// The checker's explanation.
    pub text: String,
    /// Every operation on the key, one per line, in order of invocation.
    pub history: Vec<String>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.key, self.text)
    }
}

/// The operations of one or more clients, timed on a shared clock.
#[derive(Clone, Debug)]
pub struct History {
    round: u32,
    started: Instant,
    started_ms: u64,
    /// All operations. Those of a single client are in order.
    pub entries: Vec<(Key, Operation)>,
    /// All errors that clients saw.
    pub errors: Vec<ClientError>,
}

impl History {
    /// Creates an empty history whose clock starts now. Each `round` has distinct key names.
    #[must_use]
    pub fn new(round: u32) -> Self {
        let (started, started_ms) = (Instant::now(), unix_ms());
        Self { round, started, started_ms, entries: Vec::new(), errors: Vec::new() }
    }

    /// Creates an empty history with the same clock and key names.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self { entries: Vec::new(), errors: Vec::new(), ..*self }
    }

    /// Nanoseconds since the history's clock started; at least 1.
    #[must_use]
    pub fn now(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX).max(1)
    }

    /// The name of a key in the cluster.
    #[must_use]
    pub fn name(&self, key: Key) -> String {
        let round = self.round;
        match key {
            Key::Register(number) => register_name(round, number),
            Key::List(generation, number) => format!("{round}:list:{generation}:{number}"),
            Key::Counter(number) => format!("{round}:counter:{number}"),
            Key::Sequence(writer, generation, number) => {
                format!("{round}:sequence:{writer}:{generation}:{number}")
            }
        }
    }

    /// Records an operation that was invoked at `called` and has just completed.
    pub fn record(&mut self, key: Key, action: Action, called: u64) {
        let replied = self.now();
        self.entries.push((key, Operation { action, called, replied }));
    }

    /// Records that an operation invoked at `called` has just failed.
    pub fn record_error(&mut self, kind: ErrorKind, keys: &[Key], called: u64, text: String) {
        let unix = |nanoseconds: u64| self.started_ms + nanoseconds / 1_000_000;
        let (called_ms, replied_ms) = (unix(called), unix(self.now()));
        let keys = keys.iter().map(|key| self.name(*key)).collect();
        self.errors.push(ClientError { kind, keys, called_ms, replied_ms, text });
    }

    /// Appends the operations and errors of `other`.
    pub fn merge(&mut self, other: Self) {
        self.entries.extend(other.entries);
        self.errors.extend(other.errors);
    }

    /// Checks every key. Returns the number of keys checked and the violations.
    #[must_use]
    pub fn check(&self) -> (usize, Vec<Violation>) {
        let mut keys: BTreeMap<Key, Vec<&Operation>> = BTreeMap::new();
        for (key, operation) in &self.entries {
            keys.entry(*key).or_default().push(operation);
        }
        let violations = keys.iter().filter_map(|(key, operations)| {
            let text = check_key(operations).err()?;
            let mut history = operations.clone();
            history.sort_by_key(|operation| operation.called);
            let history = history.iter().map(|operation| format!("{operation:?}")).collect();
            Some(Violation { key: *key, text, history })
        });
        (keys.len(), violations.collect())
    }

    /// Checks that no write was lost and no read returned a stale or impossible value.
    ///
    /// # Errors
    /// Lists some of the violations, with the full history of the first.
    pub fn require_nothing_lost(&self) -> anyhow::Result<()> {
        let (_, violations) = self.check();
        let Some(first) = violations.first() else { return Ok(()) };
        let shown: Vec<String> =
            violations.iter().take(MAX_SHOWN).map(ToString::to_string).collect();
        let history = first.history.join("\n    ");
        anyhow::bail!("{} keys: {}\n    {history}", violations.len(), shown.join("\n    "))
    }

    /// Checks that no client saw an error.
    ///
    /// # Errors
    /// Lists some of the errors.
    pub fn require_no_errors(&self) -> anyhow::Result<()> {
        let shown: Vec<&ClientError> = self.errors.iter().take(MAX_SHOWN).collect();
        ensure!(shown.is_empty(), "{} errors, such as {shown:#?}", self.errors.len());
        Ok(())
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} operations, {} client errors", self.entries.len(), self.errors.len())
    }
}

/// Checks the operations on one key.
fn check_key(operations: &[&Operation]) -> Result<(), String> {
    let (mut registers, mut lists, mut sequences) = (vec![], vec![], vec![]);
    for &Operation { ref action, called, replied } in operations.iter().copied() {
        match action.clone() {
            Action::Register(action) => {
                registers.push(register::Operation { action, called, replied });
            }
            Action::List(action) => lists.push(append::Operation { action, called, replied }),
            Action::Sequence(action) => {
                sequences.push(sequence::Operation { action, called, replied });
            }
        }
    }
    register::check(&registers)?;
    append::check(&lists)?;
    sequence::check(&sequences)
}

/// The name of a register in the cluster.
fn register_name(round: u32, number: u32) -> String {
    format!("{round}:register:{number}")
}

/// The names of the first `count` registers of round 0, which single-round tests use.
pub fn register_names(count: u32) -> impl Iterator<Item = String> {
    (0..count).map(|number| register_name(0, number))
}

/// The current Unix time in milliseconds.
#[must_use]
pub fn unix_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_key_uses_its_own_checker() {
        let register = |action| (Key::Register(1), Action::Register(action));
        let list = |key, action| (key, Action::List(action));
        let sequence = |action| (Key::Sequence(0, 0, 1), Action::Sequence(action));
        let mut history = History::new(0);
        let mut add = |steps: Vec<(Key, Action)>, called| {
            let with_times = |(key, action)| (key, Operation { action, called, replied: called });
            history.entries.extend(steps.into_iter().map(with_times));
            history.check()
        };
        let written = vec![
            register(register::Action::Write(1)),
            list(Key::List(0, 1), append::Action::Appended(1, 1)),
            list(Key::Counter(1), append::Action::Appended(1, 1)),
            sequence(sequence::Action::Read(0)),
        ];
        assert_eq!(add(written, 1), (4, vec![]));
        let wrong = vec![
            register(register::Action::Read(0)),
            list(Key::List(0, 1), append::Action::Read(vec![])),
            list(Key::Counter(1), append::Action::Length(0)),
            sequence(sequence::Action::Read(1)),
        ];
        let (_, violations) = add(wrong, 5);
        assert_eq!(violations.len(), 4, "{violations:?}");
        assert!(violations.iter().all(|violation| violation.history.len() == 2));
    }
}
