//! Pure. The receipts by which an origin learns its replies without the nominee (ADR 62).
//!
//! Each batch that commits requests of a run stores a receipt with its writes, unless the origin
//! has *fenced* its session. The receipt with the highest number tells how far the run has come.

use std::ops::Range;

use bytes::Bytes;

use crate::codec::{self, Codec, Sink, struct_codec};

/// More than the requests in a run.
const NUMBERS_PER_RUN: u64 = 1 << 16;

/// Where the origin of a run would look for its receipts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipts {
    /// A random number, which the origin replaces when it fences it.
    pub session: u64,
    /// The origin no longer waits for any run below this number.
    pub floor: u64,
    /// A digest of the shards that the origin would ask. The run must commit on no others.
    pub shards: u128,
}

/// What a shard must store with some requests of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// See [`Receipts::session`].
    pub session: u64,
    /// One of the run's [`receipt_numbers`].
    pub number: u64,
    /// The session's receipts below this number may be dropped.
    pub floor: u64,
    /// An encoded [`Progress`] or, once it is [completed](Self::complete), a [`Content`].
    pub value: Bytes,
    /// In a part, the index of the run's first command.
    pub first_command: usize,
    /// In a part, the number of the run's commands.
    pub n_commands: usize,
}

/// How far a run has come once a batch has committed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The replies to its first requests.
    pub replies: Vec<Bytes>,
    /// Set if its next requests are in a unit, whose shards know their replies.
    pub unit: Option<UnitShare>,
}

/// One shard's share of the requests that a run has in a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitShare {
    /// The number of those requests.
    pub n_requests: usize,
    /// For each key of each of their commands, the index of the member that has it.
    pub places: Vec<usize>,
    /// The index of this shard.
    pub member: usize,
}

/// A receipt as a shard stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    /// What the nominee has sent.
    pub progress: Progress,
    /// The replies to the run's commands in this shard's part.
    pub results: Vec<Bytes>,
}

/// The numbers that the receipts of a run can have.
pub const fn receipt_numbers(run: u64) -> Range<u64> {
    run.saturating_mul(NUMBERS_PER_RUN)..run.saturating_add(1).saturating_mul(NUMBERS_PER_RUN)
}

impl Receipts {
    pub(super) fn receipt(self, run: u64, n_earlier: usize, progress: &Progress) -> Receipt {
        Receipt {
            session: self.session,
            number: receipt_numbers(run).start.saturating_add(n_earlier as u64),
            floor: receipt_numbers(self.floor).start,
            value: codec::encode(progress),
            first_command: 0,
            n_commands: 0,
        }
    }
}

impl Receipt {
    /// Adds the run's share of the `results` of a part, which are none for any other step.
    #[must_use]
    pub fn complete<'a>(self, results: impl Iterator<Item = &'a Bytes>) -> Self {
        let own = Vec::from_iter(results.skip(self.first_command).take(self.n_commands).cloned());
        Self { value: [self.value, codec::encode(&own)].concat().into(), ..self }
    }
}

impl Content {
    /// Decodes the value of a completed receipt. Returns `None` if it is malformed.
    pub fn decode(value: &Bytes) -> Option<Self> {
        codec::decode(value)
    }
}

struct_codec!(Receipt { session, number, floor, value, first_command, n_commands });
struct_codec!(Progress { replies, unit });
struct_codec!(UnitShare { n_requests, places, member });
struct_codec!(Content { progress, results });
