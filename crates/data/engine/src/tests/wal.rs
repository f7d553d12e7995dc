//! Tests of writing, rotating and syncing WAL files.

use super::*;
use crate::position::Position;
use crate::wal::Wal;
use crate::wal::frame::PreviousFile;
use crate::wal::recovery::WalReader;

fn read(dir: &Path, number: u64) -> WalReader {
    WalReader::new(fs::read(wal_path(dir, number)).unwrap().into(), Position::default()).unwrap()
}

fn new_wal() -> (TempDir, Wal) {
    let dir = tempfile::tempdir().unwrap();
    let wal = Wal::create(dir.path(), 0, PreviousFile::default(), Position::default()).unwrap();
    (dir, wal)
}

#[test]
fn commits_round_trip_with_and_without_zero_padding() {
    let dir = tempfile::tempdir().unwrap();
    for (number, syncs) in [(1, false), (2, true)] {
        let mut wal =
            Wal::create(dir.path(), number, PreviousFile::default(), Position::default()).unwrap();
        let large = "x".repeat(100_000);
        let texts = ["a", "b", &large, "", "d"];
        for text in texts {
            wal.append(&[put("k", text), remove("l")], syncs).unwrap();
        }
        let n_bytes = fs::metadata(wal_path(dir.path(), number)).unwrap().len();
        assert_eq!(n_bytes > wal.n_bytes(), syncs, "the file is padded only if commits are synced");
        let expected: Vec<Change> =
            texts.iter().flat_map(|text| [put("k", text), remove("l")]).collect();
        assert!(
            read(dir.path(), number).flat_map(|commit| commit.changes).collect::<Vec<_>>()
                == expected
        );
    }
    assert_eq!(list_wal_numbers(dir.path()).unwrap(), [1, 2]);
}

#[test]
fn a_sync_covers_older_files_and_later_frames_record_it() {
    let (dir, mut wal) = new_wal();
    let mut was_on_disk = Vec::new();
    for syncs in [false, true, false] {
        wal.append(&[put("k", "v")], false).unwrap();
        if syncs {
            wal.sync_changes().unwrap();
            wal.append(&[put("k", "w")], false).unwrap();
        }
        let number = wal.rotate().unwrap() - 1;
        let mut reader = read(dir.path(), number);
        reader.by_ref().for_each(drop);
        was_on_disk.push(reader.proves_earlier_files_synced());
    }
    assert_eq!(was_on_disk, [false, true, false]);
    wal.sync_changes().unwrap();
    wal.append(&[put("k", "v")], false).unwrap();
    wal.sync_changes().unwrap();
    wal.rotate().unwrap();
    assert!(read(dir.path(), 4).header.previous.is_synced);
}

#[test]
fn writes_during_a_sync_are_covered_by_the_next_sync() {
    let (_dir, mut wal) = new_wal();
    wal.append(&[put("k", "v")], false).unwrap();
    let point = wal.sync_point();
    point.sync().unwrap();
    wal.append(&[put("k", "w")], false).unwrap();
    wal.rotate().unwrap();
    wal.synced(&point);
    assert_eq!(wal.sync_point().files.len(), 2, "the older file grew after the sync point");
    wal.sync_changes().unwrap();
    assert_eq!(wal.sync_point().files.len(), 1);
}

#[test]
fn positions_are_consecutive_across_rotations() {
    let dir = tempfile::tempdir().unwrap();
    let before = Position { term: 3, index: 8 };
    let mut wal = Wal::create(dir.path(), 0, PreviousFile::default(), before).unwrap();
    for index in 9..12 {
        wal.append(&[put("k", "v")], false).unwrap();
        assert_eq!(wal.last(), Position { term: 3, index });
        assert_eq!(wal.synced_position(), before);
        wal.rotate().unwrap();
    }
    wal.sync_changes().unwrap();
    assert_eq!(wal.synced_position(), wal.last());
}

#[test]
fn a_directory_sync_that_fails_on_a_full_volume_is_not_retried() {
    let (_dir, wal) = new_wal();
    let synced = wal.sync_point().sync_with(|_| Err(std::io::ErrorKind::StorageFull.into()));
    let error = StoreError::from(synced.unwrap_err());
    assert!(error.is_fatal() && !error.is_no_space(), "{error}");
}
