//! Tests of a real source against a scripted target.

use std::collections::BTreeMap;
use std::net::TcpListener;

use handoff::{Cursor, Moved};
use ring::{Point, RangeSet};
use shard_api::Phase;
use store::{Durability, Record};

use super::{ID, Peer, fake_peer, fake_peer_terms};
use crate::tests::cluster::{CLUSTER, Cluster};
use crate::transfer::HandoffLimits;
use crate::transfer::wire::{End, Hello, SourceStatus, ToSource, ToTarget};

struct FakeTarget {
    listener: TcpListener,
    received: BTreeMap<Vec<u8>, u64>,
}

/// One connection to the scripted target.
struct TargetSession {
    peer: Peer,
    hello: Hello,
    claimed: Cursor,
    n_bytes: u64,
    /// Whether to confirm heartbeats. Without confirmations the source does not freeze.
    confirms: bool,
}

impl FakeTarget {
    fn new(cluster: &Cluster) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let target = Self { listener, received: BTreeMap::new() };
        target.announce_address(cluster);
        target
    }

    fn announce_address(&self, cluster: &Cluster) {
        let address = self.listener.local_addr().unwrap().to_string();
        cluster.send_peers_with(|peers| drop(peers.insert("x".to_owned(), address)));
    }

    /// Accepts the source's next connection and reads its hello frame.
    fn accept(&self) -> TargetSession {
        loop {
            let (stream, _) = self.listener.accept().unwrap();
            let mut peer = Peer::new(stream);
            // A shard may have connected just before it crashed.
            let Some(frame) = peer.next() else { continue };
            let ToTarget::Hello(hello) = ToTarget::decode(frame).unwrap() else { panic!() };
            return TargetSession {
                peer,
                hello: *hello,
                claimed: Cursor::default(),
                n_bytes: 0,
                confirms: true,
            };
        }
    }

    /// Receives frames until `ends` returns true, confirming heartbeats if enabled. Returns the
    /// last frame, or `None` if the source closed the connection.
    fn receive_until(
        &mut self,
        session: &mut TargetSession,
        ends: impl Fn(&ToTarget, &Cursor) -> bool,
    ) -> Option<ToTarget> {
        loop {
            let frame = session.peer.next()?;
            let n_bytes = frame.len() as u64 + 4;
            let frame = ToTarget::decode(frame).unwrap();
            match &frame {
                ToTarget::Chunk(records) => {
                    session.n_bytes += n_bytes;
                    for (key, record) in records {
                        let version = Record::decode(record.clone()).unwrap().version;
                        self.received.insert(key.key().to_vec(), version);
                    }
                }
                ToTarget::Watermark(cursor) => session.claimed = *cursor,
                ToTarget::Heartbeat { .. } if session.confirms => session.confirm(),
                _ => {}
            }
            if ends(&frame, &session.claimed) {
                return Some(frame);
            }
        }
    }

    fn receive_until_end(&mut self, session: &mut TargetSession) -> End {
        match self.receive_until(session, |frame, _| matches!(frame, ToTarget::End(_))) {
            Some(ToTarget::End(end)) => end,
            other => panic!("{other:?}"),
        }
    }
}

impl TargetSession {
    fn send(&mut self, reply: &ToSource) {
        self.peer.send(&reply.encode());
    }

    fn confirm(&mut self) {
        let (cursor, received_bytes) = (self.claimed, self.n_bytes);
        self.send(&ToSource::Confirm { cursor, received_bytes, moved: Moved::default() });
    }

    fn settle(&mut self) {
        loop {
            let frame = self.peer.next().expect("expected a GIVEN frame");
            if ToTarget::decode(frame).unwrap() == ToTarget::Given {
                return self.send(&ToSource::Settled);
            }
        }
    }
}

/// Starts a shard with `n_keys` keys that hands off all its ranges to the scripted target.
fn giving(n_keys: usize) -> (Cluster, FakeTarget) {
    giving_values(n_keys, "", Durability::EverySec)
}

/// Like [`giving`], but with so much data that the source cannot freeze without a confirmation.
fn giving_large() -> (Cluster, FakeTarget) {
    giving_values(500, &"x".repeat(1_000), Durability::EverySec)
}

fn giving_values(n_keys: usize, suffix: &str, durability: Durability) -> (Cluster, FakeTarget) {
    let cluster = Cluster::of(&["a"], durability);
    let mut client = cluster.client();
    for n in 0..n_keys {
        client.set(&format!("key-{n}"), &format!("value-{n}{suffix}"));
    }
    let target = FakeTarget::new(&cluster);
    cluster.give("a", ID, fake_peer_terms(&RangeSet::full())).unwrap();
    (cluster, target)
}

fn wait_for_phase(cluster: &Cluster, phase: Phase) {
    cluster.wait_for("a", |state| state.handoffs.iter().any(|one| one.phase == phase));
}

/// Drives the source to FROZEN with an unanswered END, then crashes and restarts it.
fn frozen_and_restarted(n_keys: usize) -> (Cluster, FakeTarget) {
    let (mut cluster, mut target) = giving(n_keys);
    let mut session = target.accept();
    assert_eq!(session.hello.status, SourceStatus::Copying);
    assert_eq!((session.hello.id, session.hello.cluster), (ID, CLUSTER));
    session.send(&ToSource::NotYet(Cursor::default()));
    let end = target.receive_until_end(&mut session);
    assert!(session.claimed.reaches(Point::MAX, end.watermark));
    assert_eq!(target.received.len(), n_keys);
    wait_for_phase(&cluster, Phase::Frozen);
    cluster.shards.remove("a");
    drop(session);
    cluster.start("a");
    target.announce_address(&cluster);
    assert_eq!(cluster.handoff("a", ID).unwrap().phase, Phase::Frozen);
    (cluster, target)
}

#[test]
fn restarted_frozen_source_completes_on_yes() {
    let (cluster, target) = frozen_and_restarted(50);
    let mut session = target.accept();
    assert_eq!(session.hello.status, SourceStatus::Frozen);
    session.send(&ToSource::Yes(Moved { keys: 50, bytes: 1 }));
    session.settle();
    let state = cluster.wait_for("a", |state| state.handoffs.iter().all(|one| one.finished));
    assert!(state.owned.is_empty());
    assert_eq!(state.given.get(Point(1)).unwrap().target, fake_peer());
    assert_eq!(state.handoffs[0].keys_moved, 50);
    cluster.wait_until_clean(0);
}

#[test]
fn restarted_frozen_source_serves_again_on_no() {
    let (cluster, target) = frozen_and_restarted(50);
    let mut session = target.accept();
    session.send(&ToSource::No);
    cluster.wait_for("a", |state| state.admitted && state.handoffs[0].finished);
    let mut client = cluster.client();
    for n in 0..50 {
        assert_eq!(client.get(&format!("key-{n}")), Some(format!("value-{n}")));
    }
    client.set("key-0", "new");
    assert_eq!(client.get("key-0").as_deref(), Some("new"));
}

#[test]
fn restarted_frozen_source_resends_on_not_yet() {
    let (cluster, mut target) = frozen_and_restarted(50);
    target.received.clear();
    let mut session = target.accept();
    session.send(&ToSource::NotYet(Cursor::default()));
    let end = target.receive_until_end(&mut session);
    assert!(session.claimed.reaches(Point::MAX, end.watermark));
    assert_eq!(target.received.len(), 50);
    session.send(&ToSource::Yes(Moved::default()));
    session.settle();
    cluster.wait_until_clean(0);
}

/// Crashes the source and checks that it still reports its final state to the target.
fn check_repeats_until_settled(mut cluster: Cluster, target: &FakeTarget, status: SourceStatus) {
    cluster.restart("a");
    target.announce_address(&cluster);
    loop {
        let mut session = target.accept();
        if session.hello.status == status {
            assert!(!cluster.handoff("a", ID).unwrap().finished);
            session.send(&ToSource::Settled);
            return cluster.wait_for_handoffs();
        }
    }
}

#[test]
fn source_repeats_its_final_state_until_settled() {
    let (cluster, target) = frozen_and_restarted(5);
    let mut session = target.accept();
    session.send(&ToSource::Yes(Moved::default()));
    wait_for_phase(&cluster, Phase::Given);
    drop(session);
    check_repeats_until_settled(cluster, &target, SourceStatus::Given);

    let (cluster, target) = giving(5);
    cluster.cancel("a", ID).unwrap();
    wait_for_phase(&cluster, Phase::Dropped);
    check_repeats_until_settled(cluster, &target, SourceStatus::Dropped);
}

/// Drives the source to the end of its scan, without letting it freeze.
fn scanned() -> (Cluster, FakeTarget, TargetSession) {
    let (cluster, mut target) = giving_large();
    let mut session = target.accept();
    session.confirms = false;
    session.send(&ToSource::NotYet(Cursor::default()));
    target.receive_until(&mut session, |_, claimed| claimed.point == Some(Point::MAX)).unwrap();
    (cluster, target, session)
}

#[test]
fn stream_resumes_from_the_target_cursor() {
    let (cluster, mut target, session) = scanned();
    let had = session.claimed;
    // Break the connection, then write to points that the scan has already passed.
    drop(session);
    let mut client = cluster.client();
    client.set("key-1", "newer");
    client.del("key-2");
    target.received.clear();
    let mut session = target.accept();
    assert_eq!(session.hello.status, SourceStatus::Copying);
    let middle = Cursor { point: Some(Point(u128::MAX / 2)), ..had };
    session.send(&ToSource::NotYet(middle));
    target.receive_until_end(&mut session);
    for n in 0..500 {
        let key = format!("key-{n}").into_bytes();
        let is_new = n == 1 || n == 2;
        let is_sent = target.received.contains_key(&key);
        assert_eq!(is_sent, is_new || Point::of(&key) > middle.point.unwrap(), "key-{n}");
    }
    session.send(&ToSource::No);
    cluster.wait_for_handoffs();
    assert_eq!(client.get("key-2"), None);
    cluster.wait_until_clean(499);
}

#[test]
fn a_captured_write_that_was_lost_with_its_connection_is_sent_again() {
    let (cluster, mut target, mut session) = scanned();
    let had = session.claimed;
    cluster.client().set("key-1", "newer");
    target.receive_until(&mut session, |_, claimed| claimed.watermark > had.watermark);
    drop(session);
    target.received.clear();
    let mut session = target.accept();
    session.send(&ToSource::NotYet(had));
    target.receive_until_end(&mut session);
    assert_eq!(target.received.into_keys().collect::<Vec<_>>(), [b"key-1"]);
    session.send(&ToSource::No);
    cluster.wait_for_handoffs();
}

/// Drives the source until it is frozen and has asked the target to decide.
fn awaiting_decision(cancels: bool) -> (Cluster, FakeTarget, TargetSession) {
    let (cluster, mut target) = giving(5);
    let mut session = target.accept();
    session.send(&ToSource::NotYet(Cursor::default()));
    target.receive_until_end(&mut session);
    if cancels {
        cluster.cancel("a", ID).unwrap();
    }
    let request = target.receive_until(&mut session, |frame, _| *frame == ToTarget::DecideNow);
    assert_eq!(request, Some(ToTarget::DecideNow));
    assert_eq!(cluster.handoff("a", ID).unwrap().phase, Phase::Frozen);
    (cluster, target, session)
}

#[test]
fn cancelled_frozen_source_waits_for_the_target() {
    let (cluster, _target, mut session) = awaiting_decision(true);
    session.send(&ToSource::No);
    cluster.wait_for_handoffs();
    assert_eq!(cluster.handoff("a", ID).unwrap().phase, Phase::Dropped);
    assert_eq!(cluster.client().get("key-0").as_deref(), Some("value-0"));
}

#[test]
fn a_long_pause_makes_the_target_decide() {
    let (cluster, _target, mut session) = awaiting_decision(false);
    session.send(&ToSource::Yes(Moved::default()));
    session.settle();
    cluster.wait_until_clean(0);
}

#[test]
fn an_unanswered_request_to_decide_is_repeated_on_a_new_connection() {
    let (cluster, mut target, session) = awaiting_decision(false);
    drop(session);
    let mut session = target.accept();
    session.send(&ToSource::NotYet(Cursor::default()));
    assert_eq!(target.receive_until(&mut session, |_, _| true), Some(ToTarget::DecideNow));
    session.send(&ToSource::No);
    cluster.wait_for_handoffs();
    assert_eq!(cluster.client().get("key-0").as_deref(), Some("value-0"));
}

#[test]
fn a_stopping_source_does_not_freeze() {
    let (mut cluster, mut target) = giving_large();
    let mut session = target.accept();
    session.confirms = false;
    session.send(&ToSource::NotYet(Cursor::default()));
    target.receive_until(&mut session, |frame, _| matches!(frame, ToTarget::Chunk(_))).unwrap();
    cluster.stop("a");
    // Nothing was confirmed, so the source could not have frozen earlier.
    let request = target.receive_until(&mut session, |frame, _| matches!(frame, ToTarget::End(_)));
    assert_eq!(request, None);
    cluster.start("a");
    assert_eq!(cluster.handoff("a", ID).unwrap().phase, Phase::Copying);
}

#[test]
fn heavy_writes_do_not_starve_the_scan() {
    let window = HandoffLimits::DEFAULT.window_bytes;
    let large_value = "x".repeat(1_000_000);
    let (cluster, mut target) = giving_values(180, &large_value[..100_000], Durability::Always);
    let mut session = target.accept();
    session.confirms = false;
    session.send(&ToSource::NotYet(Cursor::default()));
    let is_chunk = |frame: &ToTarget, _: &Cursor| matches!(frame, ToTarget::Chunk(_));
    while session.n_bytes < window {
        target.receive_until(&mut session, is_chunk).unwrap();
    }
    let mut client = cluster.client();
    for _ in 0..12 {
        client.set("often", &large_value);
        // Keep the connection alive without confirming any data.
        let (cursor, moved) = (Cursor::default(), Moved::default());
        session.send(&ToSource::Confirm { cursor, received_bytes: 0, moved });
    }
    let scanned = target.received.len();
    session.confirm();
    while session.n_bytes < window * 2 {
        target.receive_until(&mut session, is_chunk).unwrap();
    }
    assert!(target.received.contains_key(&b"often"[..]), "captured writes were starved");
    assert!(target.received.len() > scanned + 30, "the scan was starved");
}
