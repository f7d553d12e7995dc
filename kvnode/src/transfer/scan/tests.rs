use std::sync::Arc;

use engine::FaultyEngine;
use ring::RingRange;
use store::{Durability, Kind, Op, Record, StoreConfig};

use super::*;

const VERSION: Version = 7;

fn store_with_an_unsynced_record() -> (Arc<FaultyEngine>, Store) {
    let engine = Arc::new(FaultyEngine::default());
    let config = StoreConfig::small(Durability::EverySec);
    let store = Store::with_engine(Arc::<FaultyEngine>::clone(&engine), config, Arc::new(|_| {}));
    let store = store.unwrap();
    let record = Record {
        version: VERSION,
        expiry_ms: None,
        kind: Kind::String,
        value: Some(Bytes::from("value")),
    };
    store.commit(&[Op::Put(RecordKey::new(b"key"), record.encode())]).unwrap();
    (engine, store)
}

fn request(base: Version, chunk_bytes: usize) -> Request {
    Request { ranges: RingRange::FULL.into(), from: Cursor::default(), base, chunk_bytes }
}

async fn first_chunk(store: &Store, base: Version) -> Chunk {
    let mut chunks = start(store.clone(), request(base, 1 << 20), MemoryBudget::unlimited());
    chunks.recv().await.unwrap().unwrap()
}

#[tokio::test]
async fn a_captured_write_is_skipped_once_it_is_durable() {
    let (engine, store) = store_with_an_unsynced_record();
    let chunk = first_chunk(&store, VERSION - 1).await;
    assert_eq!((chunk.records.len(), chunk.is_last, engine.n_unsynced()), (0, true, 0));
}

#[tokio::test]
async fn a_value_is_read_only_when_there_is_memory_for_it() {
    let (_engine, store) = store_with_an_unsynced_record();
    let memory = MemoryBudget::new(100);
    let other_work = memory.charge(99);
    let mut chunks = start(store, request(VERSION, 1), memory.clone());
    assert!(chunks.recv().await.unwrap().unwrap().records.is_empty());
    while memory.n_waiting() == 0 {
        tokio::task::yield_now().await;
    }
    drop(other_work);
    let chunk = chunks.recv().await.unwrap().unwrap();
    assert_eq!((chunk.records.len(), memory.used()), (1, chunk.n_bytes));
}

#[tokio::test]
async fn durable_records_need_no_sync() {
    let (engine, store) = store_with_an_unsynced_record();
    engine.hold();
    let chunk = first_chunk(&store, VERSION).await;
    assert_eq!(chunk.records.len(), 1);
    engine.resume();
}

/// Without its expiries and tombstones, the target would keep or resurrect dead keys.
#[tokio::test]
async fn records_are_sent_as_they_are_stored() {
    let (_engine, store) = store_with_an_unsynced_record();
    let value = Some(Bytes::from("value"));
    let expiring =
        Record { version: 8, expiry_ms: Some(9_000_000_000_000), kind: Kind::String, value };
    let stored = [
        (b"expiring", expiring),
        (b"deleted!", Record { version: 9, expiry_ms: None, kind: Kind::String, value: None }),
    ];
    for (key, record) in &stored {
        let put = Op::Put(RecordKey::new(&key[..]), record.encode());
        store.commit(&[put]).unwrap();
    }
    let sent = first_chunk(&store, 9).await.records;
    assert_eq!(sent.len(), 3);
    for (key, record) in stored {
        assert!(sent.contains(&(RecordKey::new(key), record.encode())), "{record:?}");
    }
}

#[tokio::test]
async fn small_chunks_cover_every_record_exactly_once() {
    let (_engine, store) = store_with_an_unsynced_record();
    let record = Record {
        version: VERSION,
        expiry_ms: None,
        kind: Kind::String,
        value: Some(Bytes::from("value")),
    };
    let mut keys: Vec<RecordKey> = (0..100_u8).map(|n| RecordKey::new(&[n])).collect();
    for key in &keys {
        store.commit(&[Op::Put(key.clone(), record.encode())]).unwrap();
    }
    keys.push(RecordKey::new(b"key"));
    keys.sort();
    for chunk_bytes in [1, 200] {
        let mut chunks =
            start(store.clone(), request(VERSION, chunk_bytes), MemoryBudget::new(200));
        let (mut sent, mut n_chunks) = (Vec::new(), 0);
        while let Some(chunk) = chunks.recv().await {
            n_chunks += 1;
            sent.extend(chunk.unwrap().records.into_iter().map(|(key, _)| key));
        }
        assert_eq!(sent, keys);
        assert!(n_chunks > 10, "{n_chunks}");
    }
}
