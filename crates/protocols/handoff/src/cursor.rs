//! Pure. The progress of a handoff stream: where it resumes, and when the source may freeze.

use ring::Point;
use serde::{Deserialize, Serialize};

use crate::Version;

/// A stream position: the target has every write up to `watermark` for every point up to `point`.
///
/// The source sends cursors in the stream, and the target acknowledges them once they are durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cursor {
    /// The last point that the scan has passed; `None` at the start.
    pub point: Option<Point>,
    /// The version up to which all writes to the scanned points are covered.
    pub watermark: Version,
}

impl Cursor {
    /// Whether a stream that resumes from this cursor must send a record with this point and
    /// version. This applies to tombstones as well as values.
    #[must_use]
    pub fn lacks(&self, point: Point, version: Version) -> bool {
        self.point.is_none_or(|passed| point > passed) || version > self.watermark
    }

    /// Whether the cursor covers all points up to `last` and all versions up to `watermark`.
    #[must_use]
    pub fn reaches(&self, last: Point, watermark: Version) -> bool {
        self.point.is_some_and(|point| point >= last) && self.watermark >= watermark
    }
}

/// The stream statistics that determine whether the source may freeze.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamStatus {
    /// Milliseconds since the scan finished; `None` while it is in progress.
    pub scan_done_ms: Option<u64>,
    /// Bytes that are captured but unsent, or sent but not yet acknowledged as durable.
    pub outstanding_bytes: u64,
    /// Milliseconds since the last message from the target.
    pub target_silent_ms: u64,
}

/// The source does not freeze if the target has been silent for this long, since it may be down.
pub const FREEZE_SILENCE_MS: u64 = 100;
/// The source does not freeze with a larger backlog than this, which keeps the pause short.
pub const FREEZE_OUTSTANDING_BYTES: u64 = 128 * 1024;
/// The backlog threshold doubles at this interval after the scan. The send queue and the flow
/// control window limit the backlog, so the source eventually freezes even under sustained writes.
pub const FREEZE_DOUBLING_MS: u64 = 500;

impl StreamStatus {
    /// Whether the source may freeze now.
    #[must_use]
    pub fn may_freeze(&self) -> bool {
        let Some(done_ms) = self.scan_done_ms else { return false };
        let n_doublings = (done_ms / FREEZE_DOUBLING_MS).min(20);
        self.outstanding_bytes <= FREEZE_OUTSTANDING_BYTES << n_doublings
            && self.target_silent_ms < FREEZE_SILENCE_MS
    }
}
