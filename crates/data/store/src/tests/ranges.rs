//! Tests of counting, applying and deleting ranges.

use proptest::prelude::*;
use ring::Count;

use super::*;

fn keys(n: u32) -> impl Iterator<Item = RecordKey> {
    (0..n).map(|n| RecordKey::new(n.to_string().as_bytes()))
}

fn half() -> RangeSet {
    RingRange::new(Point::MIN, Point(u128::MAX / 2)).unwrap().into()
}

fn count(store: &Store, ranges: &RangeSet, now_ms: u64) -> Count {
    store.count_chunk(ranges, now_ms, u64::MAX).unwrap().count
}

fn delete(store: &Store, ranges: &RangeSet, max_version: u64, kind: TrimKind) -> TrimProgress {
    store.delete_ranges(ranges, max_version, kind, |_| true).unwrap()
}

#[test]
fn counts_distinguish_live_keys_from_records() {
    let (_engine, store) = new_memory_store(Durability::EverySec);
    let mut ops: Vec<Op> = keys(10).map(|key| Op::Put(key, record(1, "12345"))).collect();
    ops.push(Op::Put(RecordKey::new(b"gone"), tombstone(1).encode()));
    ops.push(Op::Put(RecordKey::new(b"late"), expiring(1, "", Some(100))));
    store.commit(&ops).unwrap();
    let whole = count(&store, &RangeSet::full(), 99);
    assert_eq!(whole, Count { keys: 11, bytes: 10 * 6 + 4, records: 12 });
    assert_eq!(count(&store, &RangeSet::full(), 100).keys, 10);
    assert_eq!(store.max_version().unwrap(), 1);
}

#[test]
fn counting_in_chunks_gives_the_same_total() {
    let (_engine, store) = new_memory_store(Durability::EverySec);
    store.commit(&keys(100).map(|key| Op::Put(key, record(1, "v"))).collect::<Vec<_>>()).unwrap();
    let ranges =
        half().union(&RingRange::new(Point(u128::MAX / 4 * 3), Point::MAX).unwrap().into());
    let whole = count(&store, &ranges, 0);
    assert_eq!(whole.records + count(&store, &ranges.complement(), 0).records, 100);
    for records_max in [0, 1, 7, whole.records - 1, whole.records, whole.records + 1] {
        let (mut total, mut rest, mut n_chunks) = (Count::default(), ranges.clone(), 0);
        while !rest.is_empty() {
            let chunk = store.count_chunk(&rest, 0, records_max).unwrap();
            assert!(chunk.count.records <= records_max.max(1), "{records_max}: {chunk:?}");
            assert!(rest.covers(&chunk.rest) && rest != chunk.rest);
            total += chunk.count;
            (rest, n_chunks) = (chunk.rest, n_chunks + 1);
        }
        assert_eq!((total, n_chunks), (whole, whole.records.div_ceil(records_max.max(1))));
    }
}

#[test]
fn a_deletion_is_bounded_by_range_and_version_and_can_stop() {
    let (_engine, store) = new_memory_store(Durability::EverySec);
    let ops = keys(3_000).map(|key| Op::Put(key, expiring(7, "v", Some(5))));
    store.commit(&ops.collect::<Vec<_>>()).unwrap();
    let newer = RecordKey::new(b"0");
    store.commit(&[Op::Put(newer.clone(), record(8, "new"))]).unwrap();

    let mut n_chunks = 0;
    let should_continue = |_: &TrimProgress| {
        n_chunks += 1;
        n_chunks < 2
    };
    let stopped = store.delete_ranges(&half(), 7, TrimKind::Records, should_continue).unwrap();
    assert!(!stopped.is_finished && stopped.n_records < 1_000, "{stopped:?}");

    let rest = delete(&store, &half(), 7, TrimKind::Records);
    assert!(rest.is_finished);
    let left = all(&store);
    assert_eq!(left.len() as u64, 3_000 - stopped.n_records - rest.n_records);
    assert!(left.keys().all(|key| *key == newer || !half().contains(key.point())));

    delete(&store, &RangeSet::full(), 7, TrimKind::Records);
    assert_eq!(all(&store).len(), 1);
    assert!(
        n_entries(&store, ColumnFamily::Expiry) <= 1,
        "index entries are deleted with their records"
    );
}

#[test]
fn dropping_tombstones_leaves_values_and_newer_tombstones() {
    let (_engine, store) = new_memory_store(Durability::EverySec);
    let ops = keys(100).zip(1_u64..).map(|(key, version)| {
        let record = record(version, "v");
        Op::Put(key, if version % 2 == 0 { tombstone(version).encode() } else { record })
    });
    store.commit(&ops.collect::<Vec<_>>()).unwrap();
    let dropped = delete(&store, &RangeSet::full(), 50, TrimKind::Tombstones);
    assert_eq!((dropped.n_records, dropped.is_finished), (25, true));
    assert_eq!(all(&store).values().filter(|record| record.value.is_none()).count(), 25);
}

#[test]
fn a_damaged_record_is_deleted_with_the_rest_and_never_counted_as_a_key() {
    let (engine, store) = new_memory_store(Durability::EverySec);
    engine.corrupt(RecordKey::new(b"a").as_bytes(), b"\x01\x07").unwrap();
    let full = RangeSet::full();
    assert_eq!(count(&store, &full, 0), Count { records: 1, ..Count::default() });
    delete(&store, &full, u64::MAX, TrimKind::Tombstones);
    assert_eq!(count(&store, &full, 0).records, 1);
    delete(&store, &full, 0, TrimKind::Records);
    assert_eq!(count(&store, &full, 0).records, 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Chunks may repeat, overlap, or contain a key twice. The newest version of each key wins.
    #[test]
    fn applying_keeps_the_newest_of_each_key(
        chunks in prop::collection::vec(
            prop::collection::vec((0_u8..6, 1_u64..20, any::<bool>()), 0..8),
            1..8,
        ),
    ) {
        let (_engine, store) = new_memory_store(Durability::EverySec);
        let (mut model, mut n_keys) = (Model::new(), 0);
        for chunk in chunks {
            let records: Vec<(RecordKey, Record)> = chunk
                .into_iter()
                .map(|(key, version, is_put)| {
                    // As on a real source, the version determines the record's contents.
                    let is_put = is_put && version % 3 != 0;
                    let value = is_put.then(|| version.to_string().into());
                    let version = version * 2 + u64::from(is_put);
                    let record = Record { version, expiry_ms: None, kind: Kind::String, value };
                    (RecordKey::new(&[key]), record)
                })
                .collect();
            let encoded: Vec<_> =
                records.iter().map(|(key, record)| (key.clone(), record.encode())).collect();
            let applied = apply(&store, &encoded).unwrap();
            n_keys += applied.n_new_keys;
            let highest = records.iter().map(|(_, record)| record.version).max();
            prop_assert_eq!(applied.max_version, highest.unwrap_or(0));
            for (key, record) in records {
                if model.get(&key).is_none_or(|stored| stored.version < record.version) {
                    model.insert(key, record);
                }
            }
            prop_assert_eq!(&all(&store), &model);
            let n_live = model.values().filter(|record| record.value.is_some()).count();
            prop_assert_eq!(n_keys, i64::try_from(n_live).unwrap());
        }
    }
}

#[test]
fn damaged_records_are_not_applied() {
    let (engine, store) = new_memory_store(Durability::EverySec);
    let intact = (RecordKey::new(b"a"), record(1, "v"));
    let damaged = (RecordKey::new(b"b"), Bytes::from_static(b"\x09"));
    assert!(apply(&store, &[intact.clone(), damaged]).is_err());
    assert!(all(&store).is_empty());
    engine.corrupt(RecordKey::new(b"a").as_bytes(), b"?").unwrap();
    apply(&store, &[intact]).unwrap();
    assert_eq!(all(&store).len(), 1, "valid records replace damaged ones");
}

#[test]
fn a_replicated_store_applies_records_in_larger_commits() {
    let engine = Arc::new(FaultyEngine::default());
    engine.lease.get_or_init(Arc::default);
    let store = memory_store(&engine, Durability::EverySec);
    let records: Vec<_> = keys(1_100).map(|key| (key, record(7, "value"))).collect();
    let mut n_keys = Vec::new();
    let noted = |applied: &ApplyStats, _| {
        n_keys.push(applied.n_new_keys);
        None
    };
    store.apply_with_note(&records, noted).unwrap();
    assert_eq!(n_keys, [1_024, 1_100]);
}

#[test]
fn a_note_is_committed_with_each_chunk_of_records() {
    let (_engine, store) = new_memory_store(Durability::EverySec);
    let records: Vec<_> = keys(150).map(|key| (key, record(7, "value"))).collect();
    let name = Bytes::from_static(b"name");
    let mut calls = Vec::new();
    let noted = |applied: &ApplyStats, is_last: bool| {
        calls.push((applied.n_new_keys, is_last));
        Some((name.clone(), Bytes::from(applied.n_new_keys.to_string())))
    };
    let applied = store.apply_with_note(&records, noted).unwrap();
    assert_eq!(applied.n_newer_bytes, 10 * 6 + 90 * 7 + 50 * 8);
    assert_eq!(calls, [(64, false), (128, false), (150, true)]);
    assert_eq!(store.note(&name).unwrap().as_deref(), Some(&b"150"[..]));
    store.apply_with_note(&[], |_, _| Some((name.clone(), Bytes::new()))).unwrap();
    assert_eq!(store.note(&name).unwrap().as_deref(), Some(&b""[..]));
    store.remove_note(&name).unwrap();
    assert_eq!(store.note(&name).unwrap(), None);
}

#[test]
fn received_pages_do_not_count_as_keys() {
    let (_engine, store) = new_memory_store(Durability::EverySec);
    let key = RecordKey::new(b"list");
    let page = RecordKey::page(ring::PageRange::new(key.point(), 1), 1);
    let records = [key, page].map(|key| (key, record(7, "value")));
    assert_eq!(store.apply_with_note(&records, |_, _| None).unwrap().n_new_keys, 1);
}
