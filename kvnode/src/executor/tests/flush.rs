use store::{Flushes, Reindexing};

use super::*;

const DONE: &str = "[(nil), 0]";

/// Flushes the whole ring, with a limit of one record.
fn flush() -> String {
    format!("RINGKV.FLUSH {} 1", range_text(RingRange::FULL))
}

#[test]
fn a_flush_is_one_durable_step_even_on_a_full_disk() {
    let mut fixture = Fixture::new();
    fixture.call("MSET a 1 b 1 c 1");
    fixture.call("RINGKV.IN 1 SET a other");
    fixture.sync();
    fixture.engine.faults().free_bytes = Some(0);
    let mut fixture = Fixture::on(Arc::clone(&fixture.engine), START_MS);
    fixture.publish(&serving());
    let outcome = fixture.run_as_router(&flush());
    assert!(matches!(outcome, CommandOutcome::ReplyWhenDurable(_, 1)), "{outcome:?}");
    let count = format!("RINGKV.COUNT {} 1", range_text(RingRange::FULL));
    for (line, reply) in [("GET a", "(nil)"), ("EXISTS b c", "0"), (&count, DONE)] {
        assert_eq!(fixture.call(line), reply);
        assert_eq!(fixture.batch_of(line), 1, "{line} must wait for the flush");
    }
    fixture.sync();

    // The clock is behind after the crash.
    let mut fixture = Fixture::on(fixture.engine.after_crash(0), START_MS / 2);
    assert_eq!(fixture.call("INCR a"), "1");
    assert_eq!(fixture.call("MGET a b"), "[\"1\", (nil)]");
    assert_eq!(fixture.call("RINGKV.IN 1 GET a"), "\"other\"");
}

#[test]
fn flushall_keeps_the_scripts_and_the_lineage() {
    let mut fixture = Fixture::new();
    let keys =
        [(15, "k", "0"), (16, "k", "1"), (18, "ringkv:marker", "0"), (18, "ringkv:lineage:a", "1")];
    for (database, key, n_left) in keys {
        assert_eq!(fixture.call(&format!("RINGKV.IN {database} SET {key} v")), "OK");
        assert_eq!(fixture.call(&format!("{} ALL", flush())), DONE);
        assert_eq!(fixture.call(&format!("RINGKV.IN {database} EXISTS {key}")), n_left, "{key}");
    }
}

#[test]
fn several_ranges_are_flushed_together() {
    let flush =
        format!("RINGKV.FLUSH {} 9 {}", range_text(range_of("a")), range_text(range_of("b")));
    let mut fixture = Fixture::new();
    fixture.call("MSET a 1 b 1 c 1");
    for (table, refusal) in
        [(without("b"), "MOVED"), (frozen("b"), "FROZEN"), (serving(), "FROZEN")]
    {
        fixture.publish(&table);
        assert!(fixture.call_as_router(&flush).starts_with(refusal));
        assert_eq!(fixture.call("EXISTS a"), "1");
    }
    assert_eq!(fixture.call(&flush), DONE);
    assert_eq!(fixture.call("MGET a b c"), "[(nil), (nil), \"1\"]");
}

#[test]
fn a_flush_aborts_the_transactions_that_watch_its_keys() {
    for (lines, is_aborted) in [
        (["SET k v", "WATCH k"], true),
        (["WATCH k", "SET k v"], true),
        (["WATCH k", "SET j v"], false),
    ] {
        let mut fixture = Fixture::new();
        for line in lines.into_iter().chain([flush().as_str(), "MULTI", "SET k w", "EXEC"]) {
            fixture.call(line);
        }
        assert_eq!(fixture.call("EXISTS k") == "0", is_aborted, "{lines:?}");
    }
}

#[test]
fn a_rename_that_began_before_a_flush_does_not_bring_its_key_back() {
    for (flushed_database, n_committed) in [(0, "0"), (1, "1")] {
        let mut fixture = Fixture::new();
        fixture.call("SET a v");
        fixture.call("RINGKV.RENAME b a 1 OPEN");
        let Reply::Bulk(record) = fixture.reply("RINGKV.RENAME a b 1 LOCK") else {
            panic!("no lock")
        };
        assert_eq!(fixture.call(&format!("RINGKV.IN {flushed_database} {}", flush())), DONE);
        let commit = Command::new(&[b"RINGKV.RENAME", &b"b"[..], b"a", b"1", b"COMMIT", &record]);
        assert_eq!(fixture.call_command(&commit), n_committed);
        assert_eq!(fixture.call("EXISTS b"), n_committed);
    }
}

#[test]
fn a_flush_is_kept_while_its_range_may_be_moving() {
    let mut fixture = Fixture::new();
    fixture.call(&flush());
    let all = fixture.executor.state.data.writer.flushes().clone();
    let retire = |fixture: &mut Fixture| -> Flushes {
        let request = |remaining| DatabaseRequest::RetireFlushes { purged: all.clone(), remaining };
        fixture.control(|remaining| ControlRequest::Databases(request(remaining))).0
    };
    fixture.publish(&RangeTable::waiting("restarting"));
    assert_eq!(retire(&mut fixture), all);
    fixture.open_capture(range_of("a").into(), usize::MAX);
    fixture.publish(&frozen("b"));
    assert_eq!(retire(&mut fixture), all.restrict(&vec![range_of("a"), range_of("b")].into()));
    fixture.control(|closed| ControlRequest::CloseCapture { id: HandoffId(1), closed });
    fixture.publish(&without("b"));
    assert!(retire(&mut fixture).is_empty());
}

#[test]
fn an_indexed_database_is_listed_with_its_types_and_ttls() {
    let mut fixture = Fixture::new();
    let mut reindexing = Reindexing::new(ring::DatabaseSet::from_iter([0]));
    while !reindexing.is_finished() {
        fixture.store.reindex_step(&mut reindexing).expect("a step");
    }
    let large = format!("SET large {}", "v".repeat(1_000));
    for line in ["RPUSH list v", &large, "PEXPIRE large 10", "RINGKV.IN 1 SET other v"] {
        fixture.call(line);
        fixture.sync();
    }
    let scan = format!("RINGKV.SCAN {} 9", range_text(RingRange::FULL));
    assert_eq!(fixture.call(&format!("{scan} TYPE string")), "[(nil), [\"large\"]]");
    fixture.time.advance(10);
    assert_eq!(fixture.call(&scan), "[(nil), [\"list\"]]");
}
