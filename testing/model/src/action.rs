//! Pure. The transitions of the model. Integers are indexes into the lists of `World`.

use handoff::HandoffId;
use ring::{Point, RangeSet};

use crate::scenario::Operation;

/// One transition of the model.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    /// A client's command is executed.
    Execute { client: usize, shard: usize, point: Point, operation: Operation },
    /// A shard syncs its store.
    Sync(usize),
    /// A shard's process crashes. A power loss also discards unsynced writes.
    Crash { shard: usize, loses_power: bool },
    /// A shard's process restarts.
    Restart(usize),
    /// A shard that is not admitted rereads the ring document.
    ReadRing(usize),
    /// The n-th coordinator request is delivered, possibly not for the first time.
    Deliver(usize),
    /// A target receives the next frame on the n-th connection.
    ReceiveFrame(usize),
    /// A source receives the next reply on the n-th connection.
    ReceiveReply(usize),
    /// A source takes a step in one of its handoffs.
    Source(usize, HandoffId, SourceAction),
    /// A shard is asked to cancel a handoff.
    Cancel(usize, HandoffId),
    /// A shard runs its next pending trim.
    Trim(usize),
    /// An arbitrary handoff is started, without the planner.
    Start { source: usize, target: usize, ranges: RangeSet },
    /// A coordinator polls the shards, plans and sends requests.
    Round(usize),
    /// A coordinator commits the document that it has proposed.
    Commit(usize),
    /// A new coordinator takes over with a new term.
    TakeOver,
    /// The user moves on to the next desired membership.
    NextMembership,
    /// A volume is lost and replaced with an empty one.
    LoseVolume(usize),
    /// The user accepts the loss of a volume on which no process is running.
    AcceptLoss(usize),
    /// A process starts on a volume that was lost.
    Return(usize),
    /// A retired shard is removed, along with its volume.
    Remove(usize),
}

/// A step that a source takes in a handoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SourceAction {
    /// Reconnects to the target.
    Connect,
    /// Reads the next chunk of the scan. Also sends it, unless the scenario sets `reads_ahead`.
    Read,
    /// Sends the chunk that was read ahead.
    Send,
    /// Sends captured writes.
    Drain,
    /// Records FROZEN.
    Freeze,
    /// Puts the freeze into effect and sends END.
    Hold,
    /// Times out waiting for the target's decision.
    PauseLimit,
}
