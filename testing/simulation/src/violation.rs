//! Pure. The invariants that a run checks. An error carries the violated one as its context, so
//! that the report can name it apart from the message.

use std::error::Error;
use std::fmt;

use handoff::invariants::Violation;

/// What must hold in a run, besides [`handoff::invariants`]. docs/internals/testing.md describes
/// the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Invariant {
    // Ownership and storage.
    OneOwner,
    LastOut,
    EventuallyDone,
    NoMissingPage,
    NoGarbage,
    // Replication.
    OneLeader,
    OneLease,
    TrueExit,
    VersionMonotone,
    ReplicasAgree,
    LeaderReplaced,
    NoFlapping,
    // Keys and snapshots.
    NoLostAck,
    NoResurrection,
    NoUnexplainedError,
    TrueReplies,
    ExactCounters,
    KeysExpireOnTime,
    OneInstant,
    Restorable,
    // Queues and messages.
    PoppedOnce,
    NoSilentGap,
    MessagesInOrder,
    NoFalseEvent,
    NoStaleCache,
    // Transactions.
    AtomicGroups,
    StrictlySerializable,
    Prefix,
    AtMostOnce,
    OneOutcome,
    Exclusion,
    NoStarvation,
    PromptRecovery,
    OthersServe,
    RetriesStop,
    // Caches.
    EvictionByPolicy,
    FieldsExpireOnTime,
    NoStaleFunction,
    // Users.
    RevokedEverywhere,
    NoNeedlessLogout,
}

impl Invariant {
    /// Returns the error for a violation of this invariant.
    pub(crate) fn violated(self, detail: impl Into<String>) -> anyhow::Error {
        anyhow::Error::msg(detail.into()).context(self)
    }
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Like `ensure!`, with the name of an [`Invariant`] before the message.
macro_rules! require {
    ($condition:expr, $invariant:ident, $($detail:tt)+) => {
        anyhow::ensure!(
            $condition,
            $crate::violation::Invariant::$invariant.violated(format!($($detail)+))
        )
    };
}
pub(crate) use require;

/// The name of the invariant whose violation has caused an error, if any.
pub(crate) fn invariant_of(error: &anyhow::Error) -> Option<String> {
    let own = error.downcast_ref().map(Invariant::to_string);
    own.or_else(|| Some(error.downcast_ref::<Violation>()?.invariant.to_owned()))
}

/// Carries a client's error through turmoil, whose boxed errors would hide its context.
#[derive(Debug)]
pub(crate) struct ClientFailure(pub(crate) anyhow::Error);

impl fmt::Display for ClientFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#}", self.0)
    }
}

impl Error for ClientFailure {}

/// Converts the error with which a simulated host has ended.
pub(crate) fn from_host(error: Box<dyn Error>) -> anyhow::Error {
    match error.downcast::<ClientFailure>() {
        Ok(failure) => failure.0,
        Err(error) => anyhow::anyhow!("a host has failed: {error}"),
    }
}
