//! Shell. Finds out which records a command would have to read from disk (ADR 34).
//!
//! A collection's pages or a script's keys become known only as the command runs. It is therefore
//! *rehearsed*: it runs without waiting for the disk, and its writes and its reply are discarded.

use resp::Command;
use resp::commands::{Id, Kind, lookup};
use ring::RangeSet;
use shard_api::router_protocol::{attempt, parse_exec, parse_in};
use store::{RecordKey, Store};

use super::{Executor, OnCold, collect_keys, run_one};

/// Whether a command's records have been read for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attempt {
    /// They have not. The command is held if it needs the disk.
    First,
    /// They have, before its turn came. It waits for any that are still missing, so that it makes
    /// progress however small the caches are.
    Prefetched,
    /// Like `Prefetched`, after a first attempt that has been counted.
    Repeated,
}

impl Attempt {
    pub(super) const fn on_cold(self) -> OnCold {
        match self {
            Self::First => OnCold::Abandon,
            Self::Prefetched | Self::Repeated => OnCold::Wait,
        }
    }
}

/// The records that a command needs next.
#[derive(Debug, Default)]
pub(crate) struct Rehearsal {
    /// Sorted, and without duplicates.
    pub(crate) cold_keys: Vec<RecordKey>,
    /// Whether these records can lead to others.
    pub(crate) may_need_more: bool,
}

impl Executor {
    /// Applies to all later calls of [`Self::execute`].
    pub(crate) const fn set_attempt(&mut self, attempt: Attempt) {
        self.attempt = attempt;
    }

    pub(crate) const fn store(&self) -> &Store {
        self.data.writer.store()
    }

    /// If a command needs no records but those of its keys, appends them to `keys` and returns
    /// `true`. Such a command need not be rehearsed.
    pub(crate) fn list_records(
        &self,
        database: u8,
        command: &Command,
        keys: &mut Vec<RecordKey>,
    ) -> bool {
        let inner = parse_in(command);
        let (database, command) = inner.as_ref().map_or((database, command), |it| (it.0, &it.1));
        let hash = self.range_table.key_hash(database);
        lookup(command.name()).is_some_and(|spec| {
            reads_only_its_keys(spec.id)
                && spec.accepts_arg_count(command.len())
                && collect_keys(command, spec, hash, keys).is_ok()
        })
    }

    /// Rehearses any command of a connection that has selected `database`. This changes nothing.
    pub(crate) fn rehearse(&mut self, database: u8, command: &Command) -> Rehearsal {
        let (database, command) = parse_in(command).unwrap_or_else(|| (database, command.clone()));
        let commands = match lookup(command.name()).map(|spec| spec.id) {
            Some(Id::RingkvExec) => parse_exec(&command).map_or_else(Vec::new, |transaction| {
                let watch = |key: &[u8]| Command::new(&[b"EXISTS", key]);
                let watched = transaction.watched.iter().map(|watched| watch(&watched.key));
                watched.chain(transaction.commands).collect()
            }),
            Some(Id::RingkvAttempt) => Vec::from_iter(attempt::parse(&command).map(|it| it.2)),
            _ => vec![command],
        };
        self.database = database;
        let (limits, blocked_ranges, mut may_need_more) = (self.limits, RangeSet::default(), false);
        let (mut space, guards, scripts) = self.begin_transaction(&blocked_ranges);
        space.set_on_cold(OnCold::Fail);
        space.stage(limits.max_atomic_bytes);
        space.discard_writes();
        for command in &commands {
            let spec = lookup(command.name()).filter(|spec| {
                matches!(spec.kind, Kind::Read | Kind::Write)
                    && spec.accepts_arg_count(command.len())
            });
            let (Some(spec), mut keys) = (spec, Vec::new()) else { continue };
            if space.check_limits().is_err()
                || collect_keys(command, spec, guards.hash, &mut keys).is_err()
            {
                break;
            }
            let n_cold_keys = space.n_cold_keys();
            if spec.is_script() {
                let _ = scripts.run(command, spec, &keys, &mut space, guards, limits);
            } else {
                let _ = run_one(command, spec, &keys, &mut space, limits);
            }
            // The command has stopped at its first cold record, but will need its other keys too.
            if keys.len() > 1 && space.n_cold_keys() > n_cold_keys {
                keys.iter().for_each(|key| drop(space.load(key)));
            }
            may_need_more |= !reads_only_its_keys(spec.id);
        }
        let mut cold_keys = space.into_cold_keys();
        self.finish_publishing(None);
        cold_keys.sort_unstable();
        cold_keys.dedup();
        Rehearsal { cold_keys, may_need_more }
    }
}

const fn reads_only_its_keys(id: Id) -> bool {
    matches!(id, Id::Get | Id::MGet | Id::Exists)
}
