//! Tests that counting a large shard costs in proportion to its writes, at two sizes.

use std::collections::BTreeMap;

use bytes::Bytes;
use ring::ClusterVersion;
use shell::rng::SplitMix64;
use store::{MetaKey, Slice};

use super::*;

/// The first is just too large to count as small.
const SIZES: [u32; 2] = [17_000, 68_000];
const RECORD_BYTES: usize = 4 << 10;
const SECOND: Duration = Duration::from_secs(1);

/// Keys that are spread evenly over 64 slices. All share one encoded record.
struct Shard {
    engine: Arc<MemoryEngine>,
    counter: Counter,
    record: Bytes,
    owned: RangeSet,
}

impl Shard {
    fn loaded(n_keys: u32, version: ClusterVersion) -> Self {
        let mut shard = Self::empty(version);
        shard.write(0..n_keys);
        shard.settle();
        shard
    }

    fn empty(version: ClusterVersion) -> Self {
        let value = Some(vec![0; RECORD_BYTES].into());
        let record = Record { version: 1, expiry_ms: None, kind: Kind::String, value }.encode();
        let owned = RingRange::new(Point::MIN, Point((64 << 116) - 1)).unwrap().into();
        let engine = Arc::default();
        let shard = Self { counter: counter_on(&engine), engine, record, owned };
        let decisions = format!(r#"{{"version":{},"decisions":{{}}}}"#, version.number());
        shard.counter.store.put_meta(MetaKey::Decisions, decisions.into()).unwrap();
        shard
    }

    /// Counts until a quiet round scans nothing. Returns the number of steps.
    fn settle(&mut self) -> usize {
        let round = || (self.round(10 * SECOND).0, self.counter.load);
        let rounds = std::iter::repeat_with(round).take_while(|it| *it != (0, Load::Quiet));
        rounds.map(|(n_steps, _)| n_steps).sum()
    }

    /// Spreads keys randomly over the first `n_slices`, and runs a round in which nothing is
    /// scanned, as in a busy shard.
    fn write_keys(&mut self, n_keys: u32, n_slices: u16) {
        let hash = KeyHash { hash_tags: HashTags::On, ..KeyHash::default() };
        let key =
            |tag: u32, number: u32| RecordKey::of(hash, format!("{{{tag}}}{number}").as_bytes());
        let tags = (0..60_000).map(|tag| (Slice::of(key(tag, 0).point()).number(), tag));
        let tags = BTreeMap::from_iter(tags);
        let mut random = SplitMix64::new(1);
        let keys = (0..n_keys).map(|it| key(tags[&(random.next_u64() as u16 % n_slices)], it));
        let puts = keys.map(|key| Op::Put(key, self.record.clone()));
        self.counter.store.commit(&puts.collect::<Vec<_>>()).unwrap();
        let round = Round { elapsed: 10 * SECOND, n_commands: 0, owned: None, now_ms: NOW_MS };
        self.counter.count(&round, || true);
    }

    fn n_keys(&self) -> f64 {
        self.counter.slices.estimate_of_complete().n_keys()
    }

    /// Writes pages, because a page needs no name that hashes to its point.
    fn write(&self, numbers: impl Iterator<Item = u32>) {
        let key = |number: u32| {
            let point = Point(u128::from(number.wrapping_mul(0x9e37_79b1)) << 90);
            RecordKey::page(PageRange::new(point, 1), (number + 1).into())
        };
        let puts = numbers.map(|number| Op::Put(key(number), self.record.clone()));
        self.counter.store.commit(&puts.collect::<Vec<_>>()).unwrap();
    }

    /// Returns the number of steps, each of which scans at most 1 MiB, and the reported bytes.
    fn round(&mut self, elapsed: Duration) -> (usize, u64) {
        let round =
            Round { elapsed, n_commands: 0, owned: Some(self.owned.clone()), now_ms: NOW_MS };
        let before = self.counter.slices.n_steps;
        let report = self.counter.count(&round, || false);
        (self.counter.slices.n_steps - before, report.stored.bytes)
    }

    fn restart(&mut self) {
        self.counter = counter_on(&self.engine);
    }
}

fn counter_on(engine: &Arc<MemoryEngine>) -> Counter {
    Counter::new(Store::without_thread(engine.clone(), StoreConfig::small(Durability::EverySec)))
}

#[test]
fn a_trickle_of_writes_scans_as_much_in_a_larger_shard() {
    for n_keys in SIZES {
        let mut shard = Shard::loaded(n_keys, ClusterVersion::NEWEST);
        let n_steps = (0..20).map(|second| {
            shard.write(second * 10..(second + 1) * 10);
            shard.round(SECOND).0
        });
        // 200 writes pay for 3 MiB, and up to 8 are free. The last step of a slice is shorter.
        let n_steps: usize = n_steps.sum();
        assert!((3..=26).contains(&n_steps), "{n_steps} steps for {n_keys} keys");
    }
}

#[test]
fn a_restart_scans_nothing_once_the_upgrade_is_finalized() {
    for n_keys in SIZES {
        let mut shard = Shard::loaded(n_keys, ClusterVersion::NEWEST);
        shard.restart();
        assert_eq!(shard.round(SECOND), (0, u64::from(n_keys) * RECORD_BYTES as u64));
        assert!(!shard.counter.has_work());
    }
    let mut shard = Shard::loaded(SIZES[0], ClusterVersion::V0_4);
    assert_eq!(shard.counter.store.tallies().unwrap(), []);
    shard.restart();
    assert!(shard.round(SECOND).0 > 0);
}

#[test]
fn a_bulk_load_is_sampled_and_its_estimate_survives_a_restart() {
    for n_keys in [100_000, 200_000] {
        let mut shard = Shard::loaded(0, ClusterVersion::NEWEST);
        shard.write_keys(n_keys, 64);
        let is_close = |shard: &Shard| (shard.n_keys() / f64::from(n_keys) - 1.0).abs() < 0.05;
        // The load pays for 256 MiB. The last step of a slice is shorter than the others.
        let n_steps = shard.settle();
        assert!(n_steps < 370 && !shard.counter.has_work(), "{n_steps} steps for {n_keys} keys");
        assert!(is_close(&shard), "{} of {n_keys}", shard.n_keys());
        shard.restart();
        let n_steps = shard.settle();
        // At most the slice that was being counted is started again.
        assert!(n_steps <= 14 && !shard.counter.has_work(), "{n_steps} steps for {n_keys} keys");
        assert!(is_close(&shard), "{} of {n_keys}", shard.n_keys());
    }
}

#[test]
fn a_bulk_load_into_one_slice_is_counted_exactly_even_after_a_restart() {
    let mut shard = Shard::loaded(SIZES[0], ClusterVersion::NEWEST);
    shard.write_keys(20_000, 1);
    shard.restart();
    shard.settle();
    assert_eq!(shard.n_keys().round() as u64, 20_000);
}

#[test]
fn a_shard_that_outgrows_its_counts_is_not_taken_for_small() {
    let mut shard = Shard::loaded(0, ClusterVersion::NEWEST);
    shard.write_keys(40_000, 64);
    let round = Round { elapsed: 10 * SECOND, n_commands: 0, owned: None, now_ms: NOW_MS };
    let mut steps = 0..6;
    shard.counter.count(&round, || steps.next().is_none());
    shard.restart();
    shard.counter.count(&Round { owned: Some(shard.owned.clone()), ..round }, || true);
    assert!(shard.counter.slices.is_complete() && shard.n_keys() > 36_000.0, "{}", shard.n_keys());
}

#[test]
fn a_failover_during_a_first_count_does_not_count_the_new_ranges_twice() {
    let mut shard = Shard::empty(ClusterVersion::NEWEST);
    let half = RingRange::new(Point::MIN, Point((32 << 116) - 1)).unwrap().into();
    let all = std::mem::replace(&mut shard.owned, half);
    shard.settle();
    shard.write_keys(200_000, 64);
    shard.settle();
    let round =
        Round { elapsed: 10 * SECOND, n_commands: 0, owned: Some(all.clone()), now_ms: NOW_MS };
    shard.counter.count(&round, || true);
    shard.owned = all;
    shard.restart();
    shard.settle();
    assert!((shard.n_keys() / 200_000.0 - 1.0).abs() < 0.05, "{}", shard.n_keys());
}

#[test]
fn a_mass_deletion_is_counted_exactly() {
    let mut shard = Shard::loaded(0, ClusterVersion::NEWEST);
    shard.write(0..80_000);
    shard.write_keys(60_000, 64);
    shard.settle();
    let records = shard.counter.store.scan_lazy(RingRange::FULL, None).map(|it| it.unwrap().0);
    let removals = records.filter(|key| key.as_page().is_none()).map(Op::Remove);
    shard.counter.store.commit(&removals.collect::<Vec<_>>()).unwrap();
    shard.settle();
    assert!(shard.counter.slices.is_exact(), "{} keys", shard.n_keys());
}

#[test]
fn the_next_leader_counts_the_writes_and_ranges_that_the_stored_counts_lack() {
    let mut shard = Shard::loaded(SIZES[0], ClusterVersion::NEWEST);
    shard.write(SIZES[0]..SIZES[0] + 3);
    let round = Round { elapsed: 10 * SECOND, n_commands: 0, owned: None, now_ms: NOW_MS };
    shard.counter.count(&round, || true);
    shard.restart();
    shard.owned = RingRange::new(Point(3 << 115), Point((64 << 116) - 1)).unwrap().into();
    while shard.round(1_000 * SECOND).0 > 0 {}
    let n_owned = shard.owned.iter().flat_map(|it| shard.counter.store.scan_lazy(it, None)).count();
    assert_eq!(shard.round(SECOND).1, (n_owned * RECORD_BYTES) as u64);
    assert_eq!(shard.counter.store.tallies().unwrap()[1].0, Slice::from_number(1));
}

#[test]
fn the_counts_of_cluster_version_0_5_stay_readable() {
    let mut shard = Shard::loaded(0, ClusterVersion::NEWEST);
    let count = include_str!("fixtures/tally_0_5.json");
    let summary = r#"{"writes":{"0":2},"totals":[100000400.0,500002.0,7.0,100000400.0],
        "credit":{"n_bytes":-5.0,"n_removal_bytes":0.0,"is_exhausted":true}}"#;
    let stored = [(None, summary), (Slice::from_number(0), count)];
    shard
        .counter
        .store
        .put_tallies(stored.map(|(slice, json)| (slice, Some(json.into()))))
        .unwrap();
    shard.restart();
    let owned = RingRange::new(Point::MIN, Point((1 << 116) - 1)).map(RangeSet::from);
    let round = Round { elapsed: SECOND, n_commands: 0, owned, now_ms: NOW_MS };
    let Report { stored, large_keys, is_partial } = shard.counter.count(&round, || true);
    assert_eq!((stored.databases[&0], stored.bytes), ((500_002, 7), 100_000_400));
    assert_eq!((large_keys[0].name.key.as_str(), is_partial), ("big", false));
}
