//! Pure. Parses the commands of a part, and derives its locks from them.

use std::cmp::Reverse;
use std::ops::Range;

use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, lookup};
use ring::Point;
use router_protocol::RequestContext;
use runner::{Call, role_of};
use store::RecordKey;
use transactions::units::Part;
use transactions::{Access, DatabaseLock, LockMode, Precedence, PubSubCommand, Write};

use crate::executor::RangeTable;

/// A command of a part.
struct Planned {
    context: RequestContext,
    command: Command,
    spec: &'static CommandSpec,
    /// Where its keys are among those of the part.
    keys: Range<usize>,
}

/// The commands of a part, and what they declare.
pub(super) struct Plan {
    commands: Vec<Planned>,
    keys: Vec<RecordKey>,
    /// One for each distinct key, in ascending order. Those of scripts are shared at first. There
    /// are none under a lock on the database.
    pub(super) locks: Vec<(Point, LockMode)>,
    pub(super) access: Access,
}

impl Plan {
    /// Returns `None` unless all commands are valid, and use only the keys that they declare.
    pub(super) fn of(part: &Part, range_table: &RangeTable) -> Option<Self> {
        let n_commands = part.commands.iter().map(|run| run.frames.len()).sum();
        let mut commands = Vec::with_capacity(n_commands);
        let mut keys = Vec::with_capacity(n_commands);
        let mut locks = Vec::with_capacity(n_commands);
        let mut writes = false;
        for run in &part.commands {
            let hash = range_table.key_hash(run.context.database);
            for frame in &run.frames {
                let command = Command::from_frame(frame)?;
                let spec = lookup(command.name());
                let spec = spec.filter(|it| runner::suits_part(it) || it.id == Id::Publish)?;
                let first = keys.len();
                spec.accepts_arg_count(command.len()).then_some(())?;
                runner::collect_keys(&command, spec, hash, &mut keys).ok()?;
                writes |= spec.kind == Kind::Write;
                let is_exclusive = spec.kind == Kind::Write && !spec.is_script();
                let mode = if is_exclusive { LockMode::Exclusive } else { LockMode::Shared };
                if part.ticket.is_none() {
                    locks.extend(keys[first..].iter().map(|key| (key.point(), mode)));
                }
                // The slot that orders all messages must not move before they are published.
                locks.extend((spec.id == Id::Publish).then_some((Point::MIN, mode)));
                let keys = first..keys.len();
                commands.push(Planned { context: run.context, command, spec, keys });
            }
        }
        locks.sort_unstable_by_key(|&(point, mode)| (point, Reverse(mode)));
        locks.dedup_by_key(|(point, _)| *point);
        let databases = keys.iter().filter_map(RecordKey::database).collect();
        Some(Self { commands, keys, locks, access: Access { databases, writes } })
    }

    pub(super) fn calls(&self) -> impl Iterator<Item = (&RequestContext, Call<'_>)> {
        self.commands.iter().map(|Planned { context, command, spec, keys }| {
            (context, Call { command, spec, keys: &self.keys[keys.clone()] })
        })
    }

    pub(super) fn n_written_keys(&self) -> usize {
        self.commands.iter().filter(|it| it.spec.kind == Kind::Write).map(|it| it.keys.len()).sum()
    }

    /// Whether `lock` allows all that the commands do.
    pub(super) fn is_within(&self, lock: DatabaseLock) -> bool {
        (self.access.databases - lock.databases).is_empty()
            && (lock.is_exclusive || !self.access.writes)
    }

    /// Whether a command might have to wait for a blocked client that an earlier one wakes.
    pub(super) fn passes_waiters(&self, is_awaited: impl Fn(&RecordKey) -> bool) -> bool {
        let mut written: Vec<&RecordKey> = Vec::new();
        self.calls().any(|(_, Call { spec, keys, .. })| {
            let may_wait = spec.is_script() || !Precedence::Woken.admits(role_of(spec));
            let passes = may_wait && keys.iter().any(|key| written.contains(&key));
            for key in keys.iter().filter(|key| spec.kind == Kind::Write && is_awaited(key)) {
                if !written.contains(&key) {
                    written.push(key);
                }
            }
            passes
        })
    }

    /// Copies the commands that publish, which would otherwise keep the whole part in memory.
    pub(super) fn messages(&self) -> Vec<PubSubCommand> {
        let publishing = self.commands.iter().filter(|it| it.spec.id == Id::Publish);
        let copy =
            |it: &Planned| PubSubCommand { context: it.context, command: it.command.detached() };
        publishing.map(copy).collect()
    }

    /// The locks that a vote needs besides those on the keys of its `writes`, which are in
    /// ascending order. A key that a script may have changed only in its pages is locked
    /// exclusively.
    pub(super) fn other_locks(&self, writes: &[(RecordKey, Write)]) -> Vec<(Point, LockMode)> {
        let is_written = |at| writes.binary_search_by_key(&at, |(key, _)| key.point()).is_ok();
        let has_pages = writes.iter().any(|(key, _)| key.as_page().is_some());
        let has_script = || self.commands.iter().any(|it| matches!(it.spec.id, Id::Eval));
        let min_mode =
            if has_pages && has_script() { LockMode::Exclusive } else { LockMode::Shared };
        let others = self.locks.iter().filter(|(point, _)| !is_written(*point));
        others.map(|&(point, mode)| (point, mode.max(min_mode))).collect()
    }
}
