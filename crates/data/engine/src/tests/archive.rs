//! Tests of reading and retaining the log for an archiver.

use shell::clock::{Clock as _, SystemClock};

use super::*;
use crate::archive::index::page_of;
use crate::wal::frame::HEADER_BYTES;

fn change_of(marker: LogMarker) -> Change {
    Change::Put(ColumnFamily::Meta, LogMarker::KEY.into(), marker.encode())
}

/// A marker that never expires.
pub(super) fn marker(id: u128) -> Change {
    change_of(LogMarker { id, written_ms: u64::MAX, ..LogMarker::default() })
}

fn body(change: Change) -> Bytes {
    let mut body = Vec::new();
    encode_changes(&[change], &mut body);
    body.into()
}

/// Commits one entry for each change, and flushes their WAL file.
fn write_file(engine: &DiskEngine, changes: &[Change]) {
    changes.chunks(1).for_each(|entry| engine.commit(entry, false).unwrap());
    engine.flush(engine.last_position()).unwrap();
}

/// Reads the changes between two markers, in the smallest possible pages.
pub(super) fn between(engine: &DiskEngine, after: u128, until: u128) -> Option<Vec<Change>> {
    let mut query = LogQuery { after, until, next: None, max_bytes: 1 };
    let mut changes = Vec::new();
    loop {
        let page = engine.read_log(query).unwrap()?;
        changes.extend(decode_changes(page.changes.into()).unwrap());
        if page.is_last {
            return Some(changes);
        }
        query.next = Some(page.last_index + 1);
    }
}

/// Oldest first.
fn retained_files(dir: &Path) -> Vec<PathBuf> {
    let dir = dir.join("retained");
    list_wal_numbers(&dir).unwrap().into_iter().map(|number| wal_path(&dir, number)).collect()
}

/// Creates a store that has retained the entries 1 and 2, in two files.
fn with_retained_log() -> TempDir {
    let (dir, engine) = new_engine();
    write_file(&engine, &[marker(1)]);
    write_file(&engine, &[put("a", "1")]);
    assert_eq!(retained_files(dir.path()).len(), 2);
    dir
}

fn trim(engine: &DiskEngine) -> RetainedLog {
    engine.shared.trim_retained_log().unwrap();
    engine.retained_log()
}

#[test]
fn the_log_is_read_across_files_flushes_and_restarts() {
    let (dir, mut engine) = new_engine();
    write_file(&engine, &[put("before", "any marker")]);
    assert_eq!(engine.retained_log().n_bytes, 0);
    write_file(&engine, &[put("before", "the marker"), marker(0)]);
    let mut log = Vec::new();
    // The last frame is larger than both a read and a span of the index.
    for (id, n_bytes) in [(1, 1), (2, 1), (3, 30_000), (4, 1_100_000)] {
        let changes = [put("a", &"v".repeat(n_bytes)), remove("b"), marker(id)];
        changes.chunks(1).for_each(|entry| engine.commit(entry, true).unwrap());
        assert!(between(&engine, id - 1, id).unwrap() == changes, "up to marker {id}");
        log.extend(changes);
    }
    write_file(&engine, &[put("after", "the last marker")]);
    assert!(between(&engine, 0, 4).unwrap() == log);
    drop(engine);
    engine = open(dir.path());
    engine.commit(&[marker(5)], true).unwrap();
    log.extend([put("after", "the last marker"), marker(5)]);
    assert!(between(&engine, 0, 5).unwrap() == log);

    let query = LogQuery { after: 0, until: 5, next: None, max_bytes: 100_000 };
    let page = engine.read_log(query).unwrap().unwrap();
    assert!(!page.is_last && decode_changes(page.changes.into()).unwrap() == log[..9]);
    for (after, until) in [(9, 1), (1, 9), (2, 1)] {
        assert_eq!(between(&engine, after, until), None);
    }
}

#[test]
fn superseded_entries_are_never_read() {
    let dir = tempfile::tempdir().unwrap();
    let on_failure: OnFailure = Arc::new(|error| eprintln!("{error}"));
    let restart_and_append = |term, first: u64, changes: Vec<Change>| {
        let opened = DiskEngine::open_replica(dir.path(), SMALL, &on_failure, |_| false);
        let (engine, _) = opened.unwrap();
        for (index, change) in (first..).zip(changes) {
            engine.append_entry(Position { index, term }, &body(change), false).unwrap();
        }
        engine
    };
    drop(restart_and_append(1, 1, vec![marker(1), remove("a"), remove("lost"), marker(2)]));
    let engine = restart_and_append(2, 3, vec![remove("b"), marker(3)]);
    assert_eq!(between(&engine, 1, 3).unwrap(), [remove("a"), remove("b"), marker(3)]);
    assert_eq!(between(&engine, 1, 2), None);
    drop(engine);

    // Without the second file, the indexes are still consecutive.
    let engine = restart_and_append(2, 5, vec![marker(4)]);
    fs::remove_file(wal_path(dir.path(), 1)).unwrap();
    assert_eq!(between(&engine, 1, 4), None);
}

#[test]
fn a_missing_or_damaged_file_is_a_gap() {
    let faults: [fn(&Path); 3] = [
        |path| fs::remove_file(path).unwrap(),
        |path| flip_bit(path, 0),
        |path| flip_bit(path, HEADER_BYTES as u64 + 100),
    ];
    for fault in faults {
        let (dir, engine) = new_engine();
        write_file(&engine, &[marker(1)]);
        write_file(&engine, &[put("a", &"v".repeat(200))]);
        write_file(&engine, &[marker(2), marker(3)]);
        assert!(between(&engine, 1, 3).is_some());
        fault(&retained_files(dir.path())[1]);
        let check = |engine: &DiskEngine| {
            assert_eq!(between(engine, 1, 3), None);
            assert_eq!(between(engine, 2, 3).unwrap(), [marker(3)]);
        };
        check(&engine);
        drop(engine);
        check(&open(dir.path()));
    }
}

#[test]
fn a_page_needs_consecutive_entries_and_a_real_marker() {
    let query = LogQuery { after: 1, until: 2, next: None, max_bytes: u64::MAX };
    let page = |index, last| page_of(&[(1, body(marker(1))), (index, body(last))], query);
    assert!(page(2, marker(2)).is_some());
    assert_eq!(page(3, marker(2)), None);
    assert_eq!(page(2, Change::Put(ColumnFamily::Records, "key".into(), body(marker(2)))), None);
}

#[tokio::test(start_paused = true)]
async fn an_archived_file_is_deleted_after_a_minute_unless_it_has_the_marker() {
    let dir = with_retained_log();
    let engine = DiskEngine::without_threads(dir.path(), SMALL).unwrap();
    let n_bytes = engine.retained_log().n_bytes;
    let archive_until = |archived_index| {
        let marker = LogMarker { archived_index, written_ms: u64::MAX, ..LogMarker::default() };
        engine.commit(&[change_of(marker)], false).unwrap();
        let left = trim(&engine);
        (left.n_bytes, left.unarchived_bytes)
    };
    assert_eq!(archive_until(3), (n_bytes, 0));
    tokio::time::advance(Duration::from_secs(60)).await;
    assert_eq!(archive_until(2), (n_bytes, n_bytes));
    assert_eq!(archive_until(3), (0, 0));
    assert!(retained_files(dir.path()).is_empty());
}

#[test]
fn the_retained_log_is_deleted_a_day_after_the_last_marker() {
    let dir = with_retained_log();
    let engine = DiskEngine::without_threads(dir.path(), SMALL).unwrap();
    for (hours, n_files) in [(23, 2), (25, 0)] {
        let written_ms = SystemClock::new().unix_ms() - hours * 3_600_000;
        engine
            .commit(&[change_of(LogMarker { written_ms, ..LogMarker::default() })], false)
            .unwrap();
        trim(&engine);
        assert_eq!(retained_files(dir.path()).len(), n_files);
    }
}

#[test]
fn the_retained_log_takes_at_most_a_tenth_and_gives_way_to_writes() {
    let dir = with_retained_log();
    let files = retained_files(dir.path());
    let volume = rustix::fs::statvfs(dir.path()).unwrap();
    // The file is sparse, so this takes no space.
    let oldest = fs::File::options().write(true).open(&files[0]).unwrap();
    oldest.set_len(volume.f_blocks * volume.f_frsize / 9).unwrap();
    trim(&DiskEngine::without_threads(dir.path(), SMALL).unwrap());
    assert_eq!(retained_files(dir.path()), files[1..]);

    // No volume has the headroom for such memtables.
    let full = StoreConfig { memtable_bytes: 1 << 50, ..SMALL };
    trim(&DiskEngine::without_threads(dir.path(), full).unwrap());
    assert!(retained_files(dir.path()).is_empty());
}
