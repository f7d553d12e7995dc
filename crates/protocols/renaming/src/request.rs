//! Pure. The requests and replies of the rename protocol, and their RESP encoding.

use bytes::Bytes;
use resp::redis::Reply;
use resp::{Command, Value};
use serde::{Deserialize, Serialize};

/// A part is sent in arguments of this size, which a shard accepts whatever its limit on values.
const PIECE_BYTES: usize = 32 << 10;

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

/// A part of a collection that is too large for one request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Part {
    /// The position of the part in its collection. The first part has 0.
    pub offset: u64,
    /// The content, which is opaque to routers.
    pub record: Bytes,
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
    /// At the source: return the part of the locked collection that starts at this offset.
    Read(u64),
    /// At the target: add this part to a hidden copy, unless the attempt was aborted.
    Stage(Part),
    /// At the target: like `Commit`, for the hidden copy together with this last part.
    Install(Part),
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
        matches!(self, Self::Try | Self::Lock | Self::Read(_) | Self::Delete | Self::Unlock)
    }

    /// Whether the step adds data, and so needs disk space. The others only clean up.
    pub const fn adds_data(&self) -> bool {
        !matches!(self, Self::Resolve | Self::Delete | Self::Unlock | Self::Forget)
    }

    const fn name(&self) -> &'static str {
        match self {
            Self::Try => "TRY",
            Self::Open => "OPEN",
            Self::Lock => "LOCK",
            Self::Commit(_) => "COMMIT",
            Self::Read(_) => "READ",
            Self::Stage(_) => "STAGE",
            Self::Install(_) => "INSTALL",
            Self::Resolve => "RESOLVE",
            Self::Delete => "DELETE",
            Self::Unlock => "UNLOCK",
            Self::Forget => "FORGET",
        }
    }
}

/// `RINGKV.RENAME <key> <other key> <id> <step> [<offset>] [<record>...]`, sent to the shard of
/// the first key.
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
        let offset;
        let mut words =
            vec![b"RINGKV.RENAME", key, other, id.as_bytes(), self.step.name().as_bytes()];
        match &self.step {
            Step::Commit(record) => words.push(record),
            Step::Read(start) => {
                offset = start.to_string();
                words.push(offset.as_bytes());
            }
            Step::Stage(part) | Step::Install(part) => {
                offset = part.offset.to_string();
                words.push(offset.as_bytes());
                words.extend(part.record.chunks(PIECE_BYTES));
            }
            _ => {}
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
        let part = || {
            let record = Vec::from_iter(command.args().skip(6)).concat().into();
            Some(Part { offset: number(command.arg(5)?)?, record })
        };
        let step = match command.len() {
            5 => plain.into_iter().find(|step| command.arg_is(4, step.name()))?,
            6 if command.arg_is(4, "COMMIT") => Step::Commit(command.arg_bytes(5)?),
            6 if command.arg_is(4, "READ") => Step::Read(number(command.arg(5)?)?),
            6.. if command.arg_is(4, "STAGE") => Step::Stage(part()?),
            6.. if command.arg_is(4, "INSTALL") => Step::Install(part()?),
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
    /// The step was not applied, because the key cannot be renamed in one step, or the attempt was
    /// aborted or holds no lock.
    No,
    /// The source does not exist.
    Missing,
    /// The source is now locked and holds this record, which is opaque to routers.
    Locked(Bytes),
    /// The source is now locked, and must be read in parts.
    LockedLarge,
    /// A part of the source.
    Part {
        /// See [`Part::record`].
        record: Bytes,
        /// The offset of the next part, unless this is the last one.
        next: Option<u64>,
    },
}

impl StepReply {
    /// Converts this to a RESP reply.
    pub fn into_reply(self) -> Reply {
        match self {
            Self::Yes => Reply::Integer(1),
            Self::No => Reply::Integer(0),
            Self::Missing => Reply::Null,
            Self::Locked(record) => Reply::Bulk(record),
            Self::LockedLarge => Reply::Integer(2),
            Self::Part { record, next } => {
                let next = Reply::Integer(next.unwrap_or(0).cast_signed());
                Reply::Array(vec![Reply::Bulk(record), next])
            }
        }
    }

    /// Parses a RESP reply. Returns `None` if it is not part of this protocol.
    pub fn parse(reply: &Value) -> Option<Self> {
        if let Some([record, next]) = reply.as_slice() {
            let next = Some(next.as_integer()?.cast_unsigned()).filter(|next| *next > 0);
            return Some(Self::Part { record: record.as_bytes()?.clone(), next });
        }
        match reply.as_integer() {
            Some(2) => Some(Self::LockedLarge),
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
