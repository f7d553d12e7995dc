//! Tests of compressed SSTs, and of the migration to them.

use std::collections::BTreeMap;

use shell::rng::SplitMix64;

use super::*;
use crate::format::{Generation, StoreMode};
use crate::tables::CompressionPass;

/// Overwrites and deletes random keys, with values that shrink to less than half.
fn churn(random: &mut SplitMix64, expected: &mut BTreeMap<Bytes, Bytes>) -> Vec<Change> {
    let change = |_| {
        let key = format!("{:08}", random.next_u64() % 8_000);
        if random.next_u64().is_multiple_of(5) {
            expected.remove(key.as_bytes());
            return remove(&key);
        }
        let value = format!("{:0150}", random.next_u64());
        expected.insert(key.clone().into(), value.clone().into());
        put(&key, &value)
    };
    (0..150).map(change).collect()
}

/// Fills several levels as release 0.4.0 would.
fn uncompressed(dir: &Path, random: &mut SplitMix64) -> (Tables, BTreeMap<Bytes, Bytes>) {
    let tables = Tables::open(dir, SMALL).unwrap();
    tables.raise_generation(Generation::Summaries);
    let mut expected = BTreeMap::new();
    for _ in 0..100 {
        flush_memtable(&tables, &churn(random, &mut expected));
        while tables.compact(false).unwrap() {}
    }
    (tables, expected)
}

fn assert_contents(tables: &Tables, expected: &BTreeMap<Bytes, Bytes>) {
    assert!(all_of(tables).eq(expected.clone()));
    for key in (0..8_000).step_by(7).map(|number| format!("{number:08}")) {
        let found = tables.get(ColumnFamily::Records, key.as_bytes()).unwrap();
        assert_eq!(found.as_ref(), expected.get(key.as_bytes()));
    }
}

#[test]
fn no_level_is_compressed_before_the_format_allows_it() {
    let dir = tempfile::tempdir().unwrap();
    let (tables, _) = uncompressed(dir.path(), &mut SplitMix64::new(1));
    let mut pass = crate::tables::ReclaimPass::default();
    while tables.reclaim(&mut pass).unwrap() {}
    assert!(tables.list(ColumnFamily::Records).tables().all(|it| !it.is_compressed()));
    assert!(
        tables.bytes_to_compress() == 0
            && !tables.compress_next(&mut CompressionPass::default(), u64::MAX).unwrap()
    );
    assert_eq!(tables.checkpoint().unwrap().next_chunk().unwrap().unwrap().bytes, "14");
}

#[test]
fn a_migration_in_small_steps_survives_writes_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let mut random = SplitMix64::new(2);
    let (mut tables, mut expected) = uncompressed(dir.path(), &mut random);
    let before = tables.statistics(0);
    tables.raise_generation(Generation::Compressed);
    assert_eq!(tables.bytes_to_compress(), before.n_bytes);
    let mut n_steps = 0;
    let mut pass = CompressionPass::default();
    while tables.compress_next(&mut pass, 0).unwrap() {
        n_steps += 1;
        assert!(n_steps < 1_000 && tables.n_bytes() <= before.n_bytes);
        if n_steps % 7 == 0 {
            flush_memtable(&tables, &churn(&mut random, &mut expected));
            drop(tables);
            pass = CompressionPass::default();
            // The SSTs tell the generation, as they must in a checkpoint.
            tables = Tables::open(dir.path(), SMALL).unwrap();
            assert_contents(&tables, &expected);
        }
    }
    assert_contents(&tables, &expected);
    let after = tables.statistics(0);
    assert!(n_steps > 7 && after.bytes_to_compress == 0, "{n_steps} steps, {after:?}");
    assert!(after.n_bytes < before.n_bytes / 2 && after.compression() > 2.0, "{after:?}");
    assert_eq!(tables.checkpoint().unwrap().next_chunk().unwrap().unwrap().bytes, "16");
}

#[test]
fn the_last_level_is_compressed_where_no_merge_has_room() {
    let dir = tempfile::tempdir().unwrap();
    let (tables, expected) = uncompressed(dir.path(), &mut SplitMix64::new(3));
    let before = tables.n_bytes();
    tables.raise_generation(Generation::Compressed);
    tables.max_merge_bytes.store(0, std::sync::atomic::Ordering::Relaxed);
    let mut pass = CompressionPass::default();
    while tables.compress_next(&mut pass, 0).unwrap() {}
    assert!(tables.n_bytes() < before / 2, "{} of {before}", tables.n_bytes());
    assert_contents(&tables, &expected);
}

#[test]
fn a_migration_passes_a_damaged_table_under_steady_writes() {
    let dir = tempfile::tempdir().unwrap();
    let (tables, _) = uncompressed(dir.path(), &mut SplitMix64::new(6));
    let before = tables.n_bytes();
    let last_level = Arc::clone(tables.list(ColumnFamily::Records).tables().last().unwrap());
    let damaged_bytes = last_level.n_bytes();
    flip_bit(&last_level.table.path, 100);
    drop(last_level);
    tables.raise_generation(Generation::Compressed);
    let mut pass = CompressionPass::default();
    let has_ended = (0..1_000).any(|number| {
        flush_memtable(&tables, &[put("00000001", &number.to_string())]);
        tables.compress_next(&mut pass, 0).is_ok_and(|has_more| !has_more)
    });
    let left = tables.bytes_to_compress();
    assert!(has_ended && (damaged_bytes..before / 3).contains(&left), "{left} of {before}");
}

#[test]
fn an_idle_engine_compresses_its_tables_once_its_format_is_raised() {
    let store = tempfile::tempdir().unwrap();
    let dir = store.path().join(format::ENGINE_DIR);
    format::finish_creation(store.path(), StoreMode::Replicated).unwrap();
    let (_, expected) = uncompressed(&dir, &mut SplitMix64::new(4));
    let config = StoreConfig { garbage_interval: Duration::from_millis(10), ..SMALL };
    let on_failure: OnFailure = Arc::new(|error| panic!("{error}"));
    let engine = DiskEngine::open(&dir, config, &on_failure).unwrap();
    format::raise(store.path(), Generation::Compressed).unwrap();
    let tables = &engine.shared.tables;
    assert!(eventually(|| tables.is_newest() && tables.bytes_to_compress() == 0));
    assert!(tables.statistics(0).compression() > 2.0);
    assert_contents(tables, &expected);
}

#[test]
fn a_damaged_compressed_block_fails_only_its_keys() {
    let (dir, tables) = new_tables();
    tables.raise_generation(Generation::Compressed);
    let mut expected = BTreeMap::new();
    flush_memtable(&tables, &churn(&mut SplitMix64::new(5), &mut expected));
    let file = table_files(dir.path()).remove(0);
    let get = |key: &Bytes| tables.get(ColumnFamily::Records, key);
    let (first, _) = expected.first_key_value().unwrap();
    let (last, value) = expected.last_key_value().unwrap();
    for offset in 0..200 {
        flip_bit(&file, offset);
        assert!(matches!(get(first), Err(StoreError::Unreadable { .. })), "at {offset}");
        assert_eq!(get(last).unwrap().as_ref(), Some(value));
        flip_bit(&file, offset);
    }
}
