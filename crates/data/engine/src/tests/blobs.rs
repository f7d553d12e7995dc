//! Tests of compressed values, of the blob tree, and of reads that do not wait for the disk.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::checkpoint::CheckpointStaging;
use crate::format::Generation;
use crate::tables::{ReclaimPass, Swept};

pub(super) const LARGE_BYTES: usize = 5_000;

pub(super) fn packing_tables(dir: &Path) -> Tables {
    let tables = Tables::open(dir, SMALL).unwrap();
    tables.raise_generation(Generation::NEWEST);
    tables
}

/// Text that LZ4 cannot shrink.
pub(super) fn noise(seed: usize, n_bytes: usize) -> String {
    let word = |n| format!("{:08x}", crc32fast::hash(format!("{seed} {n}").repeat(3).as_bytes()));
    (0..n_bytes.div_ceil(8)).map(word).collect()
}

pub(super) fn large(keys: std::ops::Range<usize>, version: usize) -> Vec<Change> {
    keys.map(|key| put(&format!("{key:03}"), &noise(version * 1_000 + key, LARGE_BYTES))).collect()
}

pub(super) fn removals(keys: std::ops::Range<usize>) -> Vec<Change> {
    keys.map(|key| remove(&format!("{key:03}"))).collect()
}

/// Runs a whole pass, and returns whether it freed anything.
pub(super) fn sweep(tables: &Tables, dead_percent: u64) -> bool {
    let (mut after, mut has_freed) = (None, false);
    loop {
        has_freed |=
            tables.sweep_blobs(&mut after, dead_percent, usize::MAX).unwrap() == Swept::Freed;
        if after.is_none() {
            return has_freed;
        }
    }
}

pub(super) fn blob_files(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("blobs/tables")).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = files.collect();
    files.sort();
    files
}

fn blob_bytes(dir: &Path) -> usize {
    blob_files(dir).iter().map(|path| fs::metadata(path).unwrap().len() as usize).sum()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn packed_values_survive_sweeps_compactions_and_restarts(
        steps in prop::collection::vec(
            (prop::collection::vec((0_usize..24, 0_usize..6), 1..12), 0_u8..6),
            1..20,
        ),
    ) {
        let (dir, mut model) = (tempfile::tempdir().unwrap(), BTreeMap::new());
        let mut tables = packing_tables(dir.path());
        for (number, (writes, action)) in steps.into_iter().enumerate() {
            let changes = writes.into_iter().map(|(key, kind)| {
                let value: Option<Bytes> = match kind {
                    0 => None,
                    1 => Some(vec![0xff, 2, 0, 0, 0, 0, 0, 0, 0, key as u8].into()),
                    2 => Some(format!("{number:01000}").into()),
                    3 => Some(format!("{number:0LARGE_BYTES$}").into()),
                    _ => Some(noise(number * 100 + key, LARGE_BYTES).into()),
                };
                let key = Bytes::from(format!("{key:02}"));
                model.insert(key.clone(), value.clone());
                value.map_or(Change::Remove(ColumnFamily::Records, key.clone()), |value| {
                    Change::Put(ColumnFamily::Records, key, value)
                })
            });
            flush_memtable(&tables, &changes.collect::<Vec<_>>());
            match action {
                0 => tables = { drop(tables); packing_tables(dir.path()) },
                1 => {
                    let pass = &mut ReclaimPass::default();
                    while tables.collect(ColumnFamily::Records, pass, u64::MAX).unwrap() {}
                }
                2 => drop(sweep(&tables, 67)),
                3 => drop(sweep(&tables, 3)),
                _ => drop(tables.compact(false).unwrap()),
            }
            let live = model.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
            prop_assert!(all_of(&tables).eq(live), "after step {}", number);
            for (key, value) in &model {
                let summary = tables.summary(ColumnFamily::Records, key, ReadMode::Blocking);
                let summary = summary.unwrap().map(|it| (Summary::of(&it.prefix), it.n_bytes));
                let summary = summary.map(|(start, n_bytes)| Summary { n_bytes, ..start });
                prop_assert_eq!(summary, value.as_deref().map(Summary::of));
                prop_assert_eq!(&tables.get(ColumnFamily::Records, key).unwrap(), value);
            }
        }
        let all_removed: Vec<_> = (0..24).map(|key| remove(&format!("{key:02}"))).collect();
        flush_memtable(&tables, &all_removed);
        sweep(&tables, 67);
        prop_assert_eq!(blob_files(dir.path()), Vec::<PathBuf>::new());
    }
}

#[test]
fn nothing_is_packed_until_the_format_allows_it() {
    let store = tempfile::tempdir().unwrap();
    format::finish_creation(store.path(), format::StoreMode::Unreplicated).unwrap();
    let (dir, value) = (store.path().join(format::ENGINE_DIR), "v".repeat(LARGE_BYTES));
    let engine = open(&dir);
    let stored_bytes = |key| {
        let before = engine.n_bytes();
        engine.commit(&[put(key, &value)], false).unwrap();
        let mut checkpoint = engine.checkpoint().unwrap();
        let mut chunks = std::iter::from_fn(|| checkpoint.next_chunk().unwrap());
        ((engine.n_bytes() - before) as usize, chunks.any(|it| it.path.starts_with("blobs")))
    };
    assert!(matches!(stored_bytes("before"), (LARGE_BYTES.., false)));
    format::raise(store.path(), Generation::Collections).unwrap();
    assert!(matches!(stored_bytes("after"), (..LARGE_BYTES, true)));
}

#[test]
fn compactions_do_not_rewrite_blobs() {
    let dir = tempfile::tempdir().unwrap();
    let tables = packing_tables(dir.path());
    (0..10).for_each(|flush| flush_memtable(&tables, &large(4 * flush..4 * flush + 4, 0)));
    let files = blob_files(dir.path());
    while tables.collect(ColumnFamily::Records, &mut ReclaimPass::default(), u64::MAX).unwrap() {}
    assert!(!sweep(&tables, 3));
    assert_eq!((blob_files(dir.path()), files.len()), (files, 10));
    assert!(disk_bytes(dir.path()) < LARGE_BYTES as u64);
}

#[test]
fn a_few_large_values_and_those_with_long_keys_stay_in_place() {
    let dir = tempfile::tempdir().unwrap();
    let config = StoreConfig { memtable_bytes: 20 * LARGE_BYTES as u64, ..SMALL };
    let tables = Tables::open(dir.path(), config).unwrap();
    tables.raise_generation(Generation::NEWEST);
    flush_memtable(&tables, &large(0..1, 0));
    flush_memtable(&tables, &[put(&"k".repeat(2_501), &noise(0, 2 * LARGE_BYTES))]);
    assert!(blob_files(dir.path()).is_empty());
    flush_memtable(&tables, &large(0..2, 0));
    assert_eq!(blob_files(dir.path()).len(), 1);
}

#[test]
fn a_single_long_value_becomes_a_blob_if_its_key_fits() {
    let dir = tempfile::tempdir().unwrap();
    let tables = Tables::open(dir.path(), StoreConfig::small(Durability::Always)).unwrap();
    tables.raise_generation(Generation::NEWEST);
    let value = "v".repeat(256 << 10);
    for (key_bytes, n_files) in [(1, 1), (65_526, 2), (65_527, 2)] {
        let key = "k".repeat(key_bytes);
        flush_memtable(&tables, &[put(&key, &value)]);
        assert_eq!(blob_files(dir.path()).len(), n_files);
        assert!(tables.get(ColumnFamily::Records, key.as_bytes()).unwrap().unwrap() == value);
    }
}

#[test]
fn an_sst_is_rewritten_once_enough_of_it_is_dead() {
    let dir = tempfile::tempdir().unwrap();
    let tables = packing_tables(dir.path());
    flush_memtable(&tables, &large(0..10, 0));
    flush_memtable(&tables, &removals(0..5));
    assert!(!sweep(&tables, 67) && sweep(&tables, 20));
    assert!((4 * LARGE_BYTES..6 * LARGE_BYTES).contains(&blob_bytes(dir.path())));
    assert!(!sweep(&tables, 3));
    assert_eq!(all_of(&tables).count(), 5);
}

#[test]
fn a_crash_between_the_copy_and_the_drop_leaves_no_duplicate() {
    let dir = tempfile::tempdir().unwrap();
    let tables = packing_tables(dir.path());
    flush_memtable(&tables, &large(0..10, 0));
    flush_memtable(&tables, &removals(0..5));
    let expected: Vec<_> = all_of(&tables).collect();
    // The flush wrote manifest 1. Manifest 2 registers the copy, and manifest 3 drops the original.
    let obstacle = dir.path().join("blobs/v3");
    fs::create_dir(&obstacle).unwrap();
    assert!(tables.sweep_blobs(&mut None, 20, usize::MAX).is_err());
    drop(tables);
    fs::remove_dir(obstacle).unwrap();
    let tables = packing_tables(dir.path());
    assert_eq!(blob_files(dir.path()).len(), 2);
    assert!(all_of(&tables).eq(expected.clone()));
    assert!(!sweep(&tables, 20));
    assert_eq!(blob_files(dir.path()).len(), 1);
    assert!(all_of(&tables).eq(expected));
}

#[test]
fn a_flush_that_is_retried_reuses_its_blobs() {
    let dir = tempfile::tempdir().unwrap();
    let (tables, memtable) = (packing_tables(dir.path()), Memtable::new(0));
    memtable.apply(&large(0..4, 0));
    let is_full = || Err(std::io::ErrorKind::StorageFull.into());
    assert!(tables.flush_memtable(&memtable, false, is_full).is_err());
    assert!(!sweep(&tables, 3), "no record refers to the blobs yet");
    tables.flush_memtable(&memtable, false, || Ok(())).unwrap();
    assert_eq!((blob_files(dir.path()).len(), all_of(&tables).count()), (1, 4));
}

#[test]
fn many_ssts_take_several_steps_and_stay_readable_across_levels() {
    let dir = tempfile::tempdir().unwrap();
    let tables = packing_tables(dir.path());
    (0..70).for_each(|key| flush_memtable(&tables, &large(key..key + 1, 0)));
    assert!(!sweep(&tables, 20));
    flush_memtable(&tables, &[removals(1..69), large(70..71, 0)].concat());
    assert!(sweep(&tables, 20));
    drop(tables);
    assert_eq!((all_of(&packing_tables(dir.path())).count(), blob_files(dir.path()).len()), (3, 3));
}

#[test]
fn a_scan_pins_the_blobs_that_it_may_read() {
    let dir = tempfile::tempdir().unwrap();
    let tables = packing_tables(dir.path());
    flush_memtable(&tables, &large(0..4, 0));
    let scan = all_of(&tables);
    flush_memtable(&tables, &removals(0..4));
    assert!(sweep(&tables, 67));
    assert_eq!(scan.count(), 4);
    assert!(blob_files(dir.path()).is_empty());
}

#[test]
fn the_engine_frees_overwritten_and_deleted_blobs_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let config = StoreConfig { garbage_interval: Duration::from_millis(10), ..SMALL };
    let on_failure: OnFailure = Arc::new(|error| panic!("{error}"));
    let engine = DiskEngine::open(dir.path(), config, &on_failure).unwrap();
    engine.shared.tables.raise_generation(Generation::NEWEST);
    for version in 0..20 {
        engine.commit(&large(version % 3..version % 3 + 8, version), false).unwrap();
        assert!(all(&engine).len() >= 8);
    }
    engine.commit(&removals(0..10), false).unwrap();
    assert!(eventually(|| blob_files(dir.path()).is_empty()));
    assert_eq!(engine.read_failures().count().get(), 0);
}

#[test]
fn a_checkpoint_includes_the_blobs() {
    let (dir, engine) = new_engine();
    engine.shared.tables.raise_generation(Generation::NEWEST);
    engine.commit(&large(0..4, 0), false).unwrap();
    let (mut checkpoint, target) = (engine.checkpoint().unwrap(), tempfile::tempdir().unwrap());
    let mut staging =
        CheckpointStaging::new(target.path().join("incoming"), target.path().join("engine"))
            .unwrap();
    while let Some(chunk) = checkpoint.next_chunk().unwrap() {
        staging.add(chunk).unwrap();
    }
    staging.finish().unwrap();
    Box::new(staging).install().unwrap();
    let copy = packing_tables(&target.path().join("engine"));
    assert!(all_of(&copy).eq(all_of(&engine.shared.tables)) && all_of(&copy).count() == 4);
    assert_eq!(blob_files(dir.path()).len(), 1);
}

#[test]
fn a_missing_blob_tree_or_file_is_refused() {
    for missing in ["blobs", "blobs/current", "blobs/tables/0"] {
        let dir = tempfile::tempdir().unwrap();
        flush_memtable(&packing_tables(dir.path()), &large(0..4, 0));
        fs::rename(dir.path().join(missing), dir.path().join("elsewhere")).unwrap();
        let message = open_error_message(dir.path());
        assert!(message.contains("blobs") && message.contains("missing"), "{message}");
    }
}

#[test]
fn a_flipped_bit_in_a_blob_file_never_yields_a_wrong_value() {
    let (dir, changes) = (tempfile::tempdir().unwrap(), large(0..2, 0));
    flush_memtable(&packing_tables(dir.path()), &changes);
    let path = blob_files(dir.path()).remove(0);
    let (intact, mut n_failed_reads) = (fs::read(&path).unwrap(), 0);
    for offset in (0..intact.len()).step_by(41) {
        let mut bytes = intact.clone();
        bytes[offset] ^= 1 << (offset % 8);
        fs::write(&path, bytes).unwrap();
        let Ok(tables) = Tables::open(dir.path(), SMALL) else { continue };
        for (cf, key, value) in changes.iter().map(Change::parts) {
            match tables.get(cf, key) {
                Ok(found) => assert_eq!(found.as_ref(), value, "at {offset}"),
                Err(error) => {
                    assert!(matches!(error, StoreError::Unreadable { .. }), "{error}");
                    n_failed_reads += 1;
                }
            }
        }
    }
    assert!(n_failed_reads > 100);
}

#[test]
fn a_non_blocking_read_fails_until_the_value_has_been_prefetched() {
    let dir = tempfile::tempdir().unwrap();
    flush_memtable(&packing_tables(dir.path()), &large(0..4, 0));
    // After a restart, not even the indexes are in memory.
    let engine = open(dir.path());
    let read = |mode| engine.read(ColumnFamily::Records, b"002", mode);
    assert!(matches!(read(ReadMode::NonBlocking), Err(StoreError::WouldBlock)));
    let value = read(ReadMode::Prefetch).unwrap();
    assert!(value.is_some() && read(ReadMode::NonBlocking).unwrap() == value);
    assert_eq!(engine.read_failures().count().get(), 0);
}

#[test]
fn reads_agree_whether_or_not_the_indexes_fit_in_memory() {
    for cache_bytes in [0, 1 << 20] {
        let dir = tempfile::tempdir().unwrap();
        let tables = Tables::open(dir.path(), StoreConfig { cache_bytes, ..SMALL }).unwrap();
        let key = |n: u32| format!("{:08x}", crc32fast::hash(&n.to_be_bytes()));
        // Enough data for a level whose indexes and filters are partitioned.
        for flush in 0..50 {
            let numbers = 400 * flush..400 * (flush + 1);
            flush_memtable(&tables, &numbers.map(|n| put(&key(n), &key(!n))).collect::<Vec<_>>());
            while tables.compact(false).unwrap() {}
        }
        for n in (0..25_000).step_by(7) {
            let found = tables.get(ColumnFamily::Records, key(n).as_bytes()).unwrap();
            assert_eq!(found, (n < 20_000).then(|| key(!n).into()));
        }
    }
}
