//! Pure. Requests from the control thread to the data thread, such as changing the served ranges or
//! capturing writes for a handoff. Every request takes effect between two commands.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barrier::{PendingCommit, Released, Unconfirmed};
use commands::CommandError;
use commands::collection::PageExtent;
use engine::LogMarker;
use handoff::{HandoffId, Version};
use ring::{DatabaseSet, PageRange, Point, RangeSet};
use shard_api::view::{Replication, Stored};
use shard_api::{LargeKey, Problem, SnapshotId, TagRequest, TagResponse};
use store::{BatchNo, Flushes, PendingSnapshot, RecordKey, TransactionRecord};
use tokio::sync::{mpsc, oneshot};

use crate::eviction::Lane;
use crate::executor::eviction::{ScanResult, ScanStep};
use crate::executor::range_table::Claims;
use crate::executor::traffic::RecentLoad;
use crate::executor::{Bookmark, CaptureQueue, Collected, Expired, RangeTable};

/// The control thread's handle for sending requests to the data thread.
pub(crate) type ControlSender = mpsc::UnboundedSender<ControlRequest>;

/// Confirms that a capture is open: every later write to its ranges goes to its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OpenedCapture {
    /// The newest batch that may contain an earlier write. The scan starts once it is durable.
    pub(crate) batch: BatchNo,
    /// Earlier writes have at most this version, and captured writes have a higher one.
    pub(crate) version: Version,
}

/// A request to the data thread. If a response channel closes without a value, the data thread has
/// exited.
#[derive(Debug)]
pub(crate) enum ControlRequest {
    /// Replaces the range table.
    Publish {
        range_table: RangeTable,
        /// Receives the newest batch with an earlier write, once the new table is in effect. By
        /// then, no command that was checked against the old table is still running.
        applied: oneshot::Sender<BatchNo>,
    },
    /// Copies every later write to the ranges into the queue, and turns removals there into
    /// tombstones. After a restart, this precedes the `Publish` that serves the ranges.
    OpenCapture {
        id: HandoffId,
        ranges: RangeSet,
        queue: Arc<CaptureQueue>,
        /// Notified once the capture is in effect.
        opened: oneshot::Sender<OpenedCapture>,
    },
    /// Closes a capture. Succeeds even if the capture is unknown.
    CloseCapture {
        id: HandoffId,
        /// Notified once no more writes will be pushed, and its tombstones have been submitted.
        closed: oneshot::Sender<()>,
    },
    /// Declines the parts of units in the ranges of a capture, until that is closed.
    DrainVotes {
        id: HandoffId,
        /// Receives the batch that has applied their last vote, or `None` while they have one.
        drained: oneshot::Sender<Option<BatchNo>>,
    },
    /// Returns whether the shard has any vote or marker.
    HasUnits(oneshot::Sender<bool>),
    /// Updates the statistics about stored data.
    Stored { stored: Stored, large_keys: Vec<LargeKey> },
    /// Takes a sample for INFO and publishes the current statistics to routers.
    Sample(ReplicaSample),
    /// Returns the number of commands received so far, including the routers' long polls.
    CountCommands { counted: oneshot::Sender<u64> },
    /// Returns the sample of the recent commands, and the total of all commands that count as load.
    RecentLoad { reply: oneshot::Sender<(RecentLoad, u64)> },
    /// Removes these records if they are still expired and this shard serves them. Of a hash, it
    /// removes some expired fields.
    Expire {
        keys: Vec<RecordKey>,
        /// Whether to wait for the disk, instead of leaving a key that is not in memory.
        may_wait: bool,
        removed: oneshot::Sender<Expired>,
    },
    /// Deletes a batch of the pages that a garbage list stands for, if they are served.
    Collect {
        range: PageRange,
        list: u64,
        from: Option<Bookmark>,
        done: oneshot::Sender<Result<Collected, CommandError>>,
    },
    /// Reports keys that have pages, so that these are freed at once if a key is overwritten.
    PagedKeys(Vec<(Point, PageExtent)>),
    /// Publishes the abandoned renames and transactions to routers.
    ReportAbandoned {
        /// Receives whether a rename has finished since the previous request.
        reported: oneshot::Sender<bool>,
    },
    /// Concerns the flushes or indexes of databases.
    Databases(DatabaseRequest),
    /// Concerns eviction.
    Eviction(EvictionRequest),
    /// Runs one step of a snapshot's barrier.
    Barrier(BarrierRequest),
    /// Runs one step of the migration of keys to the slots of their hash tags.
    MigrateTags {
        request: TagRequest,
        /// Receives the response, and the batch that must be durable before it is sent.
        done: oneshot::Sender<Result<(TagResponse, BatchNo), CommandError>>,
    },
}

/// A request about flushes or indexes, with the channel for its result.
#[derive(Debug)]
pub(crate) enum DatabaseRequest {
    /// Adds the flushes of ranges that are being received.
    AdoptFlushes { flushes: Flushes, written: oneshot::Sender<BatchNo> },
    /// Forgets the flushes whose records have been deleted, unless a handoff still needs them.
    RetireFlushes {
        purged: Flushes,
        /// Receives the other flushes, and a batch by which they are committed.
        remaining: oneshot::Sender<(Flushes, BatchNo)>,
    },
    /// Points the garbage collector to the pages of flushed collections.
    Nominate { pages: Vec<PageRange>, done: oneshot::Sender<()> },
    /// Chooses the databases that should have an index, unless the store's format allows none.
    PlanIndexes { wanted: oneshot::Sender<Option<DatabaseSet>> },
}

/// A request of the background tasks of eviction.
#[derive(Debug)]
pub(crate) enum EvictionRequest {
    /// Sets the size of the data to stay below, in bytes.
    SetLimit(u64),
    /// Responds as soon as the scanner of a lane should take its next step.
    NextStep(Lane, oneshot::Sender<ScanStep>),
    /// Evicts some of the keys that a step has found.
    Evict {
        scanned: ScanResult,
        /// Receives whether any key has stayed only because it cannot be written now.
        is_blocked: oneshot::Sender<bool>,
    },
}

/// The state of a shard's replicas, as its leader sees it. Empty if the shard is unreplicated.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplicaSample {
    pub(crate) replication: Replication,
    /// The leader's host.
    pub(crate) leader: Option<String>,
    /// By host, the age beyond which each reachable follower is known to have every write.
    pub(crate) lag: BTreeMap<String, Duration>,
}

/// A step of a snapshot's barrier, with the channel for its result.
#[derive(Debug)]
pub(crate) enum BarrierRequest {
    /// Checks that a hold could begin, and pauses units and renames. The inner result says what
    /// has yet to finish.
    Prepare(oneshot::Sender<Result<Result<(), barrier::Refusal>, Problem>>),
    /// Holds commands for at most this long, and logs the marker or else requests a snapshot.
    Hold(SnapshotId, Duration, Option<LogMarker>, oneshot::Sender<Result<BegunHold, Problem>>),
    /// Resumes commands.
    Release(SnapshotId, oneshot::Sender<Result<Released<Claims>, Unconfirmed>>),
}

/// Confirms that commands are being held.
#[derive(Debug)]
pub(crate) struct BegunHold {
    /// The IDs of the transactions that the shard has decided.
    pub(crate) decisions: Vec<u64>,
    pub(crate) intents: Vec<TransactionRecord>,
    pub(crate) pending: PendingCommit,
    /// `None` if the hold has logged a marker instead.
    pub(crate) snapshot: Option<PendingSnapshot>,
    /// The time against which TTLs are checked, in Unix milliseconds.
    pub(crate) now_ms: u64,
}
