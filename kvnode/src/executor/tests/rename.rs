use renaming::{ABANDONED_AFTER_MS, Attempt, Rename, RenameOutcome, Step, StepReply};
use shard_api::ShardView;

use super::*;

/// Locks `a`, which holds `v`, for the rename with id 1.
fn locked() -> (Fixture, Command) {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.call("SET a v PX 9000"), "OK");
    let Reply::Bulk(record) = fixture.reply("RINGKV.RENAME a b 1 LOCK") else { panic!("no lock") };
    (fixture, Command::new(&[b"RINGKV.RENAME", &b"b"[..], b"a", b"1", b"COMMIT", &record]))
}

fn is_held(fixture: &mut Fixture, line: &str) -> bool {
    matches!(fixture.run(line), CommandOutcome::Hold(Hold::RangeTable(_)))
}

#[test]
fn keys_of_one_shard_are_renamed_in_one_batch() {
    let mut fixture = Fixture::new();
    fixture.call("MSET a v b old");
    fixture.sync();
    let (reply, batch) = reply_of(fixture.run("RINGKV.RENAME a b 1 TRY"));
    assert_eq!(reply, Reply::Integer(1));
    assert_eq!((fixture.batch_of("GET a"), fixture.batch_of("GET b")), (batch, batch));
    assert_eq!(fixture.call("MGET a b"), "[(nil), \"v\"]");
    assert_eq!(fixture.call("RINGKV.RENAME a b 2 TRY"), "(nil)");
    fixture.publish(&without("a"));
    assert_eq!(fixture.call("RINGKV.RENAME b a 3 TRY"), "0");
}

#[test]
fn a_locked_key_blocks_commands_until_its_rename_is_decided() {
    let (mut fixture, commit) = locked();
    let script = "EVAL redis.call('SET',KEYS[1],1)redis.call('GET','a') 1 {a}x";
    for line in ["GET a", "SET a w", "DEL c a", "WATCH a", "RINGKV.RENAME a c 2 LOCK", script] {
        assert!(is_held(&mut fixture, line), "{line}");
    }
    assert_eq!(fixture.call("EXISTS {a}x"), "0", "the held script wrote nothing");
    assert_eq!(fixture.call_as_router("RINGKV.IN 1 EXISTS a"), "0");
    let slot = range_text(RecordKey::new(b"a").point().slot());
    assert_eq!(fixture.call_as_router("GET a"), format!("FROZEN {slot}"));

    assert_eq!(fixture.call("RINGKV.RENAME b a 1 OPEN"), "1");
    assert_eq!(fixture.call_command(&commit), "1");
    assert_eq!(fixture.call_as_router("RINGKV.RENAME a b 1 DELETE"), "1", "must overtake the GET");
    assert_eq!(fixture.call("RINGKV.RENAME b a 1 FORGET"), "1");
    assert_eq!(fixture.call("MGET a b"), "[(nil), \"v\"]");
    assert_eq!(fixture.call("PTTL b"), "9000");
    assert_eq!(fixture.call_as_router("RINGKV.IN 17 EXISTS b"), "0");
}

#[test]
fn no_hold_begins_while_a_value_may_have_both_names() {
    let (mut fixture, commit) = locked();
    fixture.call("RINGKV.RENAME b a 1 OPEN");
    assert_eq!(fixture.call_command(&commit), "1");
    fixture.sync();
    let mut fixture = Fixture::on(Arc::clone(&fixture.engine), START_MS);
    for step in ["a b 1 DELETE", "b a 1 FORGET"] {
        assert_eq!(fixture.prepare_hold(), Err(::barrier::Refusal::Renaming));
        assert!(fixture.hold(Duration::MAX).unwrap_err().detail.contains("RENAME"));
        assert_eq!(fixture.call(&format!("RINGKV.RENAME {step}")), "1");
    }
    fixture.hold(Duration::MAX).unwrap();
}

#[test]
fn a_rename_does_not_commit_between_the_preparation_of_a_barrier_and_its_release() {
    let (mut fixture, commit) = locked();
    fixture.call("RINGKV.RENAME b a 1 OPEN");
    assert_eq!(fixture.prepare_hold(), Ok(()));
    let Fixture { executor, client, .. } = &mut fixture;
    let outcome = executor.execute(client, &commit, Prefetch::NotStarted, ServerInfo::default);
    assert!(matches!(outcome, CommandOutcome::Hold(Hold::RangeTable(_))), "{outcome:?}");
    fixture.hold(Duration::MAX).unwrap();
    fixture.release().unwrap();
    assert_eq!(fixture.call_command(&commit), "1");
}

#[test]
fn an_aborted_rename_cannot_commit() {
    let (mut fixture, commit) = locked();
    fixture.call("SET b old");
    assert_eq!(fixture.call("RINGKV.RENAME b a 1 OPEN"), "1");
    assert_eq!(fixture.call("RINGKV.RENAME b a 1 RESOLVE"), "0");
    assert_eq!(fixture.call("RINGKV.RENAME a b 1 UNLOCK"), "1");
    assert_eq!(fixture.call_command(&commit), "0");
    assert_eq!(fixture.call("MGET a b"), "[\"v\", \"old\"]");
}

#[test]
fn a_lock_survives_a_restart_and_moves_with_its_range() {
    let (mut fixture, _) = locked();
    fixture.sync();
    let mut fixture = Fixture::on(Arc::clone(&fixture.engine), START_MS);
    assert!(is_held(&mut fixture, "GET a"));
    let mut elsewhere = serving();
    elsewhere.ranges.remove(&RecordKey::new(b"a").point().slot().into());
    fixture.publish(&elsewhere);
    fixture.publish(&serving());
    assert!(is_held(&mut fixture, "GET a"));
}

#[test]
fn abandoned_renames_are_reported_and_finished_ones_are_pruned() {
    let (mut fixture, _) = locked();
    let abandoned = |fixture: &mut Fixture| {
        fixture.control(|reported| ControlRequest::ReportAbandoned { reported });
        let json = fixture.executor.watch_view().borrow().revision.json().clone();
        let view: ShardView = serde_json::from_slice(&json).expect("a view");
        view.abandoned_renames.iter().map(|rename| rename.id).collect::<Vec<_>>()
    };
    let indexed = |fixture: &mut Fixture| {
        fixture.sync();
        fixture.store.prune_index_from(INTENTS_EXPIRY_MS).expect("pruned");
        fixture.store.indexed_from(INTENTS_EXPIRY_MS).count()
    };
    assert_eq!((abandoned(&mut fixture), indexed(&mut fixture)), (vec![], 1));
    fixture.time.advance(ABANDONED_AFTER_MS);
    assert_eq!(abandoned(&mut fixture), [1]);
    fixture.call("RINGKV.RENAME a b 1 UNLOCK");
    assert_eq!((abandoned(&mut fixture), indexed(&mut fixture)), (vec![], 0));
}

#[test]
fn a_rename_can_finish_on_a_full_disk() {
    let (mut fixture, _) = locked();
    fixture.sync();
    fixture.engine.faults().free_bytes = Some(0);
    let mut fixture = Fixture::on(Arc::clone(&fixture.engine), START_MS);
    assert!(fixture.call("RINGKV.RENAME c d 2 OPEN").starts_with("ERR disk full"));
    assert_eq!(fixture.call("RINGKV.RENAME a b 1 UNLOCK"), "1");
}

#[test]
fn a_snapshot_has_a_renamed_key_under_at_least_one_name() {
    let (mut fixture, commit) = locked();
    let names = |fixture: &mut Fixture| {
        fixture.sync();
        let snapshot = fixture.store.snapshot().expect("a snapshot");
        let entries = snapshot.scan(RingRange::FULL);
        let live = entries.map(|entry| entry.expect("a record")).filter(|(key, record)| {
            key.database() == Some(0) && record.as_ref().is_some_and(|it| it.value.is_some())
        });
        live.map(|(key, _)| key.key().escape_ascii().to_string()).collect::<String>()
    };
    assert_eq!(fixture.call("RINGKV.RENAME b a 1 OPEN"), "1");
    assert_eq!(names(&mut fixture), "a");
    assert_eq!(fixture.call_command(&commit), "1");
    assert_eq!(names(&mut fixture), "ab");
    assert_eq!(fixture.call("RINGKV.RENAME a b 1 DELETE"), "1");
    assert_eq!(names(&mut fixture), "b");
}

/// Creates a collection at `a` that takes several parts, with `#` in `add` standing for a number.
fn large(add: &str) -> Fixture {
    let mut fixture = Fixture::new();
    for number in 1..=60 {
        fixture.call(&add.replace('#', &format!("{number:0>100}")));
    }
    fixture.limits().max_value_bytes = 1_500;
    fixture
}

/// Renames `a` to `b` as a router does across shards, and calls `after` after each step.
fn rename_in_steps(
    fixture: &mut Fixture,
    mut after: impl FnMut(&mut Fixture, &Step),
) -> RenameOutcome {
    let rename = Rename { id: 1, database: 0, source: "a".into(), target: "b".into() };
    let mut attempt = Attempt::new(rename).advance(Ok(StepReply::No));
    while let Some(request) = attempt.request() {
        let Fixture { executor, router, .. } = &mut *fixture;
        let outcome =
            executor.execute(router, &request.command(), Prefetch::NotStarted, ServerInfo::default);
        let mut frame = bytes::BytesMut::new();
        reply_of(outcome).0.encode(&mut frame, resp::Protocol::Resp2);
        let reply = resp::Value::parse(&frame.freeze()).expect("a reply");
        attempt = attempt.advance(Ok(StepReply::parse(&reply).expect("no error")));
        after(fixture, &request.step);
    }
    fixture.limits().max_value_bytes = LIMITS.max_value_bytes;
    attempt.outcome().expect("an outcome").clone()
}

#[test]
fn a_large_collection_moves_in_parts_and_appears_at_once() {
    for add in ["RPUSH a #", "SADD a #", "ZADD a 1 #", "XADD a * f #"] {
        let mut fixture = large(add);
        fixture.limits().max_value_bytes = LIMITS.max_value_bytes;
        for line in [
            "XGROUP CREATE a g 0",
            "XREADGROUP GROUP g c STREAMS a >",
            "EXPIRE a 9999",
            "SET b old",
        ] {
            fixture.call(line);
        }
        let expected = ["DUMP a", "PEXPIRETIME a"].map(|line| fixture.reply(line));
        fixture.limits().max_value_bytes = 1_500;
        let mut n_parts = 0;
        let outcome = rename_in_steps(&mut fixture, |fixture, step| {
            if matches!(step, Step::Stage(_)) {
                n_parts += 1;
                assert!(is_held(fixture, "TYPE a"));
                assert_eq!(fixture.call("GET b"), "\"old\"");
                fixture.collect_all();
                fixture.time.advance(ABANDONED_AFTER_MS - 1);
                crate::executor::handlers::rename::report_renames(&mut fixture.executor.state);
                assert_eq!(fixture.executor.state.data.stats.abandoned_renames, []);
            }
        });
        assert!(outcome == RenameOutcome::Renamed && n_parts > 1, "{add}");
        fixture.collect_all();
        assert_eq!(["DUMP b", "PEXPIRETIME b"].map(|line| fixture.reply(line)), expected, "{add}");
        assert_eq!(fixture.call("EXISTS a"), "0");
    }
}

#[test]
fn an_interrupted_copy_is_discarded() {
    for interruption in ["RINGKV.RENAME b a 1 RESOLVE", "RINGKV.RENAME a b 1 UNLOCK"] {
        let mut fixture = large("RPUSH a #");
        let n_pages = fixture.n_pages();
        let outcome = rename_in_steps(&mut fixture, |fixture, step| {
            if matches!(step, Step::Stage(_)) {
                fixture.call(interruption);
            }
        });
        assert_eq!(outcome, RenameOutcome::Aborted);
        assert_eq!([fixture.call("LLEN a"), fixture.call("EXISTS b")], ["60", "0"]);
        fixture.collect_all();
        assert_eq!(fixture.n_pages(), n_pages);
    }
}
