//! Pure. The requests and replies of the rename protocol, and their RESP encoding.

use bytes::Bytes;
use resp::redis::Reply;
use resp::{Command, Value};
use serde::{Deserialize, Serialize};

/// One attempt to rename a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rename {
    /// A random id, unique to this attempt.
    pub id: u64,
    /// The database of both keys.
    pub database: u8,
    /// The old name.
    pub source: Vec<u8>,
    /// The new name.
    pub target: Vec<u8>,
}

/// A step of the protocol, in the order of a successful rename.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Step {
    /// At the source: rename in one step if this shard owns the target too.
    Try,
    /// At the target: record that this attempt may commit.
    Open,
    /// At the source: block all commands on the key, and return its record.
    Lock,
    /// At the target: write this record, unless the attempt was aborted. This is the commit point.
    Commit(Bytes),
    /// At the target: abort the attempt unless it has committed, and report whether it has.
    Resolve,
    /// At the source: delete the key and unlock it.
    Delete,
    /// At the source: unlock the key and keep it.
    Unlock,
    /// At the target: drop the commit record, which is no longer needed.
    Forget,
}

impl Step {
    /// Whether the step is sent to the source key's shard rather than the target key's.
    pub const fn is_for_source(&self) -> bool {
        matches!(self, Self::Try | Self::Lock | Self::Delete | Self::Unlock)
    }

    /// Whether the step adds data, and so needs disk space. The others only clean up.
    pub const fn adds_data(&self) -> bool {
        matches!(self, Self::Try | Self::Open | Self::Lock | Self::Commit(_))
    }

    const fn name(&self) -> &'static str {
        match self {
            Self::Try => "TRY",
            Self::Open => "OPEN",
            Self::Lock => "LOCK",
            Self::Commit(_) => "COMMIT",
            Self::Resolve => "RESOLVE",
            Self::Delete => "DELETE",
            Self::Unlock => "UNLOCK",
            Self::Forget => "FORGET",
        }
    }
}

/// `RINGKV.RENAME <key> <other key> <id> <step> [<record>]`, sent to the shard of the first key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Request {
    /// The attempt that the step belongs to.
    pub rename: Rename,
    /// The step to perform.
    pub step: Step,
}

impl Request {
    /// The key that the step acts on, and the other key of the rename.
    pub fn keys(&self) -> [&[u8]; 2] {
        let Rename { source, target, .. } = &self.rename;
        if self.step.is_for_source() { [source, target] } else { [target, source] }
    }

    /// Encodes the request as a command, which does not include the database.
    pub fn command(&self) -> Command {
        let ([key, other], id) = (self.keys(), self.rename.id.to_string());
        let mut words =
            vec![b"RINGKV.RENAME", key, other, id.as_bytes(), self.step.name().as_bytes()];
        if let Step::Commit(record) = &self.step {
            words.push(record);
        }
        Command::new(&words)
    }

    /// Parses a command received for `database`. Returns `None` if it is malformed.
    pub fn parse(command: &Command, database: u8) -> Option<Self> {
        let plain = [
            Step::Try,
            Step::Open,
            Step::Lock,
            Step::Resolve,
            Step::Delete,
            Step::Unlock,
            Step::Forget,
        ];
        let step = match command.len() {
            5 => plain.into_iter().find(|step| command.arg_is(4, step.name()))?,
            6 if command.arg_is(4, "COMMIT") => Step::Commit(command.arg_bytes(5)?),
            _ => return None,
        };
        let (key, other) = (command.arg(1)?.to_vec(), command.arg(2)?.to_vec());
        let (source, target) = if step.is_for_source() { (key, other) } else { (other, key) };
        let rename = Rename { id: number(command.arg(3)?)?, database, source, target };
        Some(Self { rename, step })
    }
}

/// A shard's reply to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StepReply {
    /// The step was applied. For [`Step::Resolve`], the attempt has committed.
    Yes,
    /// The step was not applied, because the target is on another shard, or the attempt was aborted
    /// or holds no lock.
    No,
    /// The source does not exist.
    Missing,
    /// The source is now locked and holds this record, which is opaque to routers.
    Locked(Bytes),
}

impl StepReply {
    /// Converts this to a RESP reply.
    pub fn into_reply(self) -> Reply {
        match self {
            Self::Yes => Reply::Integer(1),
            Self::No => Reply::Integer(0),
            Self::Missing => Reply::Null,
            Self::Locked(record) => Reply::Bulk(record),
        }
    }

    /// Parses a RESP reply. Returns `None` if it is not part of this protocol.
    pub fn parse(reply: &Value) -> Option<Self> {
        match reply.as_integer() {
            Some(1) => Some(Self::Yes),
            Some(0) => Some(Self::No),
            _ if reply.is_null() => Some(Self::Missing),
            _ => reply.as_bytes().cloned().map(Self::Locked),
        }
    }
}

pub(crate) fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}
