//! Pure. Generates and checks histories of multi-key commands: RENAME without hash tags, and
//! scripts and transactions on two keys that share a tag. All clients work on one group of four
//! keys until it has received enough commands. Each group's history must be linearizable as a
//! whole.
//!
//! The checker searches for a valid order and memoizes visited states. The search is exponential in
//! the worst case, so each group's history is kept short.

use std::collections::HashSet;

use crate::client_error::ErrorKind;
use crate::random::Random;

/// Keys per group. The first two share a hash tag.
const KEYS: usize = 4;
/// Commands per group, not counting the final reads.
const MAX_COMMANDS: usize = 40;
/// A group is closed early after this many unknown outcomes, as each one doubles the search.
const MAX_UNKNOWN: usize = 4;

const SWAP: &str = "local a, b = unpack(redis.call('MGET', KEYS[1], KEYS[2])) \
    redis.call('DEL', KEYS[1], KEYS[2]) \
    if b then redis.call('SET', KEYS[1], b) end \
    if a then redis.call('SET', KEYS[2], a) end return {a, b}";

/// The values of a group's keys. Every write uses a unique value.
type State = [Option<u64>; KEYS];

/// A client command. The `usize` fields are key indexes within the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    Get(usize),
    Set(usize, u64),
    Take(usize),
    Rename(usize, usize),
    /// A script that swaps the first two keys.
    Swap,
    /// A transaction that sets the first two keys.
    SetBoth(u64, u64),
}

impl Command {
    /// Applies the command as a single Redis server would, and returns the reply.
    fn apply(self, state: &mut State) -> String {
        let text = |value: Option<u64>| value.map_or("(nil)".to_owned(), |value| value.to_string());
        let both = format!("[{} {}]", text(state[0]), text(state[1]));
        match self {
            Self::Get(key) => return text(state[key]),
            Self::Take(key) => return text(state[key].take()),
            Self::Set(key, value) => state[key] = Some(value),
            Self::Rename(from, _) if state[from].is_none() => return "-ERR no such key".to_owned(),
            Self::Rename(from, to) => state[to] = state[from].take(),
            Self::Swap => state.swap(0, 1),
            Self::SetBoth(first, second) => (state[0], state[1]) = (Some(first), Some(second)),
        }
        if matches!(self, Self::Swap | Self::SetBoth(..)) { both } else { "OK".to_owned() }
    }
}

/// A command that a client is about to send.
#[derive(Debug)]
pub struct Call {
    group: usize,
    index: usize,
    /// The requests to send, in order. Only the reply to the last one is recorded.
    pub requests: Vec<Vec<String>>,
}

#[derive(Clone, Debug)]
struct Operation {
    command: Command,
    called: u64,
    replied: u64,
    outcome: CommandOutcome,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum CommandOutcome {
    /// The command may take effect at any later time, or never.
    Unknown,
    /// The command must have no effect.
    Refused,
    Reply(String),
}

/// The history of all clients. Methods must be called in real-time order.
#[derive(Debug, Default)]
pub struct KeyGroups {
    /// A logical clock that advances with each call and each reply.
    time: u64,
    groups: Vec<Vec<Operation>>,
}

impl KeyGroups {
    fn names(group: usize) -> [String; KEYS] {
        [
            format!("{{g{group}}}a"),
            format!("{{g{group}}}b"),
            format!("g{group}c"),
            format!("g{group}d"),
        ]
    }

    /// Chooses a client's next command and records its call.
    pub fn call(&mut self, random: &mut Random) -> Call {
        let is_full = |group: &Vec<Operation>| {
            let is_unknown = |operation: &&Operation| operation.outcome == CommandOutcome::Unknown;
            let is_given_up = |operation: &&Operation| operation.replied != u64::MAX;
            group.len() >= MAX_COMMANDS
                || group.iter().filter(is_unknown).filter(is_given_up).count() >= MAX_UNKNOWN
        };
        if self.groups.last().is_none_or(is_full) {
            self.groups.push(Vec::new());
        }
        let (key, value) = (random.below(KEYS as u32) as usize, 2 * self.time + 1);
        let other = (key + 1 + random.below(KEYS as u32 - 1) as usize) % KEYS;
        let command = match random.below(12) {
            0..=1 => Command::Get(key),
            2..=4 => Command::Set(key, value),
            5 => Command::Take(key),
            6 => Command::Swap,
            7 => Command::SetBoth(value, value + 1),
            _ => Command::Rename(key, other),
        };
        self.start(self.groups.len() - 1, command)
    }

    /// Returns the number of keys used so far, which bounds the index of [`Self::final_read`].
    #[must_use]
    pub fn n_keys(&self) -> usize {
        self.groups.len() * KEYS
    }

    /// Starts the final read of the key with index `key`.
    pub fn final_read(&mut self, key: usize) -> Call {
        self.start(key / KEYS, Command::Get(key % KEYS))
    }

    fn start(&mut self, group: usize, command: Command) -> Call {
        self.time += 1;
        let (called, replied) = (self.time, u64::MAX);
        self.groups[group].push(Operation {
            command,
            called,
            replied,
            outcome: CommandOutcome::Unknown,
        });
        let names = Self::names(group);
        let words = |line: String| line.split(' ').map(str::to_owned).collect();
        let [a, b, ..] = &names;
        let requests = match command {
            Command::Get(key) => vec![words(format!("GET {}", names[key]))],
            Command::Set(key, value) => vec![words(format!("SET {} {value}", names[key]))],
            Command::Take(key) => vec![words(format!("GETDEL {}", names[key]))],
            Command::Rename(from, to) => {
                vec![words(format!("RENAME {} {}", names[from], names[to]))]
            }
            Command::Swap => vec![["EVAL", SWAP, "2", a, b].map(str::to_owned).into()],
            Command::SetBoth(first, second) => {
                let sets = [format!("GETSET {a} {first}"), format!("GETSET {b} {second}")];
                let lines = ["MULTI".to_owned()].into_iter().chain(sets).chain(["EXEC".to_owned()]);
                lines.map(words).collect()
            }
        };
        Call { group, index: self.groups[group].len() - 1, requests }
    }

    /// Records a reply, or `None` if the connection broke. Replies are formatted as `OK`, `7`,
    /// `(nil)`, `[7 (nil)]` or `-ERR message`. Returns whether the command is known to have run.
    pub fn record_reply(&mut self, call: &Call, reply: Option<&str>) -> bool {
        self.time += 1;
        let error = reply.and_then(|reply| reply.strip_prefix('-'));
        let outcome = match (reply, error.map(ErrorKind::from_reply)) {
            (None, _) | (_, Some(ErrorKind::OutcomeUnknown)) => CommandOutcome::Unknown,
            (_, Some(kind)) if kind.is_refusal() => CommandOutcome::Refused,
            // A cluster replies CROSSSLOT until it has finished enabling hash tags.
            _ if error.is_some_and(|error| error.starts_with("CROSSSLOT")) => {
                CommandOutcome::Refused
            }
            (Some(reply), _) => CommandOutcome::Reply(reply.to_owned()),
        };
        let operation = &mut self.groups[call.group][call.index];
        (operation.replied, operation.outcome) = (self.time, outcome);
        matches!(operation.outcome, CommandOutcome::Reply(_))
    }

    /// Checks every group, except those with a key for which `is_lost` returns true.
    ///
    /// # Errors
    /// Returns the history of the first group that is not linearizable.
    pub fn check(&self, is_lost: impl Fn(&str) -> bool) -> Result<(), String> {
        for (group, operations) in self.groups.iter().enumerate() {
            let matters = |operation: &&Operation| match operation.outcome {
                CommandOutcome::Refused => false,
                CommandOutcome::Unknown => !matches!(operation.command, Command::Get(_)),
                CommandOutcome::Reply(_) => true,
            };
            let operations: Vec<&Operation> = operations.iter().filter(matters).collect();
            let names = Self::names(group);
            let all: Vec<usize> = (0..operations.len()).collect();
            if !names.iter().any(|name| is_lost(name))
                && !can_linearize(&operations, &all, State::default(), &mut HashSet::new())
            {
                let lines = operations.iter().map(|operation| format!("\n  {operation:?}"));
                return Err(format!(
                    "{names:?} are not linearizable:{}",
                    lines.collect::<String>()
                ));
            }
        }
        Ok(())
    }
}

/// Whether the operations at the indexes in `rest` can be linearized starting from `state`.
fn can_linearize(
    operations: &[&Operation],
    rest: &[usize],
    state: State,
    visited: &mut HashSet<(Vec<usize>, State)>,
) -> bool {
    let known = rest.iter().map(|index| operations[*index]);
    let known = known.filter(|operation| operation.outcome != CommandOutcome::Unknown);
    let Some(deadline) = known.map(|operation| operation.replied).min() else { return true };
    if !visited.insert((rest.to_vec(), state)) {
        return false;
    }
    rest.iter().filter(|next| operations[**next].called < deadline).any(|next| {
        let (Operation { command, outcome, .. }, mut state) = (operations[*next], state);
        let reply = CommandOutcome::Reply(command.apply(&mut state));
        let rest: Vec<usize> = rest.iter().copied().filter(|index| index != next).collect();
        (*outcome == reply || *outcome == CommandOutcome::Unknown)
            && can_linearize(operations, &rest, state, visited)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks one group's history. Commands in the same slice overlap; `?` is a lost reply.
    fn is_linearizable(rounds: &[&[(Command, &str)]]) -> bool {
        let mut history = KeyGroups::default();
        history.groups.push(Vec::new());
        for round in rounds {
            let calls: Vec<_> =
                round.iter().map(|(command, _)| history.start(0, *command)).collect();
            for (call, (_, reply)) in calls.iter().zip(*round) {
                history.record_reply(call, Some(*reply).filter(|reply| *reply != "?"));
            }
        }
        history.check(|_| false).is_ok()
    }

    #[test]
    fn exactly_one_of_two_renames_wins_and_the_value_survives() {
        use Command::{Get, Rename, Set};
        let twice = |second, found| {
            let renames = [(Rename(2, 3), "OK"), (Rename(2, 3), second)];
            is_linearizable(&[&[(Set(2, 7), "OK")], &renames, &[(Get(3), found)]])
        };
        assert!(twice("-ERR no such key", "7"));
        assert!(!twice("-ERR no such key", "(nil)") && !twice("OK", "7"));
    }

    #[test]
    fn a_failed_rename_is_atomic() {
        use Command::{Get, Rename, Set};
        let after = |reply, old, new| {
            let before = [(Set(2, 7), "OK"), (Set(3, 8), "OK")];
            is_linearizable(&[
                &before,
                &[(Rename(2, 3), reply)],
                &[(Get(3), new)],
                &[(Get(2), old)],
            ])
        };
        assert!(after("?", "7", "8") && after("?", "(nil)", "7") && after("-TRYAGAIN", "7", "8"));
        assert!(!after("?", "7", "7") && !after("?", "(nil)", "(nil)"));
        assert!(!after("-TRYAGAIN", "(nil)", "7") && !after("-TRYAGAIN", "7", "(nil)"));
    }

    #[test]
    fn a_partially_applied_transaction_is_rejected() {
        use Command::{SetBoth, Swap};
        let seen = |both| is_linearizable(&[&[(SetBoth(1, 2), "?")], &[(Swap, both)]]);
        assert!(seen("[1 2]") && seen("[(nil) (nil)]") && !seen("[1 (nil)]"));
    }
}
