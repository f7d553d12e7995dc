//! Replicas in a world that a seed makes: each answer that a client got can be explained.

mod crashes;
mod disk;
mod faults;
mod group;
mod guard;
mod host;
mod invariants;
mod lease;
mod members;
mod network;
mod pacing;
mod succession;
mod votes;
mod world;

use world::World;

/// How many worlds a test run goes through. `COPIES_SEEDS` asks for others, such as `0..10000`.
const SEEDS: std::ops::Range<u64> = 0..150;

fn seeds() -> std::ops::Range<u64> {
    let Ok(asked) = std::env::var("COPIES_SEEDS") else { return SEEDS };
    let (first, end) = asked.split_once("..").expect("COPIES_SEEDS is a range, such as 0..10000");
    first.parse().expect("a first seed")..end.parse().expect("a seed after the last")
}

#[test]
fn what_clients_see_is_linearizable_while_hosts_die_and_clocks_differ() {
    let (mut n_new_copies, mut failed) = (0, Vec::new());
    for seed in seeds() {
        match std::panic::catch_unwind(|| World::new(seed).run().n_filled) {
            Ok(n_filled) => n_new_copies += n_filled,
            Err(_) => failed.push(seed),
        }
    }
    assert!(failed.is_empty(), "these seeds fail, for the reasons above: {failed:?}");
    assert!(n_new_copies > 0 || seeds() != SEEDS, "no copy got tables of another one");
}

#[test]
fn a_seed_makes_the_same_world_each_time() {
    let history = |seed| World::new(seed).run().history;
    assert_eq!(history(7), history(7));
    assert_ne!(history(7), history(8));
}
