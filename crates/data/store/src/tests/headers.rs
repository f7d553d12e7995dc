//! Tests of headers that are stored separately from their large values.

use super::super::record::LARGE_VALUE_BYTES;
use super::*;

fn large(version: u64, expiry_ms: Option<u64>) -> Bytes {
    expiring(version, &"v".repeat(LARGE_VALUE_BYTES), expiry_ms)
}

/// Writes a [`large`] record with version 1, and then updates its header.
fn put_header(store: &Store, key: &RecordKey, version: u64, expiry_ms: u64) {
    let header = Op::PutHeader(key.clone(), large(version, Some(expiry_ms)), None);
    store.commit(&[Op::Put(key.clone(), large(1, None))]).unwrap();
    store.commit(&[header]).unwrap();
}

#[test]
fn changing_a_ttl_writes_few_bytes_regardless_of_value_size() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), StoreConfig::small(Durability::EverySec)).unwrap();
    let (key, value) = (RecordKey::new(b"key"), "v".repeat(1 << 20));
    store.commit(&[Op::Put(key.clone(), record(1, &value))]).unwrap();
    let wal_bytes = || std::fs::metadata(dir.path().join("engine/0.jnl")).unwrap().len();
    let (n_bytes, mut previous_expiry_ms) = (wal_bytes(), None);
    for version in 2..=100 {
        let expiry_ms = (version % 3 > 0).then_some(version);
        let record = expiring(version, &value, expiry_ms);
        store.commit(&[Op::PutHeader(key.clone(), record.clone(), previous_expiry_ms)]).unwrap();
        assert_eq!(store.get(&key).unwrap(), Some(Record::decode(record).unwrap()));
        previous_expiry_ms = expiry_ms;
    }
    let n_each = (wal_bytes() - n_bytes) / 99;
    assert!(n_each < 250, "{n_each} bytes per update");
    assert_eq!(n_entries(&store, ColumnFamily::Expiry), 1, "the index has no earlier expiries");
}

#[test]
fn a_header_is_removed_with_its_record() {
    let (_engine, store) = new_memory_store(Durability::EverySec);
    let key = RecordKey::new(b"key");
    let remove = || store.commit(&[Op::Remove(key.clone())]).map(|()| 0);
    let put = || store.commit(&[Op::Put(key.clone(), record(3, "short"))]).map(|()| 3);
    let apply_newer = || apply(&store, &[(key.clone(), large(4, None))]).map(|_| 4);
    let trim = || store.delete_ranges(&RangeSet::full(), 2, TrimKind::Records, |_| true).map(|_| 0);
    let replace: [&dyn Fn() -> Result<u64, StoreError>; 4] = [&remove, &put, &apply_newer, &trim];
    for replace in replace {
        put_header(&store, &key, 2, 5);
        assert_eq!(
            (n_entries(&store, ColumnFamily::Headers), due(&store, 5, 9).keys.len()),
            (1, 1)
        );
        assert_eq!(store.max_version().unwrap(), 2);
        let version = replace().unwrap();
        let found = store.get(&key).unwrap().map_or(0, |record| record.version);
        assert_eq!((found, n_entries(&store, ColumnFamily::Headers)), (version, 0));
    }
}

#[test]
fn a_scan_never_combines_a_header_with_an_older_value() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Store::open(dir.path(), StoreConfig::small(Durability::EverySec)).unwrap();
    let commit = |store: &Store, op: &dyn Fn(RecordKey) -> Op| {
        let keys = (0..200_u32).map(|number| RecordKey::new(&number.to_be_bytes()));
        store.commit(&keys.map(op).collect::<Vec<_>>()).unwrap();
    };
    commit(&open(), &|key| Op::Put(key, large(1, None)));
    let store = open();
    commit(&store, &|key| Op::PutHeader(key, large(2, Some(9)), None));
    let mut scan = store.scan(RingRange::FULL, None);
    assert!(scan.next().is_some());
    let new = "new".repeat(LARGE_VALUE_BYTES);
    commit(&store, &|key| Op::Put(key, record(3, &new)));
    commit(&store, &|key| Op::PutHeader(key, expiring(4, &new, Some(9)), None));
    for (key, record) in scan.map(decoded) {
        let is_new = record.value.is_some_and(|value| value == new);
        assert_eq!(record.version >= 3, is_new, "{key:?}");
    }
}

#[test]
fn reapplying_an_older_record_does_not_undo_a_header() {
    let (_engine, store) = new_memory_store(Durability::EverySec);
    let key = RecordKey::new(b"key");
    put_header(&store, &key, 5, 9);
    for version in 1..=5 {
        assert_eq!(apply(&store, &[(key.clone(), large(version, None))]).unwrap().n_newer_bytes, 0);
    }
    assert_eq!(store.get(&key).unwrap().unwrap().expiry_ms, Some(9));
}

#[test]
fn a_header_survives_a_crash_and_a_corrupt_one_is_an_error() {
    let (engine, store) = new_memory_store(Durability::EverySec);
    let key = RecordKey::new(b"key");
    put_header(&store, &key, 2, 9);
    store.sync().unwrap();
    let engine = engine.after_crash(0);
    let store = memory_store(&engine, Durability::EverySec);
    assert_eq!(all(&store)[&key], Record::decode(large(2, Some(9))).unwrap());
    engine
        .commit(&[Change::Put(ColumnFamily::Headers, key.as_bytes().clone(), "?".into())], true)
        .unwrap();
    assert!(!store.get(&key).unwrap_err().is_fatal());
    assert!(store.scan(RingRange::FULL, None).next().unwrap().is_err());
}
