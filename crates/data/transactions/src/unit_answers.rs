//! Pure. What a shard answers to the steps of a unit (ADR 81).

use bytes::Bytes;

use crate::codec::{Codec, Sink, enum_codec, struct_codec};

/// Why a shard has not voted. The part has had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decline {
    /// Its deadline has passed, or is not plausible.
    Late,
    /// It has waited too long for a lock, or yields to a nominee.
    Conflict,
    /// One of its scripts does not suit a unit.
    Script,
    /// Only a transaction with locks and copies can run it, at least for now.
    Unfit,
}

/// The result of one command of a part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Executed {
    /// The reply, as a shard would send it.
    pub reply: Bytes,
    /// How long the command has taken, in nanoseconds.
    pub nanos: usize,
}

/// What a shard knows about a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It has no vote and no marker, and will never vote.
    Missing,
    /// Like `Missing`, but it may have had a marker, and has forgotten the unit's session.
    Forgotten,
    /// Its vote stays until the outcome is known.
    Pinned,
    /// It has a marker.
    Committed,
}

/// The answer to the steps `Run`, `Retract` and `Query`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The vote is committed.
    Voted {
        /// The shard's Unix time in milliseconds.
        now_ms: u64,
        /// One for each command.
        results: Vec<Executed>,
        /// Whether FINISH will send messages or invalidations, for which the replies wait.
        has_listeners: bool,
    },
    /// The part will never vote.
    Declined {
        /// The shard's Unix time in milliseconds.
        now_ms: u64,
        /// Why not.
        reason: Decline,
    },
    /// The answer to a question.
    Stands(Standing),
}

enum_codec!(Answer {
    0 => Voted { now_ms, results, has_listeners },
    1 => Declined { now_ms, reason },
    2 => Stands(standing),
});
enum_codec!(Decline { 0 => Late, 1 => Conflict, 2 => Script, 3 => Unfit, });
enum_codec!(Standing { 0 => Missing, 1 => Forgotten, 2 => Pinned, 3 => Committed, });
struct_codec!(Executed { reply, nanos });
