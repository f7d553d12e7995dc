//! Pure. The manifest of a restore point, checksummed and authenticated like that of a backup.

use std::collections::BTreeSet;

use ring::{DatabaseSet, HashTags, KeyHash, RingRange};
use serde::{Deserialize, Serialize};
use shard_api::{AcceptedLoss, SnapshotId};
use store::RecordKey;

use super::names::{ArchivePath, PointName};
use super::segment::{MAX_SEGMENT_BYTES, Segment};
use crate::error::Defect;
use crate::lineage::Lineage;
use crate::loss::Record;
use crate::manifest::{Encryption, Settings, unseal};

/// Covers the manifests, their names, and the layout of the records in the segments.
pub(super) const FORMAT: u64 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RestorePoint {
    pub(super) format: u64,
    pub(super) name: PointName,
    pub(super) source: Source,
    /// The same as in the previous point.
    pub(super) encryption: Option<Encryption>,
    /// The marker up to which each shard's log has been archived.
    pub(super) marker: SnapshotId,
    /// The IDs of the transactions whose intents count as applied.
    pub(super) committed: BTreeSet<u64>,
    pub(super) shards: Vec<ShardPoint>,
    /// Present after a gap, unless release 0.4.0 has written the point.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lost_logs: Option<LostLogs>,
}

/// The logs that did not reach from the start of a gap to its end. Their shards may have
/// kept their data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LostLogs {
    pub(super) shards: BTreeSet<String>,
}

/// What a backup records about its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Source {
    pub(super) cluster_id: String,
    pub(super) cluster_name: Option<String>,
    pub(super) lineage: Lineage,
    pub(super) colocated_databases: DatabaseSet,
    pub(super) during_import: bool,
    pub(super) settings: Settings,
    /// The accepted losses. Release 0.5.0 records none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) losses: Option<Vec<AcceptedLoss>>,
}

impl Source {
    pub(super) fn archive(&self) -> ArchivePath {
        ArchivePath { cluster_id: self.cluster_id.clone(), lineage: self.lineage.id.clone() }
    }

    /// Where a client's key may be stored. A point does not record whether hash tags apply.
    pub(super) fn record_keys(&self, database: u8, name: &[u8]) -> Vec<RecordKey> {
        let colocated = self.colocated_databases;
        let key = |hash_tags| RecordKey::of(KeyHash { hash_tags, colocated, database }, name);
        let mut keys = vec![key(HashTags::Off), key(HashTags::On)];
        keys.dedup();
        keys
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ShardPoint {
    pub(super) name: String,
    /// The index of the marker in the shard's log.
    pub(super) index: u64,
    /// The size of the shard's table files, from which a restore estimates its scratch space.
    pub(super) table_bytes: u64,
    pub(super) base: Base,
    /// The pages of the base, in the first point that uses it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) base_pages: Option<Vec<Segment>>,
    /// The ranges that the shard owned, if they or the base are new.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ranges: Option<Vec<RingRange>>,
    /// The log since the previous point.
    pub(super) log: Vec<Segment>,
}

/// A copy of one shard's records, which replay makes consistent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Base {
    /// Replay starts after the cut of this Unix time.
    pub(super) started_ms: u64,
    /// The cost of loading the pages, and that of replaying the log so far, both in bytes.
    pub(super) bytes: u64,
    pub(super) log_bytes: u64,
}

impl RestorePoint {
    /// Parses and validates a manifest file, without authenticating it.
    pub(super) fn decode(file: &[u8]) -> Result<Self, Defect> {
        let point: Self = unseal(file, FORMAT)?;
        if point.segments().any(|it| it.bytes.max(it.raw_bytes) > MAX_SEGMENT_BYTES) {
            return Err(Defect::corrupt("a segment is too large"));
        }
        if point.shards.iter().any(|shard| shard.base.started_ms < point.name.since_ms) {
            return Err(Defect::corrupt("a base is older than the name of the file tells"));
        }
        Ok(point)
    }

    pub(super) fn record(&self) -> Record {
        let Source { losses, lineage, .. } = &self.source;
        Record { id: self.name.id, losses: losses.clone(), repaired: lineage.repaired.clone() }
    }

    /// The files that are new in this point.
    pub(super) fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.shards.iter().flat_map(|shard| shard.base_pages.iter().flatten().chain(&shard.log))
    }
}
