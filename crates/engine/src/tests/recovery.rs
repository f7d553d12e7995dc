//! What is left after a loss of power or damage: a state that there was, or a refusal.

use std::time::SystemTime;

use super::super::frame::{Before, HEAD_BYTES, Position};
use super::super::journal::Log;
use super::super::last_sync::LastSync;
use super::super::recovery::{Reader, Recovered, recover};
use super::*;
use crate::StoreError;

/// As a start of the engine does, with nothing in tables.
fn recover_in(dir: &Path) -> Result<Recovered, OpenError> {
    recover(dir, Position::default(), LastSync::open(dir).unwrap().last())
}

/// Commits in one journal after the other, and where each commit ends.
struct Written {
    dir: TempDir,
    /// Journal and end of each commit.
    ends: Vec<(u64, u64)>,
    /// All up to the last one that was synced.
    n_synced: usize,
}

/// `shape` has a word for each journal and a letter for each commit: `s` is synced, `u` is not.
fn written(shape: &str) -> Written {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::begin(dir.path(), 0, Before::default(), Position::default()).unwrap();
    let (mut ends, mut n_synced, mut journal) = (Vec::new(), 0, 0);
    for letter in shape.chars() {
        if letter == ' ' {
            journal = log.begin_next().unwrap();
            continue;
        }
        log.append(&[put(&format!("{:03}", ends.len()), "value")], false).unwrap();
        ends.push((journal, log.n_bytes()));
        if letter == 's' {
            log.sync_changes().unwrap();
            n_synced = ends.len();
        }
    }
    Written { dir, ends, n_synced }
}

impl Written {
    /// How many commits are there, all from the first one on; what is wrong where it is refused.
    fn recovered(&self) -> Result<usize, String> {
        let recovered = match recover_in(self.dir.path()) {
            Err(error @ OpenError::Corrupt { .. }) => return Err(error.to_string()),
            recovered => recovered.unwrap(),
        };
        let keys = recovered.memtables.iter().flat_map(|memtable| {
            memtable
                .with_entries(Table::Records, |entries| entries.keys().cloned().collect::<Vec<_>>())
        });
        let keys: Vec<_> = keys.map(|key| key.bytes.escape_ascii().to_string()).collect();
        assert_eq!(keys, (0..keys.len()).map(|n| format!("{n:03}")).collect::<Vec<_>>());
        Ok(keys.len())
    }

    fn path(&self, commit: usize) -> PathBuf {
        path_of(self.dir.path(), self.ends[commit].0)
    }

    /// This commit never came to disk whole; its journal goes on behind it where it did.
    fn tear(&self, commit: usize) {
        let end = self.ends[commit].1 as usize;
        self.wipe(commit, end - 10..end);
    }

    fn wipe(&self, commit: usize, range: std::ops::Range<usize>) {
        let mut bytes = fs::read(self.path(commit)).unwrap();
        bytes[range].fill(0);
        fs::write(self.path(commit), bytes).unwrap();
    }

    /// Neither this commit nor what follows in its journal came to disk.
    fn cut(&self, commit: usize) {
        let (journal, _) = self.ends[commit];
        let before = self.ends[..commit].last().filter(|(before, _)| *before == journal);
        let begin = before.map_or(HEAD_BYTES as u64, |(_, end)| *end);
        fs::File::options().write(true).open(self.path(commit)).unwrap().set_len(begin).unwrap();
    }
}

#[test]
fn what_was_not_synced_may_be_lost_and_takes_later_commits_with_it() {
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
fn what_was_synced_is_there_or_the_store_is_refused() {
    for shape in ["sss", "uus u", "s s s", "us us u", "ss u"] {
        let whole = written(shape);
        // Of the last commit of all nobody says that it was on disk.
        for damaged in 0..whole.n_synced.min(whole.ends.len() - 1) {
            // Of a newest journal that ends early nobody can say that it was longer.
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
fn a_journal_without_its_head_is_lost_unless_it_was_synced() {
    let lost = written("uu uu");
    lost.wipe(0, 0..HEAD_BYTES);
    assert_eq!(lost.recovered(), Ok(0));
    assert_eq!(numbers(lost.dir.path()).unwrap(), [0; 0]);
    let synced = written("su");
    synced.wipe(0, 0..HEAD_BYTES);
    assert!(synced.recovered().unwrap_err().contains("its head is gone"));
}

/// Whether a start writes to the first journal, which stays as it is.
fn is_written_again(dir: &Path) -> bool {
    let path = path_of(dir, 0);
    let sound = fs::read(&path).unwrap();
    let file = fs::File::options().write(true).open(&path).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    recover_in(dir).unwrap();
    assert_eq!(fs::read(path).unwrap(), sound);
    file.metadata().unwrap().modified().unwrap() != SystemTime::UNIX_EPOCH
}

#[test]
fn what_may_be_in_the_page_cache_alone_is_written_again() {
    for shape in ["u", "su", "u u", "sus"] {
        assert!(is_written_again(written(shape).dir.path()), "{shape}");
    }
    let (dir, engine) = new_engine();
    engine.commit(&[put("key", "value")], true).unwrap();
    drop(engine);
    assert!(!is_written_again(dir.path()), "it says that all of it is on disk");
}

#[test]
fn all_is_on_disk_while_a_commit_waits_for_room() {
    let dir = tempfile::tempdir().unwrap();
    let engine = DiskEngine::without_threads(dir.path(), SMALL).unwrap();
    while engine.is_calm() {
        engine.commit(&[put("key", &"x".repeat(1_000))], false).unwrap();
    }
    let newest = path_of(dir.path(), *numbers(dir.path()).unwrap().last().unwrap());
    let says_on_disk = || {
        let synced = LastSync::open(dir.path()).unwrap().last();
        let mut reader = Reader::new(fs::read(&newest).unwrap().into(), synced).unwrap();
        reader.by_ref().for_each(drop);
        reader.follows_what_was_on_disk()
    };
    assert!(!says_on_disk());
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| engine.commit(&[put("key", "last")], false));
        let is_on_disk = comes_true(says_on_disk);
        engine.shared.fail(&StoreError::Stopped("the end of the test".to_owned()));
        assert!(waiting.join().unwrap().is_err() && is_on_disk, "it waited");
    });
}

#[test]
fn numbers_go_on_and_journals_that_hold_nothing_are_removed() {
    let written = written("us u ");
    let recovered = recover_in(written.dir.path()).unwrap();
    assert_eq!(recovered.next, 3);
    assert_eq!((recovered.before.number, recovered.before.end), written.ends[2]);
    assert_eq!(recovered.last, Position { term: 0, index: 3 });
    assert_eq!(numbers(written.dir.path()).unwrap(), [0, 1]);
    fs::rename(written.path(0), path_of(written.dir.path(), 5)).unwrap();
    assert!(refusal(written.dir.path()).contains("it is journal 0"));
}

/// A closed store with some commits, and its journal.
fn closed() -> (TempDir, Vec<u8>) {
    let (dir, engine) = new_engine();
    for n in 0..10 {
        engine.commit(&[put("key", &format!("value {n}"))], false).unwrap();
    }
    drop(engine);
    let journal = fs::read(path_of(dir.path(), 0)).unwrap();
    (dir, journal)
}

#[test]
fn damage_anywhere_in_the_journal_of_a_closed_store_is_noticed() {
    let (dir, sound) = closed();
    for at in (0..sound.len()).step_by(7) {
        let mut damaged = sound.clone();
        damaged[at] ^= 1 << (at % 8);
        for damaged in [&damaged[..], &sound[..at]] {
            fs::write(path_of(dir.path(), 0), damaged).unwrap();
            assert!(refusal(dir.path()).contains("restore"), "{at}");
        }
    }
    fs::remove_file(path_of(dir.path(), 0)).unwrap();
    assert!(refusal(dir.path()).contains("ends at commit 0, and all up to 10 were on disk"));
}

#[test]
fn without_a_whole_word_of_the_last_sync_a_store_opens() {
    let (dir, _) = closed();
    let path = dir.path().join("SYNCED");
    for word in [&b""[..], b"short", &[0; 20]] {
        fs::write(&path, word).unwrap();
        assert_eq!(all(&open(dir.path())), [("key".into(), "value 9".into())]);
    }
}

#[test]
fn positions_go_on_from_those_in_tables() {
    let (dir, engine) = new_engine();
    while numbers(dir.path()).unwrap().contains(&0) {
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
