//! Disk space: what is reserved, and what deletions free.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;

use proptest::prelude::*;

use super::super::reserve::Reserve;
use super::super::tables::Pass;
use super::*;

const RESERVE_BYTES: u64 = 1 << 20;

#[test]
fn a_reserve_is_held_until_a_write_needs_it_and_taken_again() {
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
    assert_eq!(fs::metadata(&path).unwrap().len(), 10, "by the newest configuration");
}

#[test]
fn what_was_deleted_leaves_the_disk_on_demand() {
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
    let is_reclaimed = comes_true(|| {
        engine.manage_space(true).unwrap();
        disk_bytes(dir.path()) <= before / 5
    });
    assert!(is_reclaimed, "{} of {before}", disk_bytes(dir.path()));
    assert_eq!(all(&engine).len(), 10);
}

#[test]
fn deletions_that_come_at_any_step_of_a_pass_free_their_space() {
    let value = "v".repeat(3_000);
    let keys = |every| (0..240).step_by(every).map(|number| format!("{number:03}"));
    for n_steps in 1.. {
        let ((_dir, tables), mut pass) = (new_tables(), Pass::default());
        for some in keys(1).collect::<Vec<_>>().chunks(40) {
            write_out(&tables, &some.iter().map(|key| put(key, &value)).collect::<Vec<_>>());
            while tables.reclaim(&mut pass).unwrap() {}
        }
        let before = tables.n_bytes();
        write_out(&tables, &keys(8).map(|key| remove(&key)).collect::<Vec<_>>());
        let is_under_way = (0..n_steps).all(|_| tables.reclaim(&mut pass).unwrap());
        write_out(&tables, &keys(2).map(|key| remove(&key)).collect::<Vec<_>>());
        while tables.reclaim(&mut pass).unwrap() {}
        let after = tables.n_bytes();
        assert!(after < before * 11 / 20, "{after} of {before}, after {n_steps} steps");
        if !is_under_way {
            return assert!(n_steps > 3, "a pass has several steps");
        }
    }
}

/// Each step writes out a memtable with these keys, put or removed; and may reclaim space then.
type Step = (Vec<(u8, bool)>, bool);

fn check_reclaiming(steps: &[Step]) {
    let (dir, mut tables) = new_tables();
    let (mut model, mut pass) = (BTreeMap::new(), Pass::default());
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
        write_out(&tables, &changes);
        if *reclaims {
            while tables.reclaim(&mut pass).unwrap() {}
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
            let found = tables.get(Table::Records, key.as_bytes()).unwrap();
            assert_eq!(found.as_ref(), model.get(key.as_bytes()));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn reclaiming_space_changes_nothing_else(
        steps in prop::collection::vec(
            (prop::collection::vec(any::<(u8, bool)>(), 1..40), any::<bool>()),
            1..24,
        ),
    ) {
        check_reclaiming(&steps);
    }
}
