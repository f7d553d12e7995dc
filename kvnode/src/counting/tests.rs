//! Tests of counting a real store.

mod estimates;
mod large;

use std::collections::BTreeMap;

use engine::MemoryEngine;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use ring::{HashTags, KeyHash, Point, RingRange};
use shard_api::{KeyName, MAX_LISTED_KEYS, MIN_LARGE_KEY_BYTES};
use store::{Durability, Kind, Op, Record, RecordKey, StoreConfig};

use super::*;

const NOW_MS: u64 = 1_000;
const LARGE: usize = MIN_LARGE_KEY_BYTES as usize;

struct Fixture {
    counter: Counter,
    records: BTreeMap<RecordKey, Record>,
    owned: RangeSet,
}

impl Fixture {
    fn new() -> Self {
        let config = StoreConfig::small(Durability::EverySec);
        let store = Store::without_thread(Arc::new(MemoryEngine::default()), config);
        Self { counter: Counter::new(store), records: BTreeMap::new(), owned: RangeSet::default() }
    }

    /// Writes a value of `n_bytes`, or a tombstone.
    fn put(&mut self, key: RecordKey, n_bytes: Option<usize>, expiry_ms: Option<u64>) {
        let value = n_bytes.map(|n_bytes| vec![0; n_bytes].into());
        let record = Record { version: 1, expiry_ms, kind: Kind::String, value };
        self.counter.store.commit(&[Op::Put(key.clone(), record.encode())]).unwrap();
        self.records.insert(key, record);
    }

    fn remove(&mut self, key: &RecordKey) {
        self.counter.store.commit(&[Op::Remove(key.clone())]).unwrap();
        self.records.remove(key);
    }

    fn round(&mut self, max_steps: usize) -> Report {
        let (elapsed, owned) = (Duration::from_secs(3_600), Some(self.owned.clone()));
        let mut steps = 0..max_steps;
        let round = Round { elapsed, n_commands: 0, owned, now_ms: NOW_MS };
        self.counter.count(&round, || steps.next().is_none())
    }

    fn settle(&mut self) -> Report {
        loop {
            let report = self.round(usize::MAX);
            if !self.counter.has_work() {
                return report;
            }
        }
    }

    fn expected(&self) -> (Stored, Vec<LargeKey>) {
        let (mut stored, mut large_keys) = (Stored::default(), Vec::new());
        for (key, record) in &self.records {
            let database = key.database().unwrap();
            if let Some(value) = &record.value
                && record.expiry_ms.is_none_or(|expiry_ms| expiry_ms > NOW_MS)
                && database < DATABASES
                && self.owned.contains(key.point())
            {
                let bytes = (key.key().len() + value.len()) as u64;
                let databases = [(database, (1, u64::from(record.expiry_ms.is_some())))].into();
                let database_bytes = [(database, bytes)].into();
                stored += &Stored { databases, bytes, database_bytes, is_uncounted: false };
                large_keys.push(LargeKey {
                    name: KeyName::new(database, key.key()),
                    bytes,
                    collection: None,
                });
            }
        }
        large_keys.retain(|key| key.bytes >= MIN_LARGE_KEY_BYTES);
        large_keys.sort_by_key(|key| std::cmp::Reverse(key.bytes));
        large_keys.truncate(MAX_LISTED_KEYS);
        (stored, large_keys)
    }
}

/// A key with one of the tags 0, 1 and so on.
fn tagged(database: u8, tag: u8, number: usize) -> RecordKey {
    let hash = KeyHash { hash_tags: HashTags::On, database, ..KeyHash::default() };
    RecordKey::of(hash, format!("{{{tag}}}{number}").as_bytes())
}

#[derive(Clone, Debug)]
enum Event {
    Put(RecordKey, Option<usize>, Option<u64>),
    Remove(RecordKey),
    Own(RangeSet),
    Round(usize),
}

fn event() -> impl Strategy<Value = Event> {
    let database = prop::sample::select(vec![0, 0, 3, 15, 16]);
    let key = (database, 0..4_u8, 0..4_usize)
        .prop_map(|(database, tag, number)| tagged(database, tag, number));
    let n_bytes = prop_oneof![0..3_usize, LARGE - 6..LARGE + 6, Just(MAX_STEP_BYTES / 2)];
    let expiry_ms = prop::option::of(NOW_MS..NOW_MS + 2);
    // Ranges that begin at a key divide slices, and sometimes reach into the next one.
    let range = (key.clone(), 100..118_u32).prop_map(|(key, n_bits)| {
        RingRange::new(key.point(), Point(key.point().0.saturating_add(1 << n_bits))).unwrap()
    });
    prop_oneof![
        8 => (key.clone(), prop::option::weighted(0.9, n_bytes), expiry_ms)
            .prop_map(|(key, n_bytes, expiry_ms)| Event::Put(key, n_bytes, expiry_ms)),
        2 => key.prop_map(Event::Remove),
        1 => prop::collection::vec(range, 0..12).prop_map(|ranges| Event::Own(ranges.into())),
        3 => prop_oneof![0..4_usize, Just(100)].prop_map(Event::Round),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(38),
        ..ProptestConfig::with_cases(48)
    })]

    #[test]
    fn the_counts_become_exact_after_any_history(events in prop::collection::vec(event(), 0..150)) {
        let mut fixture = Fixture::new();
        for event in events {
            match event {
                Event::Put(key, n_bytes, expiry_ms) => fixture.put(key, n_bytes, expiry_ms),
                Event::Remove(key) => fixture.remove(&key),
                Event::Own(owned) => fixture.owned = owned,
                Event::Round(max_steps) => drop(fixture.round(max_steps)),
            }
        }
        let Report { stored, large_keys, is_partial } = fixture.settle();
        prop_assert_eq!((stored, large_keys), fixture.expected());
        prop_assert!(!is_partial);
    }
}

#[test]
fn a_large_hash_tag_is_counted_in_steps_and_again_if_it_changed_meanwhile() {
    let mut fixture = Fixture::new();
    fixture.owned = tagged(0, 0, 0).point().slot().into();
    (0..=MAX_STEP_RECORDS).for_each(|number| fixture.put(tagged(0, 0, number), Some(1), None));
    assert!(fixture.round(1).is_partial);
    let first = fixture.records.keys().next().unwrap().clone();
    fixture.remove(&first);
    assert_eq!(fixture.round(1).stored.databases[&0], (MAX_STEP_RECORDS as u64 + 1, 0));
    assert_eq!(fixture.settle().stored.databases[&0], (MAX_STEP_RECORDS as u64, 0));
}

#[test]
fn only_the_largest_keys_are_listed_and_a_deleted_one_makes_room() {
    let mut fixture = Fixture::new();
    let keys: Vec<_> = (0..12).map(|number| tagged(0, u8::from(number == 0), number)).collect();
    fixture.owned = keys.iter().map(|key| key.point().slot()).collect();
    for (rank, key) in keys.iter().enumerate() {
        fixture.put(key.clone(), Some(LARGE + 100 - 2 * rank), None);
    }
    let names = |keys: &[RecordKey]| -> Vec<_> {
        keys.iter().map(|key| KeyName::new(0, key.key())).collect()
    };
    for n_deleted in 0..3 {
        let listed: Vec<_> = fixture.settle().large_keys.into_iter().map(|key| key.name).collect();
        assert_eq!(listed, names(&keys[n_deleted..n_deleted + MAX_LISTED_KEYS]));
        fixture.remove(&keys[n_deleted]);
    }
}

#[test]
fn writes_outside_the_owned_ranges_make_the_report_partial() {
    let mut fixture = Fixture::new();
    fixture.owned = tagged(0, 0, 0).point().slot().into();
    assert!(!fixture.settle().is_partial);
    fixture.put(tagged(0, 1, 0), Some(1), None);
    let report = fixture.round(usize::MAX);
    assert_eq!((report.is_partial, report.stored), (true, Stored::default()));
}

#[test]
fn a_huge_slice_is_counted_again_only_after_a_delay_or_many_writes() {
    let (mut fixture, n_keys) = (Fixture::new(), 2 * slices::MAX_STEPS_WITHOUT_DELAY as usize);
    fixture.owned = tagged(0, 0, 0).point().slot().into();
    for number in 0..n_keys {
        fixture.put(tagged(0, 0, number), Some(MAX_STEP_BYTES), None);
    }
    let before = fixture.settle().stored;
    fixture.remove(&tagged(0, 0, 0));
    assert_eq!(fixture.round(usize::MAX).stored, before);
    assert_eq!(fixture.settle().stored, fixture.expected().0);
    for number in 1..n_keys {
        fixture.remove(&tagged(0, 0, number));
    }
    assert_eq!(fixture.round(usize::MAX).stored.bytes, 0);
}

#[test]
fn pages_count_towards_the_database_of_their_owner() {
    let mut fixture = Fixture::new();
    let point = tagged(0, 0, 0).point();
    fixture.owned = point.slot().into();
    let page = |generation, number| RecordKey::page(PageRange::new(point, generation), number);
    // The first collection takes two steps, and the last has no owner.
    for (generation, n_pages) in [(1, MAX_STEP_RECORDS as u64), (2, 5), (3, 7)] {
        (1..=n_pages).for_each(|number| fixture.put(page(generation, number), Some(1), None));
    }
    let mut set_owner = |generation, database| {
        let value = Some(tagged(database, 0, 0).as_bytes().clone());
        let expiry_ms = Some(store::OWNER_EXPIRY_MS);
        let record = Record { version: 1, expiry_ms, kind: Kind::String, value };
        let put = Op::Put(page(generation, OWNER_PAGE), record.encode());
        fixture.counter.store.commit(&[put]).unwrap();
        fixture.settle().stored
    };
    let owner_bytes = tagged(0, 0, 0).as_bytes().len() as u64;
    let first = owner_bytes + MAX_STEP_RECORDS as u64;
    let second = owner_bytes + 5;
    assert_eq!(set_owner(1, 3).database_bytes, BTreeMap::from([(3, first)]));
    assert_eq!(set_owner(2, 15).database_bytes, BTreeMap::from([(3, first), (15, second)]));
    let moved = set_owner(1, 15);
    assert_eq!(moved.database_bytes, BTreeMap::from([(15, first + second)]));
    assert_eq!(moved.bytes, first + second + 7);
}
