//! Tests that versions always increase, while expiry follows the wall clock.

use std::collections::BTreeSet;

use proptest::prelude::*;
use shell::clock::TestClock;

use super::*;

/// A shard's data directory, store and wall clock.
struct Fixture {
    dir: tempfile::TempDir,
    store: Store,
    wall: Arc<TestClock>,
}

impl Fixture {
    fn new() -> Self {
        let (_, store) = new_memory_store(Durability::Always);
        Self { dir: tempfile::tempdir().unwrap(), store, wall: Arc::default() }
    }

    fn open(&self) -> HybridClock {
        HybridClock::open(self.dir.path(), &self.store, Arc::clone(&self.wall) as _).unwrap()
    }

    fn limit(&self) -> Option<Bytes> {
        self.store.get_meta(MetaKey::VersionLimit).unwrap()
    }
}

#[derive(Clone, Debug)]
enum Step {
    Wall(u64),
    Next,
    Observe(u64),
    Restart,
    ReserveAhead,
}

fn step() -> impl Strategy<Value = Step> {
    let ms = 1_000_000_u64..1_100_000;
    prop_oneof![
        3 => ms.clone().prop_map(Step::Wall),
        6 => Just(Step::Next),
        2 => ms.prop_map(|ms| Step::Observe((ms << 16) | 77)),
        1 => Just(Step::Restart),
        1 => Just(Step::ReserveAhead),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn versions_grow_across_restarts_and_steps_of_the_wall_clock(
        steps in prop::collection::vec(step(), 1..40),
    ) {
        let fixture = Fixture::new();
        let (mut clock, mut highest) = (fixture.open(), 0);
        for step in steps {
            match step {
                Step::Wall(unix_ms) => fixture.wall.set(unix_ms),
                Step::Next => {
                    let version = clock.next_version();
                    prop_assert!(version > highest, "{version} is not above {highest}");
                    highest = version;
                }
                Step::Observe(version) => {
                    clock.observe(version).unwrap();
                    highest = highest.max(version);
                }
                Step::Restart => clock = fixture.open(),
                Step::ReserveAhead => clock.reserve_ahead(),
            }
            prop_assert!(clock.last_version() >= highest);
        }
    }
}

#[test]
fn expiry_time_follows_the_wall_clock_backwards_but_versions_do_not() {
    let fixture = Fixture::new();
    let wall = &fixture.wall;
    wall.set(9_000_000);
    let clock = fixture.open();
    let (version, before_ms) = (clock.next_version(), clock.expiry_now());
    assert_eq!((version >> 16, before_ms), (9_000_000, 9_000_000));
    wall.set(1_000_000);
    // The step is not accepted until it has lasted long enough.
    assert_eq!(clock.expiry_now(), 9_060_000);
    wall.set(1_060_000);
    assert_eq!(clock.expiry_now(), 1_060_000);
    assert!(clock.next_version() > version);
    let clock = fixture.open();
    assert_eq!(clock.expiry_now(), 1_060_000);
    assert!(clock.next_version() > version + 1);
}

#[test]
fn a_far_future_version_is_accepted_and_an_implausible_one_rejected() {
    let clock = Fixture::new().open();
    let far = ((1 << 47) - 1) << 16;
    clock.observe(far).unwrap();
    assert_eq!(clock.next_version(), far + 1);
    assert!(clock.observe(1 << 63).is_err());
    assert_eq!(clock.next_version(), far + 2);
}

#[test]
fn without_a_persisted_limit_the_clock_starts_above_the_stored_versions() {
    let fixture = Fixture::new();
    fixture.store.commit(&[Op::Put(RecordKey::new(b"k"), record(123 << 16, "v"))]).unwrap();
    assert_eq!(fixture.open().next_version(), (123 << 16) + 1);
}

/// Every released format must remain readable.
#[test]
fn the_limit_is_migrated_from_the_legacy_clock_file() {
    let fixture = Fixture::new();
    let path = fixture.dir.path().join("clock");
    std::fs::write(&path, include_bytes!("../fixtures/clock-v1.bin")).unwrap();
    let clock = fixture.open();
    assert_eq!(clock.expiry_now(), 0, "the time in the file is ignored");
    assert_eq!(clock.next_version(), 0x0102_0304_0506_0709);
    assert!(!path.exists());
    assert!(fixture.open().next_version() > 0x0102_0304_0506_0709);

    let fixture = Fixture::new();
    std::fs::write(fixture.dir.path().join("clock"), [1; 21]).unwrap();
    assert!(fixture.open().next_version() > 0, "a corrupt file is ignored");
}

#[test]
fn versions_are_reserved_before_they_are_needed() {
    let fixture = Fixture::new();
    let clock = fixture.open();
    for (passed_ms, is_written) in [(4_000, false), (2_000, true), (4_000, false)] {
        fixture.wall.advance(passed_ms);
        let before = fixture.limit();
        clock.next_version();
        assert_eq!(fixture.limit(), before, "issuing a version must not write to disk");
        clock.reserve_ahead();
        assert_eq!(fixture.limit() != before, is_written);
    }
}

#[test]
fn threads_never_get_the_same_version() {
    let clock = Fixture::new().open();
    let versions: BTreeSet<u64> = std::thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(|| [(); 500].map(|()| clock.next_version())));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert_eq!(versions.len(), 2_000);
}

#[test]
fn microseconds_rise_unless_the_clock_steps_back() {
    let clock = Fixture::new().open();
    let times = [5_000, 5_000, 4_990, 5_001, 4_000].map(|now_ms| clock.next_micros(now_ms));
    assert_eq!(times, [5_000_000, 5_000_001, 5_000_002, 5_001_000, 4_000_000]);
}
