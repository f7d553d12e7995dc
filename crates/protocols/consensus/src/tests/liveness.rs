//! Simulated runs with a single fault, which check how soon writes resume.

use judge::random::Random;
use judge::register::Action;

use super::faults::Profile;
use super::world::{FAULTS_END, MS, World};

/// Returns a healthy group on hosts 0 to 2, and the host of its leader.
fn healthy(seed: u64) -> (World, usize) {
    let mut world = World::starting_at(FAULTS_END, Profile::without_faults(), Random::new(seed));
    run_for(&mut world, 2_000 + seed * 7);
    let leader = world.hosts.iter().position(|host| host.leader().is_some()).unwrap();
    (world, leader)
}

/// Runs for some milliseconds, and returns whether a write both began and succeeded in that time.
fn run_for(world: &mut World, millis: u64) -> bool {
    let end = world.now + millis * MS;
    let first = world.history.len();
    while world.now < end && world.step() {}
    world.history[first..].iter().any(|it| matches!(it.action, Action::Write(_)))
}

fn term(world: &World) -> u64 {
    world.hosts.iter().filter_map(|it| Some(it.process.as_ref()?.replica.term())).max().unwrap()
}

#[test]
fn a_failover_takes_one_election_and_does_not_wait_for_its_timeout() {
    for seed in 1..=20 {
        let (mut world, leader) = healthy(seed);
        let before = term(&world);
        let has_notice = seed % 2 == 0;
        if has_notice {
            world.publish_exit(leader);
        }
        world.stop(leader);
        assert!(run_for(&mut world, if has_notice { 150 } else { 750 }), "seed {seed}");
        assert_eq!(term(&world), before + 1, "seed {seed}");
    }
}

#[test]
fn a_short_pause_or_a_slow_write_of_the_leader_causes_no_election() {
    for seed in 1..=5 {
        let (mut world, leader) = healthy(seed);
        let before = term(&world);
        world.hosts[leader].paused_until = world.now + 300 * MS;
        run_for(&mut world, 500);
        world.hosts[leader].fsync_time = 800 * MS;
        run_for(&mut world, 3_000);
        assert_eq!(term(&world), before, "seed {seed}");
    }
}

#[test]
fn followers_with_slow_disks_elect_a_leader_and_keep_it() {
    for fsync_millis in [[700, 700], [2_000, 2_000], [0, 2_000], [2_000, 0]] {
        let (mut world, leader) = healthy(1);
        world.stop(leader);
        for (host, millis) in (0..3).filter(|host| *host != leader).zip(fsync_millis) {
            world.hosts[host].fsync_time = millis * MS;
        }
        assert!(run_for(&mut world, 30_000), "{fsync_millis:?}");
        let elected = term(&world);
        assert!(run_for(&mut world, 40_000), "{fsync_millis:?}");
        assert_eq!(term(&world), elected, "{fsync_millis:?}");
    }
}

#[test]
fn a_group_keeps_its_leader_when_all_disks_become_slow() {
    for seed in 1..=5 {
        let (mut world, _) = healthy(seed);
        let before = term(&world);
        world.hosts.iter_mut().for_each(|host| host.fsync_time = 2_000 * MS);
        assert!(run_for(&mut world, 40_000), "seed {seed}");
        assert_eq!(term(&world), before, "seed {seed}");
    }
}
