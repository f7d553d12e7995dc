use shard_api::{Given, Secret};

use super::*;

#[test]
fn nothing_runs_before_admission() {
    let mut bench = Bench::new();
    let mut segments = serving();
    segments.admission = Admission::Waiting("no ring document yet".into());
    bench.publish(&segments);
    let count = format!("RINGKV.COUNT {} 1", range_text(RingRange::FULL));
    for line in ["GET k", "SET k v", &count] {
        assert_eq!(bench.ask(line), "LOADING no ring document yet");
        assert_eq!(bench.ask_as_router(line), "LOADING no ring document yet");
    }
    assert_eq!(bench.ask("PING"), "PONG");
    assert_eq!(*bench.router.marks(), RangeSet::full(), "the ring stays blocked until resumed");
}

#[test]
fn moved_names_the_new_owner() {
    let mut bench = Bench::new();
    let mut segments = without("k");
    bench.publish(&segments);
    let text = "MOVED key belongs to another shard; connect to the router";
    assert_eq!(bench.ask("GET k"), text);
    let target = Server { name: "kv-1".into(), incarnation: Incarnation(3) };
    segments.given.insert(range_of("k"), Given { epoch: 5, target });
    bench.publish(&segments);
    assert_eq!(bench.ask("SET k v"), "MOVED key belongs to kv-1; connect to the router");
    let text = format!("MOVED {} 5 kv-1", range_text(range_of("k")));
    assert_eq!(bench.ask_as_router("SET k v"), text);
    assert_eq!(bench.ask("SET other v"), "OK");
}

#[test]
fn a_frozen_key_holds_clients_and_rejects_routers() {
    let mut bench = Bench::new();
    bench.publish(&frozen("k"));
    for line in ["GET k", "SET k v", "MGET other k", "DEL other k"] {
        let verdict = bench.run(line);
        let Verdict::Hold(hold @ Hold::Segments(_)) = verdict else {
            panic!("{line}: {verdict:?}")
        };
        assert!(hold.too_long().starts_with("TRYAGAIN "));
    }
    let text = format!("FROZEN {}", range_text(range_of("k")));
    assert_eq!(bench.ask_as_router("MSET other v k v"), text);
    assert_eq!(bench.ask("GET other"), "(nil)", "nothing of the command was applied");
    bench.publish(&serving());
    assert_eq!(bench.ask("GET k"), "(nil)");
}

#[test]
fn a_rejected_range_stays_blocked_until_resumed() {
    let mut bench = Bench::new();
    bench.publish(&frozen("k"));
    let range = range_text(range_of("k"));
    assert_eq!(bench.ask_as_router("SET k first"), format!("FROZEN {range}"));
    // The handoff is cancelled. Later commands must not overtake the rejected one.
    bench.publish(&serving());
    for line in ["SET k second", "GET k", "MGET other k"] {
        assert_eq!(bench.ask_as_router(line), format!("FROZEN {range}"));
    }
    assert_eq!(bench.ask_as_router("SET other v"), "OK");
    // The refusal reflects the current state of the range.
    bench.publish(&without("k"));
    assert_eq!(bench.ask_as_router("SET k second"), format!("MOVED {range} 0 ?"));
    bench.publish(&serving());
    assert_eq!(bench.ask_as_router(&format!("RINGKV.RESUME {range}")), "OK");
    assert_eq!(bench.ask_as_router("SET k first"), "OK");
    assert!(bench.router.marks().is_empty());
    // Other connections are unaffected.
    assert_eq!(bench.ask("GET k"), "\"first\"");
}

#[test]
fn blocked_ranges_are_bounded() {
    let mut session = session();
    let range = |n: u128| RingRange::new(Point(n * 10), Point(n * 10 + 1)).expect("a range");
    (0..64).for_each(|n| session.mark(range(n)));
    assert_eq!(session.marks().len(), 64);
    session.mark(range(64));
    assert_eq!(*session.marks(), RangeSet::full());
    session.resume(RingRange::FULL);
    assert!(session.marks().is_empty());
}

#[test]
fn the_handshake_checks_identity_and_token() {
    let mut bench = Bench::new();
    let (cluster, incarnation) = (format!("{:032x}", 9), format!("{:032x}", 7));
    let hello = |cluster: &str, rest: &str| format!("RINGKV.HELLO 1 ROUTER {cluster} {rest}");
    let refused =
        format!("WRONGNODE this is kv-0 of incarnation {incarnation} in cluster {cluster}");
    assert_eq!(bench.ask(&hello(&incarnation, &incarnation)), refused);
    assert_eq!(bench.ask(&hello(&cluster, &cluster)), refused);
    assert!(!bench.client.is_router);
    let answer = bench.ask(&hello(&cluster, &incarnation));
    assert_eq!(answer, "OK ALWAYS", "the shard replies after fsync");
    assert!(bench.client.is_router);
    assert_eq!(bench.client.protocol(), resp::Protocol::Resp2WithMaps);
    bench.ask(&hello(&cluster, &format!("{incarnation} unused RESP3")));
    assert_eq!(bench.client.protocol(), resp::Protocol::Resp3WithResp2Nulls);

    bench.client = session();
    bench.executor.access = Access { token: Secret::new(b"t0ken").ok(), password: None };
    for wrong in ["", " other", " t0ke"] {
        let text = bench.ask(&hello(&cluster, &format!("{incarnation}{wrong}")));
        assert!(text.starts_with("WRONGTOKEN ") && !bench.client.is_router, "{wrong}: {text}");
    }
    assert_eq!(bench.ask(&hello(&cluster, &format!("{incarnation} t0ken"))), "OK ALWAYS");
    assert!(bench.client.is_router);
}

#[test]
fn commands_are_held_without_a_lease() {
    let (engine, lease) = (Arc::new(FaultyEngine::default()), Arc::new(Lease::default()));
    assert!(engine.lease.set(Arc::clone(&lease)).is_ok());
    let mut bench = Bench::on(engine, START_MS);
    let count = format!("RINGKV.COUNT {} 1", range_text(RingRange::FULL));
    for line in ["GET k", "SET k v", count.as_str()] {
        assert!(matches!(bench.run_as_router(line), Verdict::Hold(Hold::Lease(..))), "{line}");
    }
    lease.renew(Some(Duration::MAX), None);
    assert!(matches!(bench.run("GET k"), Verdict::Answer(..)));
    lease.renew(None, None);
    let Verdict::Hold(Hold::Lease(_, arrived)) = bench.run("GET k") else { panic!("not held") };
    lease.renew(None, Some(arrived));
    assert!(matches!(bench.run("GET k"), Verdict::Hold(Hold::Lease(..))), "stale renewal");
    lease.renew(None, Some(arrived + Duration::from_nanos(1)));
    assert!(matches!(bench.run("GET k"), Verdict::Answer(..)));
    bench.client.arrived.set(None);
    assert!(matches!(bench.run("GET k"), Verdict::Hold(Hold::Lease(..))), "a newer command");
}
