//! Pure. Tests what each step reads, writes and waits for.

use store::ReadMode;

use super::*;

#[test]
fn each_reply_waits_only_for_what_it_depends_on() {
    use CommandOutcome::{Reply, ReplyLazily, ReplyWhenDurable};
    let mut shard = shard();
    let batch = shard.batch_of("SET a old");
    assert!(matches!(shard.run_step(1, &Request::Lock(soft_lock("a"))), ReplyLazily(_, 0)));
    let ticket = shard.grant(1, soft_lock("a")).ticket;
    assert!(matches!(shard.run_step(1, &prepare(ticket, vec![])), Reply(_, it) if it == batch));
    let request = commit(shard.lock_key(2, "a"), put("a", "2"), &[]);
    assert!(matches!(shard.run_step(2, &request), Reply(_, it) if it == batch));
    for (id, request) in [
        (3, prepare(shard.lock_key(3, "b"), vec![put("b", "3")])),
        (4, commit(shard.lock_key(4, "c"), put("c", "4"), &[ELSEWHERE])),
        (4, Request::Resolve { home: slot("c") }),
    ] {
        assert!(matches!(shard.run_step(id, &request), ReplyWhenDurable(_, it) if it == batch));
    }
    for _ in 0..2 {
        assert!(matches!(shard.run_step(3, &finish("b")), ReplyLazily(_, it) if it == batch));
    }
    assert_eq!(shard.call("MGET a b c"), r#"["2", "3", "4"]"#);
}

#[test]
fn values_that_do_not_fit_are_replaced_by_their_headers() {
    let mut shard = shard();
    shard.call("MSET a 1234 b 1234 c 1");
    let mut whole = |max_bytes, max_reply_bytes| {
        shard.limits().max_reply_bytes = max_reply_bytes;
        let grant = shard.grant(1, Lock { max_bytes, ..lock_of(["a", "b", "c"].map(key)) });
        Vec::from_iter(grant.records.iter().map(|it| matches!(it, Fetched::Whole(_))))
    };
    assert_eq!(whole(9, 100), [true; 3]);
    assert_eq!(whole(5, 100), [true, false, true]);
    assert_eq!(whole(100, 2), [true, false, false], "one value always fits the shard's limit");
}

#[test]
fn a_damaged_record_does_not_affect_the_other_keys() {
    let mut shard = shard();
    shard.call("MSET a 1 b 2");
    shard.sync();
    shard.damage(b"a", b"?");
    let grant = shard.grant(1, lock_of(["a", "b", "c"].map(key)));
    assert!(matches!(
        grant.records[..],
        [Fetched::Damaged(_), Fetched::Whole(_), Fetched::Missing]
    ));
    shard.step(1, &prepare(grant.ticket, vec![(key("a"), Write::SetExpiry(None))]));
    assert_eq!(shard.step(1, &finish("a")), Response::Done);
    assert_eq!(shard.call("DEL a"), "1");
}

#[test]
fn a_lock_has_other_threads_read_its_cold_records() {
    let mut shard = shard();
    shard.call("MSET a 1 b 2");
    shard.evict();
    let request = Request::Lock(lock_of(["a", "b"].map(key)));
    assert!(matches!(shard.run_step(1, &request), CommandOutcome::Hold(Hold::Read)));
    for read in shard
        .executor
        .rehearse(&Header::new(RequestContext::anonymous(0)), &command_of(1, &request))
        .cold_reads
    {
        shard.store.read(&read.key, ReadMode::Prefetch).unwrap();
    }
    let grant = shard.grant(1, lock_of(["a", "b"].map(key)));
    assert!(matches!(grant.records[..], [Fetched::Whole(_), Fetched::Whole(_)]));
}

#[test]
fn watch_sees_the_same_versions_and_notices_applied_writes() {
    let mut shard = shard();
    shard.call("SET a 1");
    let before = shard.call_as_router("WATCH a b");
    let grant = shard.grant(1, Lock { watched: vec![key("a"), key("b")], ..lock_of([]) });
    assert_eq!(format!("{:?}", grant.versions), before);
    shard.step(1, &commit(grant.ticket, put("a", "1"), &[]));
    assert_ne!(shard.call_as_router("WATCH a b"), before);
}

#[test]
fn a_revoked_commit_changes_and_publishes_nothing() {
    let mut shard = shard();
    shard.call("SET a 1");
    let publish = command("PUBLISH channel text");
    let publish = PubSubCommand { context: RequestContext::anonymous(0), command: publish };
    let grant = shard.grant(1, Lock { queries: vec![publish.clone()], ..lock_of([key("a")]) });
    assert_eq!(grant.answers, [":0\r\n"]);
    assert_eq!(shard.step(1, &Request::Resolve { home: slot("a") }), Response::Undecided);
    let request = |ticket| Request::Commit {
        ticket,
        home: slot("a"),
        writes: vec![(key("a"), Write::SetExpiry(Some(START_MS + 7)))],
        growth: Growth::None,
        slots: Vec::new(),
        messages: vec![publish.clone()],
        origins: Origins::default(),
    };
    assert_eq!(shard.step(1, &request(grant.ticket)), Response::Revoked);
    assert_eq!(
        (shard.call("PTTL a"), shard.executor.state.metrics.published.get()),
        ("-1".into(), 0)
    );
    let ticket = shard.lock_key(2, "a");
    assert_eq!(shard.step(2, &request(ticket)), Response::Done);
    assert_eq!(
        (shard.call("PTTL a"), shard.executor.state.metrics.published.get()),
        ("7".into(), 1)
    );
}

#[test]
fn finishing_wakes_blocked_clients_without_delay() {
    let mut shard = shard();
    let mut events = shard.executor.state.open_feed(1).unwrap();
    shard.executor.state.data.broker.start(1, None);
    events.try_recv().expect("the start of the feed");
    shard.call_as_router("RINGKV.ATTEMPT 1 1 PEEK BLPOP a 0");
    shard.store_intent(1, vec![put("a", "new")]);
    shard.sync();
    assert!(events.try_recv().is_err());
    assert!(matches!(shard.run_step(1, &finish("a")), CommandOutcome::ReplyWhenDurable(..)));
    shard.sync();
    assert!(events.try_recv().is_ok());
}

#[test]
fn a_ticket_ends_when_its_key_is_not_served_and_the_refusal_blocks_nothing() {
    let databases = ring::DatabaseSet::from_iter([0]);
    for (range_table, refusal) in [
        (frozen("a"), "FROZEN"),
        (without("a"), "MOVED"),
        (RangeTable { closed: databases, ..serving() }, "FROZEN"),
        (RangeTable { colocated: databases, ..serving() }, "FROZEN"),
    ] {
        let mut shard = shard();
        let ticket = shard.lock_key(1, "a");
        shard.publish(&range_table);
        shard.expect_step_error(2, &Request::Lock(soft_lock("a")), refusal);
        shard.publish(&serving());
        assert!(!shard.confirms(1, ticket));
        assert_eq!(shard.call_as_router("GET a"), "(nil)");
    }
}

#[test]
fn only_routers_of_a_migrated_cluster_may_lock() {
    let request = Request::Lock(soft_lock("a"));
    let mut older = shard();
    older.publish(&RangeTable { admission: crate::executor::Admission::Migrating, ..serving() });
    older.expect_step_error(1, &request, "LOADING");
    assert!(shard().call_command(&command_of(1, &request)).starts_with("ERR RINGKV.TXN takes"));
    assert!(shard().call_as_router("RINGKV.TXN junk").starts_with("ERR RINGKV.TXN takes"));
}

#[test]
fn locks_are_limited_by_the_memory_budget_and_count_against_it() {
    let mut shard = shard();
    let memory = ShardMemory::new(2 << 20, usize::MAX);
    shard.executor = shard.executor.with_memory(memory.clone());
    let lock = |n_keys: u32| lock_of((0..n_keys).map(|number| key(&number.to_string())));
    shard.expect_step_error(1, &Request::Lock(lock(700)), "ERR transaction is over the limit");
    let ticket = shard.grant(2, lock(500)).ticket;
    assert!(memory.shared.used() > 0);
    assert!(shard.confirms(2, ticket));
    assert_eq!(memory.shared.used(), 0);
}

#[test]
fn every_step_needs_the_lease() {
    let engine = Arc::new(FaultyEngine::default());
    assert!(engine.lease.set(Arc::new(Lease::default())).is_ok());
    let mut shard = Fixture::on(engine, START_MS);
    for request in [
        Request::Lock(soft_lock("a")),
        prepare(Ticket(1), Vec::new()),
        commit(Ticket(1), put("a", "new"), &[]),
        finish("a"),
        Request::Forget { home: ELSEWHERE },
        Request::Resolve { home: ELSEWHERE },
    ] {
        assert!(matches!(shard.run_step(1, &request), CommandOutcome::Hold(Hold::Lease(..))));
    }
}
