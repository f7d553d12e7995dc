use std::collections::BTreeMap;

use ring::{HashTags, KeyHash};
use store::Kind;

use super::shard::*;
use super::*;

const RECORD_BYTES: u64 = 1_000;
/// The number of records that fit below the limit.
const CAPACITY: u64 = 1_000;
const CACHE: u8 = 1;
const QUEUE: u8 = 0;
/// The number of bits of a version below its time.
const VERSION_SHIFT: u32 = 16;

/// Records in memory, and an evictor that scans them as soon as it wants to.
struct Shard {
    evictor: Evictor,
    records: BTreeMap<RecordKey, RecordHeader>,
    now_ms: u64,
    n_scanned: u64,
}

fn key(database: u8, name: impl std::fmt::Display) -> RecordKey {
    let hash = KeyHash { hash_tags: HashTags::On, database, ..KeyHash::default() };
    RecordKey::of(hash, name.to_string().as_bytes())
}

impl Shard {
    fn new(policy: &str) -> Self {
        let policies = Policies::try_from(vec![format!("{CACHE}={policy}")]).unwrap();
        let mut evictor = Evictor::new(policies, 64 << 10);
        evictor.shard.set_limit(CAPACITY * RECORD_BYTES);
        Self { evictor, records: BTreeMap::new(), now_ms: 1 << 40, n_scanned: 0 }
    }

    fn get(&mut self, key: &RecordKey) -> bool {
        self.now_ms += 1;
        self.evictor.touch(key, self.now_ms);
        self.records.contains_key(key)
    }

    fn write(&mut self, key: RecordKey, expiry_ms: Option<u64>) {
        self.get(&key);
        let value_bytes = (RECORD_BYTES - record_bytes(&key, 0, expiry_ms.is_some())) as usize;
        self.evictor.record_write(&key, RECORD_BYTES, expiry_ms.is_some());
        let version = self.now_ms << VERSION_SHIFT;
        assert_eq!(unix_ms_of(version), self.now_ms);
        let kind = Kind::String;
        let header = RecordHeader { version, expiry_ms, kind, value_bytes, is_tombstone: false };
        self.records.insert(key, header);
    }

    fn set(&mut self, key: RecordKey, expiry_ms: Option<u64>) {
        self.write(key, expiry_ms);
        while self.step() {}
    }

    /// Passes one record, and returns whether the evictor has needed that.
    fn step(&mut self) -> bool {
        use std::ops::Bound::{Excluded, Unbounded};
        let Some(mut step) = self.evictor.shard.next_step(0) else { return false };
        let from = step.after.take().map_or(Unbounded, Excluded);
        let database = if step.scope == ScanScope::Caches { CACHE } else { QUEUE };
        let Some((key, &header)) = self.records.range((from, Unbounded)).next() else {
            self.evictor.shard.end_step(step, 0, Duration::ZERO);
            return true;
        };
        let key = key.clone();
        let is_in_scope = key.database() == Some(database);
        let order =
            self.evictor.policies.order(key.database().unwrap(), header.expiry_ms.is_some());
        let candidate = order.filter(|_| is_in_scope).map(|order| Candidate {
            key: key.clone(),
            header,
            order,
        });
        let is_evicted = candidate.as_ref().is_some_and(|it| {
            let rank = self.evictor.rank(it);
            self.evictor.shard.selects(it.order, rank)
        });
        if is_evicted {
            self.records.remove(&key);
        }
        let found =
            Found { point: key.point(), n_bytes: RECORD_BYTES * u64::from(is_in_scope), candidate };
        self.evictor.shard.advance(&step, &found, is_evicted);
        self.evictor.shard.end_step(Step { after: Some(key), ..step }, 0, Duration::ZERO);
        self.n_scanned += 1;
        true
    }

    fn len(&self) -> u64 {
        self.records.len() as u64
    }

    fn count(&self, keys: impl Iterator<Item = RecordKey>) -> usize {
        keys.filter(|key| self.records.contains_key(key)).count()
    }
}

/// Requests for 20 times as many keys as fit, with the Zipf distribution of exponent 0.99.
fn zipf_requests(seed: u64) -> Vec<usize> {
    let sums = (1..=20 * CAPACITY).scan(0.0, |sum, rank| {
        *sum += (rank as f64).powf(-0.99);
        Some(*sum)
    });
    let sums: Vec<f64> = sums.collect();
    let mut random = SplitMix64::new(seed);
    let request = |_| {
        let target = random.unit() * sums[sums.len() - 1];
        sums.partition_point(|sum| *sum < target)
    };
    (0..40_000).map(request).collect()
}

fn hit_rate_of_exact_lru(requests: &[usize]) -> f64 {
    let mut by_key = BTreeMap::new();
    let mut by_time = BTreeMap::new();
    let mut n_hits = 0;
    for (time, key) in requests.iter().enumerate() {
        n_hits += by_key.insert(key, time).and_then(|last| by_time.remove(&last)).iter().len();
        by_time.insert(time, key);
        if by_time.len() as u64 > CAPACITY {
            by_key.remove(by_time.pop_first().unwrap().1);
        }
    }
    n_hits as f64 / requests.len() as f64
}

/// Valkey approximates LRU, so an exact one is the stricter standard.
#[test]
fn the_hit_rate_on_a_zipf_load_is_close_to_that_of_an_exact_lru_of_the_same_size() {
    let requests = zipf_requests(1);
    let hit_rate = |policy, tag: &str| {
        let mut shard = Shard::new(policy);
        let mut n_misses = 0;
        for number in &requests {
            // The hottest keys are adjacent if they have a hash tag.
            let key = key(CACHE, format!("{}{number}", if *number < 300 { tag } else { "" }));
            if !shard.get(&key) {
                shard.set(key, None);
                n_misses += 1;
            }
            assert!(shard.len() <= CAPACITY);
        }
        assert!(shard.n_scanned < 16 * n_misses, "{} for {n_misses}", shard.n_scanned);
        1.0 - n_misses as f64 / requests.len() as f64
    };
    let exact = hit_rate_of_exact_lru(&requests);
    let lru = hit_rate("allkeys-lru", "");
    let tagged = hit_rate("allkeys-lru", "{hot}");
    let lfu = hit_rate("allkeys-lfu", "");
    let random = hit_rate("allkeys-random", "");
    println!(
        "exact {exact:.3}, LRU {lru:.3}, tagged {tagged:.3}, LFU {lfu:.3}, random {random:.3}"
    );
    assert!(lru.min(tagged) > exact - 0.02 && lfu > exact && random < exact - 0.03);
}

#[test]
fn overwrites_evict_nothing_while_the_data_fits() {
    let mut shard = Shard::new("allkeys-random");
    let n_keys = CAPACITY * 8 / 10;
    (0..5 * CAPACITY).for_each(|number| shard.set(key(CACHE, number % n_keys), None));
    assert_eq!(shard.len(), n_keys);
}

#[test]
fn a_restore_of_a_full_cache_evicts_nothing_until_it_has_been_checked() {
    let mut shard = Shard::new("allkeys-lru");
    shard.evictor.shard.record_bulk_load(0);
    let n_keys = CAPACITY * 12 / 10;
    (0..2 * n_keys).for_each(|number| shard.set(key(CACHE, number % n_keys), None));
    shard.evictor.end_interval(BULK_LOAD_GRACE_MS);
    assert!(shard.len() == n_keys && shard.evictor.shard.next_step(0).is_none());
    shard.evictor.end_interval(BULK_LOAD_GRACE_MS + 1);
    assert!(shard.evictor.shard.next_step(0).is_some());
}

#[test]
fn volatile_policies_keep_the_keys_without_a_ttl() {
    for policy in ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"] {
        let mut shard = Shard::new(policy);
        (0..3_000).for_each(|it| shard.set(key(CACHE, it), (it >= 300).then_some(1 << 41)));
        assert_eq!(shard.count((0..300).map(|it| key(CACHE, it))), 300, "{policy}");
        assert!(shard.len() <= CAPACITY, "{policy}");
    }
}

#[test]
fn volatile_ttl_evicts_the_keys_that_expire_first() {
    let mut shard = Shard::new("volatile-ttl");
    (0..3_000).for_each(|it| shard.set(key(CACHE, it), Some((1 << 41) - it)));
    assert_eq!(shard.count((0..300).map(|it| key(CACHE, it))), 300);
}

#[test]
fn after_a_restart_the_keys_that_were_written_first_are_evicted_first() {
    let mut shard = Shard::new("allkeys-lru");
    (0..800).for_each(|it| shard.set(key(CACHE, it), None));
    shard = Shard { records: shard.records, now_ms: shard.now_ms, ..Shard::new("allkeys-lru") };
    (800..1_300).for_each(|it| shard.set(key(CACHE, it), None));
    assert!(shard.count((0..200).map(|it| key(CACHE, it))) < 20);
    assert_eq!(shard.count((700..1_300).map(|it| key(CACHE, it))), 600);
}

#[test]
fn a_growing_queue_displaces_the_cache_down_to_its_minimum() {
    let mut shard = Shard::new("allkeys-lru");
    let cached = |shard: &Shard| shard.count((0..3_000).map(|it| key(CACHE, it))) as u64;
    (0..2_000).for_each(|it| shard.set(key(CACHE, it), None));
    (0..600).for_each(|it| shard.set(key(QUEUE, it), None));
    assert!(shard.len() <= CAPACITY + CAPACITY / SLACK_DIVISOR && cached(&shard) > 300);
    (600..2_000).for_each(|it| shard.set(key(QUEUE, it), None));
    (2_000..2_200).for_each(|it| shard.set(key(CACHE, it), None));
    assert_eq!(shard.count((0..2_000).map(|it| key(QUEUE, it))), 2_000);
    let minimum = CAPACITY / MIN_ALLOWANCE_DIVISOR;
    assert!((minimum / 2..=minimum).contains(&cached(&shard)), "{}", cached(&shard));
}

#[test]
fn writers_that_outrun_the_scan_follow_its_pace() {
    let mut shard = Shard::new("allkeys-lru");
    for number in 0..10 * CAPACITY {
        let n_scanned = shard.n_scanned;
        while shard.evictor.shard.delays_write(Some(CACHE)) {
            assert!(!shard.evictor.shard.delays_write(Some(QUEUE)));
            assert!(shard.step());
        }
        assert!(shard.n_scanned - n_scanned < CAPACITY / 4, "no write waits for a whole lap");
        shard.write(key(CACHE, number), None);
        assert!(shard.len() < CAPACITY * 13 / 10, "{}", shard.len());
    }
}

#[test]
fn a_write_that_has_waited_too_long_for_the_scan_is_admitted_and_the_next_waits_again() {
    let mut shard = Shard::new("allkeys-lru");
    (0..2 * CAPACITY).for_each(|number| shard.write(key(CACHE, number), None));
    for start in [Duration::ZERO, MAX_SCAN_WAIT] {
        let delays = [Duration::ZERO, MAX_SCAN_WAIT / 2, MAX_SCAN_WAIT].map(|waited| {
            shard.evictor.shard.limit_wait(start + waited);
            shard.evictor.shard.delays_write(Some(CACHE))
        });
        assert_eq!(delays, [true, true, false]);
        shard.write(key(CACHE, "admitted"), None);
    }
}

#[test]
fn all_writes_wait_for_disk_space_but_not_for_long() {
    let mut evictor = Shard::new("allkeys-lru").evictor;
    let mut delays_at = |is_short, now| {
        evictor.shard.observe_disk(is_short, now);
        evictor.shard.delays_write(Some(QUEUE))
    };
    assert!(delays_at(true, Duration::ZERO) && delays_at(true, MAX_RECLAIM_WAIT / 2));
    assert!(!delays_at(true, MAX_RECLAIM_WAIT) && !delays_at(false, MAX_RECLAIM_WAIT));
    assert!(delays_at(true, MAX_RECLAIM_WAIT));
}

#[test]
fn keys_that_cannot_be_evicted_are_reported_until_they_are_deleted() {
    let mut shard = Shard::new("allkeys-lru");
    (0..2 * CAPACITY).for_each(|number| shard.set(key(QUEUE, number), None));
    shard.evictor.shard.observe_count(2 * CAPACITY * RECORD_BYTES);
    assert!(shard.evictor.shard.usage().unwrap().permanent_bytes > CAPACITY * RECORD_BYTES);
    shard.records.clear();
    shard.evictor.shard.observe_count(0);
    shard.set(key(CACHE, 0), None);
    assert_eq!(shard.evictor.shard.usage().unwrap().permanent_bytes, 0);
}

#[test]
fn writes_without_a_ttl_do_not_wait_for_a_scan_that_finds_nothing_to_evict() {
    let mut shard = Shard::new("volatile-lru");
    (0..2 * CAPACITY).for_each(|number| shard.set(key(CACHE, number), None));
    (0..CAPACITY).for_each(|number| shard.write(key(CACHE, number), None));
    assert!(!shard.evictor.shard.delays_write(Some(CACHE)));
}

#[test]
fn a_hot_key_outranks_keys_whose_versions_are_ahead_of_the_clock() {
    let mut shard = Shard::new("allkeys-lru");
    shard.set(key(CACHE, "hot"), None);
    for number in 0..2 * CAPACITY {
        shard.set(key(CACHE, number), None);
        shard
            .records
            .entry(key(CACHE, number))
            .and_modify(|it| it.version += 10_000 << VERSION_SHIFT);
        assert!(shard.get(&key(CACHE, "hot")), "{number}");
    }
}

#[test]
fn a_ttl_that_follows_its_key_counts_for_its_index_entry() {
    let mut shard = Shard::new("volatile-ttl");
    let key = key(CACHE, "k".repeat(800));
    shard.evictor.record_write(&key, record_bytes(&key, 1, false), false);
    for previous_ms in [None, Some(1)] {
        shard.evictor.record_op(&Op::PutHeader(key.clone(), "record".into(), previous_ms));
        assert_eq!(shard.evictor.shard.written.evictable, record_bytes(&key, 1, true));
    }
}

#[test]
fn the_first_lap_can_wait_until_writes_or_ranges_arrive() {
    let started = || {
        let mut shard = Shard::new("allkeys-lru");
        shard.evictor.shard.measure_again();
        shard.write(key(CACHE, 0), None);
        assert!(shard.step());
        assert!(shard.evictor.shard.can_wait());
        shard
    };
    let mut shard = started();
    (0..CAPACITY / UNHURRIED_WRITES_DIVISOR).for_each(|it| shard.write(key(CACHE, it), None));
    assert!(!shard.evictor.shard.can_wait());
    let mut shard = started();
    shard.evictor.shard.measure_again();
    assert!(!shard.evictor.shard.can_wait());
    let mut shard = started();
    shard.evictor.shard.observe_disk(true, Duration::ZERO);
    assert!(!shard.evictor.shard.can_wait());
}
