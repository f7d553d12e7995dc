use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

/// Drains the queue and decodes its records, in order.
fn records(queue: &CaptureQueue) -> Vec<(RecordKey, Record)> {
    let drained = queue.drain_durable(u64::MAX, usize::MAX);
    let decode = |entry: CapturedWrite| {
        let record = Record::decode(entry.record).expect("a record");
        assert_eq!(record.version, entry.version);
        (entry.key, record)
    };
    drained.into_iter().map(decode).collect()
}

#[test]
fn a_captured_removal_writes_a_tombstone() {
    let mut fixture = Fixture::new();
    fixture.call("MSET k v l v");
    let queue = fixture.open_capture(range_of("k").into(), 1 << 20);
    fixture.call("DEL k l");
    let found = records(&queue);
    assert!(found.len() == 1 && found[0].1.value.is_none());
    fixture.sync();
    assert_eq!(fixture.stored("k"), Some(found[0].1.clone()), "the tombstone must be stored too");
    assert_eq!(fixture.stored("l"), None);
    assert_eq!([fixture.call("DEL k"), fixture.call("GET k")], ["0", "(nil)"]);
    assert_eq!(queue.len_bytes(), 0, "the key was already removed");
    fixture.call("SET k again");
    assert_eq!(records(&queue).len(), 1);
    fixture.control(|closed| ControlRequest::CloseCapture { id: HandoffId(1), closed });
    fixture.call("SET k more");
    assert_eq!(queue.len_bytes(), 0);
}

#[test]
fn a_new_expiry_of_a_large_value_is_captured_with_the_value() {
    let mut fixture = Fixture::new();
    fixture.call("SETRANGE k 9999 v");
    fixture.sync();
    fixture.call("EXPIRE k 9");
    let queue = fixture.open_capture(range_of("k").into(), 1 << 20);
    fixture.call("EXPIRE k 5");
    fixture.sync();
    assert_eq!(records(&queue), [(RecordKey::new(b"k"), fixture.stored("k").unwrap())]);
}

#[test]
fn an_expire_request_removes_only_served_expired_records() {
    let mut fixture = Fixture::new();
    let queue = fixture.open_capture(range_of("k").into(), 1 << 20);
    fixture.call("SET k v PXAT 9000000000000");
    fixture.call("SET l v");
    records(&queue);
    let n_removed = |fixture: &mut Fixture| {
        let keys = ["k", "l", "none"].map(|key| RecordKey::new(key.as_bytes())).to_vec();
        fixture.control(|removed| ControlRequest::Expire { keys, may_wait: false, removed });
        let removals = records(&queue);
        assert!(removals.iter().all(|(_, record)| record.value.is_none()));
        removals.len()
    };
    assert_eq!(n_removed(&mut fixture), 0);
    fixture.time.advance(9_000_000_000_000);
    fixture.publish(&frozen("k"));
    assert_eq!(n_removed(&mut fixture), 0, "a frozen range is skipped");
    fixture.publish(&without("k"));
    assert_eq!(n_removed(&mut fixture), 0, "an unowned range is skipped");
    fixture.publish(&serving());
    assert_eq!([n_removed(&mut fixture), n_removed(&mut fixture)], [1, 0]);
}

#[test]
fn writers_wait_for_a_full_capture_queue() {
    let mut fixture = Fixture::new();
    let queue = fixture.open_capture(range_of("k").into(), 1);
    assert_eq!(fixture.call("SET k v"), "OK");
    for line in ["SET k w", "MSET l w k w"] {
        assert!(matches!(fixture.run(line), CommandOutcome::Hold(Hold::CaptureFull(_))));
    }
    assert_eq!([fixture.call("GET k"), fixture.call("SET l w")], ["\"v\"", "OK"]);
    let text = format!("FROZEN {}", range_text(range_of("k")));
    assert_eq!(fixture.call_as_router("SET k w"), text);
    queue.drain_durable(u64::MAX, usize::MAX);
    assert_eq!(fixture.call("SET k w"), "OK");
}

fn line() -> impl Strategy<Value = String> {
    let arg = "[a-d]";
    prop_oneof![
        (arg, arg).prop_map(|(k, v)| format!("SET {k} {v}")),
        (arg, arg).prop_map(|(k, v)| format!("SET {k} {v} NX")),
        (arg, arg).prop_map(|(k, v)| format!("APPEND {k} {v}")),
        (arg, arg, arg).prop_map(|(k, l, v)| format!("MSET {k} {v} {l} {v}")),
        (arg, arg).prop_map(|(k, l)| format!("DEL {k} {l}")),
        "GETDEL [a-d]|SET [a-d] v EXAT 1|PEXPIRE [a-d] (100000|0)|PERSIST [a-d]",
        Just(format!("RINGKV.FLUSH {} 2", range_text(RingRange::FULL))),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Applying the captured writes to the state from before the capture yields the source's state.
    #[test]
    fn a_capture_contains_every_write(
        before in proptest::collection::vec(line(), 0..10),
        after in proptest::collection::vec((line(), any::<bool>()), 0..40),
    ) {
        let mut fixture = Fixture::new();
        before.iter().for_each(|line| drop(fixture.call(line)));
        fixture.sync();
        let stored = |fixture: &Fixture| -> BTreeMap<RecordKey, Record> {
            let records = ["a", "b"].map(|key| {
                Some((RecordKey::new(key.as_bytes()), fixture.stored(key)?))
            });
            records.into_iter().flatten().collect()
        };
        let mut target = stored(&fixture);
        let ranges = [range_of("a"), range_of("b")].into_iter().collect();
        let queue = fixture.open_capture(ranges, 1 << 20);
        for (line, seals) in after {
            fixture.call(&line);
            if seals {
                fixture.executor.seal(BlockingLimit::None);
            }
        }
        fixture.sync();
        for (key, record) in records(&queue) {
            let version = record.version;
            let old = target.insert(key, record);
            prop_assert!(old.is_none_or(|old| old.version < version));
        }
        prop_assert_eq!(target, stored(&fixture));
    }
}

#[test]
fn a_sync_after_a_capture_has_closed_commits_its_last_tombstone() {
    let mut fixture = Fixture::new();
    fixture.call("SET k v");
    fixture.open_capture(RangeSet::full(), usize::MAX);
    let batch = fixture.batch_of("DEL k");
    fixture.control(|closed| ControlRequest::CloseCapture { id: HandoffId(1), closed });
    let store = fixture.executor.state.data.writer.store();
    store.sync().unwrap();
    assert_eq!(store.released(), batch);
}
