//! When the ring stays even, and when the data, the volumes or a user may skew it.

use std::time::Duration;

use super::*;

#[test]
fn backlogs_skew_the_ring_only_on_request_and_only_while_they_last() {
    for remaining_bytes in [0.0, GB] {
        let mut cluster = Cluster::new(3, [3e6, 0.0], 1);
        cluster.volumes = vec![10.0 * GB; 4];
        cluster.slots = colocated(0..3, 3e6);
        cluster.scale(4);
        assert!(cluster.skew() <= MAX_SHARE, "{}", cluster.skew());
        cluster.balance().unwrap();
        let warning = skew_warning(ring_shares(&cluster.assignment()).into_iter()).unwrap();
        assert!(cluster.skew() > 3.0 && warning.contains("instead of 25 %"), "{warning}");
        cluster.slots.clear();
        cluster.even[BYTES] = remaining_bytes;
        cluster.balance().unwrap();
        assert!(cluster.skew() < 1.05, "{}", cluster.skew());
    }
}

#[test]
fn a_tenant_is_compared_with_one_shard_and_not_with_all() {
    for n_shards in [8, 32] {
        let mut cluster = Cluster::new(n_shards, [n_shards as f64 * GB, 0.0], 1);
        cluster.slots = colocated(0..1, 0.6 * GB);
        cluster.balance().unwrap();
        assert!(cluster.imbalance(BYTES) <= 1.1 && cluster.skew() <= MAX_SHARE);
    }
}

#[test]
fn a_full_volume_is_relieved_even_under_an_even_load() {
    let mut cluster = Cluster::new(3, [3.0 * GB, 30_000.0], 1);
    cluster.volumes = vec![GB, 5.0 * GB, 5.0 * GB];
    cluster.balance().unwrap();
    assert!(cluster.weights(BYTES)["kv-0"] < 0.7 * GB, "{:?}", cluster.weights(BYTES));
    assert_eq!(cluster.balance(), None);
}

#[test]
fn a_compressible_slot_counts_with_its_size_on_disk() {
    let cluster = Cluster::new(2, [0.0; 2], 1);
    let owner = cluster.assignment().get(Point::of_slot(7)).cloned();
    for (stored_bytes, is_moved) in [(GB, true), (GB / 20.0, false)] {
        let profiles = names(2).into_iter().map(|name| {
            let count = f64::from(owner.as_ref() == Some(&name));
            let weights = |bytes: f64| Weights::new(GB + count * bytes, vec![(7, count * bytes)]);
            let stored = Some(weights(stored_bytes));
            (name, Profile { ring_share: 0.5, bytes: weights(GB), stored, ..Profile::default() })
        });
        let measured = Measurement::new(cluster.assignment(), profiles.collect(), 1);
        let next = improve(&cluster.document, &measured, &Space::default(), Shares::Any);
        assert_eq!(next.is_some(), is_moved);
    }
}

#[test]
fn a_lasting_load_is_remembered_for_a_day_and_a_burst_not_at_all() {
    let [quiet, busy] = [0.0, 9_000.0].map(|load| Cluster::new(3, [GB, load], 1).measure());
    let mut history = LoadHistory::default();
    let samples = [(0, &busy), (1, &quiet), (2, &busy), (3, &busy), (27, &quiet), (28, &quiet)];
    let remembered = samples.map(|(hour, measured)| {
        history.sample(measured, Duration::from_hours(hour));
        history.filled_in(quiet.clone()).total()[LOAD].round()
    });
    assert_eq!(remembered, [0.0, 0.0, 0.0, 9_000.0, 9_000.0, 0.0]);
}

#[test]
fn joining_shards_get_their_share_of_large_keys_and_not_only_the_gaps_between_them() {
    for (n_keys, n_shards) in [(200, 6), (660, 6), (660, 4), (660, 9)] {
        let ranks = 100_000..100_000 + n_keys;
        let mut cluster = Cluster::new(3, [0.0; 2], 1).with_zipf(ranks, [GB, 0.0]);
        cluster.volumes = vec![10.0 * GB; n_shards];
        cluster.scale(n_shards);
        let sizes = cluster.weights(BYTES);
        assert!(cluster.imbalance(BYTES) <= 1.1 && cluster.skew() <= MAX_SHARE, "{sizes:?}");
    }
}
