//! Unit tests, and a seeded simulation that checks client histories for linearizability.

mod crashes;
mod disk;
mod failover;
mod faults;
mod gray_failures;
mod group;
mod guard;
mod host;
mod invariants;
mod leadership;
mod lease;
mod liveness;
mod members;
mod network;
mod pacing;
mod votes;
mod world;

use world::World;

/// The default simulation seeds. Override them with `COPIES_SEEDS`, for example `0..10000`.
const SEEDS: std::ops::Range<u64> = 0..150;

fn seeds() -> std::ops::Range<u64> {
    let Ok(range) = std::env::var("COPIES_SEEDS") else { return SEEDS };
    let (first, end) =
        range.split_once("..").expect("COPIES_SEEDS must be a range, such as 0..10000");
    first.parse().expect("a first seed")..end.parse().expect("a seed after the last")
}

#[test]
fn histories_are_linearizable_under_faults_and_clock_drift() {
    let (mut total_snapshots, mut failed) = (0, Vec::new());
    for seed in seeds() {
        match std::panic::catch_unwind(|| World::new(seed).run().n_snapshots) {
            Ok(n_snapshots) => total_snapshots += n_snapshots,
            Err(_) => failed.push(seed),
        }
    }
    assert!(failed.is_empty(), "these seeds fail, for the reasons above: {failed:?}");
    assert!(total_snapshots > 0 || seeds() != SEEDS, "no replica received a snapshot");
}

#[test]
fn the_simulation_is_deterministic() {
    let history = |seed| World::new(seed).run().history;
    assert_eq!(history(7), history(7));
    assert_ne!(history(7), history(8));
}
