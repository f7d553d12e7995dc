//! Pure. Decides which commands must not run behind a request that ringkv has refused, although
//! Redis would have run it.
//!
//! A refused write stops all later commands, because it may have been the copy of any value. A
//! refused read stops only the writes to its keys, so that other tasks can share its connection.

use std::collections::BTreeSet;

use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, lookup, sorts_by_other_keys};
use xxhash_rust::xxh3::xxh3_64;

/// Beyond this many keys, a stop applies to the writes to all keys.
const MAX_KEYS: usize = 4_096;

/// The commands that a refusal stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stopped {
    /// Holds the hashes of the keys' names, which apply in every database.
    WritesTo(BTreeSet<u64>),
    Writes,
    All,
}

impl Stopped {
    /// What the refusal of a read that consists of these commands stops.
    pub(crate) fn behind_read(commands: &[Command]) -> Self {
        let mut stopped = Self::WritesTo(BTreeSet::new());
        for (spec, command) in with_specs(commands) {
            // The refusal of a script says whether it has used other keys. That of a later command
            // in the same transaction does not.
            let has_unknown_keys = spec.lists_keys()
                || spec.id == Id::SortRo && sorts_by_other_keys(command)
                || spec.is_script() && (commands.len() > 1 || keys(spec, command).next().is_none());
            if has_unknown_keys {
                return Self::Writes;
            }
            stopped.add_keys(keys(spec, command));
        }
        stopped
    }

    /// Adds what another refusal stops.
    pub(super) fn add(&mut self, other: Self) {
        match other {
            Self::WritesTo(keys) => self.add_keys(keys),
            Self::Writes if *self == Self::All => {}
            Self::Writes | Self::All => *self = other,
        }
    }

    /// Whether a request that consists of these commands is stopped. If so, later writes to its own
    /// keys are stopped too, because it may have been their copy.
    pub(super) fn stops(&mut self, commands: &[Command]) -> bool {
        let mut writes = with_specs(commands).filter(|(spec, _)| writes_keys(spec));
        let is_stopped = match &*self {
            Self::WritesTo(read) => writes.any(|(spec, command)| {
                // A script or a flush can write any key.
                spec.is_script()
                    || spec.kind == Kind::Range
                    || keys(spec, command).any(|key| read.contains(&key))
            }),
            Self::Writes => writes.next().is_some(),
            Self::All => true,
        };
        if is_stopped {
            self.add_keys(with_specs(commands).flat_map(|(spec, command)| keys(spec, command)));
        }
        is_stopped
    }

    fn add_keys(&mut self, keys: impl IntoIterator<Item = u64>) {
        let Self::WritesTo(known) = self else { return };
        for key in keys {
            if known.insert(key) && known.len() > MAX_KEYS {
                *self = Self::Writes;
                return;
            }
        }
    }
}

/// The refusals on a connection whose client may not have seen them yet.
#[derive(Debug)]
pub(crate) struct Stop {
    pub(super) stopped: Stopped,
    /// The sequence number of the first command behind the latest refusal.
    pub(super) next_sequence: u64,
}

/// Whether a request removes keys or elements. A change of a TTL does not count.
pub(super) fn removes_data(commands: &[Command]) -> bool {
    with_specs(commands).any(|(spec, _)| spec.removes_data())
}

const fn writes_keys(spec: &CommandSpec) -> bool {
    matches!(spec.kind, Kind::Write) || matches!(spec.id, Id::FlushDb | Id::FlushAll)
}

fn with_specs(commands: &[Command]) -> impl Iterator<Item = (&'static CommandSpec, &Command)> {
    commands.iter().filter_map(|command| Some((lookup(command.name())?, command)))
}

fn keys<'a>(spec: &CommandSpec, command: &'a Command) -> impl Iterator<Item = u64> + use<'a> {
    spec.key_positions(command).filter_map(|position| command.arg(position)).map(xxh3_64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(lines: &str) -> Vec<Command> {
        lines.split("; ").map(|line| Command::new(&Vec::from_iter(line.split(' ')))).collect()
    }

    #[test]
    fn a_refused_read_stops_the_writes_that_may_change_its_keys() {
        for (read, later, is_stopped) in [
            ("MGET a b", "DEL c b", true),
            ("MGET a b", "INCR c; LPOP a", true),
            ("MGET a b", "FLUSHDB", true),
            ("MGET a b", "EVAL text 1 c", true),
            ("MGET a b", "SET c a", false),
            ("MGET a b", "GET a; INCR c", false),
            ("MGET a b", "PUBLISH a a", false),
            ("EVAL_RO text 1 a", "DEL a", true),
            ("EVAL_RO text 1 a", "DEL c", false),
            ("EVAL_RO text 0", "DEL c", true),
            ("EVAL_RO text 1 a; GET b", "DEL c", true),
            ("SORT_RO a GET *", "DEL c", true),
            ("KEYS *", "DEL c", true),
            ("KEYS *", "GET c", false),
        ] {
            let mut stopped = Stopped::behind_read(&request(read));
            assert_eq!(stopped.stops(&request(later)), is_stopped, "{later} behind {read}");
        }
    }

    #[test]
    fn a_stopped_copy_protects_its_source() {
        let mut stopped = Stopped::behind_read(&request("GET a"));
        let later = ["DEL b", "COPY b a REPLACE", "DEL b", "DEL c"];
        assert_eq!(later.map(|it| stopped.stops(&request(it))), [false, true, true, false]);
    }

    #[test]
    fn refusals_add_up_within_a_limit() {
        let mut stopped = Stopped::behind_read(&request("GET a"));
        (1..MAX_KEYS)
            .for_each(|n| stopped.add(Stopped::behind_read(&request(&format!("GET {n}")))));
        assert_eq!(["DEL a", "DEL c"].map(|it| stopped.stops(&request(it))), [true, false]);
        stopped.add(Stopped::behind_read(&request("GET b")));
        assert_eq!(stopped, Stopped::Writes);
        stopped.add(Stopped::All);
        stopped.add(Stopped::Writes);
        assert!(stopped.stops(&request("GET c")));
    }
}
