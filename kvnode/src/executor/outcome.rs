//! Pure. The possible results of executing a command: a reply, or a reason to wait.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use commands::CommandError;
use engine::Lease;
use resp::redis::Reply;
use ring::{Point, RingRange};
use router_protocol::RangeRefusal;
use shard_api::delta::Tag;
use store::BatchNo;

use super::{CaptureQueue, RecordRead};

const WRITES_SLOWED: &str = "TRYAGAIN writes to the key's range are throttled by a handoff; the \
    command was not applied";
const MEMORY_IN_USE: &str = "TRYAGAIN the shard's memory is full of replies that clients have \
    yet to read; the command was not applied";

#[derive(Debug)]
pub(crate) enum CommandOutcome {
    /// The command has finished. The reply may be sent once this batch is released (committed).
    Reply(Reply, BatchNo),
    /// Like [`Self::Reply`], but the batch must be durable first, in any durability mode.
    ReplyWhenDurable(Reply, BatchNo),
    /// Like [`Self::ReplyWhenDurable`], but no client waits for any write, so the open batch may
    /// stay open for a moment.
    ReplyLazily(Reply, BatchNo),
    /// Send the reply, then close the connection.
    Close(Reply),
    /// The command cannot run yet and must be retried. Nothing was applied.
    Hold(Hold),
    /// The command has met a lock, and nothing was applied. Later commands pass it, and it runs
    /// again after the wake-up for the transaction with this ID, which must come within about a
    /// second. Allowed only if [`commands::ShardSession::may_park`].
    Parked(u64),
    /// Reply once the view number differs from this one, or after a timeout. The tag identifies
    /// what the router already has.
    WatchView(u64, Tag),
    /// Turn the connection into the feed with this ID.
    OpenFeed(u64),
}

impl CommandOutcome {
    /// The reply, if the command has finished.
    pub(super) const fn reply(&self) -> Option<&Reply> {
        match self {
            Self::Reply(reply, _)
            | Self::ReplyWhenDurable(reply, _)
            | Self::ReplyLazily(reply, _) => Some(reply),
            _ => None,
        }
    }
}

/// What a held command waits for.
#[derive(Clone, Debug)]
pub(crate) enum Hold {
    /// A new range table, or the release of a lock. The text is the error to send on timeout.
    RangeTable(Cow<'static, str>),
    /// Room in the queue of writes that a handoff has yet to send to its target.
    CaptureFull(Arc<CaptureQueue>),
    /// The commit of the pending batches.
    Backlog,
    /// Eviction, or the compaction that frees the space of evicted keys.
    Eviction,
    /// The sending of earlier replies, which have filled the memory budget.
    Memory,
    /// Records that have to be read from disk.
    Read,
    /// The release from a snapshot's barrier, or this deadline, measured since system boot.
    Barrier(Duration),
    /// Confirmation by a quorum, after the given time, that this replica is still the leader.
    Lease(Arc<Lease>, Duration),
}

impl Hold {
    /// The error to send when the wait times out.
    pub(crate) fn timeout_error(&self) -> Cow<'static, str> {
        match self {
            Self::RangeTable(text) => text.clone(),
            Self::CaptureFull(_) => WRITES_SLOWED.into(),
            Self::Backlog => "TRYAGAIN the disk is overloaded; the command was not applied".into(),
            Self::Eviction => {
                "TRYAGAIN eviction cannot keep up; the command was not applied".into()
            }
            Self::Memory => MEMORY_IN_USE.into(),
            Self::Read => "TRYAGAIN the disk is slow to read; the command was not applied".into(),
            Self::Barrier(_) => {
                "TRYAGAIN a snapshot is being taken; the command was not applied".into()
            }
            Self::Lease(..) => {
                "TRYAGAIN the other replicas are not responding; the command was not applied".into()
            }
        }
    }
}

/// Why a command did not run. Nothing was applied.
#[derive(Debug)]
pub(super) enum NotRun {
    /// A key is not served by this shard, at least for now.
    Refused(RangeRefusal),
    /// The request needs more than it may use here, so its router must run it in another way.
    Escaped,
    /// A transaction across shards has locked the key at this point.
    Locked(Point),
    /// A handoff that captures writes to this range has a full queue.
    CaptureFull(RingRange, Arc<CaptureQueue>),
    /// The uncommitted writes exceed their limit.
    Backlog,
    /// Eviction or compaction has yet to make room.
    Eviction,
    /// The database has a limit, and its writers are ahead of the scan that measures it.
    Paced,
    /// Earlier replies have filled the memory budget.
    Memory,
    /// These records are not in memory.
    Cold(Vec<RecordRead>),
    /// A snapshot is being taken, until this deadline at the latest.
    Barrier(Duration),
    /// The lease is unconfirmed, so another replica may be the leader.
    NoLease(Arc<Lease>, Duration),
    Failed(CommandError),
}

impl<T: Into<CommandError>> From<T> for NotRun {
    fn from(error: T) -> Self {
        Self::Failed(error.into())
    }
}
