//! Pure. Transactions as clients put them together: the keys that one watches, and what it queues
//! between MULTI and EXEC.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;

use super::Reply;
use crate::Command;
use crate::commands::{CommandSpec, Id, Kind};

/// The most commands of a transaction: they run as one, and all others wait that long.
const MAX_QUEUED_COMMANDS: usize = 50_000;
/// The most bytes of them: they go to a server as one command.
const MAX_QUEUED_BYTES: usize = 32 << 20;
/// The most keys that a client watches.
const MAX_WATCHED_KEYS: usize = 4_096;

/// A key, and the version that it had when the client began to watch it. For a missing key the
/// server gives a negative token instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    /// The key.
    pub key: Bytes,
    /// Its version.
    pub version: i64,
}

/// What a client has said of a transaction; what EXEC carries out.
#[derive(Clone, Debug, Default)]
pub struct Transaction {
    /// Unless each of these has its version still, nothing is carried out.
    pub watched: Vec<Watched>,
    /// In order.
    pub commands: Vec<Command>,
    pub(super) state: State,
    n_bytes: usize,
}

/// How far a client is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    /// There was no MULTI, or its end.
    #[default]
    None,
    /// Commands are queued.
    Queueing,
    /// So they are, but one was refused: EXEC will do nothing.
    Broken,
}

impl Transaction {
    /// One with these keys and commands.
    pub fn new(watched: Vec<Watched>, commands: Vec<Command>) -> Self {
        Self { watched, commands, ..Self::default() }
    }

    /// Memory of what is watched and queued.
    pub const fn n_bytes(&self) -> usize {
        self.n_bytes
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

    /// A command was refused: of what is queued, nothing will be carried out.
    pub(super) fn refuse(&mut self) {
        if self.state != State::None {
            *self = Self { state: State::Broken, ..Self::default() };
        }
    }

    /// The answer to an EXEC that carries out nothing.
    pub(super) fn refuse_exec(&mut self) -> &'static str {
        if self.state == State::None {
            return "ERR EXEC without MULTI";
        }
        *self = Self::default();
        "EXECABORT Transaction discarded because of previous errors."
    }

    /// The versions that keys have now. That of an earlier WATCH of the same key counts on.
    pub(super) fn watch(
        &mut self,
        versions: impl IntoIterator<Item = Watched>,
    ) -> Result<(), &'static str> {
        let mut seen = BTreeSet::new();
        for Watched { key, version } in versions {
            // The set keeps a command that repeats a key from searching the list again and again.
            if !seen.insert(key.clone()) || self.watched.iter().any(|watched| watched.key == key) {
                continue;
            }
            if self.watched.len() >= MAX_WATCHED_KEYS {
                return Err("ERR too many keys are watched; UNWATCH forgets them");
            }
            self.n_bytes += key.len();
            self.watched.push(Watched { key: Bytes::copy_from_slice(&key), version });
        }
        Ok(())
    }

    /// Takes a command between MULTI and EXEC. `None` where it is answered as ever: it ends the
    /// transaction, or is refused, and that breaks it.
    pub(super) fn queue(&mut self, spec: Option<&CommandSpec>, command: &Command) -> Option<Reply> {
        let spec = spec.filter(|spec| spec.takes(command.len()));
        if spec.is_some_and(|spec| spec.id == Id::Watch) {
            return Some(Reply::Error("ERR WATCH inside MULTI is not allowed".into()));
        }
        let refusal: Cow<'static, str> = match spec {
            Some(spec) if is_answered_at_once(spec.id) => return None,
            None => {
                self.refuse();
                return None;
            }
            Some(spec) if !may_be_queued(spec) => {
                format!("ERR '{}' is not allowed in a transaction", spec.name).into()
            }
            Some(spec) if let Err(error) = spec.check_keys(command) => error.into(),
            Some(_) if self.state == State::Broken => return Some(Reply::Simple("QUEUED")),
            Some(_) if self.commands.len() >= MAX_QUEUED_COMMANDS => {
                format!("ERR a transaction has at most {MAX_QUEUED_COMMANDS} commands").into()
            }
            Some(_) if self.n_bytes + command.raw().len() > MAX_QUEUED_BYTES => {
                format!("ERR a transaction has at most {MAX_QUEUED_BYTES} bytes").into()
            }
            Some(_) => {
                self.n_bytes += command.raw().len();
                self.commands.push(command.detached());
                return Some(Reply::Simple("QUEUED"));
            }
        };
        self.refuse();
        Some(Reply::Error(refusal))
    }
}

const fn is_answered_at_once(id: Id) -> bool {
    matches!(id, Id::Multi | Id::Exec | Id::Discard | Id::Quit | Id::Reset)
}

/// Whether a transaction may have this command: one on keys, or one whose answer is in itself.
pub fn may_be_queued(spec: &CommandSpec) -> bool {
    let is_keyed = matches!(spec.kind, Kind::Read | Kind::Write) && spec.id != Id::Watch;
    is_keyed || matches!(spec.id, Id::Ping | Id::Echo | Id::Unwatch)
}
