//! Tests of writing, rotating and syncing WAL files.

use super::super::frame::{Before, Position};
use super::super::journal::Log;
use super::super::recovery::Reader;
use super::*;

fn read(dir: &Path, number: u64) -> Reader {
    Reader::new(fs::read(path_of(dir, number)).unwrap().into(), Position::default()).unwrap()
}

fn new_log() -> (TempDir, Log) {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::begin(dir.path(), 0, Before::default(), Position::default()).unwrap();
    (dir, log)
}

#[test]
fn commits_round_trip_with_and_without_zero_padding() {
    let dir = tempfile::tempdir().unwrap();
    for (number, syncs) in [(1, false), (2, true)] {
        let mut log =
            Log::begin(dir.path(), number, Before::default(), Position::default()).unwrap();
        let large = "x".repeat(100_000);
        let texts = ["a", "b", &large, "", "d"];
        for text in texts {
            log.append(&[put("k", text), remove("l")], syncs).unwrap();
        }
        let n_bytes = fs::metadata(path_of(dir.path(), number)).unwrap().len();
        assert_eq!(n_bytes > log.n_bytes(), syncs, "zeros");
        let expected: Vec<Change> =
            texts.iter().flat_map(|text| [put("k", text), remove("l")]).collect();
        assert!(
            read(dir.path(), number).flat_map(|commit| commit.changes).collect::<Vec<_>>()
                == expected
        );
    }
    assert_eq!(numbers(dir.path()).unwrap(), [1, 2]);
}

#[test]
fn a_sync_covers_older_files_and_later_frames_record_it() {
    let (dir, mut log) = new_log();
    let mut was_on_disk = Vec::new();
    for syncs in [false, true, false] {
        log.append(&[put("k", "v")], false).unwrap();
        if syncs {
            log.sync_changes().unwrap();
            log.append(&[put("k", "w")], false).unwrap();
        }
        let number = log.begin_next().unwrap() - 1;
        let mut reader = read(dir.path(), number);
        reader.by_ref().for_each(drop);
        was_on_disk.push(reader.follows_what_was_on_disk());
    }
    assert_eq!(was_on_disk, [false, true, false]);
    log.sync_changes().unwrap();
    log.append(&[put("k", "v")], false).unwrap();
    log.sync_changes().unwrap();
    log.begin_next().unwrap();
    assert!(read(dir.path(), 4).head.before.is_on_disk);
}

#[test]
fn writes_during_a_sync_are_covered_by_the_next_sync() {
    let (_dir, mut log) = new_log();
    log.append(&[put("k", "v")], false).unwrap();
    let point = log.sync_point();
    point.sync().unwrap();
    log.append(&[put("k", "w")], false).unwrap();
    log.begin_next().unwrap();
    log.synced(&point);
    assert_eq!(log.sync_point().journals.len(), 2, "the older file grew after the sync point");
    log.sync_changes().unwrap();
    assert_eq!(log.sync_point().journals.len(), 1);
}

#[test]
fn positions_are_consecutive_across_rotations() {
    let dir = tempfile::tempdir().unwrap();
    let before = Position { term: 3, index: 8 };
    let mut log = Log::begin(dir.path(), 0, Before::default(), before).unwrap();
    for index in 9..12 {
        log.append(&[put("k", "v")], false).unwrap();
        assert_eq!(log.last(), Position { term: 3, index });
        assert_eq!(log.synced_up_to(), before);
        log.begin_next().unwrap();
    }
    log.sync_changes().unwrap();
    assert_eq!(log.synced_up_to(), log.last());
}
