//! Pure. The requests and responses with which a client takes a snapshot of the whole cluster and
//! reads it, through a router's `/snapshots`.

use ring::{Point, RingRange};
use serde::{Deserialize, Serialize};

/// The header of a page that gives the point at which the next page starts. The last page has none.
pub const NEXT_HEADER: &str = "ringkv-next";

/// The header of a page that gives the number of its keys. Scripts are not counted.
pub const KEYS_HEADER: &str = "ringkv-keys";

/// The default of [`SnapshotRequest::max_pause_ms`].
pub const DEFAULT_PAUSE_MS: u64 = 250;

/// The highest [`SnapshotRequest::max_pause_ms`].
pub const MAX_PAUSE_MS: u64 = 2_000;

/// A snapshot ends after this many seconds without a page request or a keep-alive.
pub const MAX_SNAPSHOT_IDLE_SECONDS: u64 = 60;

/// The body of `POST /snapshots`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SnapshotRequest {
    /// How long a shard may hold its clients' commands, from 1 to [`MAX_PAUSE_MS`]. If the barrier
    /// takes longer, the shard resumes and the request fails with status 503.
    pub max_pause_ms: u64,
}

impl Default for SnapshotRequest {
    fn default() -> Self {
        Self { max_pause_ms: DEFAULT_PAUSE_MS }
    }
}

/// The response to `POST /snapshots`: the state of all shards at one instant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSnapshot {
    /// Identifies the snapshot in later requests.
    pub id: String,
    /// The cluster's ID, as 32 hexadecimal digits.
    pub cluster_id: String,
    /// `NAMESPACE/NAME` on Kubernetes.
    pub cluster_name: Option<String>,
    /// The instant, in Unix milliseconds on the router's clock.
    pub created_at_ms: u64,
    /// The longest time for which a shard held its clients' commands, in microseconds.
    pub pause_us: u64,
    /// The shards that own ranges, sorted by name. Their ranges cover the ring exactly once.
    pub shards: Vec<ShardSnapshot>,
}

/// One shard's part of a [`ClusterSnapshot`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardSnapshot {
    /// The shard's name.
    pub name: String,
    /// The ranges that the shard owned, in point order.
    pub ranges: Vec<RingRange>,
}

/// The query of `GET /snapshots/{id}/{shard}`, which selects one page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PageQuery {
    /// The first point. The default is the start of the ring.
    pub from: Option<Point>,
    /// The point before which to stop. The default is to read to the end of the ring.
    pub to: Option<Point>,
}

/// Formats the query string, without the question mark.
impl std::fmt::Display for PageQuery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "from={}", self.from.unwrap_or(Point::MIN))?;
        self.to.map_or(Ok(()), |to| write!(f, "&to={to}"))
    }
}
