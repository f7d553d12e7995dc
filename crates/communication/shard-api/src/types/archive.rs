//! Pure. The requests and responses with which an archiver cuts and reads the shards' logs, through
//! a router's `/archive` (ADR 58).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ring::Point;
use serde::{Deserialize, Serialize};

use super::{ClusterSnapshot, Problem, SnapshotId, SnapshotRequest};

/// The header of a page of the log that gives the index of its last entry.
pub const INDEX_HEADER: &str = "ringkv-index";

/// The size at which a page of the log or of a base ends. One large entry or record may exceed it.
pub const ARCHIVE_PAGE_BYTES: usize = 6 << 20;

/// The body of `POST /archive/cuts`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutRequest {
    /// The limits of the barrier.
    pub barrier: SnapshotRequest,
    /// For each shard, the index before which its log has been archived.
    pub archived: BTreeMap<String, u64>,
    /// The newest time that the archive can restore, in Unix milliseconds, or 0.
    pub restorable_ms: u64,
}

/// The response to `POST /archive/cuts`. The log of each shard has a durable marker with the ID of
/// `instant`, and the logs up to those markers are the state of the cluster at that instant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterCut {
    /// The ID, the time and the shards. There is no snapshot to read.
    pub instant: ClusterSnapshot,
    /// The IDs of the transactions whose intents count as applied.
    pub committed: BTreeSet<u64>,
    /// The size of each shard's table files without compressed blocks, as a restore writes them.
    pub table_bytes: BTreeMap<String, u64>,
}

/// The query of `GET /archive/log/{shard}`, which selects a page of the entries between two cuts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogPageQuery {
    /// The earlier cut.
    pub after: SnapshotId,
    /// The later cut.
    pub until: SnapshotId,
    /// The [`NEXT_HEADER`](super::NEXT_HEADER) of the previous page.
    pub next: Option<u64>,
}

/// Formats the query string, without the question mark.
impl fmt::Display for LogPageQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "after={}&until={}", self.after, self.until)?;
        self.next.map_or(Ok(()), |next| write!(f, "&next={next}"))
    }
}

/// The query of `GET /archive/base/{shard}`, which selects a page of the shard's current records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BasePageQuery {
    /// The first point.
    pub from: Point,
    /// A new ID, for the marker that the shard commits after it has read the page.
    pub marker: SnapshotId,
}

/// Formats the query string, without the question mark.
impl fmt::Display for BasePageQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from={}&marker={}", self.from, self.marker)
    }
}

impl Problem {
    /// Creates the error for a part of a log that no longer exists, with status 410.
    pub fn log_gone(reason: impl fmt::Display) -> Self {
        Self::new(410, "log gone", format!("{reason}; start over with a new base"))
    }
}
