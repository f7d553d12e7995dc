//! Tests of the planner on synthetic clusters, whose true contents are known.

mod life;
mod ring_shares;

use capacity::{Account, Layout, Sites, Volume};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use ring::colocated_slot;
use shard_api::{Profile, Weights};
use shell::rng::SplitMix64;

use super::*;
use crate::change::with_members;
use crate::config::DEFAULT_MIN_BALANCED_BYTES;
use crate::status::Excess;
use crate::view::Observed;

const GB: f64 = 1e9;

#[derive(Clone)]
struct Cluster {
    document: RingDocument,
    /// The weight that is spread evenly over the ring.
    even: Weight,
    slots: Vec<(u32, Weight)>,
    /// The size of the volume of each shard, from the first on. If there are none, all fits.
    volumes: Vec<f64>,
    /// The greatest relative error of a measured figure.
    noise: f64,
    random: SplitMix64,
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("kv-{number}")).collect()
}

impl Cluster {
    fn new(n_shards: usize, even: Weight, seed: u64) -> Self {
        let id = "0".repeat(32);
        let names = names(n_shards);
        let members = names.iter().map(|name| (&**name, &*id));
        // Balanced placement takes long in a debug build.
        let n_tokens = if n_shards > 32 { 8 } else { 100 };
        let document = RingDocument::bootstrap(&id, Placement::Balanced, n_tokens, members);
        let document = document.unwrap().bootstrapped();
        let random = SplitMix64::new(seed);
        Self { document, even, slots: Vec::new(), volumes: Vec::new(), noise: 0.0, random }
    }

    /// Adds tenants in random slots, with weights that fall as 1 / rank and add up to `total`.
    fn with_zipf(mut self, ranks: Range<u32>, total: Weight) -> Self {
        let sum: f64 = ranks.clone().map(|rank| 1.0 / f64::from(rank)).sum();
        for rank in ranks {
            let slot = self.random.below(SLOTS.into()) as u32;
            self.slots.push((slot, total.map(|it| it / f64::from(rank) / sum)));
        }
        self.slots.sort_by_key(|(slot, _)| *slot);
        self.slots.dedup_by_key(|(slot, _)| *slot);
        self
    }

    fn assignment(&self) -> RangeMap<String> {
        assignment_of(Some(&self.document))
    }

    /// Each shard's share of the ring, and its slots.
    fn contents(&self) -> BTreeMap<String, (f64, Vec<(u32, Weight)>)> {
        let assignment = self.assignment();
        let mut contents: BTreeMap<String, (f64, Vec<_>)> = BTreeMap::new();
        for (range, owner) in assignment.iter() {
            contents.entry(owner.clone()).or_default().0 += range.share();
        }
        for (slot, weight) in &self.slots {
            let owner = assignment.get(Point::of_slot(*slot)).unwrap();
            contents.get_mut(owner).unwrap().1.push((*slot, *weight));
        }
        contents
    }

    /// The true weight of each shard in one dimension.
    fn weights(&self, at: usize) -> BTreeMap<String, f64> {
        let weigh = |(name, (share, slots)): (String, (f64, Vec<(u32, Weight)>))| {
            (name, share * self.even[at] + slots.iter().map(|(_, it)| it[at]).sum::<f64>())
        };
        self.contents().into_iter().map(weigh).collect()
    }

    /// The largest shard, relative to the mean or to the largest slot if that is more.
    fn imbalance(&self, at: usize) -> f64 {
        let weights = self.weights(at);
        let mean = weights.values().sum::<f64>() / self.document.members.len() as f64;
        let bound = self.slots.iter().map(|(_, weight)| weight[at]).fold(mean, f64::max);
        weights.values().fold(0.0, |max, weight| (weight / bound).max(max))
    }

    fn measure(&mut self) -> Measurement {
        let mut profiles = BTreeMap::new();
        for (name, (ring_share, slots)) in self.contents() {
            let mut noisy = |it: f64| it * (1.0 + self.noise * (2.0 * self.random.unit() - 1.0));
            let [bytes, load] = [BYTES, LOAD].map(|at| {
                let slots = slots.iter().filter(|(_, it)| it[at] > 0.0);
                let slots: Vec<_> = slots.map(|(slot, it)| (*slot, noisy(it[at]))).collect();
                let listed: f64 = slots.iter().map(|(_, weight)| weight).sum();
                Weights::new(listed + noisy(ring_share * self.even[at]), slots)
            });
            let profile = Profile {
                ring_share,
                bytes,
                stored: None,
                is_counted: true,
                current_load: load.total,
                load,
                is_sampled: true,
                examples: BTreeMap::new(),
            };
            profiles.insert(name, profile);
        }
        Measurement::new(self.assignment(), profiles, DEFAULT_MIN_BALANCED_BYTES)
    }

    fn space(&self, n_shards: usize) -> Space {
        let sizes = self.weights(BYTES);
        let volumes =
            names(self.volumes.len()).into_iter().zip(&self.volumes).map(|(name, bytes)| {
                let stores =
                    [(name.clone(), sizes.get(&name).map_or(0, |size| *size as u64))].into();
                (name, Volume { stores, ..Volume::with_room(*bytes as u64) })
            });
        let layout = Layout::new(&names(n_shards), &Sites::new(), 1, 1);
        Space {
            account: Account::new(volumes.collect()),
            layout,
            is_measured: true,
            is_replicated: false,
        }
    }

    /// The largest share of the ring, as a multiple of an even one.
    fn skew(&self) -> f64 {
        skew(&self.document, &self.assignment())
    }

    fn hashed(&self, n_shards: usize) -> RingDocument {
        with_members(self.document.clone(), &names(n_shards), &Observed::default()).unwrap()
    }

    /// Scales, and returns the bytes that each shard has received.
    fn scale(&mut self, n_shards: usize) -> BTreeMap<String, f64> {
        let next = for_new_members(self.hashed(n_shards), &self.measure(), &self.space(n_shards));
        self.adopt(next)
    }

    /// Balances, and returns the bytes that each shard has received if the ring has changed.
    fn balance(&mut self) -> Option<BTreeMap<String, f64>> {
        let measured = self.measure();
        let space = self.space(self.document.members.len());
        Some(self.adopt(improve(&self.document, &measured, &space, Shares::Any)?))
    }

    fn adopt(&mut self, next: RingDocument) -> BTreeMap<String, f64> {
        let before = self.assignment();
        self.document = RingDocument { leaving: Vec::new(), ..next };
        let after = self.assignment();
        let mut received: BTreeMap<String, f64> = BTreeMap::new();
        for one in ring::diff(&before, &after) {
            *received.entry(one.target).or_default() += one.ranges.share() * self.even[BYTES];
        }
        for (slot, weight) in &self.slots {
            let [from, to] = [&before, &after].map(|it| it.get(Point::of_slot(*slot)).unwrap());
            if from != to {
                *received.entry(to.clone()).or_default() += weight[BYTES];
            }
        }
        received
    }

    /// A lower bound on the bytes that must move for `n_shards` to be within 1.1 times the mean.
    fn least_bytes(&self, n_shards: usize) -> f64 {
        let sizes = self.weights(BYTES);
        let mean = sizes.values().sum::<f64>() / n_shards as f64;
        let limit = 1.1 * self.slots.iter().map(|(_, it)| it[BYTES]).fold(mean, f64::max);
        let kept = |name| if names(n_shards).contains(name) { limit } else { 0.0 };
        sizes.iter().map(|(name, size)| (size - kept(name)).max(0.0)).sum()
    }

    /// Scales, checks the balance, and returns the bytes moved relative to the lower bound.
    fn scale_cost(&mut self, n_shards: usize) -> f64 {
        let least = self.least_bytes(n_shards);
        let moved: f64 = self.scale(n_shards).values().sum();
        assert!(self.imbalance(BYTES) <= 1.1, "{:?}", self.weights(BYTES));
        assert_eq!(self.balance(), None);
        moved / least
    }
}

fn colocated(databases: Range<u8>, bytes: f64) -> Vec<(u32, Weight)> {
    databases.map(|database| (colocated_slot(database).slot_number(), [bytes, 0.0])).collect()
}

#[test]
fn near_the_limit_colocated_databases_get_a_shard_each_and_little_else_moves() {
    for first in 0..12 {
        let mut cluster = Cluster::new(3, [GB, 0.0], 1);
        cluster.slots = colocated(first..first + 4, GB);
        cluster.volumes = vec![1.58 * GB; 5];
        let cost = cluster.scale_cost(5);
        println!("databases {first}.., 3 to 5 shards: moved {cost:.2} times the least");
        assert!(cost <= 1.25, "{cost}");
    }
}

#[test]
fn a_large_slot_stays_if_it_would_crowd_another_shard_just_as_much() {
    for homes in [[1, 1, 0, 2], [0, 1, 1, 2], [0, 2, 1, 1]] {
        let items =
            homes.map(|home| Item { weight: [0.6, 0.0], bytes: GB, share: 0.1, home: Some(home) });
        let bins = vec![Bin { weight: [0.0; 2], room: f64::INFINITY, spare_share: 1.0 }; 3];
        assert_eq!(packing::pack(items.into(), bins, TARGET, packing::Strategy::MoveLittle), homes);
    }
}

#[test]
fn tenants_of_zipf_sizes_are_balanced_by_moving_little() {
    // For 16 shards, the two largest tenants would each exceed the mean.
    for (from, to, first_rank) in [(3, 5, 1), (5, 3, 1), (4, 8, 2), (10, 16, 3)] {
        let cost = |seed| {
            Cluster::new(from, [0.0; 2], seed)
                .with_zipf(first_rank..first_rank + 1_000, [GB, 0.0])
                .scale_cost(to)
        };
        let mean = (0..8).map(cost).sum::<f64>() / 8.0;
        println!("1,000 tenants, {from} to {to} shards: moved {mean:.2} times the least");
        assert!(mean <= 1.25, "{mean}");
    }
}

#[test]
fn a_skewed_load_is_balanced_by_moving_hot_slots_rather_than_data() {
    let mut n_balanced = 0;
    for seed in 0..8 {
        let mut cluster = Cluster::new(5, [GB, 20_000.0], seed).with_zipf(1..201, [1e6, 80_000.0]);
        let moved: f64 = cluster.balance().iter().flat_map(BTreeMap::values).sum();
        n_balanced += usize::from(moved > 0.0);
        assert!(moved < GB / 100.0, "{moved}");
        assert!(cluster.imbalance(LOAD) <= 1.1 && cluster.imbalance(BYTES) <= 1.1);
    }
    assert!(n_balanced > 4);
}

#[test]
fn a_load_on_one_shard_is_balanced_despite_sampling_errors() {
    let mut crowded = Cluster::new(3, [0.0; 2], 1);
    let assignment = crowded.assignment();
    let slots = (0..SLOTS).step_by(100_003);
    let slots = slots.filter(|slot| assignment.get(Point::of_slot(*slot)).unwrap() == "kv-0");
    let loads = (3..33).map(|rank| [0.0, f64::from(100 / rank) * 500.0]);
    crowded.slots = slots.zip(loads).collect();
    assert_eq!(crowded.slots.len(), 30);
    // For a third of the load, this amounts to the standard error of a shard's sample.
    crowded.noise = 0.04;
    for seed in 0..100 {
        let mut cluster = Cluster { random: SplitMix64::new(seed), ..crowded.clone() };
        cluster.balance().unwrap();
        assert!(cluster.imbalance(LOAD) <= 1.1, "seed {seed}: {:?}", cluster.weights(LOAD));
    }
}

#[test]
fn even_or_negligible_data_keeps_the_hashed_tokens() {
    let mut even = Cluster::new(3, [GB, 50_000.0], 1);
    even.noise = 0.3;
    let tiny = Cluster::new(3, [0.0; 2], 1).with_zipf(1..5, [1e6, 500.0]);
    for mut cluster in [even, tiny] {
        for n_shards in [5, 2] {
            let hashed = cluster.hashed(n_shards);
            cluster.scale(n_shards);
            assert_eq!(cluster.document.members, hashed.members);
            assert_eq!(cluster.balance(), None);
        }
    }
}

#[test]
fn scaling_waits_for_the_counts_if_the_data_may_be_uneven() {
    let mut cluster = Cluster::new(3, [GB, 0.0], 1);
    let (mut next, even) = (cluster.hashed(5), cluster.measure());
    cluster.slots = colocated(2..3, GB);
    let uneven = cluster.measure();
    assert!(!needs_counts(&next, &even) && needs_counts(&next, &uneven));
    assert!(needs_counts(&for_new_members(next.clone(), &uneven, &Space::default()), &even));
    next.colocated_databases = [2].into_iter().collect();
    assert!(needs_counts(&next, &even));
    next.placement = Placement::Classic;
    assert!(!needs_counts(&next, &uneven));
}

#[test]
fn load_that_has_stopped_or_predates_a_move_is_not_balanced() {
    let cluster = Cluster::new(1, [0.0; 2], 1);
    let load = Weights::new(5_000.0, vec![(7, 5_000.0)]);
    for (current_load, is_sampled, is_even, is_complete) in
        [(5_000.0, true, false, true), (0.0, true, true, true), (5_000.0, false, true, false)]
    {
        let load = load.clone();
        let profile =
            Profile { load, current_load, is_sampled, is_counted: true, ..Profile::default() };
        let profiles = [("kv-0".to_owned(), profile)].into();
        let measured = Measurement::new(cluster.assignment(), profiles, 1);
        assert_eq!((measured.is_even(), measured.is_complete()), (is_even, is_complete));
    }
}

#[test]
fn an_oversized_slot_stays_and_is_named_while_the_other_shards_share_the_rest() {
    let mut cluster = Cluster::new(3, [GB, 0.0], 1);
    cluster.slots = colocated(2..3, 5.0 * GB);
    cluster.document.colocated_databases = [2].into_iter().collect();
    assert!(cluster.scale(5).values().sum::<f64>() < GB);
    let mut sizes: Vec<f64> = cluster.weights(BYTES).into_values().collect();
    sizes.sort_by(f64::total_cmp);
    assert!(sizes[0] > 0.2 * GB && sizes[3] < 0.23 * GB && sizes[4] < 5.15 * GB, "{sizes:?}");
    let [slot] = &cluster.measure().oversized_slots(&cluster.document)[..] else { panic!() };
    assert_eq!((slot.excess, slot.colocated_database), (Excess::Size, Some(2)));
    assert!(slot.to_string().starts_with("Colocated database 2 on kv-"), "{slot}");
}

#[test]
fn a_ring_at_the_limit_of_tokens_is_balanced_without_new_ones() {
    let mut cluster = Cluster::new(2, [GB, 0.0], 1).with_zipf(2..50, [GB, 0.0]);
    let width = SLOTS / MAX_CHOSEN_TOKENS as u32;
    let owners = names(2).into_iter().cycle();
    let ranges = (0..SLOTS).step_by(width as usize).map(|it| range_of(&(it..it + width)).unwrap());
    cluster.document = cluster.document.with_assignment(&ranges.zip(owners).collect()).unwrap();
    cluster.scale(3);
    assert!(cluster.imbalance(BYTES) <= 1.1 && cluster.assignment().len() <= MAX_CHOSEN_TOKENS);
}

#[test]
fn a_ring_of_256_shards_is_balanced_and_its_document_stays_small() {
    let mut cluster =
        Cluster::new(250, [100.0 * GB, 0.0], 1).with_zipf(50..3_000, [300.0 * GB, 0.0]);
    cluster.noise = 0.02;
    cluster.scale(256);
    assert!(cluster.imbalance(BYTES) <= 1.1, "{}", cluster.imbalance(BYTES));
    assert_eq!(cluster.balance(), None);
    assert!(cluster.document.to_json().len() < 200 << 10);
}

#[test]
fn shifting_hot_spots_do_not_make_the_document_grow_without_end() {
    let mut cluster = Cluster::new(5, [GB, 20_000.0], 1);
    for _ in 0..50 {
        cluster.slots.clear();
        cluster = cluster.with_zipf(1..201, [1e6, 80_000.0]);
        cluster.balance();
    }
    assert!(cluster.assignment().len() < 2_500, "{}", cluster.assignment().len());
}

/// Up to 256 shards, mostly few, with large tenants and hot slots that are independent of them.
fn clusters(max_shards: usize) -> impl Strategy<Value = Cluster> {
    let n_shards = prop_oneof![12 => 2..12_usize, 3 => 12..40_usize, 1 => 40..=max_shards];
    let share = || prop_oneof![Just(0.0), 0.0..1.0];
    (n_shards, 1..400_u32, 1..100_u32, share(), share(), any::<u64>()).prop_map(
        |(n_shards, n_tenants, n_hot, even_share, load_share, seed)| {
            let bytes = n_shards as f64 * GB;
            let load = n_shards as f64 * 20_000.0 * load_share;
            Cluster::new(n_shards, [even_share * bytes, load / 2.0], seed)
                .with_zipf(1..n_tenants + 1, [bytes, 0.0])
                .with_zipf(1..n_hot + 1, [0.0, load / 2.0])
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 32,
        rng_seed: RngSeed::Fixed(56),
        max_shrink_iters: 0,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_second_balance_moves_nothing(mut cluster in clusters(96).no_shrink()) {
        cluster.balance();
        prop_assert_eq!(cluster.balance(), None);
    }

    #[test]
    fn noisy_measurements_cause_no_oscillation(mut cluster in clusters(48).no_shrink()) {
        cluster.noise = 0.02;
        cluster.balance();
        let n_more = (0..4).filter(|_| cluster.balance().is_some()).count();
        prop_assert!(n_more <= 1, "{n_more} more balances");
    }

    #[test]
    fn no_shard_receives_more_than_its_room(mut cluster in clusters(256).no_shrink()) {
        let names = names(cluster.document.members.len());
        let sizes = cluster.weights(BYTES);
        let rooms = Vec::from_iter(names.iter().map(|_| cluster.random.unit().powi(2) * GB));
        cluster.volumes = names.iter().zip(&rooms).map(|(name, room)| sizes[name] + room).collect();
        let received = cluster.balance().unwrap_or_default();
        for (name, room) in names.iter().zip(rooms) {
            // The slots that a shard does not list are only estimated.
            prop_assert!(received.get(name) <= Some(&(room + GB / 50.0)), "{name}: {received:?}");
        }
    }
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let n_shards = self.document.members.len();
        write!(f, "{n_shards} shards, {} slots, {:?} spread evenly", self.slots.len(), self.even)
    }
}
