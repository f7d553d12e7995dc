//! Pure. The requests and responses with which a client takes a snapshot of the whole cluster and
//! reads it, through a router's `/snapshots`, and those that the router sends to the shards.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use handoff::Incarnation;
use ring::{DatabaseSet, Point, RangeSet, RingDocument, RingRange};
use serde::{Deserialize, Serialize};

use super::Problem;

/// The header of a page that gives the point at which the next page starts. The last page has none.
pub const NEXT_HEADER: &str = "ringkv-next";

/// The header of a page that ends within a collection. It gives the next [`PageQuery::offset`].
pub const OFFSET_HEADER: &str = "ringkv-offset";

/// The header of a page that gives the number of its keys. Scripts are not counted.
pub const KEYS_HEADER: &str = "ringkv-keys";

/// The `Prefer` header of a `POST /pipeline` that needs no order between different keys.
pub const ORDER_PER_KEY: &str = "order=per-key";

/// The default of [`SnapshotRequest::max_pause_ms`].
pub const DEFAULT_PAUSE_MS: u64 = 250;

/// The highest [`SnapshotRequest::max_pause_ms`].
pub const MAX_PAUSE_MS: u64 = 2_000;

/// How long a shard that has resumed its commands may wait for the commit of the earlier writes,
/// before it confirms its snapshot or marker.
pub const MAX_RELEASE_WAIT: Duration = Duration::from_secs(10);

/// A snapshot ends after this many seconds without a page request or a keep-alive.
pub const MAX_SNAPSHOT_IDLE_SECONDS: u64 = 60;

/// How often a reader must send a keep-alive. A snapshot that misses several may be evicted by a
/// new one before its idle timeout.
pub const SNAPSHOT_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The maximum size of a page: about 1 MiB of records, plus one record of the maximum size.
pub const MAX_PAGE_BYTES: usize = resp::MAX_BULK_BYTES + (4 << 20);

/// Identifies a snapshot on all shards: 128 random bits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotId(pub u128);

ring::hexadecimal!("a snapshot ID", SnapshotId);

/// The body of `POST /snapshots`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SnapshotRequest {
    /// How long a shard may hold its clients' commands, from 1 to [`MAX_PAUSE_MS`]. If the barrier
    /// takes longer, the shard resumes and the request fails with status 503.
    pub max_pause_ms: u64,
}

impl SnapshotRequest {
    /// Returns the maximum pause.
    ///
    /// # Errors
    /// Fails with status 400 if it is out of range.
    pub fn max_pause(self) -> Result<Duration, Problem> {
        if !(1..=MAX_PAUSE_MS).contains(&self.max_pause_ms) {
            let detail = format!("the maximum pause must be from 1 to {MAX_PAUSE_MS} ms");
            return Err(Problem::new(400, "impossible request", detail));
        }
        Ok(Duration::from_millis(self.max_pause_ms))
    }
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
    /// Tells the cluster from a copy of its volumes, which has the same ID: the KvCluster's UID,
    /// or a fingerprint of a local cluster's data directory. Old archives lack it.
    pub instance: Option<String>,
    /// The colocated databases. Old archives lack them.
    pub colocated_databases: Option<DatabaseSet>,
    /// Whether the cluster was created for a restore that has not finished. If so, the snapshot may
    /// lack any of the keys, and must not be stored as a backup.
    pub restoring: bool,
    /// The newest [`MAX_LISTED_LOSSES`] losses that were accepted before the instant, oldest first.
    /// A router of release 0.5.0 does not tell.
    pub losses: Option<Vec<AcceptedLoss>>,
    /// The instant, in Unix milliseconds on the router's clock.
    pub created_at_ms: u64,
    /// The longest time for which a shard held its clients' commands, in microseconds.
    pub pause_us: u64,
    /// The shards that own ranges, sorted by name. Their ranges cover the ring exactly once.
    pub shards: Vec<ShardSnapshot>,
}

/// The maximum number of losses in a [`ClusterSnapshot`].
pub const MAX_LISTED_LOSSES: usize = 256;

/// A volume whose data has been given up. The ring document keeps this record for good.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AcceptedLoss {
    /// The name of the shard.
    pub shard: String,
    /// The incarnation of the volume, as 32 hexadecimal digits.
    pub incarnation: String,
}

impl AcceptedLoss {
    /// The losses that a snapshot under this document lists.
    pub fn listed_in(document: &RingDocument) -> Vec<Self> {
        let n_omitted = document.dead.len().saturating_sub(MAX_LISTED_LOSSES);
        let listed = document.dead.iter().skip(n_omitted);
        listed
            .map(|it| Self { shard: it.name.clone(), incarnation: it.incarnation.clone() })
            .collect()
    }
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
    /// The number of elements at the first point that earlier pages had. Without it, the reader is
    /// taken to know only strings and small hashes, and gets [`Problem::reader_too_old`] for any
    /// other value. A page without it can be copied into an RDB file as it is.
    pub offset: Option<u64>,
}

/// Formats the query string, without the question mark.
impl std::fmt::Display for PageQuery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "from={}", self.from.unwrap_or(Point::MIN))?;
        self.to.map_or(Ok(()), |to| write!(f, "&to={to}"))?;
        self.offset.map_or(Ok(()), |offset| write!(f, "&offset={offset}"))
    }
}

/// The response to a [`PageQuery`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotPage {
    /// The records, as a fragment of an RDB file. It may be empty even if more pages follow.
    pub fragment: Bytes,
    /// The number of keys, without scripts. A key in parts counts on the page of its last part.
    pub n_keys: u64,
    /// The point at which the next page starts, or `None` on the last page.
    pub next: Option<Point>,
    /// The number of elements at that point that the next page must skip.
    pub next_offset: u64,
}

/// The body of a shard's `POST /snapshots/{id}/prepare` and `POST /snapshots/{id}/hold`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldRequest {
    /// The incarnation that the router expects. Addresses are reused, so the shard checks it.
    pub incarnation: Incarnation,
    /// The client's request.
    pub snapshot: SnapshotRequest,
    /// If set, the shard logs a marker instead of taking a snapshot.
    pub marker: Option<MarkerRequest>,
}

/// What an archiver has a shard record in a marker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkerRequest {
    /// The index before which the shard's log has been archived.
    pub archived_index: u64,
    /// The newest time that the archive can restore, in Unix milliseconds, or 0.
    pub restorable_ms: u64,
}

/// The committed transactions that have yet to finish. A shard's `hold` returns those that it has
/// decided, and its `release` receives those of all shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// The IDs of their attempts.
    pub ids: BTreeSet<u64>,
}

/// The response to a shard's `POST /snapshots/{id}/release`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    /// The ranges whose records were equal to the snapshot from the hold until the release.
    pub ranges: RangeSet,
    /// How long commands were held, in microseconds.
    pub pause_us: u64,
    /// The size of the shard's table files without compressed blocks.
    pub table_bytes: u64,
}

impl Problem {
    /// Creates the error for a collection on a page without [`PageQuery::offset`], with status 409.
    pub fn reader_too_old() -> Self {
        let detail = "the cluster has values other than strings and small hashes; upgrade \
                      the ringkv command and all routers to the release of the shards";
        Self::new(409, "reader too old", detail)
    }

    /// Creates the error for a snapshot that no longer exists, with status 410.
    pub fn snapshot_gone(reason: impl std::fmt::Display) -> Self {
        Self::new(410, "snapshot gone", format!("{reason}; start over with a new snapshot"))
    }
}
