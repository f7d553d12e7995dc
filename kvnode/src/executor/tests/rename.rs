use renaming::ABANDONED_AFTER_MS;
use shard_api::NodeView;

use super::*;

/// Locks `a`, which holds `v`, for the rename with id 1.
fn locked() -> (Bench, Command) {
    let mut bench = Bench::new();
    assert_eq!(bench.ask("SET a v PX 9000"), "OK");
    let Reply::Bulk(record) = bench.reply("RINGKV.RENAME a b 1 LOCK") else { panic!("no lock") };
    (bench, Command::new(&[b"RINGKV.RENAME", &b"b"[..], b"a", b"1", b"COMMIT", &record]))
}

fn is_held(bench: &mut Bench, line: &str) -> bool {
    matches!(bench.run(line), Verdict::Hold(Hold::Segments(_)))
}

#[test]
fn keys_of_one_shard_are_renamed_in_one_batch() {
    let mut bench = Bench::new();
    bench.ask("MSET a v b old");
    bench.settle();
    let (reply, batch) = answer_of(bench.run("RINGKV.RENAME a b 1 TRY"));
    assert_eq!(reply, Reply::Integer(1));
    assert_eq!((bench.batch_of("GET a"), bench.batch_of("GET b")), (batch, batch));
    assert_eq!(bench.ask("MGET a b"), "[(nil), \"v\"]");
    assert_eq!(bench.ask("RINGKV.RENAME a b 2 TRY"), "(nil)");
    bench.publish(&without("a"));
    assert_eq!(bench.ask("RINGKV.RENAME b a 3 TRY"), "0");
}

#[test]
fn a_locked_key_blocks_commands_until_its_rename_is_decided() {
    let (mut bench, commit) = locked();
    let script = "EVAL redis.call('SET',KEYS[1],1)redis.call('GET','a') 1 {a}x";
    for line in ["GET a", "SET a w", "DEL c a", "WATCH a", "RINGKV.RENAME a c 2 LOCK", script] {
        assert!(is_held(&mut bench, line), "{line}");
    }
    assert_eq!(bench.ask("EXISTS {a}x"), "0", "the held script wrote nothing");
    assert_eq!(bench.ask_as_router("RINGKV.IN 1 EXISTS a"), "0");
    let slot = range_text(RecordKey::new(b"a").point().slot());
    assert_eq!(bench.ask_as_router("GET a"), format!("FROZEN {slot}"));

    assert_eq!(bench.ask("RINGKV.RENAME b a 1 OPEN"), "1");
    assert_eq!(bench.ask_command(&commit), "1");
    assert_eq!(bench.ask_as_router("RINGKV.RENAME a b 1 DELETE"), "1", "it overtakes the GET");
    assert_eq!(bench.ask("RINGKV.RENAME b a 1 FORGET"), "1");
    assert_eq!(bench.ask("MGET a b"), "[(nil), \"v\"]");
    assert_eq!(bench.ask("PTTL b"), "9000");
    assert_eq!(bench.ask_as_router("RINGKV.IN 17 EXISTS b"), "0");
}

#[test]
fn an_aborted_rename_cannot_commit() {
    let (mut bench, commit) = locked();
    bench.ask("SET b old");
    assert_eq!(bench.ask("RINGKV.RENAME b a 1 OPEN"), "1");
    assert_eq!(bench.ask("RINGKV.RENAME b a 1 RESOLVE"), "0");
    assert_eq!(bench.ask("RINGKV.RENAME a b 1 UNLOCK"), "1");
    assert_eq!(bench.ask_command(&commit), "0");
    assert_eq!(bench.ask("MGET a b"), "[\"v\", \"old\"]");
}

#[test]
fn a_lock_survives_a_restart_and_moves_with_its_range() {
    let (mut bench, _) = locked();
    bench.settle();
    let mut bench = Bench::on(Arc::clone(&bench.engine), START_MS);
    assert!(is_held(&mut bench, "GET a"));
    let mut elsewhere = serving();
    elsewhere.ranges.remove(&RecordKey::new(b"a").point().slot().into());
    bench.publish(&elsewhere);
    bench.publish(&serving());
    assert!(is_held(&mut bench, "GET a"));
}

#[test]
fn abandoned_renames_are_reported_and_finished_ones_are_pruned() {
    let (mut bench, _) = locked();
    let abandoned = |bench: &mut Bench| {
        bench.control(|reported| ControlRequest::ReportRenames { reported });
        let json = bench.executor.watch_view().borrow().json.clone();
        let view: NodeView = serde_json::from_slice(&json).expect("a view");
        view.abandoned_renames.iter().map(|rename| rename.id).collect::<Vec<_>>()
    };
    let indexed = |bench: &mut Bench| {
        bench.settle();
        bench.store.prune_index_from(INTENTS_EXPIRY_MS).expect("pruned");
        bench.store.indexed_from(INTENTS_EXPIRY_MS).count()
    };
    assert_eq!((abandoned(&mut bench), indexed(&mut bench)), (vec![], 1));
    bench.time.pass(ABANDONED_AFTER_MS);
    assert_eq!(abandoned(&mut bench), [1]);
    bench.ask("RINGKV.RENAME a b 1 UNLOCK");
    assert_eq!((abandoned(&mut bench), indexed(&mut bench)), (vec![], 0));
}

#[test]
fn a_rename_can_finish_on_a_full_disk() {
    let (mut bench, _) = locked();
    bench.settle();
    bench.engine.faults().free_bytes = Some(0);
    let mut bench = Bench::on(Arc::clone(&bench.engine), START_MS);
    assert!(bench.ask("RINGKV.RENAME c d 2 OPEN").starts_with("ERR disk full"));
    assert_eq!(bench.ask("RINGKV.RENAME a b 1 UNLOCK"), "1");
}
