//! Pure. How a router worker has requests run by the nominee of a contended key (ADR 57).
//!
//! The *origin* sends a *run*, which is a series of one client's requests, and then queries it
//! until it has the replies. Messages can be lost, repeated and reordered. The nominee's
//! [`RunLedger`] starts each run at most once, and an origin runs a request itself only if the
//! nominee has said that it never will.
//!
//! Each answer carries a *stamp*, which is the time on the nominee's monotonic clock. A call
//! returns the latest stamp, and so grants a [`LEASE`] without comparing two clocks.

mod ledger;
mod receipts;

use std::time::Duration;

use bytes::Bytes;
use resp::Command;
use ring::Point;
use router_protocol::RequestContext;

use crate::nominations::Nomination;

pub use ledger::{MAX_REPLY_BYTES, RETENTION, Reaction, RunId, RunLedger};
pub use receipts::{Content, Progress, Receipt, Receipts, UnitShare, receipt_numbers};

/// A run may begin to commit until this long after the latest stamp in its calls. A nominee that
/// was frozen therefore drops the requests on which their origin has given up.
pub const LEASE: Duration = Duration::from_secs(3);
/// An origin that gets neither an answer nor the [`Receipts`] waits for at least this long. The
/// outcome is then unknown.
pub const MAX_SILENCE: Duration = Duration::from_secs(4);

/// What one worker sends to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// From the origin.
    Call(Call),
    /// From the nominee.
    Answer(Answer),
}

impl Message {
    /// The answer that a shard gives in place of a nominee that it cannot reach. A run is sent only
    /// once, so it will never start. Any other message concerns a run that may have.
    pub fn undeliverable(&self) -> Option<Self> {
        let Self::Call(Call { number, action: Action::Start(_), .. }) = *self else { return None };
        let status = Status::Done(Vec::new());
        Some(Self::Answer(Answer { number, stamp: None, status, nominations: Vec::new() }))
    }
}

/// An origin's message about one run, or one ping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The number of the run or ping. An origin counts them upwards.
    pub number: u64,
    /// The origin no longer waits for any number below this one.
    pub floor: u64,
    /// The stamp with which the run was sent, or a later one from an answer about that run.
    pub stamp: Duration,
    /// The answer should go through the shard that owns this point.
    pub via: Point,
    /// What the origin wants.
    pub action: Action,
}

/// What a [`Call`] asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Only a stamp.
    Ping,
    /// Starts the run.
    Start(Run),
    /// The run's status. If it has not arrived, it will never start.
    Query,
    /// Like `Query`, and drops the requests that have not begun to commit.
    Withdraw,
}

/// Consecutive requests of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Run {
    /// The requests, in order.
    pub requests: Vec<Forwarded>,
    /// The texts of their scripts, if the nominee has lacked any.
    pub scripts: Vec<Bytes>,
    /// Set from cluster version 0.6, if the nominee is in another router.
    pub receipts: Option<Receipts>,
}

/// A request whose permissions its origin has checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forwarded {
    /// Who has sent it, and with which settings.
    pub context: RequestContext,
    /// How its commands run.
    pub form: Form,
    /// Its commands, with digests in place of scripts.
    pub commands: Vec<Command>,
    /// The undeclared keys that it has turned out to need.
    pub undeclared: Vec<Point>,
    /// Whether no single shard is likely to be able to run it.
    pub spans_shards: bool,
}

/// The kind of a [`Forwarded`] request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Form {
    /// One command.
    Command,
    /// A MULTI, with its watched keys and their versions.
    Exec(Vec<(Bytes, i64)>),
    /// The first attempt at a blocking command.
    FirstAttempt,
    /// A later attempt.
    LaterAttempt,
}

/// A nominee's message about one run, or one ping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// See [`Call::number`].
    pub number: u64,
    /// `None` if the nominee is shutting down or out of memory, and wants no more runs.
    pub stamp: Option<Duration>,
    /// What has become of the run. A ping counts as an empty one.
    pub status: Status,
    /// What the nominee knows about the keys of the run.
    pub nominations: Vec<Nomination>,
}

/// The progress of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// Another answer will follow.
    Running,
    /// The results of its first requests. The others have had no effect, and never will.
    Done(Vec<Executed>),
    /// It will never start, because the nominee lacks a script.
    MissingScript,
}

/// The result of a [`Forwarded`] request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Executed {
    /// The encoded reply.
    pub reply: Bytes,
    /// The time for which the request has occupied its nominee.
    pub cost: Duration,
}
