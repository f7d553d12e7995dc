//! Pure. The messages of *units*: transactions that the shards execute themselves, and that are
//! committed once every shard has logged its vote (ADR 81).
//!
//! A router sends each shard its [`Part`], and keeps a [`Tally`] of the answers.

mod tally;
pub(crate) mod votes;

use std::time::Duration;

use bytes::Bytes;
use commands::Growth;
use ring::{ClusterVersion, DatabaseSet};
use router_protocol::RequestContext;
use store::RecordKey;

use crate::codec::{self, Codec, Sink, enum_codec, frame, struct_codec};
use crate::forwarding::Receipt;
use crate::message::{List, Outcome, Priority, Request, Ticket, TransactionId, Write};
use crate::nominations::Candidate;

pub use crate::unit_answers::{Answer, Decline, Executed, Standing};
pub use tally::{Tally, Verdict, recovered_outcome};
pub use votes::{Flush, MARKER_LIFETIME, Report, Vote};

/// The most shards in a unit that has another way to commit. Each vote lists all of them.
pub const MAX_MEMBERS: usize = 32;
/// The time from the sending of a unit to its deadline. It is within the margin of a forwarded
/// request's lease.
pub const VOTING_PERIOD: Duration = Duration::from_millis(500);
/// The lowest tag of a [`Step`]. Those below it belong to a [`Request`](crate::Request).
const FIRST_TAG: u8 = 16;

/// A shard that takes part in a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// The incarnation of its volume.
    pub incarnation: u128,
    /// The session on which its part is sent. It cannot vote on any other.
    pub session: u64,
}

/// The shards of a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roster {
    /// The epoch of a ring document that lists all of them.
    pub ring_epoch: u64,
    /// If there is only one, it commits at once instead of voting.
    pub members: Vec<Member>,
}

/// Consecutive commands of one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commands {
    /// Who has sent them.
    pub context: RequestContext,
    /// The RESP frame of each.
    pub frames: Vec<Bytes>,
}

/// One shard's share of a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// All shards of the unit.
    pub roster: Roster,
    /// The unit's age.
    pub priority: Priority,
    /// The Unix time in milliseconds, by the shard's clock, after which it must not vote.
    pub deadline_ms: u64,
    /// How long it may wait for locks. This ends any deadlock.
    pub patience: Duration,
    /// Whether its vote needs an fsync under `everysec`, because one request spans shards.
    pub is_atomic: bool,
    /// The worker that has sent it.
    pub candidate: Option<Candidate>,
    /// Whether it would rather be forwarded to the nominee of a key than wait for that key.
    pub yields: bool,
    /// The databases in which the JSON commands exist.
    pub documents: DatabaseSet,
    /// The most that its replies may take, in bytes.
    pub max_reply_bytes: usize,
    /// What to execute, in order.
    pub commands: Vec<Commands>,
    /// Those of the forwarded requests among the commands.
    pub receipts: Vec<Receipt>,
    /// If the unit holds a lock on the whole database, its ticket. The part then takes no other
    /// locks, runs at the time `deadline_ms`, and delays its recovery by `patience`.
    pub ticket: Option<Ticket>,
}

/// What an attempt that holds all its locks writes on one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ballot {
    /// All shards on which the attempt writes.
    pub roster: Roster,
    /// The ticket, which the vote consumes.
    pub ticket: Ticket,
    /// The writes to the locked keys.
    pub writes: Vec<(RecordKey, Write)>,
    /// What they add to the disk.
    pub growth: Growth,
    /// A flush, which needs an exclusive lock on its databases.
    pub flush: Option<Flush>,
    /// Those of the attempt's forwarded requests.
    pub receipts: Vec<Receipt>,
}

/// A step that needs cluster version 0.6.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Locks the keys of a part, executes it on a staging area, and votes.
    Run(Part),
    /// Applies or deletes the vote, if there is one. An applied vote leaves a *marker*.
    Finish {
        /// It must be certain.
        outcome: Outcome,
        /// Whether the answer must wait for an fsync under `everysec`.
        is_durable: bool,
        /// As in [`Self::Forget`], for other units.
        forgotten: Vec<TransactionId>,
    },
    /// Drops the markers of the sender's own units, which all their shards have finished.
    Forget(Vec<TransactionId>),
    /// Deletes the vote unless it is pinned, and keeps the part of this session from voting.
    Retract(u64),
    /// Pins the vote, or keeps the part of this session from voting.
    Query(u64),
    /// Drops a marker after recovery, unless the unit's own router may still ask about it.
    Collect,
    /// Votes for writes that a router has computed.
    Vote(Ballot),
    /// A [`Request::Commit`] that also stores receipts.
    Commit {
        /// Those of the attempt's forwarded requests.
        receipts: Vec<Receipt>,
        /// The commit.
        request: Request,
    },
    /// Keeps the forwarded requests of a session from committing, and returns their receipts.
    Settle {
        /// See [`Receipts::session`](crate::forwarding::Receipts::session).
        session: u64,
        /// The lowest number that is of interest.
        from: u64,
    },
    /// Trades the lock on a database for a snapshot, which lasts until the attempt is finished.
    Snapshot {
        /// The ticket, which this step consumes.
        ticket: Ticket,
        /// The Unix time in milliseconds at which to judge expiry.
        at_ms: u64,
    },
    /// Lists keys in the attempt's snapshot.
    List(List),
}

impl Step {
    /// Returns the frame of the command `RINGKV.TXN <payload>`.
    pub fn encode(&self, id: TransactionId) -> Bytes {
        frame(&id, self, ClusterVersion::NEWEST)
    }

    /// Decodes the argument of `RINGKV.TXN`. Returns `None` if it is malformed, or is a
    /// [`Request`](crate::Request). Frames share the payload's memory.
    pub fn decode(payload: &Bytes) -> Option<(TransactionId, Self)> {
        payload.get(size_of::<TransactionId>()).filter(|tag| **tag >= FIRST_TAG)?;
        codec::decode(payload)
    }
}

enum_codec!(Step {
    16 => Run(part),
    17 => Finish { outcome, is_durable, forgotten },
    18 => Forget(ids),
    19 => Retract(session),
    20 => Query(session),
    21 => Collect,
    22 => Vote(ballot),
    23 => Commit { receipts, request },
    24 => Settle { session, from },
    25 => Snapshot { ticket, at_ms },
    26 => List(list),
});
struct_codec!(Member { incarnation, session });
struct_codec!(Roster { ring_epoch, members });
struct_codec!(Commands { context, frames });
struct_codec!(Ballot { roster, ticket, writes, growth, flush, receipts });
struct_codec!(Part {
    roster,
    priority,
    deadline_ms,
    patience,
    is_atomic,
    candidate,
    yields,
    documents,
    max_reply_bytes,
    commands,
    receipts,
    ticket
});
