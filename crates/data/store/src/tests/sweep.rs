//! Tests of the expiry index and the sweeper.

use super::*;
use crate::{Pruner, TRANSACTION_EXPIRY_MS, TransactionRecord, TransactionRecordKind};

fn put(store: &Store, key: &RecordKey, expiry_ms: u64) {
    store.commit(&[Op::Put(key.clone(), expiring(1, "v", Some(expiry_ms)))]).unwrap();
}

#[test]
fn keys_come_due_in_order_at_their_exact_expiry() {
    let (_engine, store) = new_memory_store(Durability::EverySec);
    let keys = [b"a", b"b", b"c"].map(|key| RecordKey::new(key));
    keys.iter().zip([30, 10, 20]).for_each(|(key, expiry_ms)| put(&store, key, expiry_ms));
    for (now_ms, limit, due_keys) in
        [(9, 5, &[][..]), (10, 5, &[1]), (30, 2, &[1, 2]), (u64::MAX, 5, &[1, 2, 0])]
    {
        let keys = due_keys.iter().map(|n: &usize| keys[*n].clone()).collect();
        assert_eq!(due(&store, now_ms, limit), ExpiredKeys { keys, has_more: limit == 2 });
    }
}

#[test]
fn keys_that_are_not_removed_do_not_block_later_ones() {
    let (_engine, store) = new_memory_store(Durability::EverySec);
    (0..10).for_each(|n| put(&store, &RecordKey::new(&[n]), n.into()));
    let mut sweeper = Sweeper::new(store);
    let mut n_keys = |now_ms| sweeper.next(now_ms, 3).unwrap().keys.len();
    assert_eq!([(); 5].map(|()| n_keys(100)), [3, 3, 3, 1, 3], "the sweep wraps around");
    assert_eq!([n_keys(0), n_keys(100)], [1, 3], "the sweep restarts if time moves backwards");
}

#[test]
fn the_longest_key_expires_too() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), StoreConfig::small(Durability::EverySec)).unwrap();
    let key = RecordKey::new(&vec![b'k'; MAX_KEY_BYTES]);
    put(&store, &key, 5);
    assert_eq!(due(&store, 5, 1).keys, std::slice::from_ref(&key));
    store.commit(&[Op::Remove(key)]).unwrap();
    assert_eq!(due(&store, 5, 1), ExpiredKeys { keys: vec![], has_more: true });
    assert_eq!(due(&store, 5, 1), ExpiredKeys::default());
}

#[test]
fn a_damaged_record_does_not_stop_the_sweep() {
    let (engine, store) = new_memory_store(Durability::EverySec);
    let (damaged, intact) = (RecordKey::new(b"damaged"), RecordKey::new(b"sound"));
    put(&store, &damaged, 1);
    put(&store, &intact, 2);
    engine.corrupt(RecordKey::new(b"damaged").as_bytes(), b"?").unwrap();
    assert_eq!(due(&store, 9, 9).keys, [intact]);
    let error = store.get(&damaged).unwrap_err();
    assert!(!error.is_fatal() && error.to_string().contains("damaged"), "{error}");
}

#[test]
fn pruning_does_not_hide_a_damaged_intent() {
    let (engine, store) = new_memory_store(Durability::EverySec);
    let slot = ring::Point::MIN;
    let intent = TransactionRecord { kind: TransactionRecordKind::Intent, id: 7, slot };
    put(&store, &intent.key(), TRANSACTION_EXPIRY_MS);
    engine.corrupt(intent.key().as_bytes(), b"?").unwrap();
    let mut pruner = Pruner::new(store.clone());
    while pruner.prune(1_000).unwrap() {}
    assert_eq!(Vec::from_iter(store.transaction_records(slot.slot()).flatten()), [intent]);
}

#[test]
fn stale_entries_are_pruned_early_once_they_are_numerous() {
    let (_engine, store) = new_memory_store(Durability::EverySec);
    let keys: Vec<_> = (0..10_002_u32).map(|n| RecordKey::new(&n.to_be_bytes())).collect();
    let record = expiring(1, "v", Some(1 << 50));
    let puts: Vec<_> = keys.iter().map(|key| Op::Put(key.clone(), record.clone())).collect();
    store.commit(&puts).unwrap();
    let mut pruner = Pruner::new(store.clone());
    assert!(!pruner.is_mostly_stale(10_002));
    store.commit(&Vec::from_iter(keys[1..].iter().cloned().map(Op::Remove))).unwrap();
    assert!(pruner.is_mostly_stale(1) && !pruner.is_mostly_stale(2));
    while pruner.prune(1_000).unwrap() {}
    assert_eq!(due(&store, 1 << 50, 2), ExpiredKeys { keys: keys[..1].to_vec(), has_more: false });
}

#[test]
fn a_stale_entry_is_kept_if_its_key_is_written_again_during_the_sweep() {
    let (engine, store) = new_memory_store(Durability::EverySec);
    let key = RecordKey::new(b"key");
    put(&store, &key, 5);
    store.commit(&[Op::Remove(key.clone())]).unwrap();
    let (writer, written) = (store.clone(), key.clone());
    *engine.after_get.lock() = Some(Box::new(move || put(&writer, &written, 5)));
    assert_eq!(due(&store, 5, 9).keys, []);
    assert_eq!(due(&store, 5, 9).keys, [key]);
}

#[test]
fn the_periodic_pass_drops_stale_entries_and_continues_after_a_restart() {
    let (_engine, store) = new_memory_store(Durability::EverySec);
    let interval_ms = store.leftover_interval().as_millis() as u64;
    let keys = Vec::from_iter((0..100).map(|n| RecordKey::new(&[n])));
    keys.iter().zip(8 * interval_ms..).for_each(|(key, expiry_ms)| put(&store, key, expiry_ms));
    let remove = |n: usize| store.commit(&[Op::Remove(keys[n].clone())]).unwrap();
    // Runs at most this many steps of one entry, and returns how many entries are left.
    let prune = |now_ms, n_steps| {
        let mut pruner = Pruner::periodic(store.clone(), now_ms).unwrap()?;
        (0..n_steps).find(|_| !pruner.prune(1).unwrap());
        Some(store.indexed_from(0).count())
    };
    remove(0);
    remove(99);
    let due_ms = interval_ms + interval_ms / 2;
    assert_eq!([prune(interval_ms, 100), prune(due_ms - 1, 100)], [None, None]);
    assert_eq!([prune(due_ms, 70), prune(due_ms + 1, 40)], [Some(99), Some(98)]);
    remove(50);
    let due_ms = due_ms + interval_ms;
    assert_eq!([prune(due_ms - 1, 100), prune(due_ms, 100)], [None, Some(97)]);
}
