//! Tests that compare the writer and the store with a map.

use proptest::prelude::*;

use super::super::record::LARGE_VALUE_BYTES;
use super::*;

const N_KEYS: u8 = 24;

#[derive(Clone, Debug)]
enum Step {
    Put(u8, Option<u8>),
    SetExpiry(u8, Option<u8>),
    Tombstone(u8),
    Remove(u8),
    Get(u8),
    Scan(u8, u8, Option<u8>),
    Seal,
    Sync,
    Hold(bool),
    Reopen,
}

fn key(n: u8) -> RecordKey {
    RecordKey::new(&[n % N_KEYS])
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => any::<(u8, Option<u8>)>().prop_map(|(n, expiry)| Step::Put(n, expiry)),
        4 => any::<(u8, Option<u8>)>().prop_map(|(n, expiry)| Step::SetExpiry(n, expiry)),
        1 => any::<u8>().prop_map(Step::Tombstone),
        3 => any::<u8>().prop_map(Step::Remove),
        4 => any::<u8>().prop_map(Step::Get),
        3 => any::<(u8, u8, Option<u8>)>().prop_map(|(a, b, after)| Step::Scan(a, b, after)),
        3 => Just(Step::Seal),
        1 => Just(Step::Sync),
        1 => any::<bool>().prop_map(Step::Hold),
        1 => Just(Step::Reopen),
    ];
    prop::collection::vec(step, 1..80)
}

/// Storage on which a store can be reopened.
enum Backend {
    Memory(Arc<FaultyEngine>),
    Disk(tempfile::TempDir),
}

impl Backend {
    fn open(&self, durability: Durability) -> Store {
        match self {
            Self::Memory(engine) => memory_store(engine, durability),
            Self::Disk(dir) => Store::open(dir.path(), StoreConfig::small(durability)).unwrap(),
        }
    }

    /// Blocks or resumes commits. Has no effect on the disk backend.
    fn hold(&self, holds: bool) {
        if let Self::Memory(engine) = self {
            engine.faults().is_busy = holds;
            if holds { engine.hold() } else { engine.resume() }
        }
    }
}

/// Resumes commits on drop, so that a failed test does not hang.
struct ResumeOnDrop<'a>(&'a Backend);

impl Drop for ResumeOnDrop<'_> {
    fn drop(&mut self) {
        self.0.hold(false);
    }
}

/// Runs each step with its own version, and compares every result with the model.
fn check(backend: &Backend, durability: Durability, steps: &[Step]) {
    let mut store = backend.open(durability);
    let mut writer = store.writer().unwrap();
    let _resume = ResumeOnDrop(backend);
    let mut model = Model::new();
    for (version, step) in (1_u64..).zip(steps) {
        match step {
            Step::Put(n, expiry) => {
                let n_bytes = if version % 3 == 0 { LARGE_VALUE_BYTES } else { 1 };
                let value = Some(format!("{version:0n_bytes$}").into());
                let record =
                    Record { version, expiry_ms: expiry.map(u64::from), kind: Kind::String, value };
                writer.write(Op::Put(key(*n), record.encode()));
                model.insert(key(*n), record);
            }
            Step::SetExpiry(n, expiry) => {
                let Some(record) = model.get_mut(&key(*n)).filter(|r| r.value.is_some()) else {
                    continue;
                };
                let previous_expiry_ms = record.expiry_ms;
                (record.version, record.expiry_ms) = (version, expiry.map(u64::from));
                writer.write(header_op(key(*n), record, previous_expiry_ms));
            }
            Step::Tombstone(n) => {
                writer.write(Op::Put(key(*n), tombstone(version).encode()));
                model.insert(key(*n), tombstone(version));
            }
            Step::Remove(n) => {
                writer.write(Op::Remove(key(*n)));
                model.remove(&key(*n));
            }
            Step::Get(n) => {
                let (found, batch) = writer.get(&key(*n)).unwrap();
                assert_eq!(found.as_ref(), model.get(&key(*n)));
                let (header, _) = writer.header(&key(*n), ReadMode::Blocking).unwrap();
                assert_eq!(header, found.as_ref().map(header_of));
                assert!(batch <= writer.last_batch());
            }
            Step::Scan(a, b, after) => {
                let (a, b) = (key(*a).point(), key(*b).point());
                check_scan(&mut writer, &model, a, b, after.map(key).as_ref());
            }
            Step::Seal => drop(writer.seal(BlockingLimit::None)),
            Step::Hold(holds) => backend.hold(*holds),
            Step::Sync => {
                backend.hold(false);
                writer.seal(BlockingLimit::None);
                store.sync().unwrap();
                assert_eq!(store.durable(), writer.last_batch());
                assert_eq!(all(&store), model);
            }
            Step::Reopen => {
                backend.hold(false);
                writer.seal(BlockingLimit::None);
                drop((writer, store));
                store = backend.open(durability);
                writer = store.writer().unwrap();
            }
        }
    }
    backend.hold(false);
    writer.seal(BlockingLimit::None);
    store.sync().unwrap();
    check_expiries(&store, &model);
    for header in store.engine.scan(ColumnFamily::Headers, Bound::Unbounded, Bound::Unbounded) {
        let key = RecordKey::from_raw(header.unwrap().0).unwrap();
        assert!(model.contains_key(&key), "a header is removed with its record");
    }
}

fn header_of(record: &Record) -> RecordHeader {
    RecordHeader::decode(&record.encode()).unwrap()
}

/// Uses both ways to change the header of a large value.
fn header_op(key: RecordKey, record: &Record, previous_expiry_ms: Option<u64>) -> Op {
    let header = header_of(record);
    if header.is_separable() && !record.version.is_multiple_of(4) {
        Op::PutHeaderOnly(key, header, previous_expiry_ms)
    } else {
        Op::PutHeader(key, record.encode(), previous_expiry_ms)
    }
}

fn check_scan(writer: &mut Writer, model: &Model, a: Point, b: Point, after: Option<&RecordKey>) {
    let range = RingRange::new(a.min(b), a.max(b)).unwrap();
    let mut expected = model.clone();
    expected.retain(|key, _| range.contains(key.point()) && after.is_none_or(|a| key > a));
    let last_batch = writer.last_batch();
    let mut scan = writer.scan_from(range, after);
    let found: Vec<_> =
        scan.by_ref().map(Result::unwrap).map(|(key, it)| (key, it.unwrap())).collect();
    assert!(scan.depends_on() <= last_batch);
    assert_eq!(found, Vec::from_iter(expected.into_iter().map(|(key, it)| (key, header_of(&it)))));
}

/// Checks at several times that the index yields exactly the expired records.
fn check_expiries(store: &Store, model: &Model) {
    for now_ms in [0, 1, 100, 255] {
        let (mut sweeper, mut found, mut has_more) = (Sweeper::new(store.clone()), vec![], true);
        while has_more {
            let due = sweeper.next(now_ms, 3).unwrap();
            found.extend(due.keys);
            has_more = due.has_more;
        }
        found.sort();
        let is_due = |record: &Record| record.expiry_ms.is_some_and(|expiry| expiry <= now_ms);
        let expected: Vec<&RecordKey> =
            model.iter().filter(|(_, record)| is_due(record)).map(|(key, _)| key).collect();
        assert_eq!(found.iter().collect::<Vec<_>>(), expected, "at {now_ms}");
    }
    let n_expiring = model.values().filter(|record| record.expiry_ms.is_some()).count();
    let n_left = n_entries(store, ColumnFamily::Expiry);
    assert_eq!(n_left, n_expiring, "stale entries are dropped when they are due");
}

const fn durability(always: bool) -> Durability {
    if always { Durability::Always } else { Durability::EverySec }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn in_memory(steps in steps(), always: bool) {
        check(&Backend::Memory(Arc::default()), durability(always), &steps);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn on_disk(steps in steps(), always: bool) {
        check(&Backend::Disk(tempfile::tempdir().unwrap()), durability(always), &steps);
    }
}

#[test]
fn scans_include_the_ends_of_the_ring() {
    let (_engine, store) = new_memory_store(Durability::EverySec);
    let mut writer = store.writer().unwrap();
    let ends = [Point::MIN, Point::MAX].map(|point| RecordKey::with_point(point, b""));
    let keys = |writer: &mut Writer, after: Option<&RecordKey>| {
        writer.scan_from(RingRange::FULL, after).map(|e| e.unwrap().0).collect::<Vec<_>>()
    };
    for (n_keys, key) in (1..).zip(&ends) {
        writer.write(Op::Put(key.clone(), record(1, "")));
        assert_eq!(keys(&mut writer, None), ends[..n_keys]);
        writer.seal(BlockingLimit::None);
    }
    assert_eq!(keys(&mut writer, Some(&ends[0])), ends[1..]);
}

#[test]
fn a_scan_depends_on_pending_removals_too() {
    let (engine, store) = new_memory_store(Durability::Always);
    let mut writer = store.writer().unwrap();
    writer.write(Op::Put(RecordKey::new(b"a"), record(1, "")));
    writer.seal(BlockingLimit::None);
    store.sync().unwrap();
    engine.hold();
    writer.write(Op::Remove(RecordKey::new(b"a")));
    writer.seal(BlockingLimit::None);
    let mut scan = writer.scan_from(RingRange::FULL, None);
    assert!(scan.next().is_none());
    assert_eq!(scan.depends_on(), 2);
    engine.resume();
}
