//! Pure. What routers ask of shards during a rename, and its form in RESP.

use bytes::Bytes;
use resp::redis::Reply;
use resp::{Command, Value};
use serde::{Deserialize, Serialize};

/// One attempt to rename a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rename {
    /// Random, and never used for another attempt.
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
    /// At the source: hold back all commands on the key, and return its record.
    Lock,
    /// At the target: write this record, unless the attempt was aborted. This is the commit point.
    Commit(Bytes),
    /// At the target: abort the attempt unless it has committed, and say whether it has.
    Resolve,
    /// At the source: delete the key and unlock it.
    Delete,
    /// At the source: unlock the key and keep it.
    Unlock,
    /// At the target: drop the record of the commit, which nobody needs any more.
    Forget,
}

impl Step {
    /// Whether it goes to the shard of the source, rather than that of the target.
    pub const fn is_for_source(&self) -> bool {
        matches!(self, Self::Try | Self::Lock | Self::Delete | Self::Unlock)
    }

    /// Whether it adds data, so that a full disk refuses it. The other steps only clean up.
    pub const fn grows(&self) -> bool {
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
    /// The attempt.
    pub rename: Rename,
    /// What to do.
    pub step: Step,
}

impl Request {
    /// The key that the step acts on, and the other key of the rename.
    pub fn keys(&self) -> [&[u8]; 2] {
        let Rename { source, target, .. } = &self.rename;
        if self.step.is_for_source() { [source, target] } else { [target, source] }
    }

    /// The command. It does not name the database.
    pub fn command(&self) -> Command {
        let ([key, other], id) = (self.keys(), self.rename.id.to_string());
        let mut words =
            vec![b"RINGKV.RENAME", key, other, id.as_bytes(), self.step.name().as_bytes()];
        if let Step::Commit(record) = &self.step {
            words.push(record);
        }
        Command::new(&words)
    }

    /// Reads a command for this database; `None` if it is malformed.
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

/// A shard's answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Answer {
    /// The step was carried out; for [`Step::Resolve`], the attempt has committed.
    Yes,
    /// It was not: the target is on another shard, the attempt is aborted, or it has no lock.
    No,
    /// The source does not exist.
    Missing,
    /// The source is locked now, and has this record. Only shards look into it.
    Locked(Bytes),
}

impl Answer {
    /// The reply.
    pub fn into_reply(self) -> Reply {
        match self {
            Self::Yes => Reply::Integer(1),
            Self::No => Reply::Integer(0),
            Self::Missing => Reply::Null,
            Self::Locked(record) => Reply::Bulk(record),
        }
    }

    /// Reads a reply; `None` if it is not an answer.
    pub fn parse(reply: &Value) -> Option<Self> {
        match reply.as_integer() {
            Some(1) => Some(Self::Yes),
            Some(0) => Some(Self::No),
            _ if reply.is_null() => Some(Self::Missing),
            _ => reply.as_bytes().cloned().map(Self::Locked),
        }
    }
}

/// A decimal number.
pub(crate) fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}
