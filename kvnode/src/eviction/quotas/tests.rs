use store::RecordHeader;

use super::*;
use crate::eviction::{Candidate, Evictor, Policies};

const KEY_BYTES: u64 = 1_000;
const LIMIT_BYTES: u64 = 1_000 * KEY_BYTES;

fn uncounted(_: u8) -> DatabaseSize {
    DatabaseSize::default()
}

fn quota(database: u8) -> Quota {
    Quota { database, max_bytes: LIMIT_BYTES, n_shards: 2, elsewhere: DatabaseSize::default() }
}

#[test]
fn a_limit_outlasts_the_polls_of_routers_that_lack_it_only_for_a_while() {
    let mut quotas = Quotas::default();
    quotas.update(&[quota(1)], uncounted, Duration::ZERO);
    quotas.update(&[], uncounted, MAX_UNCONFIRMED_TIME / 2);
    assert!(!quotas.is_empty());
    quotas.update(&[], uncounted, MAX_UNCONFIRMED_TIME);
    assert!(quotas.is_empty());
}

#[test]
fn databases_take_turns_until_they_are_measured() {
    let mut quotas = Quotas::default();
    quotas.update(&[quota(1), quota(4)], uncounted, Duration::ZERO);
    let steps = [(); 3].map(|()| quotas.next_step(Duration::ZERO).unwrap());
    for (database, step) in [1, 4, 1].into_iter().zip(steps) {
        assert_eq!(step.scope, ScanScope::Database(database));
        quotas.get_mut(database).unwrap().end_step(step, 0, Duration::ZERO);
    }
    assert!(quotas.next_step(Duration::from_secs(60)).is_none());
}

/// One of two shards of a cache in database 0.
struct Shard {
    quotas: Quotas,
    /// The expiry times of its keys, which are also their ranks.
    keys: Vec<u64>,
    now: Duration,
}

impl Shard {
    /// Creates a shard that has measured its keys.
    fn new(n_keys: u64) -> Self {
        let keys = (1..=n_keys).collect();
        let mut shard = Self { quotas: Quotas::default(), keys, now: Duration::ZERO };
        shard.poll(DatabaseSize::default());
        shard.run_laps();
        shard
    }

    fn poll(&mut self, elsewhere: DatabaseSize) {
        self.quotas.update(&[Quota { elsewhere, ..quota(0) }], uncounted, self.now);
    }

    fn report(&self) -> DatabaseSize {
        self.quotas.sizes()[&0]
    }

    /// Starts a lap or goes on with one, if the shard needs that, and ends it.
    fn run_lap(&mut self) -> bool {
        let Some(step) = self.quotas.next_step(self.now) else { return false };
        let evictor = Evictor::new(Policies::default(), 0);
        let limited = self.quotas.get_mut(0).unwrap();
        self.keys.retain(|expiry_ms| {
            let header = RecordHeader { expiry_ms: Some(*expiry_ms), ..RecordHeader::FLUSHED };
            let key = RecordKey::new(&expiry_ms.to_be_bytes());
            let candidate = Candidate { key, header, order: Order::Expiry };
            let is_evicted = limited.selects(candidate.order, evictor.rank(&candidate));
            let point = candidate.key.point();
            let found = Found { point, n_bytes: KEY_BYTES, candidate: Some(candidate) };
            limited.advance(&step, &found, is_evicted);
            !is_evicted
        });
        limited.end_step(step, 0, self.now);
        true
    }

    fn run_laps(&mut self) {
        assert!((0..100).any(|_| !self.run_lap()), "the scan never rests");
    }
}

#[test]
fn a_fast_shard_leaves_a_slow_one_its_share() {
    let mut fast = Shard::new(100);
    let mut slow = Shard::new(940);
    slow.poll(fast.report());
    for _ in 0..3 {
        fast.poll(slow.report());
        fast.run_laps();
        slow.poll(fast.report());
    }
    assert!((84..90).contains(&fast.keys.len()), "{}", fast.keys.len());
    slow.run_laps();
    let n_keys = fast.keys.len() + slow.keys.len();
    assert!((880..=950).contains(&n_keys), "{n_keys}");
}

#[test]
fn a_lap_stops_evicting_when_the_excess_is_gone() {
    let mut shard = Shard::new(500);
    shard.poll(DatabaseSize::of(LIMIT_BYTES, true));
    assert!(shard.run_lap());
    assert!(shard.quotas.next_step(shard.now).is_some());
    shard.poll(DatabaseSize::default());
    shard.run_laps();
    assert_eq!(shard.keys.len(), 500);
}

#[test]
fn a_range_that_counts_twice_causes_no_eviction() {
    let mut source = Shard::new(800);
    let mut other = Shard::new(100);
    let at_target = DatabaseSize::of(800 * KEY_BYTES, true);
    source.quotas.measure_again(source.now);
    other.poll(source.report().plus(at_target));
    other.run_laps();
    assert_eq!(other.keys.len(), 100);

    source.poll(at_target);
    source.run_laps();
    assert_eq!(source.keys.len(), 800);
    source.now += SETTLING_TIME;
    source.run_laps();
    assert!(source.keys.len() < 800, "an excess that lasts is real");
}
