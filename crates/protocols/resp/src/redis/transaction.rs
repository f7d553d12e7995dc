//! Pure. A connection's transaction state: watched keys, and commands queued since MULTI.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Reply, check_subcommand, parse_database, parse_integer};
use crate::Command;
use crate::commands::{CommandSpec, Id, Kind, Rights, lookup};
use crate::refusal::Refusal;

/// The default limit on the memory of the queued commands, in bytes.
pub(super) const MAX_QUEUED_BYTES: usize = 64 << 20;
/// Maximum number of keys that one client can watch.
const MAX_WATCHED_KEYS: usize = 4_096;
/// The error for a direct client of a shard that selects another database during a transaction.
pub(super) const SELECT_NEEDS_ROUTER: &str =
    "ERR SELECT during WATCH or MULTI needs a router; connect to one";

/// A watched key and its version at the time of WATCH.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedKey {
    /// The key.
    pub key: Bytes,
    /// The key's version. For a missing key, this is a negative stand-in chosen by the shard.
    pub version: i64,
    /// The key's database, or `None` if that is the one in which the transaction starts.
    pub database: Option<u8>,
}

impl WatchedKey {
    /// A key of the database in which its transaction starts.
    pub const fn new(key: Bytes, version: i64) -> Self {
        Self { key, version, database: None }
    }
}

/// The watched keys and queued commands that EXEC submits.
#[derive(Clone, Debug, Default)]
pub struct Transaction {
    /// The transaction runs only if all of these keys still have the recorded version.
    pub watched: Vec<WatchedKey>,
    /// The queued commands, in order.
    pub commands: Vec<Command>,
    /// The database of the last valid SELECT among the commands.
    selected: Option<u8>,
    /// The database in which the transaction starts, if that is not the connection's.
    start_database: Option<u8>,
    pub(super) state: State,
    n_bytes: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    /// Not inside MULTI.
    #[default]
    None,
    /// Inside MULTI, queueing commands.
    Queueing,
    /// Inside MULTI, but a command was rejected, so EXEC will fail.
    Aborted,
}

impl Transaction {
    /// Creates a transaction from watched keys and commands.
    pub fn new(watched: Vec<WatchedKey>, commands: Vec<Command>) -> Self {
        Self { watched, commands, ..Self::default() }
    }

    /// The size of the keys and commands that the session has added, in bytes.
    pub const fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    /// Like [`Self::n_bytes`], with the memory that each command takes besides its frame.
    pub const fn memory_bytes(&self) -> usize {
        self.n_bytes + self.commands.len() * size_of::<Command>()
    }

    /// The database that the connection has after a successful EXEC, if the commands select one.
    pub const fn selected(&self) -> Option<u8> {
        self.selected
    }

    /// The database in which the transaction starts, if [`Self::simplify`] has chosen one.
    pub const fn start_database(&self) -> Option<u8> {
        self.start_database
    }

    /// Whether a simplified transaction needs more than the database in which it starts. Only the
    /// router of its client can run it, because requests to other processes name one database.
    pub fn spans_databases(&self) -> bool {
        self.watched.iter().any(|watched| watched.database.is_some())
            || self.commands.iter().any(|command| command.name_is("SELECT"))
    }

    /// Removes the need for SELECT and for the databases of watched keys where that is possible.
    /// A transaction whose keys are all in one database starts there. `current` is the database of
    /// the connection.
    pub fn simplify(&mut self, current: u8) {
        let only_database = self.only_database(current);
        let start = only_database.unwrap_or(current);
        self.start_database = Some(start).filter(|start| *start != current);
        for watched in &mut self.watched {
            watched.database.take_if(|database| *database == start);
        }
        let mut database = current;
        for command in &mut self.commands {
            let Some(selected) = selected_by(command, current) else { continue };
            if only_database.is_some() || selected == database {
                // This has the same reply and no effect.
                *command = Command::new(&["UNWATCH"]);
            }
            database = selected;
        }
    }

    /// Returns `None` if the watched keys and the commands use several databases.
    fn only_database(&self, current: u8) -> Option<u8> {
        let has_keys =
            |spec: &CommandSpec| matches!(spec.kind, Kind::Read | Kind::Write | Kind::Range);
        // Without a SELECT, the first such command stands for all.
        let n_needed = if self.selected.is_some() { usize::MAX } else { 1 };
        let queued = self.with_databases(current);
        let queued = queued.filter(|(command, _)| lookup(command.name()).is_some_and(has_keys));
        let watched = self.watched.iter().map(|watched| watched.database.unwrap_or(current));
        let mut used = watched.chain(queued.map(|(_, database)| database).take(n_needed));
        let first = used.next().unwrap_or(current);
        used.all(|database| database == first).then_some(first)
    }

    /// The commands, each with the database that is selected after it, if the first starts in
    /// `current`.
    pub fn with_databases(&self, current: u8) -> impl Iterator<Item = (&Command, u8)> {
        self.commands.iter().scan(current, move |database, command| {
            *database = selected_by(command, current).unwrap_or(*database);
            Some((command, *database))
        })
    }

    pub(super) fn begin(&mut self) -> Result<(), &'static str> {
        if self.state != State::None {
            return Err("ERR MULTI calls can not be nested");
        }
        self.state = State::Queueing;
        Ok(())
    }

    pub(super) fn discard(&mut self) -> Result<(), &'static str> {
        if self.state == State::None {
            return Err("ERR DISCARD without MULTI");
        }
        *self = Self::default();
        Ok(())
    }

    pub(super) fn unwatch(&mut self) {
        self.n_bytes -= self.watched.drain(..).map(|watched| watched.key.len()).sum::<usize>();
    }

    /// Whether EXEC will fail, because a command was rejected.
    pub const fn is_aborted(&self) -> bool {
        matches!(self.state, State::Aborted)
    }

    /// Aborts the open transaction, if any, because a command was rejected.
    pub(super) fn abort(&mut self) {
        if self.state != State::None {
            *self = Self { state: State::Aborted, selected: self.selected, ..Self::default() };
        }
    }

    /// Returns the error for an EXEC without a valid transaction, and discards an aborted one.
    pub(super) fn reject_exec(&mut self) -> &'static str {
        if self.state == State::None {
            return "ERR EXEC without MULTI";
        }
        *self = Self::default();
        "EXECABORT Transaction discarded because of previous errors."
    }

    /// Records the current versions of keys in `database`. A key that is already watched keeps its
    /// first version.
    pub(super) fn watch(
        &mut self,
        database: u8,
        versions: impl IntoIterator<Item = WatchedKey>,
    ) -> Result<(), &'static str> {
        let mut seen = BTreeSet::new();
        let database = Some(database);
        for WatchedKey { key, version, .. } in versions {
            let is_same = |watched: &WatchedKey| watched.key == key && watched.database == database;
            // The set avoids repeated linear searches if the command names a key many times.
            if !seen.insert(key.clone()) || self.watched.iter().any(is_same) {
                continue;
            }
            if self.watched.len() >= MAX_WATCHED_KEYS {
                return Err(crate::refusal!("ERR too many keys are watched; send UNWATCH first"));
            }
            self.n_bytes += key.len();
            self.watched.push(WatchedKey { key: Bytes::copy_from_slice(&key), version, database });
        }
        Ok(())
    }

    /// Queues a command between MULTI and EXEC, and returns the reply. Returns `None` if the caller
    /// should handle it normally: either it is never queued, like EXEC, or it is unknown or has the
    /// wrong arity, which aborts the transaction.
    pub(super) fn queue(
        &mut self,
        spec: Option<&CommandSpec>,
        command: &Command,
        rights: &Rights,
        database: u8,
        max_bytes: usize,
        is_router: bool,
    ) -> Option<Reply> {
        let spec = spec.filter(|spec| spec.accepts_arg_count(command.len()));
        if spec.is_some_and(|spec| spec.id == Id::Watch) {
            return Some(Reply::Error("ERR WATCH inside MULTI is not allowed".into()));
        }
        let rejection: Cow<'static, str> = match spec {
            Some(spec) if is_never_queued(spec.id) => return None,
            None => {
                self.abort();
                return None;
            }
            Some(spec)
                if let Err(denial) =
                    rights.check(spec, command, self.selected.unwrap_or(database)) =>
            {
                rights.error_for(spec, denial).into()
            }
            Some(spec)
                if spec.id == Id::Select
                    && !is_router
                    && selected_by(command, database) != Some(database) =>
            {
                SELECT_NEEDS_ROUTER.into()
            }
            Some(spec)
                if !(may_be_queued(spec) || is_router && is_answered_by_router(spec, command)) =>
            {
                format!("ERR '{}' is not allowed in a transaction", spec.name).into()
            }
            Some(spec) if let Err(error) = check_subcommand(spec.id, command) => error.into(),
            Some(spec) if let Err(error) = spec.check_keys(command) => error.into(),
            Some(_) if self.state == State::Aborted => {
                self.selected = selected_by(command, database).or(self.selected);
                return Some(Reply::Simple("QUEUED"));
            }
            Some(_) if self.memory_bytes() + command.raw().len() > max_bytes => Refusal(format!(
                "ERR a transaction is limited to {max_bytes} bytes here; split it, or use a \
                 router's RESP port, where --max-clients-bytes sets the limit"
            ))
            .into(),
            Some(_) => {
                self.selected = selected_by(command, database).or(self.selected);
                self.n_bytes += command.raw().len();
                self.commands.push(command.detached());
                return Some(Reply::Simple("QUEUED"));
            }
        };
        self.abort();
        Some(Reply::Error(rejection))
    }
}

/// The database that a command selects, if it is a valid SELECT. `current` is the database of the
/// connection, which may be an internal one.
#[inline]
fn selected_by(command: &Command, current: u8) -> Option<u8> {
    let word = command.name_is("SELECT").then(|| command.arg(1))??;
    if parse_integer(word) == Some(current.into()) {
        Some(current)
    } else {
        parse_database(word).ok()
    }
}

const fn is_never_queued(id: Id) -> bool {
    matches!(id, Id::Multi | Id::Exec | Id::Discard | Id::Quit | Id::Reset)
}

/// Whether a command is allowed in a transaction: it accesses keys or channels, selects a
/// database, or needs no state.
pub fn may_be_queued(spec: &CommandSpec) -> bool {
    let is_keyed = matches!(spec.kind, Kind::Read | Kind::Write) && spec.id != Id::Watch;
    is_keyed
        || spec.lists_keys()
        || spec.publishes()
        || matches!(spec.id, Id::PubSub | Id::Ping | Id::Echo | Id::Info | Id::Time | Id::Unwatch)
        || spec.id == Id::Select
}

/// Whether a router answers this command itself when it is in a transaction. It does so before the
/// transaction runs, so the command must be harmless even if the transaction fails.
#[inline]
pub fn is_answered_by_router(spec: &CommandSpec, command: &Command) -> bool {
    let subcommands: &[&str] = match spec.id {
        Id::Command
        | Id::Info
        | Id::Module
        | Id::Role
        | Id::Wait
        | Id::WaitAof
        | Id::ReadOnly
        | Id::ReadWrite => return true,
        Id::Acl => &["cat", "genpass", "help", "whoami"],
        Id::Client => &["getname", "getredir", "help", "id", "info", "trackinginfo"],
        Id::Config => &["get", "help"],
        Id::Script => &["exists", "help", "load", "show"],
        _ => return false,
    };
    subcommands.iter().any(|subcommand| command.arg_is(1, subcommand))
}
