use shard_api::{Given, Secret};

use super::*;

#[test]
fn nothing_runs_before_admission() {
    let mut fixture = Fixture::new();
    let mut range_table = serving();
    range_table.admission = Admission::Waiting("no ring document yet".into());
    fixture.publish(&range_table);
    let count = format!("RINGKV.COUNT {} 1", range_text(RingRange::FULL));
    for line in ["GET k", "SET k v", &count] {
        assert_eq!(fixture.call(line), "LOADING no ring document yet");
        assert_eq!(fixture.call_as_router(line), "LOADING no ring document yet");
    }
    assert_eq!(fixture.call("PING"), "PONG");
    assert_eq!(
        *fixture.router.blocked_ranges(),
        RangeSet::full(),
        "the ring stays blocked until resumed"
    );
}

#[test]
fn moved_names_the_new_owner() {
    let mut fixture = Fixture::new();
    let mut range_table = without("k");
    fixture.publish(&range_table);
    let text = "MOVED key belongs to another shard; connect to the router";
    assert_eq!(fixture.call("GET k"), text);
    let target = Shard { name: "kv-1".into(), incarnation: Incarnation(3) };
    range_table.given.insert(range_of("k"), Given { epoch: 5, target });
    fixture.publish(&range_table);
    assert_eq!(fixture.call("SET k v"), "MOVED key belongs to kv-1; connect to the router");
    let text = format!("MOVED {} 5 kv-1", range_text(range_of("k")));
    assert_eq!(fixture.call_as_router("SET k v"), text);
    assert_eq!(fixture.call("SET other v"), "OK");
}

#[test]
fn a_frozen_key_holds_clients_and_rejects_routers() {
    let mut fixture = Fixture::new();
    fixture.publish(&frozen("k"));
    for line in ["GET k", "SET k v", "MGET other k", "DEL other k"] {
        let outcome = fixture.run(line);
        let CommandOutcome::Hold(hold @ Hold::RangeTable(_)) = outcome else {
            panic!("{line}: {outcome:?}")
        };
        assert!(hold.timeout_error().starts_with("TRYAGAIN "));
    }
    let text = format!("FROZEN {}", range_text(range_of("k")));
    assert_eq!(fixture.call_as_router("MSET other v k v"), text);
    assert_eq!(fixture.call("GET other"), "(nil)", "nothing of the command was applied");
    fixture.publish(&serving());
    assert_eq!(fixture.call("GET k"), "(nil)");
}

#[test]
fn a_rejected_range_stays_blocked_until_resumed() {
    let mut fixture = Fixture::new();
    fixture.publish(&frozen("k"));
    let range = range_text(range_of("k"));
    assert_eq!(fixture.call_as_router("SET k first"), format!("FROZEN {range}"));
    // The handoff is cancelled. Later commands must not overtake the rejected one.
    fixture.publish(&serving());
    for line in ["SET k second", "GET k", "MGET other k"] {
        assert_eq!(fixture.call_as_router(line), format!("FROZEN {range}"));
    }
    assert_eq!(fixture.call_as_router("SET other v"), "OK");
    // The refusal reflects the current state of the range.
    fixture.publish(&without("k"));
    assert_eq!(fixture.call_as_router("SET k second"), format!("MOVED {range} 0 ?"));
    fixture.publish(&serving());
    assert_eq!(fixture.call_as_router(&format!("RINGKV.RESUME {range}")), "OK");
    assert_eq!(fixture.call_as_router("SET k first"), "OK");
    assert!(fixture.router.blocked_ranges().is_empty());
    // Other connections are unaffected.
    assert_eq!(fixture.call("GET k"), "\"first\"");
}

#[test]
fn blocked_ranges_are_bounded() {
    let mut session = session();
    let range = |n: u128| RingRange::new(Point(n * 10), Point(n * 10 + 1)).expect("a range");
    (0..1_024).for_each(|n| session.block(range(n)));
    assert_eq!(session.blocked_ranges().len(), 1_024);
    session.block(range(1_024));
    assert_eq!(*session.blocked_ranges(), RangeSet::full());
    session.resume(RingRange::FULL);
    assert!(session.blocked_ranges().is_empty());
}

#[test]
fn the_handshake_checks_identity_and_token() {
    let mut fixture = Fixture::new();
    let (cluster, incarnation) = (format!("{:032x}", 9), format!("{:032x}", 7));
    let hello = |cluster: &str, incarnation: &str, token: &str| {
        format!("RINGKV.HELLO 1 ROUTER {cluster} {incarnation} {token} RESP3 TXN 7 MICROS 5")
    };
    let refused =
        format!("WRONGNODE this is kv-0 of incarnation {incarnation} in cluster {cluster}");
    assert_eq!(fixture.call(&hello(&incarnation, &incarnation, "unused")), refused);
    assert_eq!(fixture.call(&hello(&cluster, &cluster, "unused")), refused);
    let of_0_4 = format!("RINGKV.HELLO 1 ROUTER {cluster} {incarnation} t RESP3 TXN 7 MICROS");
    assert!(fixture.call(&of_0_4).ends_with("upgrade the router"));
    assert!(!fixture.client.is_router);
    let reply = fixture.call(&hello(&cluster, &incarnation, "unused"));
    assert_eq!(reply, "[5, 1, 0, 1, 0]", "the shard replies after fsync");
    assert!(fixture.client.is_router);
    assert_eq!(fixture.client.protocol(), resp::Protocol::Resp3WithResp2Nulls);

    fixture.client = session();
    fixture.executor.access =
        Access { token: Secret::new(b"t0ken").ok().map(Into::into), ..Access::default() };
    for wrong in ["other", "t0ke"] {
        let text = fixture.call(&hello(&cluster, &incarnation, wrong));
        assert!(text.starts_with("WRONGTOKEN ") && !fixture.client.is_router, "{wrong}: {text}");
    }
    assert_eq!(fixture.call(&hello(&cluster, &incarnation, "t0ken")), "[5, 1, 0, 1, 0]");
    assert!(fixture.client.is_router);
}

#[test]
fn commands_are_held_without_a_lease() {
    let (engine, lease) = (Arc::new(FaultyEngine::default()), Arc::new(Lease::default()));
    assert!(engine.lease.set(Arc::clone(&lease)).is_ok());
    let mut fixture = Fixture::on(engine, START_MS);
    let count = format!("RINGKV.COUNT {} 1", range_text(RingRange::FULL));
    for line in ["GET k", "SET k v", count.as_str()] {
        assert!(
            matches!(fixture.run_as_router(line), CommandOutcome::Hold(Hold::Lease(..))),
            "{line}"
        );
    }
    lease.renew(Some(Duration::MAX), None);
    assert!(matches!(fixture.run("GET k"), CommandOutcome::Reply(..)));
    lease.renew(None, None);
    let CommandOutcome::Hold(Hold::Lease(_, arrived)) = fixture.run("GET k") else {
        panic!("not held")
    };
    lease.renew(None, Some(arrived));
    assert!(
        matches!(fixture.run("GET k"), CommandOutcome::Hold(Hold::Lease(..))),
        "must stay held"
    );
    lease.renew(None, Some(arrived + Duration::from_nanos(1)));
    assert!(matches!(fixture.run("GET k"), CommandOutcome::Reply(..)));
    fixture.client.arrived_by.set(None);
    assert!(
        matches!(fixture.run("GET k"), CommandOutcome::Hold(Hold::Lease(..))),
        "a command that arrives after the confirmation must wait for another one"
    );
}

#[test]
fn a_leader_below_a_routers_term_serves_nobody_until_a_quorum_confirms_it() {
    let (engine, lease) = (Arc::new(FaultyEngine::default()), Arc::new(Lease::default()));
    assert!(engine.lease.set(Arc::clone(&lease)).is_ok());
    let mut fixture = Fixture::on(engine, START_MS);
    fixture.executor.state.data.broker.succession.term = Some(3);
    // With a clock that has stopped, the lease does not expire.
    let renew = |confirmed| lease.renew(Some(Duration::MAX), Some(confirmed));
    renew(Duration::ZERO);
    let (cluster, incarnation) = (ClusterId(9), Incarnation(7));
    let hello = |term: &str| {
        format!("RINGKV.HELLO 1 ROUTER {cluster} {incarnation} t RESP3 TXN 7 MICROS 6 8{term}")
    };
    for term in ["", " 0", " 3"] {
        assert!(fixture.call_as_router(&hello(term)).ends_with("3]"), "the reply has the term");
    }
    assert!(matches!(fixture.run("GET k"), CommandOutcome::Reply(..)));
    let CommandOutcome::Hold(Hold::Lease(_, arrived)) = fixture.run_as_router(&hello(" 4")) else {
        panic!("not held")
    };
    renew(Duration::ZERO);
    for line in ["GET k", "SET k v"] {
        assert!(matches!(fixture.run(line), CommandOutcome::Hold(Hold::Lease(..))), "{line}");
    }
    renew(arrived);
    assert_eq!(lease.expiry(), None, "that request may have preceded the handshake");
    assert!(matches!(fixture.run_as_router(&hello(" 4")), CommandOutcome::Hold(Hold::Lease(..))));

    renew(arrived + Duration::from_nanos(1));
    assert!(fixture.call_as_router(&hello(" 4")).ends_with("3]"));
    assert!(matches!(fixture.run("GET k"), CommandOutcome::Reply(..)));
}

#[test]
fn a_router_that_states_no_reply_limit_still_gets_long_replies_to_reads() {
    let mut fixture = Fixture::new();
    fixture.call(&format!("RPUSH list {0} {0}", "x".repeat(100)));
    fixture.router.max_reply_bytes = 50;
    assert!(fixture.call_as_router("LRANGE list 0 -1").contains("over the limit"));
    fixture.router.is_reply_limit_assumed = true;
    assert!(fixture.call_as_router("LRANGE list 0 -1").ends_with("x\"]"));
    assert!(fixture.call_as_router("LPOP list 2").contains("over the limit"));
    assert_eq!(fixture.call("LLEN list"), "2");
}
