//! Tables that are damaged or cannot be read: that read fails, and everything else goes on.

use super::*;
use crate::StoreError;

const N_KEYS: u32 = 600;

fn key(n: u32) -> String {
    format!("key {n:06}")
}

/// Sets all keys, so that each memtable has some from everywhere.
fn fill(engine: &DiskEngine, life: u32) {
    for n in (0..N_KEYS).map(|n| n * 7 % N_KEYS) {
        engine.commit(&[put(&key(n), &format!("{life} {n:0200}"))], false).unwrap();
    }
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// A store whose keys lie in sorted tables only, and in no journal.
fn compacted() -> TempDir {
    let (dir, tables) = new_tables();
    for first in 0..8 {
        let keys = (first..N_KEYS).step_by(8);
        let changes = keys.map(|n| put(&key(n), &format!("{n:0200}")));
        write_out(&tables, &changes.collect::<Vec<_>>());
    }
    while tables.compact(false).unwrap() {}
    assert_eq!(tables.n_unsorted(), 0);
    dir
}

#[test]
fn one_damaged_block_fails_its_reads_and_holds_up_no_writes() {
    let dir = compacted();
    flip(&table_files(dir.path())[0], 2_000);
    let engine = open(dir.path());
    let read = |engine: &DiskEngine| {
        let found: Vec<_> =
            (0..N_KEYS).map(|n| engine.get(Table::Records, key(n).as_bytes())).collect();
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

    // Far more than fits into the tables that may lie beside each other.
    for life in 10..18 {
        fill(&engine, life);
    }
    assert_eq!(read(&engine).len(), 0, "all was written anew");
    let n_files = table_files(dir.path()).len();
    assert!(n_files < 60, "{n_files} files: what a compaction left goes");
    drop(engine);
    assert_eq!(read(&open(dir.path())).len(), 0);
}

#[test]
fn a_read_that_the_operating_system_fails_may_succeed_later() {
    let dir = compacted();
    let engine = open(dir.path());
    let moved = |from: &str, to: &str| {
        let path = |name| dir.path().join("1").join(name);
        fs::rename(path(from), path(to)).unwrap();
    };
    moved("tables", "elsewhere");
    let error = engine.get(Table::Records, key(7).as_bytes()).unwrap_err();
    assert!(matches!(error, StoreError::Unreadable { .. }), "{error}");
    let mut all = engine.scan(Table::Records, Bound::Unbounded, Bound::Unbounded);
    assert!(matches!(all.next(), Some(Err(StoreError::Unreadable { .. }))));
    engine.commit(&[put("other", "value")], true).unwrap();
    moved("elsewhere", "tables");
    assert!(engine.get(Table::Records, key(7).as_bytes()).unwrap().is_some());
    assert_eq!(super::all(&engine).len(), N_KEYS as usize + 1);
}

#[test]
fn a_damaged_file_of_a_tree_is_refused_by_its_name() {
    let dir = compacted();
    let table = table_files(dir.path()).pop().unwrap();
    let list = fs::read_dir(dir.path().join("1")).unwrap().map(|entry| entry.unwrap().path());
    let list = list.filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with('v'));
    let list = list.last().unwrap();
    let length = |path: &Path| usize::try_from(fs::metadata(path).unwrap().len()).unwrap();
    let (n_table, n_list) = (length(&table), length(&list));
    let current = dir.path().join("1/current");
    // Of a table: the block about it, its directory, which begins with a length, and the trailer.
    let places = (n_table - 500..n_table).step_by(19).map(|at| (&table, at));
    let places = places.chain((0..n_list).step_by(20).map(|at| (&list, at)));
    for (path, at) in places.chain((0..25).map(|at| (&current, at))) {
        flip(path, at);
        let text = match try_open(dir.path()) {
            Ok(_) => panic!("{}, byte {at}: it was opened", path.display()),
            Err(error) => error.to_string(),
        };
        let is_named = text.contains(path.to_str().unwrap()) && text.contains("restore");
        assert!(is_named, "{}, byte {at}: {text}", path.display());
        flip(path, at);
    }
    fs::remove_file(&table).unwrap();
    assert!(refusal(dir.path()).contains(table.to_str().unwrap()));
}

#[test]
fn writes_go_on_beside_a_new_table_that_cannot_be_read_as_long_as_there_is_room() {
    let (dir, engine) = new_engine();
    fill(&engine, 0);
    drop(engine);
    flip(table_files(dir.path()).last().unwrap(), 100);
    let engine = open(dir.path());
    let changes = (1..60).flat_map(|life| (0..N_KEYS).map(move |n| (life, n * 7 % N_KEYS)));
    let mut taken =
        changes.map(|(life, n)| engine.commit(&[put(&key(n), &format!("{life} {n:0200}"))], false));
    let n_taken = taken.by_ref().position(|taken| taken.is_err()).unwrap();
    let why = taken.next().unwrap().unwrap_err().to_string();
    assert!(n_taken > 10 * N_KEYS as usize && why.contains("no more fit"), "{n_taken}: {why}");
    assert!(engine.get(Table::Records, key(7).as_bytes()).unwrap().is_some());
}
