//! Tests of the on-disk engine, and their shared fixtures.

mod archive;
mod blobs;
mod compressed_log;
mod compression;
mod failure;
mod frame;
mod large;
mod merge;
mod model;
mod purge;
mod recovery;
mod snapshot;
mod space;
mod summaries;
mod sweep;
mod unreadable;
mod verify;
mod volume;
mod wal;

use std::fs;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tempfile::TempDir;

use super::memtable::Memtable;
use super::merge::{Entry, without_tombstones};
use super::tables::Tables;
use super::wal::{list_wal_numbers, wal_path};
use super::*;
use crate::{Durability, OnFailure, OpenError, StoreConfig};

/// A configuration in which a few writes fill a memtable.
const SMALL: StoreConfig = StoreConfig {
    cache_bytes: 1 << 20,
    memtable_bytes: 20_000,
    wal_bytes: 1 << 20,
    disk_reserve_bytes: 1 << 16,
    ..StoreConfig::small(Durability::Always)
};

fn try_open(dir: &Path) -> Result<DiskEngine, OpenError> {
    // The next commit returns the error too, so printing it is enough.
    let on_failure: OnFailure = Arc::new(|error| eprintln!("{error}"));
    DiskEngine::open(dir, SMALL, &on_failure)
}

fn open(dir: &Path) -> DiskEngine {
    try_open(dir).unwrap()
}

fn new_engine() -> (TempDir, DiskEngine) {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    (dir, engine)
}

fn open_error_message(dir: &Path) -> String {
    match try_open(dir) {
        Ok(_) => panic!("the corrupt store was opened"),
        Err(error @ OpenError::Corrupt { .. }) => error.to_string(),
        Err(error) => panic!("{error}"),
    }
}

fn put(key: &str, value: &str) -> Change {
    Change::Put(ColumnFamily::Records, key.to_owned().into(), value.to_owned().into())
}

fn remove(key: &str) -> Change {
    Change::Remove(ColumnFamily::Records, key.to_owned().into())
}

fn all(engine: &DiskEngine) -> Vec<(String, String)> {
    let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    let entries = engine.scan(ColumnFamily::Records, Bound::Unbounded, Bound::Unbounded);
    entries.map(Result::unwrap).map(|(key, value)| (text(key), text(value))).collect()
}

fn new_tables() -> (TempDir, Tables) {
    let dir = tempfile::tempdir().unwrap();
    let tables = Tables::open(dir.path(), SMALL).unwrap();
    (dir, tables)
}

/// Flushes the changes as one memtable, and makes the next reads go to the SSTs.
fn flush_memtable(tables: &Tables, changes: &[Change]) {
    flush_and_cache(tables, changes);
    tables.clear_row_cache();
}

fn flush_and_cache(tables: &Tables, changes: &[Change]) {
    let memtable = Memtable::new(0);
    memtable.apply(changes);
    tables.flush_memtable(&memtable, false, || Ok(())).unwrap();
}

fn all_of(tables: &Tables) -> impl Iterator<Item = (Bytes, Bytes)> + use<> {
    let no_memtables = None::<std::iter::Empty<Entry>>;
    let list = tables.list(ColumnFamily::Records);
    let entries =
        list.scan(no_memtables, Bound::Unbounded, Bound::Unbounded, &ReadFailures::default());
    without_tombstones(entries).map(Result::unwrap).map(|(key, value)| (key, value.load().unwrap()))
}

/// Lists the SST files of the records tree, oldest first.
fn table_files(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("1/tables")).unwrap().map(|entry| entry.unwrap().path());
    let mut tables: Vec<_> = files.collect();
    tables.sort_by_key(|path| path.file_name().unwrap().to_str().unwrap().parse::<u64>().unwrap());
    tables
}

/// Returns the total size of the WAL files and record SSTs.
fn disk_bytes(dir: &Path) -> u64 {
    let wals = list_wal_numbers(dir).unwrap().into_iter().map(|number| wal_path(dir, number));
    // Skip files that were deleted concurrently.
    let files = wals.chain(table_files(dir)).filter_map(|path| fs::metadata(path).ok());
    files.map(|file| file.len()).sum()
}

/// Flips a bit of a file in place. A second call restores it.
fn flip_bit(path: &Path, offset: u64) {
    use std::os::unix::fs::FileExt as _;
    let file = fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
}

/// Only a test that hangs waits this long.
pub(crate) const TEST_TIMEOUT: Duration = testkit::TIMEOUT;

/// Polls a condition for up to [`TEST_TIMEOUT`]. Returns whether it became true.
fn eventually(mut condition: impl FnMut() -> bool) -> bool {
    testkit::try_until("it holds", TEST_TIMEOUT, || Ok(condition())).is_ok()
}
