//! Shell. What the journals of an earlier process hold.
//!
//! A loss of power may take away what was not on disk: the end of a journal, and then whatever came
//! after it in later ones goes as well, so that what is left is what there was at one moment. Where
//! something is missing that had been on disk, the store is damaged and is not opened.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bytes::Bytes;

use super::Change;
use super::frame::{
    Before, Frame, HEAD_BYTES, Head, HeadError, Position, decode_changes, most_on_disk,
    seems_synced,
};
use super::journal::{Place, numbers, path_of};
use super::memtable::Memtable;
use crate::OpenError;
use crate::durable_file::sync_dir;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Recovered {
    /// Of the journals that hold something, from the oldest to the newest.
    pub(super) memtables: Vec<Memtable>,
    /// The newest journal that holds something.
    pub(super) before: Before,
    /// The last commit.
    pub(super) last: Position,
    /// The number for the next journal.
    pub(super) next: u64,
}

/// Reads all journals, and removes those that hold nothing that counts. What is left is on disk.
/// Tables hold the commits up to `in_tables`, and those up to `synced` were on disk once.
pub(super) fn recover(
    dir: &Path,
    in_tables: Position,
    synced: Position,
) -> Result<Recovered, OpenError> {
    let mut memtables: Vec<(Memtable, Position)> = Vec::new();
    let recovered = recover_log(dir, in_tables, synced, |commit| {
        let number = commit.place.journal;
        if memtables.last().is_none_or(|(last, _)| last.journal != number) {
            memtables.push((Memtable::new(number), Position::default()));
        }
        if let Some((memtable, last)) = memtables.last_mut() {
            memtable.apply(&commit.changes);
            *last = commit.position;
        }
    })?;
    let memtables = memtables.into_iter().map(|(memtable, last)| {
        memtable.complete_up_to(last);
        memtable
    });
    Ok(Recovered { memtables: memtables.collect(), ..recovered })
}

/// The same where commits are not applied yet: gives each of them, in the order of writing.
pub(super) fn recover_log(
    dir: &Path,
    in_tables: Position,
    synced: Position,
    mut give: impl FnMut(Commit),
) -> Result<Recovered, OpenError> {
    let numbers = numbers(dir).map_err(|error| OpenError::from_io(dir, error))?;
    let next = numbers.last().map_or(0, |last| last + 1);
    let mut recovered = Recovered { next, last: in_tables, ..Recovered::default() };
    let (mut useless, mut before) = (Vec::new(), None);
    for (index, &number) in numbers.iter().enumerate() {
        let Some(journal) = read(&path_of(dir, number), number, before, synced, &mut give)? else {
            let later = numbers.get(index..).unwrap_or_default();
            check_loss(dir, later, before, synced)?;
            useless.extend(later);
            break;
        };
        let Journal { end, last } = journal;
        recovered.last = last.unwrap_or(recovered.last);
        let read = Before { number, end, is_on_disk: true };
        if end > HEAD_BYTES as u64 {
            recovered.before = read;
            // This one follows on them, empty as they are.
            useless.clear();
        } else {
            useless.push(number);
        }
        before = Some(read);
    }
    // A journal may have been left behind by tables that hold all of it.
    recovered.last = recovered.last.max(in_tables);
    if recovered.last.index < synced.index {
        let (left, synced) = (recovered.last.index, synced.index);
        let detail = format!("it ends at commit {left}, and all up to {synced} were on disk");
        let path = before.map_or(dir.to_owned(), |before| path_of(dir, before.number));
        return Err(OpenError::damaged(path, detail));
    }
    remove(dir, &useless).map_err(|error| OpenError::from_io(dir, error))?;
    Ok(recovered)
}

/// One of the commits in the journals.
pub(super) struct Commit {
    pub(super) position: Position,
    pub(super) place: Place,
    pub(super) changes: Vec<Change>,
}

/// What a journal holds.
struct Journal {
    /// Where its last changes end.
    end: u64,
    /// Its last commit, if it has one.
    last: Option<Position>,
}

/// `None` where the end of the journal before is not there.
fn read(
    path: &Path,
    number: u64,
    before: Option<Before>,
    synced: Position,
    give: &mut impl FnMut(Commit),
) -> Result<Option<Journal>, OpenError> {
    let io_error = |error| OpenError::from_io(path, error);
    let damaged = |detail: String| Err(OpenError::damaged(path, detail));
    let journal = Bytes::from(fs::read(path).map_err(io_error)?);
    let mut reader = match Reader::new(journal.clone(), synced) {
        Ok(reader) => reader,
        Err(HeadError::Missing) if seems_synced(&journal) => {
            return damaged("its head is gone, and was on disk once".to_owned());
        }
        Err(HeadError::Missing) => {
            return Ok(Some(Journal { end: 0, last: None }));
        }
        Err(error) => return damaged(error.to_string()),
    };
    let Head { number: own_number, before: wanted, .. } = reader.head;
    if own_number != number {
        return damaged(format!("it is journal {own_number}"));
    }
    let is_missing = |before: Before| {
        before.number < wanted.number
            || (before.number == wanted.number && before.end != wanted.end)
    };
    if before.is_some_and(is_missing) {
        return Ok(None);
    }
    reader.by_ref().for_each(&mut *give);
    if reader.is_damaged() {
        let at = reader.at;
        return damaged(format!("the commit at byte {at} is damaged, and later ones are not"));
    }
    reader.write_again(path).map_err(io_error)?;
    let last = Some(reader.last).filter(|last| *last > Position::default());
    Ok(Some(Journal { end: reader.changes_end as u64, last }))
}

/// Journals after a loss may go, unless one of them says that what is lost had been on disk. The
/// journal before them has lost it.
fn check_loss(
    dir: &Path,
    later: &[u64],
    before: Option<Before>,
    synced: Position,
) -> Result<(), OpenError> {
    for number in later {
        let path = path_of(dir, *number);
        let journal = fs::read(&path).map_err(|error| OpenError::from_io(&path, error))?;
        let Ok(mut reader) = Reader::new(journal.into(), synced) else { continue };
        reader.by_ref().for_each(drop);
        if reader.follows_what_was_on_disk() {
            let detail = format!("its end is not there, and {} follows on it", path.display());
            let path = before.map_or(path, |before| path_of(dir, before.number));
            return Err(OpenError::damaged(path, detail));
        }
    }
    tracing::warn!(journals = ?later, "dropped what followed on writes that never came to disk");
    Ok(())
}

/// The newest one first, so that those that are left always follow on each other.
fn remove(dir: &Path, numbers: &[u64]) -> io::Result<()> {
    for number in numbers.iter().rev() {
        fs::remove_file(path_of(dir, *number))?;
    }
    if numbers.is_empty() { Ok(()) } else { sync_dir(dir) }
}

/// Goes through the changes of a journal, up to the first frame that is not whole.
pub(super) struct Reader {
    pub(super) head: Head,
    journal: Bytes,
    /// Where the next frame begins.
    at: usize,
    /// Where the last changes end.
    changes_end: usize,
    /// The last commit so far.
    last: Position,
    /// How much is known to have been on disk.
    on_disk: u64,
    /// Commits up to this one were.
    synced: Position,
}

impl Reader {
    pub(super) fn new(journal: Bytes, synced: Position) -> Result<Self, HeadError> {
        let (head, at) = (Head::decode(&journal)?, HEAD_BYTES);
        let last = Position::default();
        Ok(Self { head, journal, at, changes_end: at, last, on_disk: 0, synced })
    }

    /// Whether the journal says that everything before it was on disk.
    pub(super) const fn follows_what_was_on_disk(&self) -> bool {
        self.head.before.is_on_disk || self.on_disk > 0
    }

    /// Whether the next frame was on disk once, by what later ones say, and is not whole.
    fn is_damaged(&self) -> bool {
        let rest = self.journal.get(self.at..).unwrap_or_default();
        most_on_disk(rest, &self.head) > self.at as u64
    }

    /// Brings to disk what was read, from where on nobody says that it is there. It is written
    /// again for that: after a failed fsync it may stand in the page cache alone, and count as
    /// written.
    fn write_again(&self, path: &Path) -> io::Result<()> {
        let on_disk = usize::try_from(self.on_disk).unwrap_or(usize::MAX);
        match self.journal.get(on_disk..self.changes_end) {
            None | Some([]) => Ok(()),
            Some(unsure) => {
                let file = File::options().write(true).open(path)?;
                file.write_all_at(unsure, self.on_disk)?;
                file.sync_data()
            }
        }
    }
}

impl Iterator for Reader {
    type Item = Commit;

    fn next(&mut self) -> Option<Commit> {
        loop {
            let frame = Frame::read(self.journal.get(self.at..)?, &self.head)?;
            let changes = decode_changes(self.journal.slice_ref(frame.body))?;
            let (at, n_bytes, position) = (self.at as u64, frame.len() as u64, frame.position);
            self.at += frame.len();
            self.on_disk = self.on_disk.max(frame.on_disk);
            let has_position = position > Position::default();
            if has_position {
                self.last = position;
            }
            if has_position && position.index <= self.synced.index {
                self.on_disk = self.at as u64;
            }
            // Else it says only how much was on disk.
            if has_position || !changes.is_empty() {
                self.changes_end = self.at;
                let place = Place { journal: self.head.number, at, n_bytes };
                return Some(Commit { position, place, changes });
            }
        }
    }
}
