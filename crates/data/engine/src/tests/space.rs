//! Tests of the disk reserve and of reclaiming space.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;

use proptest::prelude::*;

use super::super::reserve::Reserve;
use super::super::tables::ReclaimPass;
use super::*;
use crate::position::Position;

const RESERVE_BYTES: u64 = 1 << 20;

#[test]
fn the_reserve_is_released_when_a_write_needs_it_and_reacquired() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("RESERVE");
    let reserve = Reserve::open(dir.path(), RESERVE_BYTES).unwrap();
    assert!(fs::metadata(&path).unwrap().blocks() * 512 >= RESERVE_BYTES);
    assert!(reserve.free_bytes().unwrap() > RESERVE_BYTES);
    for kind in [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded] {
        let mut n_attempts = 0;
        let written = reserve.write(|| {
            n_attempts += 1;
            if path.exists() { Err(io::Error::from(kind)) } else { Ok(()) }
        });
        assert!(written.is_ok() && n_attempts == 2);
        assert_eq!(reserve.free_bytes().unwrap(), 0, "the volume counts as full");
        assert!(reserve.write(|| Err::<(), _>(kind.into())).is_err());
        reserve.maintain().unwrap();
        assert!(path.exists() && reserve.free_bytes().unwrap() > RESERVE_BYTES);
    }
    drop(reserve);
    Reserve::open(dir.path(), 10).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().len(), 10, "reopening must resize the reserve");
}

#[test]
fn deleted_data_is_reclaimed_on_a_full_volume() {
    let (dir, engine) = new_engine();
    let value = "v".repeat(10_000);
    let key = |n: u32| format!("{n:03}");
    for n in 0..100 {
        engine.commit(&[put(&key(n), &value)], false).unwrap();
    }
    let before = disk_bytes(dir.path());
    for n in 0..90 {
        engine.commit(&[remove(&key(n))], false).unwrap();
    }
    let is_reclaimed = eventually(|| {
        engine.manage_space(true).unwrap();
        disk_bytes(dir.path()) <= before / 5
    });
    assert!(is_reclaimed, "{} of {before}", disk_bytes(dir.path()));
    assert_eq!(all(&engine).len(), 10);
}

#[test]
fn deletions_at_any_step_of_a_pass_are_reclaimed() {
    let value = "v".repeat(3_000);
    let keys = |every| (0..240).step_by(every).map(|number| format!("{number:03}"));
    for n_steps in 1.. {
        let ((_dir, tables), mut pass) = (new_tables(), ReclaimPass::default());
        for some in keys(1).collect::<Vec<_>>().chunks(40) {
            flush_memtable(&tables, &some.iter().map(|key| put(key, &value)).collect::<Vec<_>>());
            while tables.reclaim(&mut pass).unwrap() {}
        }
        let before = tables.n_bytes();
        flush_memtable(&tables, &keys(8).map(|key| remove(&key)).collect::<Vec<_>>());
        let is_in_progress = (0..n_steps).all(|_| tables.reclaim(&mut pass).unwrap());
        flush_memtable(&tables, &keys(2).map(|key| remove(&key)).collect::<Vec<_>>());
        while tables.reclaim(&mut pass).unwrap() {}
        let after = tables.n_bytes();
        assert!(after < before * 11 / 20, "{after} of {before}, after {n_steps} steps");
        if !is_in_progress {
            return assert!(n_steps > 3, "a pass has several steps");
        }
    }
}

/// Returns keys that are spread over the key space, like record keys.
fn hashed(number: u32) -> String {
    format!("{:08x}", number.wrapping_mul(0x9e37_79b1))
}

fn put_sized(number: u32, n_bytes: usize) -> Change {
    put(&hashed(number), &"v".repeat(n_bytes))
}

const EAGER: StoreConfig = StoreConfig { garbage_interval: Duration::from_millis(5), ..SMALL };

fn no_failure() -> OnFailure {
    Arc::new(|error| panic!("{error}"))
}

fn table_bytes(dir: &Path) -> u64 {
    let files = table_files(dir).into_iter().filter_map(|path| fs::metadata(path).ok());
    files.map(|file| file.len()).sum()
}

#[test]
fn an_idle_store_reclaims_deleted_and_overwritten_data() {
    let removals = |end| (0..end).map(|number| remove(&hashed(number))).collect::<Vec<_>>();
    let shrunk = (0..30).map(|number| put_sized(number, 1)).collect();
    // Key count, value size, changes to commit, and the percentage of space that may remain.
    for (n_keys, value_bytes, changes, percent) in [
        (3, 100_000, removals(3), 0),
        (5_000, 10, removals(5_000), 0),
        (300, 1_000, removals(120), 65),
        (30, 10_000, shrunk, 5),
    ] {
        for restarts in [false, true] {
            let (dir, tables) = new_tables();
            flush_memtable(
                &tables,
                &Vec::from_iter((0..n_keys).map(|n| put_sized(n, value_bytes))),
            );
            while tables.compact(false).unwrap() {}
            drop(tables);
            let before = table_bytes(dir.path());
            let start = |config| DiskEngine::open(dir.path(), config, &no_failure()).unwrap();
            let mut engine = start(if restarts { SMALL } else { EAGER });
            engine.commit(&changes, false).unwrap();
            let expected = all(&engine);
            if restarts {
                drop(engine);
                engine = start(EAGER);
            }
            let is_freed = eventually(|| table_bytes(dir.path()) <= before * percent / 100);
            assert!(is_freed, "{n_keys} keys: {} of {before}", table_bytes(dir.path()));
            assert_eq!(all(&engine), expected);
        }
    }
}

#[test]
fn an_idle_follower_deletes_dead_ssts_and_released_wal_files() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, _) =
        DiskEngine::open_replica(dir.path(), EAGER, &no_failure(), |_| false).unwrap();
    let at = |index| Position { index, term: 1 };
    engine.apply(&Vec::from_iter((0..50).map(|n| put_sized(n, 5_000))), at(1)).unwrap();
    engine.flush(at(1)).unwrap();
    engine.apply(&Vec::from_iter((0..50).map(|n| remove(&hashed(n)))), at(2)).unwrap();
    assert!(eventually(|| table_bytes(dir.path()) == 0));
    assert_eq!(engine.flushed_position().unwrap(), at(2));
    assert_eq!(list_wal_numbers(dir.path()).unwrap(), [0, 1, 2]);
    engine.retain_wals_from(1);
    assert!(eventually(|| list_wal_numbers(dir.path()).unwrap() == [1, 2]));
}

#[test]
fn the_estimate_weighs_entries_by_their_size() {
    let (_dir, tables) = new_tables();
    let size = |number| if number < 4 { 50_000 } else { 90 };
    flush_memtable(
        &tables,
        &Vec::from_iter((0..2_000).map(|number| put_sized(number, size(number)))),
    );
    let percent = || {
        let garbage = tables.garbage(ColumnFamily::Records, |_| false).unwrap().0;
        garbage.dead_bytes * 100 / garbage.total_bytes
    };
    assert_eq!(percent(), 0);
    flush_memtable(&tables, &Vec::from_iter((0..4).map(|number| remove(&hashed(number)))));
    assert!((43..=55).contains(&percent()), "{}", percent());
    assert!(!tables.collect(ColumnFamily::Records, &mut ReclaimPass::default(), u64::MAX).unwrap());
    assert_eq!(percent(), 0, "nothing is left to start another collection");
}

#[test]
fn incremental_collection_of_a_large_store_terminates() {
    const N_KEYS: u32 = 8_000;
    // Only the first 40 values are large; they take half of the space.
    for (n_deleted, percent) in [(40, 60), (N_KEYS, 10)] {
        let (_dir, tables) = new_tables();
        let size = |number| if number < 40 { 30_000 } else { 130 };
        for first in 0..40 {
            let numbers = (first..N_KEYS).step_by(40);
            flush_memtable(&tables, &Vec::from_iter(numbers.map(|n| put_sized(n, size(n)))));
            while tables.compact(false).unwrap() {}
        }
        let (before, mut pass) = (tables.n_bytes(), ReclaimPass::default());
        flush_memtable(
            &tables,
            &Vec::from_iter((0..n_deleted).map(|number| remove(&hashed(number)))),
        );
        let n_steps =
            (0..5_000).position(|_| !tables.collect(ColumnFamily::Records, &mut pass, 0).unwrap());
        assert!(n_steps.is_some_and(|n_steps| n_steps > 1), "{n_steps:?}");
        assert!(tables.n_bytes() <= before * percent / 100, "{} of {before}", tables.n_bytes());
        assert_eq!(all_of(&tables).count(), (N_KEYS - n_deleted) as usize);
        assert!(
            !tables.collect(ColumnFamily::Records, &mut pass, 0).unwrap(),
            "nothing is rewritten twice"
        );
    }
}

#[test]
fn writes_and_restarts_between_the_steps_of_a_collection_lose_nothing() {
    const N_KEYS: u32 = 2_000;
    let ((dir, mut tables), mut pass) = (new_tables(), ReclaimPass::default());
    let mut model = BTreeMap::new();
    for round in 0..90_u32 {
        // The store grows to several levels, then loses most keys, then grows again.
        let deleted_of_8 = if (40..60).contains(&round) { 7 } else { 1 };
        let mut changes = Vec::new();
        for number in round * 250..(round + 1) * 250 {
            let key = hashed(number * 7 % N_KEYS);
            if (number + round) % 8 < deleted_of_8 {
                changes.push(remove(&key));
                model.remove(key.as_bytes());
            } else {
                let value = format!("{number:0900}");
                changes.push(put(&key, &value));
                model.insert(Bytes::from(key), Bytes::from(value));
            }
        }
        flush_memtable(&tables, &changes);
        while tables.compact(false).unwrap() {}
        if round >= 40 {
            (0..round % 25).all(|_| tables.collect(ColumnFamily::Records, &mut pass, 0).unwrap());
        }
        if round % 7 == 6 {
            drop(tables);
            (tables, pass) = (Tables::open(dir.path(), SMALL).unwrap(), ReclaimPass::default());
            assert!(all_of(&tables).eq(model.clone()), "after round {round}");
        }
    }
}

/// The keys to put (true) or remove in one flush, and whether to reclaim space afterwards.
type Step = (Vec<(u8, bool)>, bool);

fn check_reclaiming(steps: &[Step]) {
    let (dir, mut tables) = new_tables();
    let (mut model, mut pass) = (BTreeMap::new(), ReclaimPass::default());
    for (number, (keys, reclaims)) in steps.iter().enumerate() {
        let mut changes = Vec::new();
        for (key, is_put) in keys {
            let (key, value) = (format!("{:02}", key % 64), format!("{number:03000}"));
            changes.push(if *is_put { put(&key, &value) } else { remove(&key) });
            model.remove(&Bytes::from(key.clone()));
            if *is_put {
                model.insert(Bytes::from(key), Bytes::from(value));
            }
        }
        flush_memtable(&tables, &changes);
        if *reclaims {
            match number % 3 {
                0 => while tables.reclaim(&mut pass).unwrap() {},
                1 => while tables.collect(ColumnFamily::Records, &mut pass, 0).unwrap() {},
                _ => while tables.collect(ColumnFamily::Records, &mut pass, u64::MAX).unwrap() {},
            }
            let n_live: usize = model.values().map(Bytes::len).sum();
            assert!(tables.n_bytes() < 2 * n_live as u64 + 30_000, "{}", tables.n_bytes());
        } else {
            tables.compact(false).unwrap();
        }
        if number % 8 == 7 {
            drop(tables);
            tables = Tables::open(dir.path(), SMALL).unwrap();
        }
        assert!(all_of(&tables).collect::<BTreeMap<_, _>>() == model, "after step {number}");
        for key in (0..64).map(|n| format!("{n:02}")) {
            let found = tables.get(ColumnFamily::Records, key.as_bytes()).unwrap();
            assert_eq!(found.as_ref(), model.get(key.as_bytes()));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn reclaiming_space_preserves_the_data(
        steps in prop::collection::vec(
            (prop::collection::vec(any::<(u8, bool)>(), 1..40), any::<bool>()),
            1..24,
        ),
    ) {
        check_reclaiming(&steps);
    }
}

#[test]
fn a_small_level_0_is_merged_without_rewriting_the_next_level() {
    let dir = tempfile::tempdir().unwrap();
    let tables =
        Tables::open(dir.path(), StoreConfig { memtable_bytes: 150_000, ..SMALL }).unwrap();
    let flush_and_compact = |changes: &[Change]| {
        flush_memtable(&tables, changes);
        while tables.compact(false).unwrap() {}
    };
    flush_and_compact(&Vec::from_iter((0..400).map(|n| put(&n.to_string(), &"v".repeat(400)))));
    let old_files = table_files(dir.path());
    for round in 0..20 {
        flush_and_compact(&[remove(&round.to_string()), put("99", &round.to_string())]);
        assert!(tables.n_l0_runs() < 8);
        let read = |key: &str| tables.get(ColumnFamily::Records, key.as_bytes()).unwrap();
        assert_eq!([read(&round.to_string()), read("99")], [None, Some(round.to_string().into())]);
    }
    assert!(old_files.iter().all(|file| file.exists()));
    assert_eq!(all_of(&tables).count(), 380);
}
