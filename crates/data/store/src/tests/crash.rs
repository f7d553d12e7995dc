//! Tests of which batches survive a power loss.

use proptest::prelude::*;

use super::*;

/// Writes batches of puts and removals, and crashes once at least `n_released` are released. The
/// recovered state must be a prefix of the batches that includes all those reported as durable.
fn check(
    durability: Durability,
    batches: &[Vec<(u8, bool)>],
    sync_each: usize,
    n_released: usize,
    n_kept: usize,
) {
    let (engine, store) = new_memory_store(durability);
    let mut writer = store.writer().unwrap();
    let (mut model, mut states) = (Model::new(), vec![Model::new()]);
    let mut version = 0;
    for (n, batch) in (1..).zip(batches) {
        for (key, is_put) in batch {
            version += 1;
            let key = RecordKey::new(&[key % 8]);
            if *is_put {
                let expiry_ms = (version % 2 == 0).then_some(version);
                let record =
                    Record { version, expiry_ms, kind: Kind::String, value: Some("v".into()) };
                writer.write(Op::Put(key.clone(), record.encode()));
                model.insert(key, record);
            } else {
                writer.write(Op::Remove(key.clone()));
                model.remove(&key);
            }
        }
        writer.seal(if n % 3 == 0 { BlockingLimit::OneFsync } else { BlockingLimit::None });
        states.push(model.clone());
        if n % sync_each == 0 {
            store.request_sync();
        }
    }
    wait_for(n_released.min(batches.len()) as BatchNo, store.released_watch());
    let (released, durable) = (store.released(), store.durable());
    let safe = if durability == Durability::Always { released } else { durable };
    let store = memory_store(&engine.after_crash(n_kept), durability);
    let (found, possible) = (all(&store), &states[safe as usize..]);
    assert!(possible.contains(&found), "{found:?} matches no state at or after batch {safe}");
    let n_expiring = found.values().filter(|record| record.expiry_ms.is_some()).count();
    let has_index = n_entries(&store, ColumnFamily::Expiry) >= n_expiring;
    assert!(has_index, "a record and its index entry are committed atomically");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn a_crash_loses_only_a_suffix_of_unsynced_batches(
        batches in prop::collection::vec(prop::collection::vec(any::<(u8, bool)>(), 1..6), 1..20),
        always: bool,
        sync_each in 1_usize..9,
        n_released in 0_usize..20,
        n_kept in 0_usize..9,
    ) {
        let durability = if always { Durability::Always } else { Durability::EverySec };
        check(durability, &batches, sync_each, n_released, n_kept);
    }
}
