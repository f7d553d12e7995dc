//! Tests that recovery after a power loss or corruption yields a prefix of the history, or fails.

use std::time::SystemTime;

use super::*;
use crate::StoreError;
use crate::position::Position;
use crate::wal::Wal;
use crate::wal::frame::{HEADER_BYTES, PreviousFile};
use crate::wal::last_sync::LastSync;
use crate::wal::recovery::{Recovered, WalReader, recover};

/// Recovers as the engine does at startup, assuming that nothing has been flushed.
fn recover_in(dir: &Path) -> Result<Recovered, OpenError> {
    recover(dir, Position::default(), LastSync::open(dir).unwrap().last())
}

/// A directory of WAL files with known commits.
struct Written {
    dir: TempDir,
    /// The file number and end offset of each commit.
    ends: Vec<(u64, u64)>,
    /// Number of commits covered by the last sync.
    n_synced: usize,
}

/// `shape` has one word per WAL file and one letter per commit: `s` is synced, `u` is not.
fn written(shape: &str) -> Written {
    let dir = tempfile::tempdir().unwrap();
    let mut wal = Wal::create(dir.path(), 0, PreviousFile::default(), Position::default()).unwrap();
    let (mut ends, mut n_synced, mut wal_number) = (Vec::new(), 0, 0);
    for letter in shape.chars() {
        if letter == ' ' {
            wal_number = wal.rotate().unwrap();
            continue;
        }
        wal.append(&[put(&format!("{:03}", ends.len()), "value")], false).unwrap();
        ends.push((wal_number, wal.n_bytes()));
        if letter == 's' {
            wal.sync_changes().unwrap();
            n_synced = ends.len();
        }
    }
    Written { dir, ends, n_synced }
}

impl Written {
    /// Returns the number of recovered commits, which must be a prefix, or the corruption error.
    fn recovered(&self) -> Result<usize, String> {
        let recovered = match recover_in(self.dir.path()) {
            Err(error @ OpenError::Corrupt { .. }) => return Err(error.to_string()),
            recovered => recovered.unwrap(),
        };
        let keys = recovered.memtables.iter().flat_map(|memtable| {
            memtable.with_entries(ColumnFamily::Records, |entries| {
                entries.keys().cloned().collect::<Vec<_>>()
            })
        });
        let keys: Vec<_> = keys.map(|key| key.bytes.escape_ascii().to_string()).collect();
        assert_eq!(keys, (0..keys.len()).map(|n| format!("{n:03}")).collect::<Vec<_>>());
        Ok(keys.len())
    }

    fn path(&self, commit: usize) -> PathBuf {
        wal_path(self.dir.path(), self.ends[commit].0)
    }

    /// Simulates a torn write of this commit, leaving later frames intact.
    fn tear(&self, commit: usize) {
        let end = self.ends[commit].1 as usize;
        self.wipe(commit, end - 10..end);
    }

    fn wipe(&self, commit: usize, range: std::ops::Range<usize>) {
        let mut bytes = fs::read(self.path(commit)).unwrap();
        bytes[range].fill(0);
        fs::write(self.path(commit), bytes).unwrap();
    }

    /// Truncates the WAL file at the start of this commit.
    fn cut(&self, commit: usize) {
        let (wal_number, _) = self.ends[commit];
        let before = self.ends[..commit].last().filter(|(before, _)| *before == wal_number);
        let begin = before.map_or(HEADER_BYTES as u64, |(_, end)| *end);
        fs::File::options().write(true).open(self.path(commit)).unwrap().set_len(begin).unwrap();
    }
}

#[test]
fn losing_an_unsynced_commit_discards_all_later_ones() {
    for shape in ["uuuu", "suuu", "uu uu", "su uu", "u u u u", "s u uu", "uuu "] {
        let whole = written(shape);
        assert_eq!(whole.recovered(), Ok(whole.ends.len()), "{shape}");
        for lost in whole.n_synced..whole.ends.len() {
            for lose in [Written::tear, Written::cut] {
                let written = written(shape);
                lose(&written, lost);
                assert_eq!(written.recovered(), Ok(lost), "{shape}, {lost}");
                assert_eq!(written.recovered(), Ok(lost), "{shape}, {lost}, once more");
            }
        }
    }
}

#[test]
fn losing_a_synced_commit_fails_recovery() {
    for shape in ["sss", "uus u", "s s s", "us us u", "ss u"] {
        let whole = written(shape);
        // No later frame proves that the very last commit was synced.
        for damaged in 0..whole.n_synced.min(whole.ends.len() - 1) {
            // Truncation of the newest file cannot be detected from the WAL alone.
            let is_last = whole.ends[damaged].0 == whole.ends.last().unwrap().0;
            let damages: &[fn(&Written, usize)] =
                if is_last { &[Written::tear] } else { &[Written::tear, Written::cut] };
            for damage in damages {
                let written = written(shape);
                damage(&written, damaged);
                let text = written.recovered().expect_err(&format!("{shape}, {damaged}"));
                assert!(text.contains(".jnl") && text.contains("restore"), "{text}");
            }
        }
    }
}

#[test]
fn a_missing_header_discards_the_file_unless_it_was_synced() {
    let lost = written("uu uu");
    lost.wipe(0, 0..HEADER_BYTES);
    assert_eq!(lost.recovered(), Ok(0));
    assert_eq!(list_wal_numbers(lost.dir.path()).unwrap(), [0; 0]);
    let synced = written("su");
    synced.wipe(0, 0..HEADER_BYTES);
    assert!(synced.recovered().unwrap_err().contains("header was synced but is missing"));
}

/// Whether recovery rewrites the first WAL file. Its contents must not change.
fn is_rewritten(dir: &Path) -> bool {
    let path = wal_path(dir, 0);
    let intact = fs::read(&path).unwrap();
    let file = fs::File::options().write(true).open(&path).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    recover_in(dir).unwrap();
    assert_eq!(fs::read(path).unwrap(), intact);
    file.metadata().unwrap().modified().unwrap() != SystemTime::UNIX_EPOCH
}

#[test]
fn recovery_rewrites_commits_that_may_be_only_in_the_page_cache() {
    for shape in ["u", "su", "u u", "sus"] {
        assert!(is_rewritten(written(shape).dir.path()), "{shape}");
    }
    let (dir, engine) = new_engine();
    engine.commit(&[put("key", "value")], true).unwrap();
    drop(engine);
    assert!(!is_rewritten(dir.path()), "the whole file is known to be synced");
}

#[test]
fn the_wal_is_synced_before_a_write_stall() {
    let dir = tempfile::tempdir().unwrap();
    let engine = DiskEngine::without_threads(dir.path(), SMALL).unwrap();
    while engine.can_commit_now() {
        engine.commit(&[put("key", &"x".repeat(1_000))], false).unwrap();
    }
    let newest = wal_path(dir.path(), *list_wal_numbers(dir.path()).unwrap().last().unwrap());
    let is_recorded_as_synced = || {
        let synced = LastSync::open(dir.path()).unwrap().last();
        let mut reader = WalReader::new(fs::read(&newest).unwrap().into(), synced).unwrap();
        reader.by_ref().for_each(drop);
        reader.proves_earlier_files_synced()
    };
    assert!(!is_recorded_as_synced());
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| engine.commit(&[put("key", "last")], false));
        let is_on_disk = eventually(is_recorded_as_synced);
        engine.shared.fail(&StoreError::Stopped("the end of the test".to_owned()));
        assert!(
            waiting.join().unwrap().is_err() && is_on_disk,
            "the commit must sync and then stall"
        );
    });
}

#[test]
fn file_numbers_continue_and_empty_files_are_deleted() {
    let written = written("us u ");
    let recovered = recover_in(written.dir.path()).unwrap();
    assert_eq!(recovered.next_wal_number, 3);
    assert_eq!((recovered.previous_file.number, recovered.previous_file.end), written.ends[2]);
    assert_eq!(recovered.last, Position { term: 0, index: 3 });
    assert_eq!(list_wal_numbers(written.dir.path()).unwrap(), [0, 1]);
    fs::rename(written.path(0), wal_path(written.dir.path(), 5)).unwrap();
    assert!(open_error_message(written.dir.path()).contains("belongs to WAL file 0"));
}

/// Returns a cleanly closed store with ten commits, and the contents of its WAL file.
fn closed() -> (TempDir, Vec<u8>) {
    let (dir, engine) = new_engine();
    for n in 0..10 {
        engine.commit(&[put("key", &format!("value {n}"))], false).unwrap();
    }
    drop(engine);
    let wal = fs::read(wal_path(dir.path(), 0)).unwrap();
    (dir, wal)
}

#[test]
fn corruption_anywhere_in_the_wal_of_a_closed_store_is_detected() {
    let (dir, intact) = closed();
    for at in (0..intact.len()).step_by(7) {
        let mut damaged = intact.clone();
        damaged[at] ^= 1 << (at % 8);
        for damaged in [&damaged[..], &intact[..at]] {
            fs::write(wal_path(dir.path(), 0), damaged).unwrap();
            assert!(open_error_message(dir.path()).contains("restore"), "{at}");
        }
    }
    fs::remove_file(wal_path(dir.path(), 0)).unwrap();
    assert!(open_error_message(dir.path()).contains("ends at commit 0, but commit 10 was synced"));
}

#[test]
fn a_store_opens_with_a_corrupt_sync_marker() {
    let (dir, _) = closed();
    let path = dir.path().join("SYNCED");
    for marker in [&b""[..], b"short", &[0; 20]] {
        fs::write(&path, marker).unwrap();
        assert_eq!(all(&open(dir.path())), [("key".into(), "value 9".into())]);
    }
}

#[test]
fn positions_continue_after_a_flush_and_restart() {
    let (dir, engine) = new_engine();
    while list_wal_numbers(dir.path()).unwrap().contains(&0) {
        engine.commit(&[put("key", &"x".repeat(1_000))], false).unwrap();
    }
    let last = |engine: &DiskEngine| engine.last_position();
    let before = last(&engine);
    drop(engine);
    for start in 0..3 {
        let engine = open(dir.path());
        assert_eq!(last(&engine).index, before.index + start);
        engine.commit(&[put("key", "value")], true).unwrap();
    }
}
