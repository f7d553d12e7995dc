//! Tests of point-in-time snapshots.

use std::collections::BTreeMap;
use std::thread;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::position::Position;

type Model = BTreeMap<Bytes, Bytes>;

fn key(n: u8) -> String {
    format!("key {n:03}")
}

fn scan_all(snapshot: &dyn Snapshot) -> RawScan {
    snapshot.scan(ColumnFamily::Records, Bound::Unbounded, Bound::Unbounded)
}

fn live(entries: RawScan) -> Model {
    entries.map(Result::unwrap).filter_map(|(key, value)| Some((key, value?))).collect()
}

fn put_all(engine: &DiskEngine, value: &str) {
    let changes: Vec<_> = (0..200).map(|n| put(&key(n), value)).collect();
    engine.commit(&changes, false).unwrap();
}

fn flush(engine: &DiskEngine) {
    engine.flush(engine.last_position()).unwrap();
}

#[derive(Clone, Debug)]
enum Step {
    /// Writes consecutive keys with values of the given length, or removes them.
    Commit {
        first: u8,
        n_keys: u8,
        length: Option<usize>,
    },
    Flush,
    Snapshot,
}

fn step() -> impl Strategy<Value = Step> {
    // Few lengths, because a memtable overwrites a value of the same length in place.
    let length = prop::sample::select(vec![None, Some(10), Some(10), Some(300)]);
    prop_oneof![
        8 => (0_u8..128, 1_u8..100, length).prop_map(|(first, n_keys, length)| {
            Step::Commit { first, n_keys, length }
        }),
        1 => Just(Step::Flush),
        2 => Just(Step::Snapshot),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(36),
        ..ProptestConfig::with_cases(6)
    })]

    #[test]
    fn a_snapshot_is_isolated_from_later_changes(steps in prop::collection::vec(step(), 80..120)) {
        let (_dir, engine) = new_engine();
        let (mut model, mut snapshots) = (Model::new(), Vec::new());
        for (version, step) in steps.into_iter().enumerate() {
            match step {
                Step::Commit { first, n_keys, length } => {
                    let mut changes = Vec::new();
                    for key in (first..first + n_keys).map(key) {
                        changes.push(remove(&key));
                        model.remove(key.as_bytes());
                        if let Some(length) = length {
                            let value = format!("{version:0length$}");
                            changes.push(put(&key, &value));
                            model.insert(key.into(), value.into());
                        }
                    }
                    engine.commit(&changes, false).unwrap();
                }
                Step::Flush => flush(&engine),
                Step::Snapshot => {
                    // The oldest ones stay open, so that they outlive many compactions.
                    snapshots.truncate(3);
                    snapshots.push((engine.snapshot().unwrap(), model.clone()));
                }
            }
            let from = key((version * 37 % 128) as u8);
            let range = (Bound::Included(from.as_bytes()), Bound::Excluded(&b"key 200"[..]));
            for (snapshot, model) in &snapshots {
                let found = live(snapshot.scan(ColumnFamily::Records, range.0, range.1));
                prop_assert!(found.iter().eq(model.range::<[u8], _>(range)));
            }
        }
    }
}

#[test]
fn a_snapshot_never_contains_part_of_a_concurrent_commit() {
    let (_dir, engine) = new_engine();
    put_all(&engine, "000");
    thread::scope(|scope| {
        let writer = scope.spawn(|| (1..50).for_each(|n| put_all(&engine, &format!("{n:03}"))));
        let mut previous = Bytes::new();
        while previous != "049" {
            let is_finished = writer.is_finished();
            let values = Vec::from_iter(live(scan_all(&*engine.snapshot().unwrap())).into_values());
            assert_eq!(values, vec![values[0].clone(); 200]);
            assert!(values[0] >= previous && (!is_finished || values[0] == "049"));
            previous = values[0].clone();
        }
    });
}

#[test]
fn frequent_snapshots_create_no_files() {
    let (dir, engine) = new_engine();
    for n in 0..100 {
        engine.commit(&[put("key", &n.to_string())], false).unwrap();
        assert_eq!(live(scan_all(&*engine.snapshot().unwrap()))[&b"key"[..]], n.to_string());
    }
    assert_eq!((list_wal_numbers(dir.path()).unwrap().len(), table_files(dir.path())), (1, vec![]));
}

#[test]
fn a_snapshot_outlives_compactions_until_the_volume_is_full() {
    let (dir, engine) = new_engine();
    put_all(&engine, "old");
    flush(&engine);
    let (snapshot, pinned) = (engine.snapshot().unwrap(), table_files(dir.path()).remove(0));
    put_all(&engine, "new");
    flush(&engine);
    let replaced = table_files(dir.path()).remove(1);
    for _ in 0..8 {
        put_all(&engine, "new");
        flush(&engine);
    }
    assert!(eventually(|| !replaced.exists()), "the SSTs must be compacted");
    engine.manage_space(false).unwrap();
    assert_eq!(Vec::from_iter(live(scan_all(&*snapshot)).into_values()), ["old"; 200]);

    let mut running = scan_all(&*snapshot);
    assert!(running.next().unwrap().is_ok());
    engine.manage_space(true).unwrap();
    assert!(eventually(|| snapshot.check().is_err()));
    for mut scan in [running, scan_all(&*snapshot)] {
        let error = scan.next().unwrap().unwrap_err();
        assert!(matches!(error, StoreError::SnapshotRevoked(_)) && !error.is_fatal(), "{error}");
    }
    assert!(eventually(|| !pinned.exists()));
    assert_eq!(engine.read_failures().count().get(), 0);
}

#[test]
fn closing_the_engine_revokes_its_snapshots() {
    let (dir, engine) = new_engine();
    let snapshot = engine.snapshot().unwrap();
    drop(engine);
    assert!(matches!(scan_all(&*snapshot).next(), Some(Err(StoreError::SnapshotRevoked(_)))));
    assert!(try_open(dir.path()).is_ok(), "the snapshot must not keep the directory locked");
}

#[test]
fn a_corrupt_block_fails_the_scan() {
    let (dir, engine) = new_engine();
    put_all(&engine, &"v".repeat(100));
    flush(&engine);
    let path = table_files(dir.path()).remove(0);
    let mut bytes = fs::read(&path).unwrap();
    bytes[10_000] ^= 1;
    fs::write(path, bytes).unwrap();
    let entries: Vec<_> = scan_all(&*engine.snapshot().unwrap()).collect();
    assert!(entries[0].is_ok());
    assert!(matches!(entries.last(), Some(Err(StoreError::Unreadable { .. }))));
    assert!(engine.read_failures().count().get() > 0);
}

#[test]
fn a_replicas_snapshot_contains_only_applied_entries() {
    let dir = tempfile::tempdir().unwrap();
    let on_failure: OnFailure = Arc::new(|error| eprintln!("{error}"));
    let (engine, _) = DiskEngine::open_replica(dir.path(), SMALL, &on_failure, |_| false).unwrap();
    let (changes, position, mut body) = ([put("k", "v")], Position { term: 1, index: 1 }, vec![]);
    encode_changes(&changes, &mut body);
    engine.append_entry(position, &body, false).unwrap();
    let before = engine.snapshot().unwrap();
    engine.apply(&changes, position).unwrap();
    let after = engine.snapshot().unwrap();
    assert_eq!([before, after].map(|snapshot| live(scan_all(&*snapshot)).len()), [0, 1]);
}
