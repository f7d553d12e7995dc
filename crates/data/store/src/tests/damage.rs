//! Tests of a large value whose blob is damaged. What succeeds here has not read the blob.

use std::fs;

use engine::format::Generation;
use ring::PageRange;
use shell::rng::SplitMix64;
use tempfile::TempDir;

use super::*;

const VALUE_BYTES: usize = 64 << 10;

/// Returns a store in which `key` has a damaged value, with version 7 and expiry time 9.
fn with_damaged_value(key: &RecordKey) -> (TempDir, Store) {
    let dir = tempfile::tempdir().unwrap();
    let open = || Store::open(dir.path(), StoreConfig::small(Durability::EverySec)).unwrap();
    let store = open();
    format::raise(dir.path(), Generation::NEWEST).unwrap();
    let mut random = SplitMix64::new(1);
    let value = Some((0..VALUE_BYTES / 8).flat_map(|_| random.next_u64().to_be_bytes()).collect());
    let record = Record { version: 7, expiry_ms: Some(9), kind: Kind::String, value };
    store.commit(&[Op::Put(key.clone(), record.encode())]).unwrap();
    drop(store);
    let first_table = || fs::read_dir(dir.path().join("engine/blobs/tables")).unwrap().next();
    // Recovery flushes the WAL in the background. Closing waits for a flush that has begun.
    let recovered = open();
    testkit::until("the flush has begun", || first_table().is_some());
    drop(recovered);
    let table = first_table().unwrap().unwrap().path();
    let mut bytes = fs::read(&table).unwrap();
    bytes[VALUE_BYTES / 2] ^= 1;
    fs::write(table, bytes).unwrap();
    let store = open();
    (dir, store)
}

fn back_up(store: &Store) -> Result<(), StoreError> {
    store.snapshot()?.scan(RingRange::FULL).try_for_each(|entry| entry.map(drop))
}

fn hand_off(store: &Store) -> Result<(), StoreError> {
    store.scan(RingRange::FULL, None).try_for_each(|entry| entry.map(drop))
}

#[test]
fn counting_expiry_and_trimming_do_not_read_a_large_value() {
    let key = RecordKey::new(b"k");
    let (_dir, store) = with_damaged_value(&key);
    assert_eq!(store.header(&key, ReadMode::Blocking).unwrap().unwrap().value_bytes, VALUE_BYTES);
    let count = store.count_chunk(&RangeSet::full(), 0, 9).unwrap().count;
    assert_eq!((count.keys, count.bytes), (1, 1 + VALUE_BYTES as u64));
    assert_eq!(store.max_version().unwrap(), 7);
    assert_eq!(apply(&store, &[(key.clone(), record(6, "older"))]).unwrap().n_newer_bytes, 0);
    assert_eq!(due(&store, 9, 9).keys, [key]);
    let trimmed = store.delete_ranges(&RangeSet::full(), 7, TrimKind::Records, |_| true).unwrap();
    assert_eq!((trimmed.n_records, store.read_failures().count().get()), (1, 0));
}

#[test]
fn errors_name_the_key_until_it_is_overwritten() {
    let key = RecordKey::new(b"a\r\nkey");
    let (_dir, store) = with_damaged_value(&key);
    for result in [store.get(&key).map(drop), back_up(&store), hand_off(&store)] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(r#"key "a\r\nkey" in database 0"#), "{error}");
    }
    store.commit(&[Op::Put(key, record(8, "new"))]).unwrap();
    assert!(back_up(&store).is_ok() && hand_off(&store).is_ok());
}

#[test]
fn a_backup_does_not_read_the_pages_of_a_deleted_collection() {
    let page = RecordKey::page(PageRange::new(Point::MIN, 1), 1);
    let (_dir, store) = with_damaged_value(&page);
    assert!(store.get(&page).is_err() && back_up(&store).is_ok());
}

#[test]
fn a_long_key_is_shortened_in_an_error() {
    let error = RecordKey::new(&[b'k'; MAX_KEY_BYTES]).name_in(StoreError::Corrupt(String::new()));
    assert!(error.to_string().len() < 2_000 && error.to_string().contains("k..."));
}
