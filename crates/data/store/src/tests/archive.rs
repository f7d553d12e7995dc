//! Tests of the markers and the bases that an archiver needs.

use engine::{LogMarker, LogQuery, MemoryEngine, decode_changes};
use shell::rng::SplitMix64;

use super::super::record::LARGE_VALUE_BYTES;
use super::snapshot::records_of;
use super::*;

fn mark(writer: &mut Writer, id: u128) {
    writer.seal_with(LogMarker { id, ..LogMarker::default() });
}

/// The log from marker 1 to marker 2.
fn log_of(store: &Store) -> Vec<Change> {
    let query = LogQuery { after: 1, until: 2, next: None, max_bytes: u64::MAX };
    decode_changes(store.read_log(query).unwrap().unwrap().changes.into()).unwrap()
}

#[test]
fn batches_that_share_a_commit_log_a_large_record_once() {
    for n_batches in [10, 100] {
        let config = StoreConfig::small(Durability::Always);
        let store = Store::without_thread(Arc::new(MemoryEngine::default()), config);
        let (mut writer, key) = (store.writer().unwrap(), RecordKey::new(b"a"));
        let large = |version| record(version, &"v".repeat(LARGE_VALUE_BYTES));
        mark(&mut writer, 1);
        for version in 1..=n_batches {
            writer.write(Op::Put(key.clone(), large(version)));
            writer.seal(BlockingLimit::None);
        }
        mark(&mut writer, 2);
        store.sync().unwrap();
        let mut log = log_of(&store);
        log.retain(|change| change.parts().0 == ColumnFamily::Records);
        assert!(
            log == [Change::Put(ColumnFamily::Records, key.as_bytes().clone(), large(n_batches))]
        );
    }
}

#[test]
fn a_record_that_gets_a_separate_header_is_logged_even_if_it_is_overwritten() {
    let put = |cf, byte| Change::Put(cf, "a".into(), vec![byte; LARGE_VALUE_BYTES].into());
    let record = |byte| put(ColumnFamily::Records, byte);
    let mut changes = vec![record(1), record(2), put(ColumnFamily::Headers, 3), record(4)];
    let expected = changes[1..].to_vec();
    crate::records::drop_overwritten(&mut changes);
    assert!(changes == expected);
}

#[test]
fn a_marker_ends_its_log_entry() {
    let config = StoreConfig::small(Durability::Always);
    let store = Store::without_thread(Arc::new(MemoryEngine::default()), config);
    let mut writer = store.writer().unwrap();
    let key = RecordKey::new(b"a");
    for id in 1..=3 {
        writer.write(Op::Put(key.clone(), record(id, "value")));
        writer.add_flushes(&Flushes::new(Scope::Database(1), &RangeSet::full(), id));
        mark(&mut writer, id.into());
    }
    testkit::until("the queued batches are durable", || {
        store.step();
        store.durable() == 3
    });
    let mut log = log_of(&store);
    assert_eq!(log.last().and_then(LogMarker::of).map(|marker| marker.id), Some(2));
    log.retain(|change| change.parts().0 == ColumnFamily::Records);
    let written = Change::Put(ColumnFamily::Records, key.as_bytes().clone(), record(2, "value"));
    assert_eq!(log, [written]);
}

#[test]
fn a_base_that_was_read_during_writes_plus_the_log_equals_the_store() {
    let value = "v".repeat(LARGE_VALUE_BYTES);
    for seed in 0..8 {
        let (_, store) = new_memory_store(Durability::EverySec);
        let mut random = SplitMix64::new(seed);
        let mut change_a_key = |version| {
            let key = RecordKey::new(&random.below(40).to_be_bytes());
            let ops = [
                Op::Put(key.clone(), record(version, &value)),
                Op::PutHeader(key.clone(), expiring(version + 1, &value, Some(version)), None),
                Op::Remove(key),
            ];
            let n_ops = 1 + random.below(3) as usize;
            ops.chunks(1).take(n_ops).for_each(|op| store.commit(op).unwrap());
        };
        (1..60).for_each(|step| change_a_key(2 * step));
        let mut writer = store.writer().unwrap();
        writer.add_flushes(&Flushes::new(Scope::All, &RangeSet::full(), 41));
        mark(&mut writer, 1);
        store.sync().unwrap();

        let copy = MemoryEngine::default();
        let mut next = Some(Point::MIN);
        let mut n_pages = 0;
        while let Some(from) = next {
            let (page, rest) = store.base_page(from, LARGE_VALUE_BYTES).unwrap();
            copy.commit(&decode_changes(page.into()).unwrap(), false).unwrap();
            next = rest;
            n_pages += 1;
            change_a_key(200 + 2 * n_pages);
        }
        mark(&mut writer, 2);
        store.sync().unwrap();
        copy.commit(&log_of(&store), false).unwrap();
        let [copied, original] =
            [Snapshot::new(copy.snapshot().unwrap()), store.snapshot().unwrap()]
                .map(|snapshot| records_of(&snapshot, RingRange::FULL));
        assert!(n_pages > 1 && copied == original, "seed {seed}");
    }
}
