//! Three copies in a world that a seed makes: each answer that a client got can be explained.

mod disk;
mod group;
mod host;
mod lease;
mod members;
mod pacing;
mod succession;
mod votes;
mod world;

use world::World;

/// How many worlds a test run goes through. `COPIES_SEEDS` asks for others, such as `0..10000`.
const SEEDS: std::ops::Range<u64> = 0..100;

fn seeds() -> std::ops::Range<u64> {
    let Ok(asked) = std::env::var("COPIES_SEEDS") else { return SEEDS };
    let (first, end) = asked.split_once("..").expect("COPIES_SEEDS is a range, such as 0..10000");
    first.parse().expect("a first seed")..end.parse().expect("a seed after the last")
}

#[test]
fn what_clients_see_is_linearizable_while_hosts_die_and_clocks_differ() {
    let mut n_new_copies = 0;
    for seed in seeds() {
        let mut world = World::new(seed);
        if let Err(error) = world.run() {
            panic!("seed {seed}: {error}");
        }
        n_new_copies += world.n_filled;
    }
    assert!(n_new_copies > 0, "no copy got tables of another one");
}

#[test]
fn a_seed_makes_the_same_world_each_time() {
    let history = |seed| {
        let mut world = World::new(seed);
        world.run().unwrap();
        world.history
    };
    assert_eq!(history(7), history(7));
    assert_ne!(history(7), history(8));
}
