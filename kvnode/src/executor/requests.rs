//! Pure. What the control thread asks of the data thread: to serve other segments, and to copy
//! writes for a handoff. Every request takes effect between two commands.

use std::sync::Arc;

use commands::Failure;
use handoff::{HandoffId, Version};
use ring::RangeSet;
use shard_api::router_protocol::{Replication, Stored};
use shard_api::{TagAnswer, TagRequest};
use store::{BatchNo, RecordKey};
use tokio::sync::{mpsc, oneshot};

use super::{CaptureQueue, Segments};

/// Requests to the data thread; the sender side belongs to the control thread.
pub(crate) type ControlSender = mpsc::UnboundedSender<ControlRequest>;

/// A capture is open: every write of its ranges after this goes to its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OpenedCapture {
    /// The newest batch that may hold an earlier write; a scan starts when it is durable.
    pub(crate) batch: BatchNo,
    /// No earlier write has a version above this, every captured one has.
    pub(crate) version: Version,
}

/// A request to the data thread. A sender that was dropped without an answer means that the data
/// thread has ended.
#[derive(Debug)]
pub(crate) enum ControlRequest {
    /// Serve by these segments from now on.
    Publish {
        segments: Segments,
        /// Answered when they are in force: the newest batch that holds a write made before. No
        /// command that was checked against older segments runs any more.
        applied: oneshot::Sender<BatchNo>,
    },
    /// Copy every later write of the ranges into the queue, and turn removals there into
    /// tombstones. After a restart this comes before the `Publish` that serves the ranges.
    OpenCapture {
        id: HandoffId,
        ranges: RangeSet,
        queue: Arc<CaptureQueue>,
        /// Answered when the capture is in force.
        opened: oneshot::Sender<OpenedCapture>,
    },
    /// End a capture; unknown ones are answered too.
    CloseCapture {
        id: HandoffId,
        /// Answered when nothing more will be pushed.
        closed: oneshot::Sender<()>,
    },
    /// What is stored, by the last count.
    Stored(Stored),
    /// Take a sample for INFO, and publish the current figures to routers.
    Sample(Replication),
    /// Remove these records where they are expired still, and served here.
    Expire {
        keys: Vec<RecordKey>,
        /// Answered when that is done.
        removed: oneshot::Sender<()>,
    },
    /// Tell routers which renames are abandoned.
    ReportRenames {
        /// Answered with whether a rename has finished since the last such request.
        reported: oneshot::Sender<bool>,
    },
    /// A step with keys on their way to the slots of their hash tags.
    MigrateTags {
        request: TagRequest,
        /// The answer, and the batch that has to be on disk before it is given.
        done: oneshot::Sender<Result<(TagAnswer, BatchNo), Failure>>,
    },
}
