//! Pure. The progress of a request that may use several slots. It runs on one shard if that shard
//! owns all its keys, and otherwise as a read with marks or as a transaction across shards.

use bytes::Bytes;
use resp::redis::Session;
use resp::{Command, Rope, Value};

use crate::commands::marked_read::{KnownMarks, MarkedRead};
use crate::commands::request::ClientRequest;
use crate::commands::script_history::Fingerprint;

/// The memory for an argument, which may be a key, in the parsed request.
const ARGUMENT_BYTES: usize = 64;

/// Where a request is, or goes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It may still be offered to a single shard.
    New,
    AtShard,
    /// Parts of a [`MarkedRead`] are in flight, or its reply waits for earlier reads.
    Marked,
    /// A single shard will not do.
    NeedsTransaction,
    InTransaction,
}

/// A request that locks whole databases instead of keys (ADR 82).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DatabaseRequest {
    /// FLUSHDB or FLUSHALL.
    Flush { all_databases: bool },
    /// KEYS, with its pattern.
    Keys(Bytes),
    /// DBSIZE.
    Count,
    /// One that is too large for a transaction.
    Large,
}

/// A request that may use several slots, and has no reply yet.
#[derive(Debug)]
pub(crate) struct Spanning {
    pub(crate) request: ClientRequest,
    pub(crate) script: Option<Fingerprint>,
    pub(crate) writes: bool,
    pub(crate) stage: Stage,
    /// Set once the request has exceeded the limits of a transaction. Holds the encoded error, in
    /// case nothing else can run it.
    pub(crate) too_large: Option<Bytes>,
    /// The round of a read with marks that is in flight.
    pub(crate) read: Option<Box<MarkedRead>>,
    pub(crate) on_databases: Option<DatabaseRequest>,
}

impl Spanning {
    pub(crate) fn new(request: ClientRequest, script: Option<Fingerprint>) -> Self {
        // Only a transaction reports that a collection is too large to change slots in one step.
        let is_rename = matches!(&request, ClientRequest::Command(it) if it.name_is("RENAME"));
        let stage = if is_rename { Stage::NeedsTransaction } else { Stage::New };
        let writes = request.has_effects();
        Self { writes, request, script, stage, too_large: None, read: None, on_databases: None }
    }

    pub(crate) fn on_databases(command: Command, kind: DatabaseRequest) -> Self {
        Self {
            writes: matches!(kind, DatabaseRequest::Flush { .. }),
            stage: Stage::NeedsTransaction,
            on_databases: Some(kind),
            ..Self::new(ClientRequest::Command(command), None)
        }
    }

    pub(crate) const fn is_sent(&self) -> bool {
        matches!(self.stage, Stage::AtShard | Stage::Marked | Stage::InTransaction)
    }

    /// How many of its requests are in flight.
    pub(crate) fn in_flight(&self) -> usize {
        match &self.read {
            Some(read) => read.gather().in_flight(),
            None => usize::from(matches!(self.stage, Stage::AtShard | Stage::InTransaction)),
        }
    }

    /// Records the reply to a part of a read with marks, or `None` if it will have none. Returns
    /// the client's reply if the read has succeeded.
    pub(crate) fn on_marked_reply(
        &mut self,
        part: u32,
        reply: Option<(&Rope, &mut KnownMarks)>,
        session: &mut Session,
    ) -> Option<Value> {
        let read = self.read.as_mut()?;
        read.on_reply(part, reply);
        if read.has_succeeded() {
            return self.read.take().map(|read| read.finish(session));
        }
        if read.gather().in_flight() == 0 {
            self.stage = if read.may_repeat() { Stage::New } else { Stage::NeedsTransaction };
            self.read = None;
        }
        None
    }

    /// The client's command, or EXEC for a transaction.
    pub(crate) fn command(&self) -> Command {
        match &self.request {
            ClientRequest::Command(command) => command.clone(),
            ClientRequest::Transaction(_) => Command::new(&["EXEC"]),
        }
    }

    /// The memory of the request and of one copy, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let commands = self.request.commands().iter();
        commands.map(|command| 2 * command.raw().len() + command.len() * ARGUMENT_BYTES).sum()
    }
}
