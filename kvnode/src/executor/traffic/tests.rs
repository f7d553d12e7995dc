//! Statistical tests of the sampler, on seeded workloads.

use std::slice;

use shell::rng::SplitMix64;

use super::*;

const INTERVAL: Duration = Duration::from_secs(2);
const N_KEYS: usize = 5_000;

/// Sends commands on keys that are named by their numbers.
struct Workload {
    traffic: Traffic,
    keys: Vec<RecordKey>,
    random: SplitMix64,
    now: Duration,
}

impl Workload {
    fn new(seed: u64) -> Self {
        let mut traffic = Traffic::new();
        assert_eq!(traffic.end_interval(Duration::ZERO), None);
        let keys = (0..N_KEYS).map(|key| RecordKey::new(key.to_string().as_bytes())).collect();
        let random = SplitMix64::new(seed);
        Self { traffic, keys, random, now: Duration::ZERO }
    }

    /// Sends `n_commands` commands. `choose` maps a command's index to its key.
    fn send(&mut self, n_commands: usize, choose: impl Fn(usize, &mut SplitMix64) -> usize) {
        for index in 0..n_commands {
            self.traffic.record(0, slice::from_ref(&self.keys[choose(index, &mut self.random)]));
        }
    }

    fn end_interval(&mut self) -> Load {
        self.now += INTERVAL;
        self.traffic.end_interval(self.now).expect("a full interval")
    }

    /// Runs an interval, and returns the names of its hot keys.
    fn run(&mut self, n: usize, choose: impl Fn(usize, &mut SplitMix64) -> usize) -> Vec<String> {
        self.send(n, choose);
        self.end_interval().hot_keys.into_iter().map(|hot| hot.name.key).collect()
    }
}

fn below(random: &mut SplitMix64, bound: usize) -> usize {
    random.below(bound as u64) as usize
}

/// Chooses key 0 for `percent` of the commands, and otherwise any key.
fn skewed(percent: usize) -> impl Fn(usize, &mut SplitMix64) -> usize {
    move |_, random| if below(random, 100) < percent { 0 } else { below(random, N_KEYS) }
}

#[test]
fn uniform_load_has_no_hot_keys() {
    let mut workload = Workload::new(1);
    for n_keys in [4, 10, 20, 50, 100, 150, 300, N_KEYS] {
        for n_commands in [100, 300, 1_000, 20_000, 20_000, 20_000, 3_000] {
            let hot = workload.run(n_commands, |_, random| below(random, n_keys));
            assert!(hot.is_empty(), "{n_commands} commands on {n_keys} keys: {hot:?}");
        }
    }
}

#[test]
fn a_trickle_on_one_key_is_not_hot_but_a_stream_is() {
    let mut workload = Workload::new(2);
    workload.send(41, |_, _| 0);
    let expected = Load { duration: INTERVAL, commands_per_second: 21, hot_keys: Vec::new() };
    assert_eq!(workload.end_interval(), expected);
    workload.send(4_000, |_, _| 0);
    let expected = HotKey { name: KeyName::new(0, b"0"), commands_per_second: 2_000, share: 1.0 };
    assert_eq!(workload.end_interval().hot_keys, [expected]);
    assert_eq!(workload.end_interval(), Load { duration: INTERVAL, ..Load::default() });
}

#[test]
fn a_key_with_five_percent_is_found_stays_listed_and_is_forgotten() {
    for (seed, n_commands) in [(3, 3_000), (4, 10_000), (5, 40_000)] {
        let mut workload = Workload::new(seed);
        assert!((0..3).any(|_| workload.run(n_commands, skewed(5)) == ["0"]), "seed {seed}");
        let shares = (0..20).map(|_| {
            workload.send(n_commands, skewed(5));
            let hot_keys = workload.end_interval().hot_keys;
            assert!(matches!(&hot_keys[..], [hot] if hot.name.key == "0"), "{hot_keys:?}");
            hot_keys[0].share
        });
        let mean = shares.sum::<f64>() / 20.0;
        assert!((0.04..0.06).contains(&mean), "seed {seed}: {mean}");
        assert!(workload.run(n_commands, skewed(0)).is_empty(), "seed {seed}");
    }
}

#[test]
fn a_key_near_the_threshold_does_not_flicker() {
    let mut workload = Workload::new(6);
    let listed: Vec<_> = (0..40).map(|_| !workload.run(5_120, skewed(3)).is_empty()).collect();
    assert!(listed.is_sorted() && listed.contains(&true), "{listed:?}");
}

#[test]
fn the_stride_does_not_alias_with_a_pipeline() {
    let mut workload = Workload::new(7);
    for _ in 0..3 {
        // The mean stride equals the length of the pipeline.
        assert!(workload.run(16 * TARGET_SAMPLES, |index, _| index % 16).is_empty());
        assert_eq!(workload.traffic.key_sampler.stride.mean, 16);
    }
}

#[test]
fn samples_and_counters_are_bounded_and_a_burst_is_sampled_evenly() {
    let mut workload = Workload::new(8);
    for n_commands in [200_000, 200_000, 2_000] {
        workload
            .send(n_commands, |index, _| if index < n_commands / 400 { 0 } else { index % 999 });
        assert!(workload.traffic.key_sampler.n_samples() < 2 * TARGET_SAMPLES);
        assert!(workload.traffic.slot_sampler.n_samples() < 2 * recent::TARGET_SAMPLES);
        assert!(workload.traffic.counters.len() <= MAX_COUNTERS);
        assert_eq!(workload.end_interval().hot_keys, []);
    }
    workload.send(2_000, skewed(0));
    let n_samples = workload.traffic.key_sampler.n_samples();
    assert!(n_samples >= TARGET_SAMPLES, "the stride follows a falling load");
}

#[test]
fn a_third_of_the_load_is_estimated_within_three_percent() {
    let mut workload = Workload::new(12);
    for _ in 0..10 {
        for _ in 0..5 {
            workload.run(66_000, |_, random| below(random, 3));
        }
        let slots = workload.traffic.recent.commands_per_second().slots;
        assert_eq!(slots.len(), 3);
        assert!(slots.iter().all(|(_, rate)| (rate / 11_000.0 - 1.0).abs() < 0.03), "{slots:?}");
    }
}

#[test]
fn uniform_load_on_a_thousand_keys_has_no_hot_slots() {
    let mut workload = Workload::new(13);
    for _ in 0..5 {
        workload.run(20_000, |_, random| below(random, 1_000));
    }
    assert_eq!(workload.traffic.recent.commands_per_second().slots, []);
}

#[test]
fn only_the_hottest_keys_are_listed() {
    let mut workload = Workload::new(9);
    let hot = workload.run(10_000, |index, random| match index % 20 {
        0..4 => 0,
        key @ 4..18 => key,
        _ => below(random, N_KEYS),
    });
    assert_eq!((hot.len(), hot[0].as_str()), (MAX_LISTED_KEYS, "0"));
}

#[test]
fn every_key_of_a_command_can_be_sampled() {
    let mut workload = Workload::new(10);
    for _ in 0..10_000 {
        let mut any = || below(&mut workload.random, N_KEYS);
        let keys = [any(), any(), any(), 0].map(|key| workload.keys[key].clone());
        workload.traffic.record(0, &keys);
    }
    let Load { commands_per_second, hot_keys, .. } = workload.end_interval();
    assert_eq!(commands_per_second, 5_000);
    assert!(matches!(&hot_keys[..], [hot] if (0.8..=1.0).contains(&hot.share)), "{hot_keys:?}");
}

#[test]
fn a_short_interval_is_extended() {
    let mut workload = Workload::new(11);
    workload.send(10, skewed(0));
    assert_eq!(workload.traffic.end_interval(MIN_INTERVAL / 2), None);
    assert_eq!(workload.end_interval().commands_per_second, 5);
}
