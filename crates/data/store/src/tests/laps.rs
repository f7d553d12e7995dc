//! Tests of removing a large backlog of expired keys that are not in memory.

use std::collections::HashSet;

use super::*;
use crate::SweepCost;

const NOW_MS: u64 = 1 << 20;

fn key(number: u64) -> RecordKey {
    RecordKey::new(&number.to_be_bytes())
}

fn put(number: u64, expiry_ms: Option<u64>) -> Op {
    Op::Put(key(number), expiring(1, "v", expiry_ms))
}

/// A store in which these keys have expired, and as many others have not.
fn cold_store(n_expired: u64) -> Store {
    let (engine, store) = new_memory_store(Durability::EverySec);
    let puts = (0..n_expired).flat_map(|n| [put(n, Some(1 + n)), put(!n, Some(2 * NOW_MS))]);
    store.commit(&puts.collect::<Vec<_>>()).unwrap();
    engine.faults().cached_keys = Some(HashSet::new());
    store
}

/// Sweeps until nothing is due. `remove` gets the keys of each step, and the cost so far.
fn sweep(sweeper: &mut Sweeper, mut remove: impl FnMut(Vec<RecordKey>, SweepCost)) -> SweepCost {
    let mut total = SweepCost::default();
    loop {
        let ExpiredKeys { keys, has_more } = sweeper.next(NOW_MS, 256).unwrap();
        let cost = sweeper.take_cost();
        total.n_random_reads += cost.n_random_reads;
        total.n_scanned_bytes += cost.n_scanned_bytes;
        remove(keys, total);
        sweeper.consider_lap(NOW_MS).unwrap();
        if !has_more {
            return total;
        }
    }
}

fn remove_all(store: &Store, keys: impl IntoIterator<Item = RecordKey>) {
    store.commit(&Vec::from_iter(keys.into_iter().map(Op::Remove))).unwrap();
}

#[test]
fn the_random_reads_of_a_backlog_do_not_grow_with_it() {
    let costs = [100, 1_000, 10_000].map(|n_expired| {
        let store = cold_store(n_expired);
        let mut sweeper = Sweeper::new(store.clone());
        let cost = sweep(&mut sweeper, |keys, _| remove_all(&store, keys));
        assert_eq!(sweeper.next(NOW_MS, 256).unwrap(), ExpiredKeys::default());
        assert_eq!(sweeper.backlog_start_ms(), None);
        for cf in [ColumnFamily::Records, ColumnFamily::Expiry] {
            assert_eq!(n_entries(&store, cf) as u64, n_expired, "only the live keys remain");
        }
        (cost.n_random_reads, cost.n_scanned_bytes > 0)
    });
    assert_eq!(costs, [(100, false), (32, true), (32, true)]);
}

#[test]
fn a_lap_keeps_the_entries_of_keys_that_it_has_skipped_or_missed() {
    let store = cold_store(2_000);
    let mut sweeper = Sweeper::new(store.clone());
    let locked = key(1_500);
    // It arrives in a handoff when the lap has passed its place, long after its expiry.
    let received = (5_000..6_000).min_by_key(|number| key(*number)).unwrap();
    let mut n_steps = 0;
    let mut found_again = Vec::new();
    sweep(&mut sweeper, |mut keys, cost| {
        n_steps += usize::from(cost.n_scanned_bytes > 0);
        if n_steps == 3 {
            store.commit(&[put(received, Some(1))]).unwrap();
        }
        found_again.extend(keys.extract_if(.., |it| [&locked, &key(received)].contains(&&*it)));
        remove_all(&store, keys);
    });
    assert_eq!(found_again, [locked.clone(), key(received), locked]);
}

#[test]
fn a_lap_drops_stale_entries_without_touching_their_keys() {
    let store = cold_store(2_000);
    store.commit(&Vec::from_iter((0..2_000).map(|number| put(number, None)))).unwrap();
    let cost = sweep(&mut Sweeper::new(store.clone()), |keys, _| assert_eq!(keys, []));
    assert_eq!(cost.n_random_reads, 32);
    assert_eq!(
        [ColumnFamily::Records, ColumnFamily::Expiry].map(|cf| n_entries(&store, cf)),
        [4_000, 2_000]
    );
}

#[test]
fn an_entry_behind_the_sweeper_is_found_by_the_next_round() {
    let store = cold_store(0);
    let mut sweeper = Sweeper::new(store.clone());
    assert_eq!(sweeper.next(NOW_MS, 9).unwrap(), ExpiredKeys::default());
    store.commit(&[put(1, Some(5))]).unwrap();
    assert_eq!(sweeper.next(NOW_MS + 1, 9).unwrap().keys, [key(1)]);
}

#[test]
fn one_lap_removes_a_burst_that_has_only_begun_to_expire() {
    let store = cold_store(4_000);
    let mut sweeper = Sweeper::new(store.clone());
    remove_all(&store, sweeper.next(1_000, 256).unwrap().keys);
    for now_ms in [1_000, 3_999] {
        sweeper.consider_lap(now_ms).unwrap();
        assert_eq!(sweeper.next(now_ms, 256).unwrap(), ExpiredKeys::default());
    }
    assert_eq!(sweeper.backlog_start_ms(), Some(32));
    sweeper.consider_lap(NOW_MS).unwrap();
    let cost = sweep(&mut sweeper, |keys, _| remove_all(&store, keys));
    assert_eq!((cost.n_random_reads, n_entries(&store, ColumnFamily::Records)), (32, 4_000));
}

#[test]
fn a_lap_is_planned_at_the_start_of_a_burst_but_not_if_lookups_keep_up() {
    let is_planned = [1, 3].map(|interval_ms| {
        let store = cold_store(0);
        let puts = (0..4_000).map(|n| put(n, Some(1 + n * interval_ms)));
        store.commit(&Vec::from_iter(puts)).unwrap();
        let mut sweeper = Sweeper::new(store.clone());
        remove_all(&store, sweeper.next(200, 256).unwrap().keys);
        sweeper.consider_lap(200).unwrap();
        sweeper.next(200, 256).unwrap().keys.is_empty()
    });
    assert_eq!(is_planned, [true, false]);
}

#[test]
fn the_entries_that_a_lap_has_kept_do_not_start_another() {
    let store = cold_store(2_000);
    let mut n_returned = 0;
    sweep(&mut Sweeper::new(store), |keys, _| n_returned += keys.len());
    assert_eq!(n_returned, 32 + 2_000 + 2_000);
}
