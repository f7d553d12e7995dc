//! Tests of flushes, and of the indexes of databases.

use proptest::prelude::*;
use ring::{DatabaseSet, KeyHash};

use super::*;
use crate::databases::MAX_STEP_ENTRIES;

fn key(database: u8, name: impl AsRef<[u8]>) -> RecordKey {
    RecordKey::of(KeyHash { database, ..KeyHash::default() }, name.as_ref())
}

fn open(engine: &Arc<FaultyEngine>) -> Store {
    Store::without_thread(Arc::clone(engine) as Arc<_>, StoreConfig::small(Durability::EverySec))
}

fn reindex(store: &Store, databases: &[u8]) {
    let mut reindexing = Reindexing::new(databases.iter().copied().collect());
    while !reindexing.is_finished() {
        store.reindex_step(&mut reindexing).unwrap();
    }
}

fn purge(store: &Store, flushes: &Flushes, mut visit: impl FnMut(&RecordKey, RecordHeader)) {
    for (scope, ranges) in flushes.scopes() {
        let mut pass = Pass::new(scope, &ranges);
        while !pass.is_finished() {
            store.purge_step(&mut pass, flushes, &mut visit).unwrap();
        }
    }
}

/// The keys that a scan of the database has to examine.
fn examined(store: &Store, database: u8, after: Option<&RecordKey>) -> Vec<RecordKey> {
    let entries = store.scan_scope(Scope::Database(database), RingRange::FULL, after);
    entries.map(|entry| entry.unwrap().0).collect()
}

#[test]
fn an_index_spares_a_scan_the_other_databases_also_after_a_crash() {
    for (small, large) in [(0, 15), (15, 0)] {
        let engine = Arc::new(FaultyEngine::default());
        let store = open(&engine);
        let mut own = [key(small, ""), key(small, "a"), key(small, vec![b'k'; MAX_KEY_BYTES])];
        own.sort();
        let others = (0..2 * MAX_STEP_ENTRIES).map(|n| key(large, n.to_string()));
        let puts = others.chain(own.clone()).map(|key| Op::Put(key, record(1, "v")));
        store.commit(&puts.collect::<Vec<_>>()).unwrap();
        reindex(&store, &[small, large]);
        assert_eq!(examined(&store, large, None).len(), 2 * MAX_STEP_ENTRIES);
        reindex(&store, &[small]);
        assert_eq!(n_entries(&store, ColumnFamily::Meta), 1 + own.len());
        store.sync().unwrap();

        let store = open(&engine.after_crash(0));
        assert_eq!(examined(&store, small, None), own);
        for (position, after) in own.iter().enumerate() {
            assert_eq!(examined(&store, small, Some(after)), own[position + 1..]);
        }
    }
}

#[test]
fn a_purge_deletes_damaged_records_and_spares_those_written_meanwhile() {
    for indexed in [&[][..], &[1]] {
        let engine = Arc::new(FaultyEngine::default());
        let store = open(&engine);
        let keys = [key(1, "old"), key(1, "rewritten"), key(2, "other")];
        store.commit(&keys.clone().map(|key| Op::Put(key, record(1, "v")))).unwrap();
        store.commit(&[Op::Put(key(1, "expiring"), expiring(1, "v", Some(9)))]).unwrap();
        engine.corrupt(key(1, "damaged").as_bytes(), b"?").unwrap();
        reindex(&store, indexed);
        purge(&store, &Flushes::new(Scope::Database(1), &RangeSet::full(), 2), |_, _| {
            store.commit(&[Op::Put(keys[1].clone(), record(3, "new"))]).unwrap();
        });
        let left = all(&store);
        assert!(left.len() == 2 && keys[1..].iter().all(|key| left.contains_key(key)), "{left:?}");
        assert_eq!(n_entries(&store, ColumnFamily::Expiry), 0);
    }
}

#[test]
fn malformed_flushes_are_rejected() {
    let flushes = Flushes::new(Scope::All, &RangeSet::full(), 7);
    let bytes = flushes.encode();
    assert_eq!(bytes, [&[255][..], &[0; 16], &[255; 16], &7_u64.to_be_bytes()].concat());
    assert_eq!(Flushes::decode(&bytes), Some(flushes));
    assert!((1..bytes.len()).all(|length| Flushes::decode(&bytes[..length]).is_none()));
    assert_eq!(Flushes::decode(&[&[1; 17][..], &[0; 24]].concat()), None);
}

#[derive(Clone, Debug)]
enum Step {
    Put(RecordKey),
    Remove(RecordKey),
    Flush(Scope, RingRange),
    Purge,
    Retire,
    StartReindexing(u16),
    Reindex,
    Commit,
    /// Crashes, and keeps this many of the commits that follow the last sync.
    Crash(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let keys = || (0..3_u8, 0..4_u8).prop_map(|(database, name)| key(database, [name]));
    let scope = prop_oneof![Just(Scope::All), (0..3_u8).prop_map(Scope::Database)];
    let range = any::<[u128; 2]>()
        .prop_map(|[a, b]| RingRange::new(Point(a), Point(b)).unwrap_or(RingRange::FULL));
    prop_oneof![
        8 => keys().prop_map(Step::Put),
        2 => keys().prop_map(Step::Remove),
        2 => (scope, range).prop_map(|(scope, range)| Step::Flush(scope, range)),
        2 => Just(Step::Purge),
        2 => Just(Step::Retire),
        1 => (0..8_u16).prop_map(Step::StartReindexing),
        10 => Just(Step::Reindex),
        3 => Just(Step::Commit),
        1 => (0..3_usize).prop_map(Step::Crash),
    ]
}

/// The version of each live key.
type Versions = BTreeMap<RecordKey, u64>;

fn check_reads(writer: &mut Writer, expected: &Versions) {
    let mut scanned = Versions::new();
    for database in 0..3 {
        for entry in writer.scan_scope(Scope::Database(database), RingRange::FULL, None) {
            let (key, header) = entry.unwrap();
            let header = header.unwrap();
            if header.is_live(0) && key.database() == Some(database) {
                scanned.insert(key, header.version);
            }
        }
    }
    assert_eq!(&scanned, expected);
    for key in all(writer.store()).keys().chain(expected.keys()) {
        let version = expected.get(key).copied();
        assert_eq!(writer.get(key).unwrap().0.map(|it| it.version), version);
        assert_eq!(writer.header(key, ReadMode::Blocking).unwrap().0.map(|it| it.version), version);
    }
}

fn run(steps: Vec<Step>) {
    let mut engine = Arc::new(FaultyEngine::default());
    let mut writer = open(&engine).writer().unwrap();
    let mut reindexing = Reindexing::new(DatabaseSet::from_bits(1));
    let mut purged = Flushes::default();
    let mut live = Versions::new();
    let mut durable = Versions::new();
    for (version, step) in (1..).zip(steps) {
        match step {
            Step::Put(key) => {
                live.insert(key.clone(), version);
                writer.write(Op::Put(key, record(version, "v")));
            }
            Step::Remove(key) => {
                live.remove(&key);
                writer.write(Op::Remove(key));
            }
            Step::Flush(scope, range) => {
                live.retain(|key, _| {
                    !range.contains(key.point()) || !scope.includes(key.database().unwrap(), b"")
                });
                writer.add_flushes(&Flushes::new(scope, &range.into(), version));
            }
            Step::Purge => {
                purged = writer.store().flushes().unwrap();
                purge(writer.store(), &purged, |_, _| {});
            }
            Step::Retire => writer.remove_flushes(&purged),
            Step::StartReindexing(bits) => {
                reindexing = Reindexing::new(DatabaseSet::from_bits(bits));
            }
            Step::Reindex => writer.store().reindex_step(&mut reindexing).unwrap(),
            Step::Commit => {
                writer.seal(BlockingLimit::None);
                writer.store().sync().unwrap();
                durable.clone_from(&live);
                let snapshot = writer.store().snapshot().unwrap();
                let entries = snapshot.scan(RingRange::FULL).map(Result::unwrap);
                let saved = entries.filter_map(|(key, record)| Some((key, record?.version)));
                assert_eq!(saved.collect::<Versions>(), live);
            }
            Step::Crash(n_kept) => {
                engine = engine.after_crash(n_kept);
                writer = open(&engine).writer().unwrap();
                reindexing = Reindexing::new(DatabaseSet::from_bits(3));
                purged = Flushes::default();
                live.clone_from(&durable);
            }
        }
        check_reads(&mut writer, &live);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn reads_match_a_model_through_flushes_reindexing_and_crashes(
        steps in proptest::collection::vec(step(), 40..100),
    ) {
        run(steps);
    }
}
