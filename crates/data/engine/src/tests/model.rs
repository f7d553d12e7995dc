//! Tests that the on-disk engine behaves like a sorted map across flushes and compactions.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Step {
    /// Puts or removes `n_keys` consecutive keys in one commit.
    Commit {
        first: u8,
        n_keys: u8,
        is_put: bool,
        syncs: bool,
    },
    /// Scans `n_keys` consecutive keys; `kinds` selects the type of each bound.
    Scan {
        first: u8,
        n_keys: u8,
        kinds: (u8, u8),
    },
    Reopen,
    ClearCache,
}

fn step() -> impl Strategy<Value = Step> {
    let keys = (0_u8..128, 1_u8..64);
    prop_oneof![
        8 => (keys.clone(), any::<(bool, bool)>()).prop_map(|((first, n_keys), (is_put, syncs))| {
            Step::Commit { first, n_keys, is_put, syncs }
        }),
        4 => (keys, (0_u8..3, 0_u8..3)).prop_map(|((first, n_keys), kinds)| {
            Step::Scan { first, n_keys, kinds }
        }),
        1 => Just(Step::Reopen),
        3 => Just(Step::ClearCache),
    ]
}

fn key(n: u8) -> String {
    format!("a key with more than twenty bytes, {n:03}")
}

fn bound<T>(kind: u8, key: T) -> Bound<T> {
    [Bound::Unbounded, Bound::Included(()), Bound::Excluded(())][usize::from(kind)].map(|()| key)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_engine_behaves_like_a_sorted_map(steps in prop::collection::vec(step(), 1..60)) {
        let (dir, mut engine) = new_engine();
        let mut model = BTreeMap::new();
        for (version, step) in steps.into_iter().enumerate() {
            match step {
                Step::Commit { first, n_keys, is_put, syncs } => {
                    let (mut changes, value) = (Vec::new(), format!("{version:0200}"));
                    for key in (first..first + n_keys).map(key) {
                        // If a key occurs twice in a commit, the last change wins.
                        changes.extend([put(&key, "earlier"), remove(&key)]);
                        model.remove(&key);
                        if is_put {
                            changes.push(put(&key, &value));
                            model.insert(key, value.clone());
                        }
                    }
                    engine.commit(&changes, syncs).unwrap();
                }
                Step::Scan { first, n_keys, kinds } => {
                    let (from, to) = (key(first), key(first + n_keys));
                    let range = (bound(kinds.0, from.as_str()), bound(kinds.1, to.as_str()));
                    let expected: Vec<&str> =
                        model.range::<str, _>(range).map(|(key, _)| key.as_str()).collect();
                    let (from, to) = (range.0.map(str::as_bytes), range.1.map(str::as_bytes));
                    let entries = engine.scan(ColumnFamily::Records, from, to);
                    let found = entries.map(|entry| entry.unwrap().0);
                    prop_assert_eq!(found.collect::<Vec<_>>(), expected);
                }
                Step::ClearCache => engine.shared.tables.clear_row_cache(),
                Step::Reopen => {
                    drop(engine);
                    engine = open(dir.path());
                }
            }
            for key in (0..192).map(key) {
                let found = engine.get(ColumnFamily::Records, key.as_bytes()).unwrap();
                prop_assert_eq!(found.as_deref(), model.get(&key).map(String::as_bytes));
            }
        }
        prop_assert_eq!(all(&engine), model.into_iter().collect::<Vec<_>>());
    }
}

#[test]
fn readers_see_every_commit_during_flushes() {
    let (dir, engine) = new_engine();
    let value = "v".repeat(300);
    for n in 0..5_000_u32 {
        let (key, earlier) = (format!("{n:05}"), format!("{:05}", n / 2));
        engine.commit(&[put(&key, &value)], false).unwrap();
        assert!(
            engine.get(ColumnFamily::Records, earlier.as_bytes()).unwrap().is_some(),
            "{earlier}"
        );
        if n % 250 == 0 {
            engine.shared.tables.clear_row_cache();
            assert_eq!(all(&engine).len(), n as usize + 1);
        }
    }
    assert!(engine.headroom_bytes() > 0 && disk_bytes(dir.path()) > 1_500_000);
}

#[test]
fn a_parallel_flush_produces_one_sorted_run() {
    let (_dir, tables) = new_tables();
    let keys = (0..2_001).map(|n| format!("{n:05}"));
    for value in ["old", "new"] {
        let memtable = Memtable::new(0);
        memtable.apply(&keys.clone().map(|key| put(&key, value)).collect::<Vec<_>>());
        tables.flush_memtable(&memtable, true, || Ok(())).unwrap();
    }
    assert_eq!(tables.n_l0_runs(), 2);
    let found: Vec<_> = all_of(&tables).collect();
    assert!(found.iter().all(|(key, _)| key.is_unique()), "keys must not pin their blocks");
    let expected: Vec<_> = keys.map(|key| (key.into(), "new".into())).collect();
    assert_eq!(found, expected);
}

#[test]
fn a_flush_keeps_only_the_tombstones_that_hide_something() {
    let (_dir, tables) = overlapping(1, &["a", "old", "z"], "value");
    flush_memtable(&tables, &[put("brief", "value"), remove("brief"), remove("old")]);
    let list = tables.list(ColumnFamily::Records);
    assert_eq!(list.tables().map(|it| it.table.tombstone_count()).sum::<u64>(), 1);
    assert_eq!(Vec::from_iter(all_of(&tables).map(|(key, _)| key)), ["a", "z"]);
}

/// Flushes `n_tables` SSTs with the same keys.
fn overlapping(n_tables: u64, keys: &[&str], value: &str) -> (TempDir, Tables) {
    let (dir, tables) = new_tables();
    let changes: Vec<_> = keys.iter().map(|key| put(key, value)).collect();
    (0..n_tables).for_each(|_| flush_memtable(&tables, &changes));
    (dir, tables)
}

#[test]
fn a_flush_updates_the_row_cache_and_a_compaction_keeps_it() {
    let (dir, tables) = new_tables();
    let read = || tables.get(ColumnFamily::Records, b"key");
    for value in [Some("1"), Some("2"), None, Some("3"), Some("longer")] {
        flush_and_cache(&tables, &[value.map_or(remove("key"), |value| put("key", value))]);
        assert_eq!(read().unwrap().as_deref(), value.map(str::as_bytes));
    }
    let mut pass = tables::ReclaimPass::default();
    while tables.reclaim(&mut pass).unwrap() {}
    table_files(dir.path()).iter().for_each(|file| flip_bit(file, 0));
    assert_eq!(read().unwrap().unwrap(), "longer");
    tables.clear_row_cache();
    assert!(read().is_err());
}

#[test]
fn readers_that_race_with_flushes_leave_no_stale_row() {
    let (_dir, tables) = new_tables();
    let read = || tables.get(ColumnFamily::Records, b"key").unwrap();
    std::thread::scope(|scope| {
        let flusher = scope.spawn(|| {
            for version in (0..50).map(|it| it.to_string()) {
                flush_and_cache(&tables, &[put("key", &version)]);
                assert_eq!(read().unwrap(), version);
            }
        });
        while !flusher.is_finished() {
            tables.clear_row_cache();
            read();
        }
    });
}

#[test]
fn a_memtables_size_includes_only_the_newest_value_of_a_key() {
    let memtable = Memtable::new(0);
    memtable.apply(&[remove("key")]);
    let n_bytes = memtable.n_bytes();
    for value in ["one", "two", "three", ""] {
        memtable.apply(&[put("key", value)]);
        let found = memtable.get(ColumnFamily::Records, b"key");
        assert_eq!(found, Some(Some(value.into())));
        assert_eq!(memtable.n_bytes(), n_bytes + value.len() as u64);
    }
}

#[test]
fn a_scan_pins_compacted_ssts_until_it_is_dropped() {
    let (dir, tables) = overlapping(8, &["a", "b", "c", "d"], &"v".repeat(10_000));
    let mut found = all_of(&tables).map(|(key, _)| key);
    assert_eq!(found.next().unwrap(), "a");
    while tables.compact(false).unwrap() {}
    assert_eq!(found.by_ref().collect::<Vec<_>>(), ["b", "c", "d"]);
    drop(found);
    let n_bytes = disk_bytes(dir.path());
    assert!(n_bytes < 2 * tables.n_bytes(), "{n_bytes} of {}", tables.n_bytes());
    assert!(tables.get(ColumnFamily::Records, b"a").unwrap().is_some());
}

#[test]
fn a_level_0_backlog_at_startup_does_not_block_writes() {
    let (dir, tables) = overlapping(30, &["first", "last"], "v");
    assert!(tables.n_l0_runs() >= 20, "{}", tables.n_l0_runs());
    drop(tables);
    let engine = open(dir.path());
    let value = "v".repeat(1_000);
    for n in 0..200 {
        engine.commit(&[put(&n.to_string(), &value)], false).unwrap();
    }
    assert_eq!(all(&engine).len(), 202);
}

#[test]
fn overwriting_one_key_rotates_the_wal() {
    let (dir, engine) = new_engine();
    let value = "v".repeat(10_000);
    for _ in 0..1_000 {
        engine.commit(&[put("key", &value)], false).unwrap();
    }
    assert!(disk_bytes(dir.path()) < 3 * SMALL.wal_bytes);
}
