//! Tests of reading the log for a follower.

use super::*;

#[test]
fn unreadable_entries_are_reported_as_compacted() {
    let dir = tempfile::tempdir().unwrap();
    create_group(dir.path());
    Group::start(dir.path()).commit(&put(1));
    let disk = open(dir.path());
    let files = std::fs::read_dir(dir.path().join("engine")).unwrap().map(|it| it.unwrap().path());
    for wal_file in files.filter(|path| path.extension().is_some_and(|it| it == "jnl")) {
        std::fs::write(wal_file, "").unwrap();
    }
    let last = disk.last_index().unwrap();
    disk.sendable_bytes.set(1);
    let read = disk.entries(last, last + 1, None, consensus::GetEntriesContext::empty(true));
    assert_eq!(read, Err(consensus::StorageError::Compacted.into()));
    assert_eq!(disk.maintain().unwrap().1, Some(HealthIssue::Unreadable));
}

#[test]
fn entries_are_read_for_a_follower_only_while_its_queue_has_room() {
    let dir = tempfile::tempdir().unwrap();
    create_group(dir.path());
    let mut group = Group::start(dir.path());
    (1..=3).for_each(|n| group.commit(&put(n)));
    let disk = group.replica.log();
    let last = disk.last_index().unwrap();
    let read = |is_for_sending| {
        let context = consensus::GetEntriesContext::empty(is_for_sending);
        disk.entries(last - 2, last + 1, Some(1), context).map(|entries| entries.len())
    };
    disk.sendable_bytes.set(1_000);
    assert_eq!([read(true), read(true)], [Ok(1), Ok(1)]);
    let unavailable = consensus::StorageError::LogTemporarilyUnavailable;
    assert_eq!(read(true), Err(unavailable.into()));
    assert_eq!(read(false), Ok(1), "applying entries never waits");
}
