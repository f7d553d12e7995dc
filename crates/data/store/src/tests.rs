//! Tests of the store, and their shared fixtures.

mod archive;
mod clock;
mod crash;
mod damage;
mod databases;
mod headers;
mod laps;
mod legacy_formats;
mod model;
mod opening;
mod pipeline;
mod ranges;
mod record;
mod snapshot;
mod sweep;
mod write_counts;

use std::collections::BTreeMap;
use std::ops::Bound;

use engine::{Change, ColumnFamily, FaultyEngine};
use handoff::TrimKind;
use ring::{Point, RangeSet};
use tokio::sync::watch;

use super::sweep::ExpiredKeys;
use super::*;

type Model = BTreeMap<RecordKey, Record>;

/// An encoded record without expiry.
fn record(version: u64, value: &str) -> Bytes {
    expiring(version, value, None)
}

fn expiring(version: u64, value: &str, expiry_ms: Option<u64>) -> Bytes {
    let value = Some(Bytes::copy_from_slice(value.as_bytes()));
    Record { version, expiry_ms, kind: Kind::String, value }.encode()
}

const fn tombstone(version: u64) -> Record {
    Record { version, expiry_ms: None, kind: Kind::String, value: None }
}

/// Creates a store that records background failures in the engine's [`engine::Faults`].
fn memory_store(engine: &Arc<FaultyEngine>, durability: Durability) -> Store {
    let (engine, observer) = (Arc::clone(engine), Arc::clone(engine));
    let on_failure: OnFailure =
        Arc::new(move |error| observer.faults().reported_errors.push(error.to_string()));
    Store::with_engine(engine, StoreConfig::small(durability), on_failure).unwrap()
}

fn new_memory_store(durability: Durability) -> (Arc<FaultyEngine>, Store) {
    let engine = Arc::new(FaultyEngine::default());
    let store = memory_store(&engine, durability);
    (engine, store)
}

fn decoded(entry: Result<(RecordKey, Bytes), StoreError>) -> (RecordKey, Record) {
    let (key, record) = entry.unwrap();
    (key, Record::decode(record).unwrap())
}

fn all(store: &Store) -> Model {
    store.scan(RingRange::FULL, None).map(decoded).collect()
}

fn n_entries(store: &Store, cf: ColumnFamily) -> usize {
    store.engine.scan(cf, Bound::Unbounded, Bound::Unbounded).count()
}

fn apply(store: &Store, records: &[(RecordKey, Bytes)]) -> Result<ApplyStats, StoreError> {
    store.apply_with_note(records, |_, _| None)
}

/// Runs the first step of a sweep.
fn due(store: &Store, now_ms: u64, limit: usize) -> ExpiredKeys {
    Sweeper::new(store.clone()).next(now_ms, limit).unwrap()
}

/// Blocks until the watched batch number reaches `no`.
fn wait_for(no: BatchNo, mut watched: watch::Receiver<BatchNo>) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(watched.wait_for(|reached| *reached >= no)).unwrap();
}
