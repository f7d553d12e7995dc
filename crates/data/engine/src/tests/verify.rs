//! Tests of the pass over the checksums of all files.

use super::blobs::{blob_files, large, packing_tables, removals, sweep};
use super::*;
use crate::tables::Verifier;

const STEP_BYTES: u64 = 8 << 10;

/// Finishes the current pass, and returns the files that it found damaged.
pub(super) fn damaged_files(tables: &Tables, verifier: &mut Verifier) -> Vec<PathBuf> {
    let mut damaged = Vec::new();
    loop {
        match tables.verify(verifier, STEP_BYTES) {
            Ok(step) if step.is_pass_complete => return damaged,
            Ok(step) => assert!(step.n_bytes <= STEP_BYTES),
            Err(StoreError::Unreadable { path, .. }) => damaged.push(path),
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn a_pass_finds_damage_in_any_part_of_any_file() {
    let dir = tempfile::tempdir().unwrap();
    let tables = packing_tables(dir.path());
    flush_memtable(&tables, &large(0..8, 0));
    for (start, name) in (0..).zip(["blobs/tables/0", "1/tables/0", "3/tables/0", "blobs/v1"]) {
        let mut verifier = Verifier::starting_at(start);
        let path = dir.path().join(name);
        let length = fs::metadata(&path).unwrap().len();
        for offset in [0, length / 2, length - 1] {
            flip_bit(&path, offset);
            assert_eq!(damaged_files(&tables, &mut verifier), [path.as_path()], "at {offset}");
            flip_bit(&path, offset);
        }
        assert!(damaged_files(&tables, &mut verifier).is_empty());
    }
}

#[test]
fn a_file_can_be_deleted_while_it_is_being_verified() {
    let dir = tempfile::tempdir().unwrap();
    let tables = packing_tables(dir.path());
    flush_memtable(&tables, &large(0..8, 0));
    let mut verifier = Verifier::default();
    // Only the blob file is longer than one step.
    while tables.verify(&mut verifier, STEP_BYTES).unwrap().n_bytes < STEP_BYTES {}
    flush_memtable(&tables, &removals(0..8));
    assert!(sweep(&tables, 20) && blob_files(dir.path()).is_empty());
    assert!(damaged_files(&tables, &mut verifier).is_empty());
}
