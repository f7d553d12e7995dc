//! Tests that a corrupt or unreadable SST fails only the reads that need it.

use super::*;
use crate::StoreError;

const N_KEYS: u32 = 600;

fn key(n: u32) -> String {
    format!("key {n:06}")
}

/// Writes all keys in an order that spreads each memtable over the whole key range.
fn fill(engine: &DiskEngine, round: u32) {
    for n in (0..N_KEYS).map(|n| n * 7 % N_KEYS) {
        engine.commit(&[put(&key(n), &format!("{round} {n:0200}"))], false).unwrap();
    }
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// Returns a store with all keys compacted below level 0, and no WAL.
fn compacted() -> TempDir {
    let (dir, tables) = new_tables();
    for first in 0..8 {
        let keys = (first..N_KEYS).step_by(8);
        let changes = keys.map(|n| put(&key(n), &format!("{n:0200}")));
        flush_memtable(&tables, &changes.collect::<Vec<_>>());
    }
    while tables.compact(false).unwrap() {}
    assert_eq!(tables.n_l0_runs(), 0);
    dir
}

#[test]
fn a_corrupt_block_fails_its_reads_but_does_not_block_writes() {
    let dir = compacted();
    flip(&table_files(dir.path())[0], 2_000);
    let engine = open(dir.path());
    let read = |engine: &DiskEngine| {
        let found: Vec<_> =
            (0..N_KEYS).map(|n| engine.get(ColumnFamily::Records, key(n).as_bytes())).collect();
        let (right, wrong): (Vec<_>, Vec<_>) = found.into_iter().partition(Result::is_ok);
        assert!(right.into_iter().all(|found| found.unwrap().is_some()));
        wrong.into_iter().map(Result::unwrap_err).collect::<Vec<StoreError>>()
    };
    let errors = read(&engine);
    assert!(!errors.is_empty() && errors.len() < N_KEYS as usize / 2, "{}", errors.len());
    for error in &errors {
        assert!(!error.is_fatal() && error.to_string().contains("1/tables/"), "{error}");
    }
    let failures = engine.read_failures();
    assert!(failures.count().get() >= errors.len() as u64);
    assert!(failures.last().unwrap().contains("check the disk"));

    // Write far more than level 0 can hold.
    for round in 10..18 {
        fill(&engine, round);
    }
    assert_eq!(read(&engine).len(), 0, "every key was overwritten");
    let n_files = table_files(dir.path()).len();
    assert!(n_files < 60, "{n_files} files: failed compactions must clean up");
    drop(engine);
    assert_eq!(read(&open(dir.path())).len(), 0);
}

#[test]
fn a_read_that_hits_an_io_error_can_succeed_later() {
    let dir = compacted();
    let engine = open(dir.path());
    let moved = |from: &str, to: &str| {
        let path = |name| dir.path().join("1").join(name);
        fs::rename(path(from), path(to)).unwrap();
    };
    moved("tables", "elsewhere");
    let error = engine.get(ColumnFamily::Records, key(7).as_bytes()).unwrap_err();
    assert!(matches!(error, StoreError::Unreadable { .. }), "{error}");
    let mut all = engine.scan(ColumnFamily::Records, Bound::Unbounded, Bound::Unbounded);
    assert!(matches!(all.next(), Some(Err(StoreError::Unreadable { .. }))));
    engine.commit(&[put("other", "value")], true).unwrap();
    moved("elsewhere", "tables");
    assert!(engine.get(ColumnFamily::Records, key(7).as_bytes()).unwrap().is_some());
    assert_eq!(super::all(&engine).len(), N_KEYS as usize + 1);
}

#[test]
fn opening_a_tree_names_the_corrupt_file() {
    let dir = compacted();
    let table = table_files(dir.path()).pop().unwrap();
    let list = fs::read_dir(dir.path().join("1")).unwrap().map(|entry| entry.unwrap().path());
    let list = list.filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with('v'));
    let list = list.last().unwrap();
    let length = |path: &Path| usize::try_from(fs::metadata(path).unwrap().len()).unwrap();
    let (n_table, n_list) = (length(&table), length(&list));
    let current = dir.path().join("1/current");
    // Covers the SST's metadata block, its TOC (which starts with a length), and its trailer.
    let offsets = (n_table - 500..n_table).step_by(19).map(|at| (&table, at));
    let offsets = offsets.chain((0..n_list).step_by(20).map(|at| (&list, at)));
    for (path, at) in offsets.chain((0..25).map(|at| (&current, at))) {
        flip(path, at);
        let text = match try_open(dir.path()) {
            Ok(_) => panic!("{}, byte {at}: the corrupt store was opened", path.display()),
            Err(error) => error.to_string(),
        };
        let is_named = text.contains(path.to_str().unwrap()) && text.contains("restore");
        assert!(is_named, "{}, byte {at}: {text}", path.display());
        flip(path, at);
    }
    fs::remove_file(&table).unwrap();
    assert!(open_error_message(dir.path()).contains(table.to_str().unwrap()));
}

#[test]
fn writes_continue_with_an_unreadable_level_0_sst_until_the_level_is_full() {
    let (dir, engine) = new_engine();
    fill(&engine, 0);
    drop(engine);
    flip(table_files(dir.path()).last().unwrap(), 100);
    let engine = open(dir.path());
    let changes = (1..60).flat_map(|round| (0..N_KEYS).map(move |n| (round, n * 7 % N_KEYS)));
    let mut taken = changes
        .map(|(round, n)| engine.commit(&[put(&key(n), &format!("{round} {n:0200}"))], false));
    let n_taken = taken.by_ref().position(|taken| taken.is_err()).unwrap();
    let why = taken.next().unwrap().unwrap_err().to_string();
    assert!(n_taken > 10 * N_KEYS as usize && why.contains("level 0 is full"), "{n_taken}: {why}");
    engine.shared.tables.clear_row_cache();
    assert!(engine.get(ColumnFamily::Records, key(7).as_bytes()).unwrap().is_some());
}
