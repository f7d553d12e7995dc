//! Tests that move ranges between real shards while clients write.

use std::sync::atomic::{AtomicBool, Ordering};

use ring::RangeSet;
use shard_api::{Change, Phase, Secret};
use store::Durability;
use tls::Mode;

use super::writer::{PossibleValues, check_all, write};
use crate::tests::certificates::Certificates;
use crate::tests::client::Client;
use crate::tests::cluster::{Cluster, TEST_TIMEOUT};

fn fill(client: &mut Client, n_keys: usize) -> PossibleValues {
    let set = |n| {
        let (key, value) = (format!("key-{n}"), format!("value-{n}"));
        client.set(&key, &value);
        (key, vec![Some(value)])
    };
    (0..n_keys).map(set).collect()
}

fn grows_and_shrinks(durability: Durability) {
    let mut cluster = Cluster::of(&["a", "b"], durability);
    let n_keys = if durability == Durability::Always { 300 } else { 2_000 };
    let mut known = fill(&mut cluster.client(), n_keys);
    cluster.start("c");
    let c = cluster.shard("c").incarnation.to_string();
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writers = ["one", "other"].map(|name| {
            let (client, stop) = (cluster.client(), &stop);
            scope.spawn(move || write(name, client, stop))
        });
        cluster.commit(&cluster.document().with_member_added("c", &c).unwrap());
        cluster.send_peers();
        cluster.wait_for("c", |state| state.admitted);
        cluster.converge();
        cluster.commit(&cluster.document().with_member_removed("a").unwrap());
        cluster.converge();
        stop.store(true, Ordering::Relaxed);
        for writer in writers {
            known.append(&mut writer.join().unwrap());
        }
    });
    assert!(known.values().all(|may_hold| may_hold.len() == 1), "no connection may break");
    let n_live = check_all(&mut cluster.client(), &known);
    cluster.wait_until_clean(n_live);
    assert!(cluster.state("a").owned.is_empty());
    let (_, metrics) = cluster.http("a", "GET /metrics HTTP/1.1", b"");
    let metric = |name: &str| -> f64 {
        let name = format!("ringkv_handoff_pause_{name} ");
        metrics.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
    };
    assert_eq!(metric("seconds_count"), 3.0, "a handed off to c, then to b and c");
    let [median, longest] =
        ["0.5", "1"].map(|q| metric(&format!("quantile_seconds{{quantile=\"{q}\"}}")));
    assert!(0.0 < median && median <= longest, "{median} s, {longest} s");
    cluster.change("a", Change::Retire { ring_epoch: cluster.document().epoch }).unwrap();
    cluster.stop("a");
}

#[test]
fn a_ring_grows_and_shrinks_under_writes() {
    grows_and_shrinks(Durability::Always);
    grows_and_shrinks(Durability::EverySec);
}

#[test]
fn handoff_with_a_token_moves_exactly_the_reassigned_keys() {
    let token = Secret::new(b"t0ken").unwrap();
    let cluster = Cluster::with_token(&["a", "b"], Durability::EverySec, Some(token));
    fill(&mut cluster.client(), 1_000);
    let ranges = cluster.state("a").owned.ranges();
    let n_keys = cluster.count("a", &ranges).keys;
    let id = cluster.start_handoff("a", "b", &ranges);
    cluster.wait_for_handoffs();
    let (given, owned) = (cluster.handoff("a", id).unwrap(), cluster.handoff("b", id).unwrap());
    assert_eq!((given.phase, owned.phase), (Phase::Given, Phase::Owned));
    assert_eq!((given.keys_moved, owned.keys_moved), (n_keys, n_keys));
    cluster.wait_until_clean(1_000);
}

#[test]
fn a_handoff_resumes_when_tls_becomes_required() {
    let mut cluster = Cluster::of(&["a", "b"], Durability::EverySec);
    let mut client = cluster.client();
    let (keys, value) = ((0..100).map(|n| format!("key-{n}")), "v".repeat(16 << 10));
    keys.clone().for_each(|key| client.set(&key, &value));
    // So slow that the handoff stalls after its first chunk.
    cluster.max_bytes_per_second = Some(1_000);
    cluster.send_peers();
    let id = cluster.start_handoff("a", "b", &cluster.state("a").owned.ranges());
    cluster.wait_for("b", |state| state.handoffs.iter().any(|it| it.keys_moved > 0));
    let certificates = Certificates::new();
    for mode in [Mode::Accept, Mode::Use, Mode::Require] {
        cluster.tls.replace(certificates.settings(mode));
        assert_eq!(cluster.handoff("b", id).unwrap().phase, Phase::Receiving);
    }
    let (head, body) = cluster.http("a", "GET /admin/v1/state HTTP/1.1", b"");
    assert!(head.starts_with("HTTP/1.1 4") && body.contains("TLS"), "{head} {body}");
    let (_, metrics) = cluster.http("a", "GET /metrics HTTP/1.1", b"");
    assert!(metrics.contains("ringkv_tls_expiry_timestamp_seconds{"), "{metrics}");
    cluster.max_bytes_per_second = None;
    cluster.send_peers();
    cluster.wait_for_handoffs();
    assert_eq!(cluster.handoff("b", id).unwrap().phase, Phase::Owned);
    cluster.tls.replace(certificates.settings(Mode::Use));
    let mut client = cluster.client_of("b");
    keys.for_each(|key| assert_eq!(client.get(&key).as_ref(), Some(&value)));
}

#[test]
fn trimming_is_delayed_unless_the_shard_is_leaving() {
    let mut cluster = Cluster::of(&["a", "b"], Durability::EverySec);
    fill(&mut cluster.client(), 1_000);
    cluster.trim_delay = 100 * TEST_TIMEOUT;
    cluster.restart("a");
    let ranges = cluster.wait_for("a", |state| state.admitted).owned.ranges();
    let first: RangeSet = ranges.iter().take(1).collect();
    let n_records = cluster.count("a", &first).records;
    assert!(n_records > 0);
    cluster.start_handoff("a", "b", &first);
    cluster.wait_for_handoffs();
    assert_eq!(cluster.count("a", &first).records, n_records);
    cluster.start_handoff("a", "b", &ranges.subtract(&first));
    cluster.wait_for_handoffs();
    cluster.wait_until_clean(1_000);
}

#[test]
fn a_cancelled_handoff_leaves_everything_at_the_source() {
    let cluster = Cluster::of(&["a", "b"], Durability::EverySec);
    let mut client = cluster.client();
    let mut known = fill(&mut client, 1_000);
    let ranges = cluster.state("a").owned.ranges();
    let hide_b = || cluster.send_peers_with(|peers| drop(peers.remove("b")));
    hide_b();
    let id = cluster.start_handoff("a", "b", &ranges);
    for n in 0..100 {
        // Deleting during a handoff leaves tombstones.
        let key = format!("key-{n}");
        client.del(&key);
        known.insert(key, vec![None]);
    }
    cluster.cancel("a", id).unwrap();
    cluster.wait_for("a", |state| state.handoffs.iter().any(|h| h.phase == Phase::Dropped));
    cluster.send_peers();
    cluster.wait_for_handoffs();
    assert_eq!(cluster.handoff("b", id).unwrap().phase, Phase::Refused);
    assert_eq!(cluster.state("a").owned.ranges(), ranges);
    check_all(&mut client, &known);
    cluster.wait_until_clean(900);

    // The target can cancel too, and the source then drops the handoff.
    hide_b();
    let id = cluster.start_handoff("a", "b", &ranges);
    cluster.cancel("b", id).unwrap();
    cluster.send_peers();
    cluster.wait_for_handoffs();
    assert_eq!(cluster.handoff("a", id).unwrap().phase, Phase::Dropped);

    let id = cluster.start_handoff("a", "b", &ranges);
    cluster.wait_for_handoffs();
    assert!(cluster.cancel("a", id).is_err(), "a decided handoff cannot be cancelled");
    assert!(cluster.state("a").owned.is_empty());
    check_all(&mut client, &known);
    cluster.wait_until_clean(900);
}

/// Crashes each side repeatedly while the ranges move.
#[test]
fn handoff_resumes_after_either_side_crashes() {
    let mut cluster = Cluster::of(&["a", "b"], Durability::EverySec);
    let known = fill(&mut cluster.client(), 3_000);
    // Slow enough for the crashes to interrupt the stream.
    cluster.max_bytes_per_second = Some(400_000);
    cluster.send_peers();
    let ranges = cluster.state("a").owned.ranges();
    let n_keys = cluster.count("a", &ranges).keys;
    let id = cluster.start_handoff("a", "b", &ranges);
    for name in ["b", "a", "b", "a"] {
        let before = cluster.handoff("b", id).unwrap().keys_moved;
        cluster.wait_for("b", |state| {
            state.handoffs.iter().any(|h| h.id == id && (h.finished || h.keys_moved > before))
        });
        cluster.restart(name);
    }
    cluster.max_bytes_per_second = None;
    cluster.send_peers();
    cluster.wait_for_handoffs();
    assert_eq!(cluster.handoff("b", id).unwrap().keys_moved, n_keys);
    assert!(cluster.state("a").owned.is_empty());
    for name in ["a", "b"] {
        cluster.wait_for(name, |state| state.admitted);
    }
    check_all(&mut cluster.client(), &known);
    cluster.wait_until_clean(3_000);
}
