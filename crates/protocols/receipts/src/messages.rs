//! Pure. The requests of a router, and the shard's answer to [`Settle`].

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use resp::Command;

use crate::format::entries;

/// A random number that identifies a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId(pub u64);

/// `RINGKV.SESSION <session> <number> <unanswered> [WAIT]`. The first one on a connection opens
/// the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The connection's session.
    pub session: SessionId,
    /// The number of this request, by which the shard checks that both ends count alike.
    pub number: u64,
    /// The router has the replies to all requests below this number.
    pub unanswered: u64,
    /// Whether to reply only once the session is committed, and so outlives a failover.
    pub awaits_commit: bool,
}

impl Acknowledgement {
    /// Builds the command.
    pub fn command(self) -> Command {
        let numbers = [self.session.0, self.number, self.unanswered];
        command("RINGKV.SESSION", &numbers, self.awaits_commit.then_some("WAIT"))
    }

    /// Parses the command. Returns `None` if it is malformed.
    pub fn parse(command: &Command) -> Option<Self> {
        Some(Self {
            session: SessionId(number(command, 1)?),
            number: number(command, 2)?,
            unanswered: number(command, 3)?,
            awaits_commit: command.arg_is(4, "WAIT"),
        })
    }
}

/// `RINGKV.SETTLE <session> <from>`, which closes a session. It can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settle {
    /// The session of the lost connection.
    pub session: SessionId,
    /// The lowest request number that is of interest.
    pub from: u64,
}

impl Settle {
    /// Builds the command.
    pub fn command(self) -> Command {
        command("RINGKV.SETTLE", &[self.session.0, self.from], None)
    }

    /// Parses the command. Returns `None` if it is malformed.
    pub fn parse(command: &Command) -> Option<Self> {
        Some(Self { session: SessionId(number(command, 1)?), from: number(command, 2)? })
    }
}

/// What has become of a request that may have been a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The shard has given this encoded reply, which may be a refusal.
    Answered(Bytes),
    /// It has taken effect, but its reply exceeds [`MAX_REPLY_BYTES`](crate::MAX_REPLY_BYTES). A
    /// shard of release 0.6.0 says this even of an irreplaceable reply.
    Applied,
    /// It has changed nothing, and never will.
    NoEffect,
    /// The shard has dropped its receipt, if it had one.
    Unknown,
}

/// The reply to [`Settle`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settlement {
    /// The requests below this number may have lost their receipts.
    complete_from: u64,
    replies: BTreeMap<u64, Bytes>,
}

impl Settlement {
    /// Stands in for a shard that does not answer.
    pub const UNKNOWN: Self = Self { complete_from: u64::MAX, replies: BTreeMap::new() };

    /// Parses the result of [`ReceiptLedger::settle`](crate::ReceiptLedger::settle). Returns `None`
    /// if it is malformed.
    pub fn decode(encoded: &Bytes) -> Option<Self> {
        let (complete_from, receipts) = encoded.split_first_chunk()?;
        let receipts = entries(receipts)?.into_iter();
        // A short reply must not keep the memory of all others in use.
        let detach = |reply: &[u8]| {
            let is_short = reply.len() < encoded.len() / 2;
            if is_short { Bytes::copy_from_slice(reply) } else { encoded.slice_ref(reply) }
        };
        let replies = receipts.map(|(number, reply)| (number, detach(reply)));
        Some(Self { complete_from: u64::from_be_bytes(*complete_from), replies: replies.collect() })
    }

    /// The highest of these numbers that has a receipt, or else the lowest, and its fate.
    pub fn last_of(&self, numbers: Range<u64>) -> (u64, Fate) {
        let last = self.replies.range(numbers.clone()).next_back();
        let number = last.map_or(numbers.start, |(number, _)| *number);
        (number, if numbers.start < self.complete_from { Fate::Unknown } else { self.fate(number) })
    }

    /// Looks up a request whose number is at least [`Settle::from`].
    pub fn fate(&self, number: u64) -> Fate {
        match self.replies.get(&number) {
            Some(reply) if reply.is_empty() => Fate::Applied,
            Some(reply) => Fate::Answered(reply.clone()),
            None if number < self.complete_from => Fate::Unknown,
            None => Fate::NoEffect,
        }
    }
}

fn command(name: &str, numbers: &[u64], option: Option<&str>) -> Command {
    let mut arguments = vec![name.to_owned()];
    arguments.extend(numbers.iter().map(u64::to_string));
    arguments.extend(option.map(str::to_owned));
    Command::new(&arguments)
}

fn number(command: &Command, index: usize) -> Option<u64> {
    std::str::from_utf8(command.arg(index)?).ok()?.parse().ok()
}
