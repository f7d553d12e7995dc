//! Writes archives with given changes.

use std::collections::BTreeSet;

use bytes::Bytes;
use commands::Value;
use commands::collection::{self, Head};
use engine::{Change, ColumnFamily};
use ring::{DatabaseSet, HashTags, KeyHash, RangeSet, RingRange};
use shard_api::{AcceptedLoss, SnapshotId};
use store::{
    Flushes, Kind, MetaKey, Record, RecordKey, Scope, TransactionRecord, TransactionRecordKind,
};
use tempfile::TempDir;
use transactions::{Stored, Write};

use super::{name, put, source, store};
use crate::archive::names::PointName;
use crate::archive::point::{Base, FORMAT, RestorePoint, ShardPoint, Source};
use crate::archive::segment::{self, Segment};
use crate::crypto::NONCE_BYTES;
use crate::{BackupId, Location, Storage, StorageOptions};

pub(super) const INTERVAL_MS: u64 = 5_000;
pub(super) const COLOCATED: u8 = 2;

pub(super) fn key(database: u8, name: &str) -> RecordKey {
    let colocated = DatabaseSet::from_iter([COLOCATED]);
    RecordKey::of(KeyHash { hash_tags: HashTags::On, colocated, database }, name.as_bytes())
}

pub(super) fn write(key: &RecordKey, version: u64, value: Value, expiry_ms: Option<u64>) -> Change {
    let record = Record { version, expiry_ms, kind: value.kind, value: Some(value.bytes) };
    Change::Put(ColumnFamily::Records, key.as_bytes().clone(), record.encode())
}

fn record(key: &RecordKey, version: u64, value: Bytes) -> Change {
    write(key, version, value.into(), None)
}

/// Returns the head of a list, and the changes that write its pages. A short list has none.
pub(super) fn list_of(key: &RecordKey, version: u64, n_elements: usize) -> (Value, Vec<Change>) {
    let mut elements = collection::Builder::default();
    for index in 0..n_elements {
        elements.push(b"", format!("{version:050}{index:050}").as_bytes());
    }
    let mut head = Head { generation: version, metadata: Bytes::new(), tree: elements.finish() };
    head.tree.split_root().unwrap();
    let range = head.pages(key).unwrap();
    let value = Value { kind: Kind::List, bytes: head.encode() };
    let page = |(number, page): (_, Option<Bytes>)| {
        Some(record(&RecordKey::page(range, number), version, page?))
    };
    (value, head.tree.into_changes().filter_map(page).collect())
}

pub(super) fn set(key: &RecordKey, version: u64) -> Change {
    record(key, version, version.to_string().into())
}

pub(super) fn remove(key: &RecordKey) -> Change {
    Change::Remove(ColumnFamily::Records, key.as_bytes().clone())
}

pub(super) fn prepare(id: u64, key: &RecordKey, write: Write) -> Change {
    let slot = key.point().slot().start();
    let intent = TransactionRecord { kind: TransactionRecordKind::Intent, id, slot };
    let stored = Stored::Intent { home: slot, writes: vec![(key.clone(), write)] };
    record(&intent.key(), 1, stored.encode())
}

pub(super) fn flush(database: u8, version: u64) -> Change {
    let flushes = Flushes::new(Scope::Database(database), &RangeSet::full(), version);
    put(ColumnFamily::Meta, MetaKey::Flushes.key(), &flushes.encode())
}

pub(super) struct Builder {
    pub(super) dir: TempDir,
    pub(super) storage: Storage,
    pub(super) points: Vec<RestorePoint>,
    /// These apply to the next point.
    pub(super) committed: BTreeSet<u64>,
    pub(super) flushed: DatabaseSet,
    /// Applies to all later points.
    pub(super) losses: Vec<AcceptedLoss>,
    n_segments: u32,
}

impl Builder {
    pub(super) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let location = Location::Directory(dir.path().into());
        Self {
            storage: Storage::new(location, &StorageOptions::default()).unwrap(),
            dir,
            points: Vec::new(),
            committed: BTreeSet::new(),
            flushed: DatabaseSet::EMPTY,
            losses: Vec::new(),
            n_segments: 0,
        }
    }

    async fn segment(&mut self, unix_ms: u64, changes: Vec<Change>) -> Segment {
        self.n_segments += 1;
        let id = BackupId::new(unix_ms, self.n_segments).unwrap();
        let changes = engine::last_changes(changes);
        let (file, segment) = segment::encode(id, &changes, None, [0; NONCE_BYTES]).unwrap();
        self.storage.put(&source().archive().segment(id), file).await.unwrap();
        segment
    }

    /// Adds a point with the ranges and the changes of each shard. Those of a new shard become its
    /// base.
    pub(super) async fn point(&mut self, shards: Vec<(Vec<RingRange>, Vec<Change>)>) -> BackupId {
        let previous_ms = self.points.len() as u64 * INTERVAL_MS;
        let unix_ms = previous_ms + INTERVAL_MS;
        let mut listed = Vec::new();
        for (index, (ranges, changes)) in shards.into_iter().enumerate() {
            let known = self.points.last().and_then(|it| Some(it.shards.get(index)?.base));
            let segments = vec![self.segment(unix_ms, changes).await];
            listed.push(ShardPoint {
                name: format!("kv-{index}"),
                index: unix_ms,
                table_bytes: 0,
                base: known.unwrap_or(Base { started_ms: previous_ms + 1, ..Base::default() }),
                base_pages: known.is_none().then(|| segments.clone()),
                ranges: Some(ranges),
                log: if known.is_some() { segments } else { Vec::new() },
            });
        }
        let flushed = std::mem::take(&mut self.flushed);
        let losses = Some(self.losses.clone());
        let follows_gap = self.points.last().is_some_and(|it| it.source.losses != losses);
        let name = PointName { flushed, follows_gap, ..name(unix_ms, previous_ms, 1) };
        let point = RestorePoint {
            format: FORMAT,
            name,
            source: Source {
                colocated_databases: DatabaseSet::from_iter([COLOCATED]),
                losses,
                ..source()
            },
            encryption: None,
            marker: SnapshotId(unix_ms.into()),
            committed: std::mem::take(&mut self.committed),
            shards: listed,
            lost_logs: None,
        };
        store(&self.storage, &[&point]).await;
        self.points.push(point);
        name.id
    }

    pub(super) fn delete<'a>(&self, segments: impl Iterator<Item = &'a Segment>) {
        for segment in segments {
            let path = self.dir.path().join(source().archive().segment(segment.id));
            std::fs::remove_file(path).unwrap();
        }
    }
}
