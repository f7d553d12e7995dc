//! Tests that background work and memory follow what has changed, at two sizes of a store.

use std::sync::atomic::Ordering;

use shell::clock::{Clock as _, SystemClock};

use super::super::tables::ReclaimPass;
use super::*;

const SIZES: [u32; 2] = [1_000, 10_000];
const EAGER: StoreConfig = StoreConfig { garbage_interval: Duration::from_millis(5), ..SMALL };

/// Keys are spread over the key space, like record keys.
fn key(number: u32) -> String {
    format!("{:08x}", number.wrapping_mul(0x9e37_79b1))
}

/// Writes the keys in memtables of the usual size, and compacts as the engine would.
fn write(tables: &Tables, numbers: impl Iterator<Item = u32>) {
    let changes = Vec::from_iter(numbers.map(|number| put(&key(number), &"v".repeat(200))));
    for memtable in changes.chunks(100) {
        flush_and_cache(tables, memtable);
        while tables.compact(false).unwrap() {}
    }
}

fn loaded(n_keys: u32) -> (TempDir, Tables) {
    let (dir, tables) = new_tables();
    write(&tables, 0..n_keys);
    (dir, tables)
}

fn start(dir: &Path) -> DiskEngine {
    let on_failure: OnFailure = Arc::new(|error| panic!("{error}"));
    DiskEngine::open(dir, EAGER, &on_failure).unwrap()
}

#[test]
fn an_estimate_reads_nothing_until_the_tables_change() {
    for n_keys in SIZES {
        let (_dir, tables) = loaded(n_keys);
        let estimate =
            |is_in_memory| tables.garbage(ColumnFamily::Records, |_| is_in_memory).unwrap();
        assert!((1..=128).contains(&estimate(false).1));
        let (garbage, n_lookups) = estimate(true);
        assert!(n_lookups == 0 && garbage.dead_bytes > garbage.total_bytes / 2);
        write(&tables, 0..1);
        assert!(estimate(false).1 > 0);
    }
}

#[test]
fn short_lived_keys_rewrite_no_table() {
    for n_keys in SIZES {
        let (dir, tables) = loaded(n_keys);
        drop(tables);
        let files = table_files(dir.path());
        let config = StoreConfig { memtable_bytes: 16 << 20, wal_bytes: 128 << 20, ..EAGER };
        let on_failure: OnFailure = Arc::new(|error| panic!("{error}"));
        let engine = DiskEngine::open(dir.path(), config, &on_failure).unwrap();
        let removals = Vec::from_iter((1 << 20..).take(20_000).map(|number| remove(&key(number))));
        engine.commit(&removals, false).unwrap();
        assert!(eventually(|| engine.flushed_position().unwrap() == engine.last_position()));
        assert!(engine.table_statistics().n_tombstones < 1_000, "the flush drops the tombstones");
        drop(engine);
        assert!(files.iter().all(|file| file.exists()));
    }
}

#[test]
fn the_end_of_a_burst_leaves_no_compaction_to_the_next_flush() {
    for n_keys in SIZES {
        let (_dir, tables) = loaded(n_keys + 300);
        assert!(tables.n_l0_runs() > 0);
        while tables.empty_l0().unwrap() || tables.compact(false).unwrap() {}
        assert_eq!(tables.n_l0_runs(), 0);
        let n_compactions = tables.statistics(0).n_compactions;
        write(&tables, 0..700);
        assert_eq!(tables.statistics(0).n_compactions, n_compactions);
    }
}

#[test]
fn a_trim_returns_its_space_although_it_is_a_small_share() {
    for n_keys in SIZES {
        let (dir, tables) = loaded(n_keys);
        let before = tables.n_bytes();
        drop(tables);
        let engine = start(dir.path());
        let trimmed = (0..n_keys).map(key).filter(|key| key.as_bytes()[1] < b'2');
        let now = Bytes::copy_from_slice(&SystemClock::new().unix_ms().to_be_bytes());
        let marker = Change::Put(ColumnFamily::Meta, TRIMMED_AT_KEY.into(), now);
        let changes = Vec::from_iter(trimmed.map(|key| remove(&key)).chain([marker]));
        engine.commit(&changes, false).unwrap();
        let n_bytes = || engine.table_statistics().n_bytes;
        assert!(eventually(|| n_bytes() < before * 92 / 100), "{} of {before}", n_bytes());
        assert_eq!(all(&engine).len() + changes.len() - 1, n_keys as usize);
    }
}

#[test]
fn overwrites_do_not_inflate_a_store_that_has_just_gained_a_level() {
    let (_dir, tables) = loaded(11_000);
    let before = tables.n_bytes();
    write(&tables, 0..11_000);
    // Level 0 and the first sorted level hold 16 memtables at any size.
    let max_bytes = before * 9 / 8 + 16 * SMALL.memtable_bytes;
    assert!(tables.n_bytes() < max_bytes, "{} after {before}", tables.n_bytes());
}

#[test]
fn without_room_for_a_merge_space_is_reclaimed_table_by_table() {
    let (dir, tables) = loaded(SIZES[1]);
    let before = tables.n_bytes();
    tables.max_merge_bytes.store(SMALL.memtable_bytes, Ordering::Relaxed);
    let removals = (0..SIZES[1]).step_by(2).map(|number| remove(&key(number)));
    flush_memtable(&tables, &Vec::from_iter(removals));
    let mut pass = ReclaimPass::default();
    assert!(tables.reclaim(&mut pass).unwrap(), "level 0 is merged first");
    let mut files = table_files(dir.path());
    while tables.reclaim(&mut pass).unwrap() {
        let earlier = std::mem::replace(&mut files, table_files(dir.path()));
        assert!(files.iter().filter(|file| !earlier.contains(file)).count() <= 1);
    }
    assert!(tables.n_bytes() < before * 3 / 4, "{} of {before}", tables.n_bytes());
    assert_eq!(all_of(&tables).count(), SIZES[1] as usize / 2);
}

#[test]
fn a_small_cache_gives_up_filters_before_fences_and_names_the_size_that_suffices() {
    let (dir, tables) = new_tables();
    let keys = Vec::from_iter((0..40_000).map(|number| put(&key(number), "")));
    flush_memtable(&tables, &keys);
    tables.collect(ColumnFamily::Records, &mut ReclaimPass::default(), u64::MAX).unwrap();
    while tables.compact(false).unwrap() {}
    let statistics = tables.statistics(0);
    assert_eq!(statistics.needed_cache_bytes, None);
    drop(tables);

    let open =
        |cache_bytes| Tables::open(dir.path(), StoreConfig { cache_bytes, ..SMALL }).unwrap();
    let tables = open(statistics.index_bytes / 2);
    for number in (0..40_000).step_by(100) {
        assert!(tables.get(ColumnFamily::Records, key(number).as_bytes()).unwrap().is_some());
    }
    let list = tables.list(ColumnFamily::Records);
    assert!(list.tables().all(|table| table.has_index()));
    drop(list);
    let needed_bytes = tables.statistics(0).needed_cache_bytes.unwrap();
    drop(tables);
    assert_eq!(open(needed_bytes + 8).statistics(0).needed_cache_bytes, None);
    assert!(open(needed_bytes * 9 / 10).statistics(0).needed_cache_bytes.is_some());
}
