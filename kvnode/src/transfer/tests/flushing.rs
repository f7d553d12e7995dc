//! Tests of flushes in ranges that move between real shards.

use ring::RangeSet;
use store::Durability;
use testkit::until;

use crate::tests::cluster::Cluster;

/// Flushes the ranges that the shard owns, as a router does.
fn flush(cluster: &Cluster, shard: &str) {
    for range in cluster.state(shard).owned.ranges().iter() {
        let [start, last] = [range.start(), range.last()].map(|point| point.to_string());
        let reply = cluster.client().execute_on(shard, &["RINGKV.FLUSH", &start, &last, "1000"]);
        let reply = reply.unwrap().unwrap();
        assert!(reply.as_slice().is_some_and(|it| it[0].is_null()), "{reply:?}");
    }
}

#[test]
fn keys_that_the_target_has_received_stay_flushed_through_crashes() {
    let mut cluster = Cluster::of(&["a", "b"], Durability::EverySec);
    let mut client = cluster.client();
    let keys = (0..60).map(|n| format!("key-{n}"));
    keys.clone().for_each(|key| client.set(&key, &"v".repeat(16 << 10)));
    // So slow that the handoff stalls after its first chunk.
    cluster.max_bytes_per_second = Some(1_000);
    cluster.send_peers();
    let ranges = cluster.state("a").owned.ranges();
    cluster.start_handoff("a", "b", &ranges);
    cluster.wait_for("b", |state| state.handoffs.iter().any(|it| it.keys_moved > 0));
    for shard in ["a", "b"] {
        flush(&cluster, shard);
    }
    until("the source has deleted its keys", || cluster.count("a", &ranges).records == 0);
    keys.step_by(3).for_each(|key| client.set(&key, "new"));
    cluster.restart("a");
    cluster.max_bytes_per_second = None;
    cluster.send_peers();
    cluster.wait_for_handoffs();
    cluster.restart("b");
    cluster.wait_for("b", |state| state.admitted);
    assert_eq!(cluster.count("b", &RangeSet::full()).keys, 20);

    // The flush may still be pending on both shards when the ranges return.
    cluster.start_handoff("b", "a", &ranges);
    cluster.wait_for_handoffs();
    cluster.wait_until_clean(20);
}

#[test]
fn a_flush_on_the_target_does_not_hide_older_keys_that_arrive_later() {
    let cluster = Cluster::of(&["a", "b"], Durability::EverySec);
    let mut client = cluster.client();
    (0..40).for_each(|n| client.set(&format!("key-{n}"), "v"));
    let ranges = cluster.state("a").owned.ranges();
    let n_keys = cluster.count("a", &ranges).keys;
    flush(&cluster, "b");
    cluster.start_handoff("a", "b", &ranges);
    cluster.wait_for_handoffs();
    assert_eq!(cluster.count("b", &RangeSet::full()).keys, n_keys);
    cluster.wait_until_clean(n_keys);
}
