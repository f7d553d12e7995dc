//! Tests of reads that leave blobs alone, and of the migration from bare references.

use super::blobs::{LARGE_BYTES, blob_files, large, noise, packing_tables, removals};
use super::*;
use crate::format::{Generation, StoreMode};

/// An offset within the first blob of a file.
pub(super) const FIRST_BLOB: u64 = 1_000;

/// Flushes eight blobs as store formats 11 and 12 do.
fn with_bare_references(dir: &Path) -> Tables {
    let tables = Tables::open(dir, SMALL).unwrap();
    tables.raise_generation(Generation::Collections);
    flush_memtable(&tables, &large(0..8, 0));
    tables
}

fn expected_summaries() -> Vec<Summary> {
    (0..8).map(|key| Summary::of(noise(key, LARGE_BYTES).as_bytes())).collect()
}

fn lazy_values(engine: &DiskEngine) -> impl Iterator<Item = LazyValue> + use<> {
    engine
        .scan_lazy(ColumnFamily::Records, Bound::Unbounded, Bound::Unbounded)
        .filter_map(|entry| entry.unwrap().1)
}

#[test]
fn a_damaged_blob_fails_only_the_reads_of_its_value() {
    let dir = tempfile::tempdir().unwrap();
    flush_memtable(&packing_tables(dir.path()), &large(0..8, 0));
    flip_bit(&blob_files(dir.path())[0], FIRST_BLOB);
    let engine = DiskEngine::without_threads(dir.path(), SMALL).unwrap();
    let summary = |mode| engine.read_summary(ColumnFamily::Records, b"000", mode);
    assert!(matches!(summary(ReadMode::NonBlocking), Err(StoreError::WouldBlock)));
    for mode in [ReadMode::Prefetch, ReadMode::NonBlocking, ReadMode::Blocking] {
        assert_eq!(summary(mode).unwrap().as_ref(), expected_summaries().first());
    }
    assert!(lazy_values(&engine).map(|it| it.summary().unwrap()).eq(expected_summaries()));
    assert_eq!(engine.read_failures().count().get(), 0);

    assert!(engine.get(ColumnFamily::Records, b"000").is_err());
    assert_eq!(lazy_values(&engine).filter_map(|it| it.load().ok()).count(), 7);
    assert_eq!(engine.read_failures().count().get(), 2);

    engine.commit(&[put("000", "new")], false).unwrap();
    assert_eq!(summary(ReadMode::NonBlocking).unwrap(), Some(Summary::of(b"new")));
    assert_eq!(all(&engine).len(), 8);
    let snapshot = engine.snapshot().unwrap();
    let entries = snapshot.scan(ColumnFamily::Records, Bound::Unbounded, Bound::Unbounded);
    assert_eq!(entries.filter(Result::is_ok).count(), 8);
}

#[test]
fn a_value_in_a_memtable_is_not_mistaken_for_a_reference() {
    let (_dir, engine) = new_engine();
    let value = crate::packing::bare_reference(0);
    for cf in [ColumnFamily::Records, ColumnFamily::Expiry] {
        engine.commit(&[Change::Put(cf, "key".into(), value.clone())], false).unwrap();
        let mut entries = engine.scan(cf, Bound::Unbounded, Bound::Unbounded);
        assert_eq!(entries.next().unwrap().unwrap().1, value);
    }
}

#[test]
fn an_idle_engine_migrates_once_its_format_is_raised() {
    let store = tempfile::tempdir().unwrap();
    let dir = store.path().join(format::ENGINE_DIR);
    format::finish_creation(store.path(), StoreMode::Replicated).unwrap();
    format::raise(store.path(), Generation::Collections).unwrap();
    drop(with_bare_references(&dir));
    let config = StoreConfig { garbage_interval: Duration::from_millis(10), ..SMALL };
    let on_failure: OnFailure = Arc::new(|error| panic!("{error}"));
    let engine = DiskEngine::open(&dir, config, &on_failure).unwrap();
    let n_bare = || lazy_values(&engine).filter_map(|it| it.bare_reference()).count();
    let is_refused_by_older =
        || engine.checkpoint().unwrap().next_chunk().unwrap().unwrap().path == "FORMAT";
    let before = all(&engine);
    assert!(!is_refused_by_older() && n_bare() == 8);
    assert!(lazy_values(&engine).map(|it| it.summary().unwrap()).eq(expected_summaries()));

    format::raise(store.path(), Generation::Summaries).unwrap();
    assert!(eventually(|| n_bare() == 0 && !engine.shared.tables.needs_migration()));
    assert!(is_refused_by_older());
    assert!(lazy_values(&engine).map(|it| it.summary().unwrap()).eq(expected_summaries()));
    assert_eq!(all(&engine), before);
    drop(engine);
    assert!(!packing_tables(&dir).needs_migration());
}

#[test]
fn a_migration_does_not_undo_a_concurrent_flush() {
    let dir = tempfile::tempdir().unwrap();
    let tables = with_bare_references(dir.path());
    tables.raise_generation(Generation::Summaries);
    let summaries = tables.read_summaries(None, &ReadFailures::default()).unwrap();
    flush_memtable(&tables, &[removals(0..1), large(1..2, 1), vec![put("002", "new")]].concat());
    let expected: Vec<_> = all_of(&tables).collect();
    tables.store_summaries(summaries).unwrap();
    assert!(all_of(&tables).eq(expected));
}

#[test]
fn a_migration_survives_restarts_and_skips_a_damaged_blob() {
    let dir = tempfile::tempdir().unwrap();
    drop(with_bare_references(dir.path()));
    flip_bit(&blob_files(dir.path())[0], FIRST_BLOB);
    for is_last in [false, true] {
        let tables = packing_tables(dir.path());
        assert!(tables.needs_migration());
        let summaries = tables.read_summaries(None, &ReadFailures::default()).unwrap();
        assert_eq!(tables.store_summaries(summaries).unwrap().is_none(), is_last);
    }
    let engine = DiskEngine::without_threads(dir.path(), SMALL).unwrap();
    let bare: Vec<_> = lazy_values(&engine).filter_map(|it| it.bare_reference()).collect();
    assert_eq!(bare, [0]);
}
