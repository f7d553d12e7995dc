//! Pure. Generates and checks histories of multi-key commands that overwrite, move and delete
//! values. All clients work on one small group of keys until it has received enough commands. Each
//! group's history must be linearizable as a whole.
//!
//! The checker searches for a valid order and memoizes visited states. The search is exponential in
//! the worst case, so each group's history is kept short.

mod command;

use std::collections::HashSet;

use crate::client_error::ErrorKind;
use crate::random::Random;
use command::{Command, KEYS, PUSHED, STRINGS, State, sorted};

/// Commands per group, not counting the final reads.
const MAX_COMMANDS: usize = 40;
/// A group is closed early after this many unknown outcomes, as each one doubles the search.
const MAX_UNKNOWN: usize = 4;
/// The number of databases that clients can select.
const DATABASES: usize = 16;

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

/// The history of all clients. Methods must be called in real-time order. By default, the only
/// command across slots is RENAME, which every cluster supports.
#[derive(Debug, Default)]
pub struct KeyGroups {
    /// A logical clock that advances with each call and each reply.
    time: u64,
    groups: Vec<Vec<Operation>>,
    has_transactions: bool,
}

impl KeyGroups {
    /// Also uses lists, flushes, listings, and commands that need transactions across shards.
    #[must_use]
    pub fn with_transactions() -> Self {
        Self { has_transactions: true, ..Self::default() }
    }

    /// A flush may take effect late, so only a group with its own database is flushed or listed.
    const fn database(group: usize) -> usize {
        if group.is_multiple_of(2) && group / 2 < DATABASES { group / 2 } else { 0 }
    }

    fn names(group: usize) -> [String; KEYS] {
        [
            format!("{{g{group}}}a"),
            format!("{{g{group}}}b"),
            format!("g{group}c"),
            format!("g{group}d"),
            format!("g{group}e"),
            format!("g{group}f"),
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
        let group = self.groups.len() - 1;
        let value = PUSHED * self.time + 1;
        let command = if !self.has_transactions {
            Command::basic(random, value)
        } else if Self::database(group) != 0 && random.once_in(4) {
            Command::on_database(random, value)
        } else {
            Command::any(random, value)
        };
        self.start(group, command)
    }

    const fn keys_per_group(&self) -> usize {
        if self.has_transactions { KEYS } else { STRINGS }
    }

    /// Returns the number of keys used so far, which bounds the index of [`Self::final_read`].
    #[must_use]
    pub fn n_keys(&self) -> usize {
        self.groups.len() * self.keys_per_group()
    }

    /// Starts the final read of the key with index `key`.
    pub fn final_read(&mut self, key: usize) -> Call {
        self.start(key / self.keys_per_group(), Command::Get(key % self.keys_per_group()))
    }

    /// Records the call of a command.
    fn start(&mut self, group: usize, command: Command) -> Call {
        self.time += 1;
        let index = self.groups[group].len();
        self.groups[group].push(Operation {
            command,
            called: self.time,
            replied: u64::MAX,
            outcome: CommandOutcome::Unknown,
        });
        let mut requests = command.requests(&Self::names(group));
        if self.has_transactions {
            requests.insert(0, vec!["SELECT".to_owned(), Self::database(group).to_string()]);
        }
        Call { group, index, requests }
    }

    /// Records a reply, or `None` if the connection broke. Replies are formatted as `OK`, `7`,
    /// `(nil)`, `[7 (nil)]` or `-ERR message`, without the underscores that pad list elements.
    /// Returns whether the command is known to have run.
    pub fn record_reply(&mut self, call: &Call, reply: Option<&str>) -> bool {
        self.time += 1;
        let error = reply.and_then(|reply| reply.strip_prefix('-'));
        let operation = &mut self.groups[call.group][call.index];
        let is_listing = matches!(operation.command, Command::List | Command::ListAndSet(..));
        let outcome = match (reply, error.map(ErrorKind::from_reply)) {
            (None, _) | (_, Some(ErrorKind::OutcomeUnknown)) => CommandOutcome::Unknown,
            (_, Some(kind)) if kind.is_refusal() => CommandOutcome::Refused,
            // A cluster replies CROSSSLOT until it has finished enabling hash tags.
            _ if !self.has_transactions
                && error.is_some_and(|error| error.starts_with("CROSSSLOT")) =>
            {
                CommandOutcome::Refused
            }
            (Some(reply), None) if is_listing => CommandOutcome::Reply(sorted(reply)),
            (Some(reply), _) => CommandOutcome::Reply(reply.to_owned()),
        };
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
                CommandOutcome::Unknown => !matches!(
                    operation.command,
                    Command::Get(_) | Command::GetAll | Command::Count | Command::List
                ),
                CommandOutcome::Reply(_) => true,
            };
            let operations: Vec<&Operation> = operations.iter().filter(matters).collect();
            let names = Self::names(group);
            let all: Vec<usize> = (0..operations.len()).collect();
            if !names[..self.keys_per_group()].iter().any(|name| is_lost(name))
                && !can_linearize(&operations, &names, &all, &State::default(), &mut HashSet::new())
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
    names: &[String; KEYS],
    rest: &[usize],
    state: &State,
    visited: &mut HashSet<(Vec<usize>, State)>,
) -> bool {
    let known = rest.iter().map(|index| operations[*index]);
    let known = known.filter(|operation| operation.outcome != CommandOutcome::Unknown);
    let Some(deadline) = known.map(|operation| operation.replied).min() else { return true };
    if !visited.insert((rest.to_vec(), state.clone())) {
        return false;
    }
    rest.iter().filter(|next| operations[**next].called < deadline).any(|next| {
        let Operation { command, outcome, .. } = operations[*next];
        let mut state = state.clone();
        let reply = CommandOutcome::Reply(command.apply(&mut state, names));
        let rest: Vec<usize> = rest.iter().copied().filter(|index| index != next).collect();
        (*outcome == reply || *outcome == CommandOutcome::Unknown)
            && can_linearize(operations, names, &rest, &state, visited)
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
    fn a_blocking_pop_finds_an_element_that_is_being_moved() {
        use Command::{BlockingPop, Push, Rename};
        let popped = |reply| {
            is_linearizable(&[
                &[(Push(5, 1), "4")],
                &[(Rename(5, 4), "OK"), (BlockingPop(4, 5), reply)],
            ])
        };
        assert!(popped("[g0e 1]") && popped("[g0f 1]"));
        assert!(!popped("(nil)") && !popped("[g0e 2]"));
    }

    #[test]
    fn a_flush_and_a_listing_take_effect_at_one_instant() {
        use Command::{Count, Flush, List, Rename, Set, SetTwo};
        let left = |flush, count| {
            is_linearizable(&[&[(SetTwo(2, 3, 7), "OK"), (Flush, flush)], &[(Count, count)]])
        };
        assert!(left("OK", "0") && left("OK", "2") && !left("OK", "1") && !left("-TRYAGAIN", "0"));
        let listed =
            |keys| is_linearizable(&[&[(Set(2, 7), "OK")], &[(Rename(2, 3), "OK"), (List, keys)]]);
        assert!(listed("[g0c]") && listed("[g0d]") && !listed("[]") && !listed("[g0d g0c]"));
    }

    #[test]
    fn a_partially_applied_transaction_is_rejected() {
        use Command::{SetBoth, Swap};
        let seen = |both| is_linearizable(&[&[(SetBoth(1, 2), "?")], &[(Swap, both)]]);
        assert!(seen("[1 2]") && seen("[(nil) (nil)]") && !seen("[1 (nil)]"));
    }
}
