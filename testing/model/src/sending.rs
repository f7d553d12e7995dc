//! Pure. The source's in-memory state for a handoff stream.

use handoff::invariants::Stored;
use handoff::{Cursor, Version};
use ring::Point;

/// The state of an outgoing handoff, which is lost when the source stops.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Sending {
    /// Captured writes that have not been sent.
    pub(crate) queue: Vec<(Point, Stored)>,
    /// Writes up to this version are left to the scan. Later ones are captured in `queue`.
    pub(crate) base: Version,
    /// The stream on the current connection, once the target has reported its cursor.
    pub(crate) stream: Option<Stream>,
    /// Whether the freeze is in effect.
    pub(crate) held: bool,
    /// The shard's version clock when it last sent END.
    pub(crate) end_clock: Option<Version>,
    /// Whether to request a decision from the target at the first opportunity.
    pub(crate) wants_decision: bool,
    /// Whether a decision has been requested on the current connection.
    pub(crate) decision_requested: bool,
}

/// The progress of the stream on one connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Stream {
    /// The cursor from which the stream resumed.
    pub(crate) from: Cursor,
    /// Every write up to this version was durable when the scan began, or is captured.
    pub(crate) base: Version,
    /// The highest version known to be on disk.
    pub(crate) synced: Version,
    /// The version of the newest captured write that was sent.
    pub(crate) drained: Version,
    /// The chunk that the scan has read but not sent.
    pub(crate) ahead: Option<Vec<(Point, Stored)>>,
    /// The last point that the scan has read.
    pub(crate) scanned: Option<Point>,
    /// The last point up to which the scan has sent every record.
    pub(crate) passed: Option<Point>,
    /// Whether the scan is done.
    pub(crate) done: bool,
}

impl Sending {
    /// Discards the queued writes. A later scan finds them in the store.
    pub(crate) fn discard(&mut self) {
        if let Some((_, last)) = self.queue.last() {
            self.base = self.base.max(last.version);
        }
        self.queue.clear();
    }

    pub(crate) fn disconnect(&mut self) {
        self.discard();
        self.stream = None;
        self.decision_requested = false;
    }
}

impl Stream {
    /// The cursor to send with a chunk; `None` until the scan reaches the point it resumed from.
    pub(crate) fn claim(&self) -> Option<Cursor> {
        let point = self.passed?;
        let watermark = self.base.max(self.drained);
        let is_ahead = self.from.point.is_none_or(|passed| point >= passed);
        is_ahead.then_some(Cursor { point: Some(point), watermark })
    }
}
