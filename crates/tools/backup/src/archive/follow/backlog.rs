//! Shell. Records in the cluster the cuts that are waiting for the storage, so that the next
//! archiver can store them.
//!
//! A marker in the log does not suffice, because it lacks the cut's transactions and ranges.

use std::collections::BTreeSet;

use bulk::Cluster;
use resp::Command;
use router_protocol::{LINEAGE_PREFIX, MARKER_DATABASE};
use serde::{Deserialize, Serialize};
use shard_api::SnapshotId;

use super::chain::Cut;
use crate::crypto::Hex256;
use crate::error::Error;
use crate::layout::BackupId;
use crate::policy::DAY_MS;

/// A record lasts as long as the shards retain their logs without an archiver.
const LIFETIME_MS: u64 = DAY_MS;
/// How many records one request looks up.
const MAX_LOOKUPS: usize = 512;

/// What sets a cut apart from others with the same source and ranges.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    unix_ms: u64,
    marker: SnapshotId,
    committed: BTreeSet<u64>,
    /// For each shard, in the order of their names.
    table_bytes: Vec<u64>,
    /// See [`layout_of`].
    layout: Hex256,
}

impl Record {
    fn of(cut: &Cut) -> Option<Self> {
        Some(Self {
            unix_ms: cut.id.unix_ms(),
            marker: cut.marker,
            committed: cut.committed.clone(),
            table_bytes: cut.shards.values().map(|shard| shard.table_bytes).collect(),
            layout: layout_of(cut)?,
        })
    }

    /// Completes the cut from a `later` one with the same layout. Its ID gets the `run` of this
    /// archiver, because the one that took it may still be running.
    fn into_cut(self, later: &Cut, run: u32) -> Option<Cut> {
        let id = BackupId::new(self.unix_ms, run)?;
        let mut shards = later.shards.clone();
        for (shard, table_bytes) in shards.values_mut().zip(self.table_bytes) {
            shard.table_bytes = table_bytes;
        }
        let source = later.source.clone();
        // The number precedes all of this archiver's, so no base that it copies counts for the cut.
        Some(Cut { number: 0, id, marker: self.marker, source, committed: self.committed, shards })
    }
}

/// A checksum of the source and the ranges, which are too large to record for each cut.
fn layout_of(cut: &Cut) -> Option<Hex256> {
    let ranges = Vec::from_iter(cut.shards.iter().map(|(name, shard)| (name, &*shard.ranges)));
    // An archiver of release 0.5.0 has recorded its cuts without a list of losses.
    let mut source = cut.source.clone();
    source.losses.take_if(|losses| losses.is_empty());
    Some(Hex256::sha256(&serde_json::to_vec(&(source, ranges)).ok()?))
}

/// Shards allow one cut a second. Keys with this prefix survive FLUSHALL, and are not archived.
fn key_of(unix_seconds: u64) -> String {
    format!("{LINEAGE_PREFIX}cut:{unix_seconds}")
}

/// Records cuts, as far as the cluster allows. One without a record becomes part of a gap at worst.
pub(super) async fn record(cluster: &Cluster, cuts: [&Cut; 2]) {
    let lifetime = LIFETIME_MS.to_string();
    let set = |cut: &Cut| {
        let key = key_of(cut.id.unix_ms() / 1_000);
        let json = serde_json::to_string(&Record::of(cut)?).ok()?;
        Some(Command::new(&["SET", key.as_str(), json.as_str(), "PX", lifetime.as_str()]))
    };
    let commands = Vec::from_iter(cuts.into_iter().filter_map(set));
    let _ = cluster.pipeline(MARKER_DATABASE, &commands).await;
}

/// Returns up to `max_cuts` recorded cuts between a Unix time and `later`, oldest first. It leaves
/// out those whose source or ranges were not the same as in `later`.
pub(super) async fn recover(
    cluster: &Cluster,
    after_ms: u64,
    later: &Cut,
    run: u32,
    max_cuts: usize,
) -> Result<Vec<Cut>, Error> {
    let end_ms = later.id.unix_ms();
    let period = after_ms.max(end_ms.saturating_sub(LIFETIME_MS)) + 1..end_ms;
    let layout = layout_of(later);
    let mut cuts = Vec::new();
    for seconds in Vec::from_iter(period.start / 1_000..=period.end / 1_000).chunks(MAX_LOOKUPS) {
        let get = |second: &u64| Command::new(&["GET", key_of(*second).as_str()]);
        let commands = Vec::from_iter(seconds.iter().map(get));
        let replies = cluster.pipeline(MARKER_DATABASE, &commands).await?;
        let found = replies
            .iter()
            .filter_map(|reply| serde_json::from_slice::<Record>(reply.as_bytes()?).ok())
            .filter(|it| period.contains(&it.unix_ms) && Some(it.layout) == layout)
            .filter_map(|it| it.into_cut(later, run));
        let n_free = max_cuts - cuts.len();
        cuts.extend(found.take(n_free));
    }
    Ok(cuts)
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::archive::follow::chain::tests::cut_of;

    #[test]
    fn a_recorded_cut_keeps_its_transactions_and_sizes() {
        let mut cut = Cut { committed: BTreeSet::from([7]), ..cut_of(3, &["a", "b"]) };
        cut.shards.get_mut("b").unwrap().table_bytes = 9;
        let json = serde_json::to_vec(&Record::of(&cut).unwrap()).unwrap();
        let record: Record = serde_json::from_slice(&json).unwrap();
        let found = record.into_cut(&cut_of(8, &["a", "b"]), 1).unwrap();
        assert_eq!(found.id, BackupId::new(3_000, 1).unwrap());
        assert_eq!((found.number, found.marker, found.committed), (0, cut.marker, cut.committed));
        assert_eq!(found.shards["b"].table_bytes, 9);
    }

    #[test]
    fn a_cut_that_release_0_5_0_recorded_is_recovered() {
        let fixture = include_str!("../../../fixtures/waiting-cut.json").trim_end();
        let record: Record = serde_json::from_slice(fixture.as_bytes()).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), fixture);
        assert_eq!(key_of(record.unix_ms / 1_000), "ringkv:lineage:cut:1798850383");
        let mut later = cut_of(1_798_850_400, &["a", "b"]);
        later.source.losses = Some(Vec::new());
        assert_eq!(Some(record.layout), layout_of(&later));
        let cut = record.into_cut(&later, 1).unwrap();
        assert_eq!(cut.id.to_string(), "20270102T003943.431Z-00000001");
        assert_eq!(cut.marker.to_string(), "d039fd307bf62e041d66d1b6cda85bfd");
        assert_eq!(cut.committed, BTreeSet::from([7, u64::MAX]));
        assert_eq!((cut.shards["a"].table_bytes, cut.shards["b"].table_bytes), (4_096, 90_380));
    }

    #[test]
    fn other_shards_ranges_or_settings_are_another_layout() {
        let layout = layout_of(&cut_of(3, &["a", "b"]));
        assert_eq!(layout_of(&cut_of(8, &["a", "b"])), layout);
        let mut moved = cut_of(8, &["a", "b"]);
        moved.shards.get_mut("a").unwrap().ranges = Rc::from([ring::Point::MIN.slot()]);
        let mut importing = cut_of(8, &["a", "b"]);
        importing.source.during_import = true;
        for cut in [cut_of(8, &["a", "c"]), moved, importing] {
            assert_ne!(layout_of(&cut), layout);
        }
    }
}
