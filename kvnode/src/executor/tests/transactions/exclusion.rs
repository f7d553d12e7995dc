//! Pure. Tests that nothing else touches a key that has a lock or an intent.

use commands::{ChunkKind, Value};
use ring::DatabaseSet;
use store::{OWNER_EXPIRY_MS, OWNER_PAGE};

use super::*;

#[test]
fn every_kind_of_command_waits_for_a_lock_and_for_an_intent() {
    let mut shard = shard();
    let ticket = shard.lock_key(1, "a");
    for next in [prepare(ticket, vec![put("a", "new")]), finish("a")] {
        for line in [
            "GET a",
            "SET a v",
            "DEL b a",
            "WATCH a",
            "COPY {a}b a",
            "RINGKV.INSERT a v 0",
            "RINGKV.EXEC 0 2 GET a",
            "EVAL redis.call('get',ARGV[1]) 1 {a}b a",
            "RINGKV.RENAME b a 1 TRY",
            "RINGKV.RENAME a b 1 LOCK",
        ] {
            assert!(shard.meets_lock(line), "{line}");
        }
        assert_eq!(shard.call("SET {a}b v"), "OK");
        assert_eq!(shard.step(1, &next), Response::Done);
    }
    assert_eq!(shard.call("GET a"), "\"new\"");
}

#[test]
fn patterns_and_listings_in_a_colocated_database_wait_too() {
    let mut shard = shard();
    let range_table = RangeTable { colocated: DatabaseSet::from_iter([0]), ..serving() };
    shard.publish(&range_table);
    shard.call("RPUSH list 1");
    shard.grant(1, lock_of([RecordKey::of(range_table.key_hash(0), b"w1")]));
    for line in ["SORT list BY w*", "SORT list GET w*", "EVAL redis.call('dbsize') 0"] {
        assert!(shard.meets_lock(line), "{line}");
    }
}

#[test]
fn a_refused_command_is_woken_before_a_queued_transaction() {
    let mut shard = shard();
    let ticket = shard.lock_key(1, "a");
    assert!(matches!(shard.step(2, &Request::Lock(lock_of([key("a")]))), Response::Queued(_)));
    let refusal = RangeRefusal::Locked(slot("a").slot()).text_for_router();
    assert_eq!(shard.call_as_router("GET a"), refusal);
    assert_eq!(shard.wakeups(), []);
    assert!(shard.confirms(1, ticket));
    assert_eq!(shard.wakeups(), [Wakeup::Slot(slot("a"))]);
    assert_eq!(shard.call_as_router("GET {a}b"), refusal, "it must not overtake");
    assert_eq!(shard.wakeups(), [Wakeup::Slot(slot("a"))]);
    shard.call_as_router(&format!("RINGKV.RESUME {}", range_text(slot("a").slot())));
    assert_eq!(shard.call_as_router("GET a"), "(nil)");
    assert_eq!(shard.wakeups(), [Wakeup::Transaction(2)]);
}

#[test]
fn a_soft_lock_ends_when_its_key_changes() {
    let mut shard = shard();
    let flush = format!("RINGKV.FLUSH {} 1", range_text(RingRange::FULL));
    for (line, survives) in [
        ("GET a", true),
        ("SET b 1", true),
        ("INCR a", false),
        (&flush, false),
        ("RINGKV.RENAME a b 1 LOCK", false),
    ] {
        shard.call("SET a 1");
        let ticket = shard.grant(1, soft_lock("a")).ticket;
        shard.call(line);
        assert_eq!(shard.confirms(1, ticket), survives, "{line}");
    }
    shard.expect_step_error(2, &Request::Lock(soft_lock("a")), "FROZEN");
}

#[test]
fn an_expiry_ends_only_the_soft_locks_that_saw_the_key_alive() {
    let mut shard = shard();
    shard.call("SET a 1 PX 5");
    let early = shard.grant(1, soft_lock("a"));
    shard.time.advance(5);
    let late = shard.grant(2, soft_lock("a"));
    assert_eq!(late.records, [Fetched::Missing]);
    assert_eq!([shard.confirms(1, early.ticket), shard.confirms(2, late.ticket)], [false, true]);
}

#[test]
fn a_locked_key_does_not_expire() {
    let mut shard = shard();
    shard.call("SET a 1 PX 5");
    let first = shard.grant(1, lock_of([key("a")]));
    shard.time.advance(5);
    let again = shard.grant(1, Lock { ticket: Some(first.ticket), ..lock_of([key("a")]) });
    assert_eq!(again.records, first.records);
    for next in [prepare(first.ticket, vec![(key("a"), Write::SetExpiry(None))]), finish("a")] {
        shard.control(|removed| ControlRequest::Expire {
            keys: vec![key("a")],
            may_wait: false,
            removed,
        });
        shard.call_as_router("RINGKV.ATTEMPT 1 1 PEEK BLPOP a 0");
        shard.step(1, &next);
    }
    assert_eq!(shard.call("GET a"), "\"1\"");
}

#[test]
fn a_listing_stops_before_an_intent_and_counts_no_hidden_records() {
    let mut shard = shard();
    shard.store_decision(1, "a");
    shard.store_intent(2, vec![put("b", "new")]);
    let count_from = |shard: &mut Fixture, start| {
        let range = RingRange::new(start, Point::MAX).unwrap();
        shard
            .executor
            .run_chunk(&mut shard.client, &Chunk { range, limit: 9, kind: ChunkKind::Count })
    };
    let first = count_from(&mut shard, Point::MIN).unwrap();
    assert!(matches!(count_from(&mut shard, first.next.unwrap()), Err(CommandOutcome::Hold(_))));
    shard.step(2, &finish("b"));
    let rest = count_from(&mut shard, first.next.unwrap()).unwrap();
    assert_eq!((first.n_keys + rest.n_keys, rest.next), (2, None));
    shard.sync();
    assert_eq!(shard.store.count_chunk(&RangeSet::full(), 0, 9).unwrap().count.keys, 2);
}

#[test]
fn a_database_with_an_intent_is_not_empty() {
    let mut shard = shard();
    shard.store_intent(1, vec![put("a", "new")]);
    assert_eq!(shard.probe(&[0, 1]).0, DatabaseSet::from_iter([0]));
}

#[test]
fn a_flush_revokes_locks_overtakes_intents_and_keeps_decisions() {
    let mut shard = shard();
    let ticket = shard.lock_key(1, "a");
    shard.store_intent(2, vec![put("b", "new")]);
    shard.store_decision(3, "c");
    shard.call(&format!("RINGKV.FLUSH {} 1 ALL", range_text(RingRange::FULL)));
    assert!(!shard.confirms(1, ticket));
    let mut shard = shard.restarted();
    assert_eq!(shard.step(2, &finish("b")), Response::Done);
    assert_eq!(shard.call("EXISTS a b c"), "0");
    assert_eq!(
        shard.step(3, &Request::Resolve { home: slot("c") }),
        Response::Decided(vec![ELSEWHERE])
    );
}

#[test]
fn the_pages_of_a_prepared_move_survive_a_flush_of_its_source_but_not_of_its_target() {
    for (scope, survives) in [("", true), (" ALL", false)] {
        let mut shard = shard();
        shard.fill("q", 5);
        let n_pages = shard.n_pages();
        let head = shard.stored("q").unwrap();
        let target = RecordKey::of(serving().key_hash(1), b"q");
        let owner = RecordKey::page(shard.page_ranges()[0], OWNER_PAGE);
        let put = |value, expiry_ms| Write::Put { value, expiry_ms, change: Change::Content };
        let writes = vec![
            (key("q"), Write::Remove),
            (owner, put(Value::from(target.as_bytes().clone()), Some(OWNER_EXPIRY_MS))),
            (target, put(Value { kind: head.kind, bytes: head.value.unwrap() }, None)),
        ];
        shard.store_intent(1, writes);
        shard.call(&format!("RINGKV.FLUSH {} 1{scope}", range_text(RingRange::FULL)));
        let mut shard = shard.restarted();
        shard.collect_all();
        shard.step(1, &finish("q"));
        shard.collect_listed();
        assert_eq!(shard.n_pages(), if survives { n_pages } else { 0 });
    }
}

#[test]
fn a_flush_revokes_only_the_locks_in_its_database() {
    for (database, survives) in [(5, true), (0, false)] {
        let mut shard = shard();
        let ticket = shard.lock_key(1, "a");
        shard.call(&format!("RINGKV.IN {database} RINGKV.FLUSH {} 1", range_text(RingRange::FULL)));
        assert_eq!(shard.confirms(1, ticket), survives);
    }
}
