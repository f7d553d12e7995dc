//! Tests of the replacement of blob files that are damaged or too many.

use super::blobs::{blob_files, large, packing_tables, removals, sweep};
use super::summaries::FIRST_BLOB;
use super::verify::damaged_files;
use super::*;
use crate::tables::{ReclaimPass, Swept, Verifier};

#[test]
fn a_damaged_blob_keeps_only_its_own_file_and_only_while_it_is_live() {
    let dir = tempfile::tempdir().unwrap();
    let tables = packing_tables(dir.path());
    (0..3).for_each(|flush| flush_memtable(&tables, &large(4 * flush..4 * flush + 4, 0)));
    let damaged = blob_files(dir.path()).remove(1);
    flip_bit(&damaged, FIRST_BLOB);
    flush_memtable(&tables, &[removals(0..4), removals(6..12)].concat());
    while tables.collect(ColumnFamily::Records, &mut ReclaimPass::default(), u64::MAX).unwrap() {}
    assert!(tables.sweep_blobs(&mut None, 20, usize::MAX).is_err());
    assert!(sweep(&tables, 20));
    assert_eq!(blob_files(dir.path()), [damaged]);

    flush_memtable(&tables, &removals(4..5));
    assert!(sweep(&tables, 100));
    assert!(damaged_files(&tables, &mut Verifier::default()).is_empty());
    assert_eq!(all_of(&tables).count(), 1);
}

#[test]
fn a_file_with_a_damaged_index_is_rebuilt_from_its_blocks() {
    let dir = tempfile::tempdir().unwrap();
    let tables = packing_tables(dir.path());
    flush_memtable(&tables, &large(0..4, 0));
    flush_memtable(&tables, &removals(0..1));
    let expected: Vec<_> = all_of(&tables).collect();
    let index = tables.list(ColumnFamily::Records).blob_tables().next().unwrap().table.regions.tli;
    flip_bit(&blob_files(dir.path())[0], *index.offset() + u64::from(index.size()) - 1);
    assert!(tables.garbage(ColumnFamily::Records, |_| false).is_ok());
    assert!(sweep(&tables, 67));
    assert!(damaged_files(&tables, &mut Verifier::default()).is_empty());
    assert!(all_of(&tables).eq(expected));
}

#[test]
fn an_idle_engine_replaces_a_file_whose_damaged_value_was_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    flush_memtable(&packing_tables(dir.path()), &large(0..20, 0));
    let damaged = blob_files(dir.path()).remove(0);
    flip_bit(&damaged, FIRST_BLOB);
    let config = StoreConfig { garbage_interval: Duration::from_millis(10), ..SMALL };
    let on_failure: OnFailure = Arc::new(|error| panic!("{error}"));
    let engine = DiskEngine::open(dir.path(), config, &on_failure).unwrap();
    assert!(engine.get(ColumnFamily::Records, b"000").is_err());
    engine.commit(&[put("000", "new")], false).unwrap();
    assert!(eventually(|| !damaged.exists()));
    assert_eq!(all(&engine).len(), 20);
}

#[test]
fn small_files_are_merged_only_while_there_are_too_many() {
    let dir = tempfile::tempdir().unwrap();
    let tables = packing_tables(dir.path());
    let step = |max_tables| tables.sweep_blobs(&mut None, 20, max_tables).unwrap();
    (0..5).for_each(|key| flush_memtable(&tables, &large(key..key + 1, 0)));
    assert_eq!([5, 4].map(step), [Swept::Nothing, Swept::Freed]);
    flush_memtable(&tables, &large(5..6, 0));
    assert_eq!(step(0), Swept::Nothing, "five blobs are not copied for the sake of one");
    assert_eq!((blob_files(dir.path()).len(), all_of(&tables).count()), (2, 6));
}
