//! Pure. The progress of a request that may use several slots. It runs on one shard if that shard
//! owns all its keys, and otherwise as a transaction across shards.

use bytes::Bytes;
use resp::Command;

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
    /// A single shard will not do.
    NeedsTransaction,
    InTransaction,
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
}

impl Spanning {
    pub(crate) fn new(request: ClientRequest, script: Option<Fingerprint>) -> Self {
        // Only a transaction reports that a collection is too large to change slots in one step.
        let is_rename = matches!(&request, ClientRequest::Command(it) if it.name_is("RENAME"));
        let stage = if is_rename { Stage::NeedsTransaction } else { Stage::New };
        Self { writes: request.has_effects(), request, script, stage, too_large: None }
    }

    pub(crate) const fn is_sent(&self) -> bool {
        matches!(self.stage, Stage::AtShard | Stage::InTransaction)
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
