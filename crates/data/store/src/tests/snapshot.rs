//! Tests of snapshots of the store.

use super::super::record::LARGE_VALUE_BYTES;
use super::*;

pub(super) fn records_of(snapshot: &Snapshot, range: RingRange) -> Model {
    let entries = snapshot.scan(range).map(Result::unwrap);
    entries.filter_map(|(key, record)| Some((key, record?))).collect()
}

#[test]
fn a_snapshot_keeps_records_and_their_separate_headers() {
    let dir = tempfile::tempdir().unwrap();
    let config = StoreConfig { memtable_bytes: 20_000, ..StoreConfig::small(Durability::EverySec) };
    let store = Store::open(dir.path(), config).unwrap();
    let keys: Vec<_> = (0..200).map(|n| RecordKey::new(&[n])).collect();
    let value = "v".repeat(LARGE_VALUE_BYTES);
    let change = |every, op: &dyn Fn(RecordKey) -> Op| {
        store.commit(&Vec::from_iter(keys.iter().step_by(every).cloned().map(op))).unwrap();
    };
    let mut taken = Vec::new();
    let mut take = || taken.push((store.snapshot().unwrap(), all(&store)));
    change(1, &|key| Op::Put(key, record(1, &value)));
    take();
    change(2, &|key| Op::PutHeader(key, expiring(2, &value, Some(7)), None));
    take();
    change(3, &Op::Remove);
    change(5, &|key| Op::Put(key, record(3, "short")));
    take();
    store.delete_ranges(&RangeSet::full(), u64::MAX, TrimKind::Records, |_| true).unwrap();
    take();
    let part = RingRange::new(keys[0].point(), Point::MAX).unwrap();
    let single = RingRange::new(keys[1].point(), keys[1].point()).unwrap();
    for range in [RingRange::FULL, part, single] {
        for (snapshot, model) in &taken {
            let mut expected = model.clone();
            expected.retain(|key, _| range.contains(key.point()));
            assert_eq!(records_of(snapshot, range), expected);
        }
    }
    drop(store);
    assert!(matches!(taken[0].0.check(), Err(StoreError::SnapshotRevoked(_))));
}

#[test]
fn a_snapshot_contains_a_batch_once_it_is_released() {
    let (engine, store) = new_memory_store(Durability::EverySec);
    let mut writer = store.writer().unwrap();
    engine.faults().defers_commits = true;
    writer.write(Op::Put(RecordKey::new(b"key"), record(1, "v")));
    let batch = writer.seal(BlockingLimit::None).unwrap();
    let before = store.snapshot().unwrap();
    assert!(engine.complete_commit() && store.released() == batch);
    let snapshots = [before, store.snapshot().unwrap()];
    assert_eq!(snapshots.map(|snapshot| records_of(&snapshot, RingRange::FULL).len()), [0, 1]);
}

#[test]
fn a_corrupt_record_fails_the_scan_and_is_named() {
    let (engine, store) = new_memory_store(Durability::EverySec);
    engine.corrupt(RecordKey::new(b"the key").as_bytes(), b"?").unwrap();
    let error = store.snapshot().unwrap().scan(RingRange::FULL).next().unwrap().unwrap_err();
    assert!(!error.is_fatal() && error.to_string().contains("the key"), "{error}");
}

#[test]
fn an_overlay_adds_replaces_and_removes_records_in_order() {
    let (_, store) = new_memory_store(Durability::EverySec);
    let key = |point| RecordKey::with_point(Point(point), b"key");
    store.commit(&[2, 3, 5, 6].map(|point| Op::Put(key(point), record(1, "old")))).unwrap();
    let snapshot = store.snapshot().unwrap();
    let new = Record::decode(record(2, "new")).ok();
    let puts = [1, 3, 4, 7].map(|point| (key(point), new.clone()));
    snapshot.set_overlay(puts.into_iter().chain([(key(5), None)]).collect());
    let versions = |first, last| {
        let entries = snapshot.scan(RingRange::new(Point(first), Point(last)).unwrap());
        let entries = entries.map(Result::unwrap);
        Vec::from_iter(entries.filter_map(|(key, record)| Some((key.point().0, record?.version))))
    };
    assert_eq!(versions(0, u128::MAX), [(1, 2), (2, 1), (3, 2), (4, 2), (6, 1), (7, 2)]);
    assert_eq!(versions(3, 4), [(3, 2), (4, 2)]);
    assert_eq!([3, 5].map(|point| snapshot.get(&key(point)).unwrap()), [new, None]);
}
