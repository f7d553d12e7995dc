//! Pure. A connection's transaction state: watched keys, and commands queued since MULTI.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Reply, parse_integer};
use crate::Command;
use crate::commands::{CommandSpec, Id, Kind, Rights};

/// The default limit on the memory of the queued commands, in bytes.
pub(super) const MAX_QUEUED_BYTES: usize = 64 << 20;
/// Maximum number of keys that one client can watch.
const MAX_WATCHED_KEYS: usize = 4_096;

/// A watched key and its version at the time of WATCH.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedKey {
    /// The key.
    pub key: Bytes,
    /// The key's version. For a missing key, this is a negative stand-in chosen by the shard.
    pub version: i64,
}

/// The watched keys and queued commands that EXEC submits.
#[derive(Clone, Debug, Default)]
pub struct Transaction {
    /// The transaction runs only if all of these keys still have the recorded version.
    pub watched: Vec<WatchedKey>,
    /// The queued commands, in order.
    pub commands: Vec<Command>,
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

    /// Aborts the open transaction, if any, because a command was rejected.
    pub(super) fn abort(&mut self) {
        if self.state != State::None {
            *self = Self { state: State::Aborted, ..Self::default() };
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

    /// Records the current versions of keys. A key that is already watched keeps its first version.
    pub(super) fn watch(
        &mut self,
        versions: impl IntoIterator<Item = WatchedKey>,
    ) -> Result<(), &'static str> {
        let mut seen = BTreeSet::new();
        for WatchedKey { key, version } in versions {
            // The set avoids repeated linear searches if the command names a key many times.
            if !seen.insert(key.clone()) || self.watched.iter().any(|watched| watched.key == key) {
                continue;
            }
            if self.watched.len() >= MAX_WATCHED_KEYS {
                return Err("ERR too many keys are watched; send UNWATCH first");
            }
            self.n_bytes += key.len();
            self.watched.push(WatchedKey { key: Bytes::copy_from_slice(&key), version });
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
        rights: Rights,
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
            Some(spec) if let Err(error) = rights.check(spec, command, database) => error.into(),
            Some(spec)
                if spec.id == Id::Select
                    && command.arg(1).and_then(parse_integer) != Some(database.into()) =>
            {
                "ERR a transaction cannot switch databases; send SELECT before MULTI".into()
            }
            Some(spec)
                if !(may_be_queued(spec)
                    || spec.id == Id::Select
                    || is_router && is_answered_by_router(spec, command)) =>
            {
                format!("ERR '{}' is not allowed in a transaction", spec.name).into()
            }
            Some(spec) if let Err(error) = spec.check_keys(command) => error.into(),
            Some(_) if self.state == State::Aborted => return Some(Reply::Simple("QUEUED")),
            Some(_) if self.memory_bytes() + command.raw().len() > max_bytes => format!(
                "ERR a transaction is limited to {max_bytes} bytes here; split it, or use a \
                 router's RESP port, where --max-clients-bytes sets the limit"
            )
            .into(),
            Some(_) => {
                self.n_bytes += command.raw().len();
                self.commands.push(command.detached());
                return Some(Reply::Simple("QUEUED"));
            }
        };
        self.abort();
        Some(Reply::Error(rejection))
    }
}

const fn is_never_queued(id: Id) -> bool {
    matches!(id, Id::Multi | Id::Exec | Id::Discard | Id::Quit | Id::Reset)
}

/// Whether a command is allowed in a transaction: it accesses keys or channels, or needs no state.
pub fn may_be_queued(spec: &CommandSpec) -> bool {
    let is_keyed = matches!(spec.kind, Kind::Read | Kind::Write) && spec.id != Id::Watch;
    is_keyed
        || spec.lists_keys()
        || spec.publishes()
        || matches!(spec.id, Id::PubSub | Id::Ping | Id::Echo | Id::Info | Id::Time | Id::Unwatch)
}

/// Whether a router answers this command itself when it is in a transaction. It does so before the
/// transaction runs, so the command must be harmless even if the transaction fails.
#[inline]
pub fn is_answered_by_router(spec: &CommandSpec, command: &Command) -> bool {
    let subcommands: &[&str] = match spec.id {
        Id::Acl
        | Id::Command
        | Id::Info
        | Id::Module
        | Id::Role
        | Id::Select
        | Id::Wait
        | Id::WaitAof
        | Id::ReadOnly
        | Id::ReadWrite => return true,
        Id::Client => &["getname", "getredir", "help", "id", "info", "trackinginfo"],
        Id::Config => &["get", "help"],
        Id::Script => &["exists", "help", "load", "show"],
        _ => return false,
    };
    subcommands.iter().any(|subcommand| command.arg_is(1, subcommand))
}
