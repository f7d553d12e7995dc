use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

/// Drains the queue and decodes its records, in order.
fn records(queue: &CaptureQueue) -> Vec<(RecordKey, Record)> {
    let drained = queue.drain_durable(u64::MAX, usize::MAX);
    let decode = |entry: Captured| {
        let record = Record::decode(entry.record).expect("a record");
        assert_eq!(record.version, entry.version);
        (entry.key, record)
    };
    drained.into_iter().map(decode).collect()
}

#[test]
fn a_captured_removal_writes_a_tombstone() {
    let mut bench = Bench::new();
    bench.ask("MSET k v l v");
    let queue = bench.open_capture(range_of("k").into(), 1 << 20);
    bench.ask("DEL k l");
    let found = records(&queue);
    assert!(found.len() == 1 && found[0].1.value.is_none());
    bench.settle();
    assert_eq!(bench.stored("k"), Some(found[0].1.clone()), "in the same batch");
    assert_eq!(bench.stored("l"), None);
    assert_eq!([bench.ask("DEL k"), bench.ask("GET k")], ["0", "(nil)"]);
    assert_eq!(queue.len_bytes(), 0, "the key was already removed");
    bench.ask("SET k again");
    assert_eq!(records(&queue).len(), 1);
    bench.control(|closed| ControlRequest::CloseCapture { id: HandoffId(1), closed });
    bench.ask("SET k more");
    assert_eq!(queue.len_bytes(), 0);
}

#[test]
fn an_expire_request_removes_only_served_expired_records() {
    let mut bench = Bench::new();
    let queue = bench.open_capture(range_of("k").into(), 1 << 20);
    bench.ask("SET k v PXAT 9000000000000");
    bench.ask("SET l v");
    records(&queue);
    let n_removed = |bench: &mut Bench| {
        let keys = ["k", "l", "none"].map(|key| RecordKey::new(key.as_bytes())).to_vec();
        bench.control(|removed| ControlRequest::Expire { keys, removed });
        let removals = records(&queue);
        assert!(removals.iter().all(|(_, record)| record.value.is_none()));
        removals.len()
    };
    assert_eq!(n_removed(&mut bench), 0);
    bench.time.pass(9_000_000_000_000);
    bench.publish(&frozen("k"));
    assert_eq!(n_removed(&mut bench), 0, "a frozen range is skipped");
    bench.publish(&without("k"));
    assert_eq!(n_removed(&mut bench), 0, "an unowned range is skipped");
    bench.publish(&serving());
    assert_eq!([n_removed(&mut bench), n_removed(&mut bench)], [1, 0]);
}

#[test]
fn writers_wait_for_a_full_capture_queue() {
    let mut bench = Bench::new();
    let queue = bench.open_capture(range_of("k").into(), 1);
    assert_eq!(bench.ask("SET k v"), "OK");
    for line in ["SET k w", "MSET l w k w"] {
        assert!(matches!(bench.run(line), Verdict::Hold(Hold::Capture(_))));
    }
    assert_eq!([bench.ask("GET k"), bench.ask("SET l w")], ["\"v\"", "OK"]);
    let text = format!("FROZEN {}", range_text(range_of("k")));
    assert_eq!(bench.ask_as_router("SET k w"), text);
    queue.drain_durable(u64::MAX, usize::MAX);
    assert_eq!(bench.ask("SET k w"), "OK");
}

fn line() -> impl Strategy<Value = String> {
    let word = "[a-d]";
    prop_oneof![
        (word, word).prop_map(|(k, v)| format!("SET {k} {v}")),
        (word, word).prop_map(|(k, v)| format!("SET {k} {v} NX")),
        (word, word).prop_map(|(k, v)| format!("APPEND {k} {v}")),
        (word, word, word).prop_map(|(k, l, v)| format!("MSET {k} {v} {l} {v}")),
        (word, word).prop_map(|(k, l)| format!("DEL {k} {l}")),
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
        let mut bench = Bench::new();
        before.iter().for_each(|line| drop(bench.ask(line)));
        bench.settle();
        let stored = |bench: &Bench| -> BTreeMap<RecordKey, Record> {
            let records = ["a", "b"].map(|key| {
                Some((RecordKey::new(key.as_bytes()), bench.stored(key)?))
            });
            records.into_iter().flatten().collect()
        };
        let mut target = stored(&bench);
        let ranges = [range_of("a"), range_of("b")].into_iter().collect();
        let queue = bench.open_capture(ranges, 1 << 20);
        for (line, seals) in after {
            bench.ask(&line);
            if seals {
                bench.executor.seal(Patience::None);
            }
        }
        bench.settle();
        for (key, record) in records(&queue) {
            let version = record.version;
            let old = target.insert(key, record);
            prop_assert!(old.is_none_or(|old| old.version < version));
        }
        prop_assert_eq!(target, stored(&bench));
    }
}
