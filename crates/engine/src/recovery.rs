//! Shell. Recovers the WAL at startup.
//!
//! A power loss may drop the unsynced tail of a WAL file. Recovery then discards all later files
//! too, so that the result is a prefix of the commit history. If data that had been synced is
//! missing, the store is corrupt and is not opened.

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

#[derive(Debug, Default)]
pub(super) struct Recovered {
    /// One memtable per non-empty WAL file, oldest first.
    pub(super) memtables: Vec<Memtable>,
    /// The newest non-empty WAL file.
    pub(super) before: Before,
    pub(super) last: Position,
    pub(super) next: u64,
}

/// Replays the WAL into memtables, deletes unneeded files, and syncs the rest. Commits up to
/// `in_tables` have been flushed, and commits up to `synced` are known to have been synced.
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

/// Like [`recover`], but passes each commit to a callback in write order instead of applying it.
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
            // Keep the preceding empty files, because this file's header refers to them.
            useless.clear();
        } else {
            useless.push(number);
        }
        before = Some(read);
    }
    // The WAL may contain only old files that have already been flushed.
    recovered.last = recovered.last.max(in_tables);
    if recovered.last.index < synced.index {
        let (left, synced) = (recovered.last.index, synced.index);
        let detail = format!("the WAL ends at commit {left}, but commit {synced} was synced");
        let path = before.map_or(dir.to_owned(), |before| path_of(dir, before.number));
        return Err(OpenError::damaged(path, detail));
    }
    remove(dir, &useless).map_err(|error| OpenError::from_io(dir, error))?;
    Ok(recovered)
}

pub(super) struct Commit {
    pub(super) position: Position,
    pub(super) place: Place,
    pub(super) changes: Vec<Change>,
}

/// The extent of a recovered WAL file.
struct Journal {
    /// Offset at which its last commit ends.
    end: u64,
    /// Position of its last commit, if any.
    last: Option<Position>,
}

/// Recovers one WAL file. Returns `None` if the tail of the previous file is missing.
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
            return damaged("the WAL header was synced but is missing".to_owned());
        }
        Err(HeadError::Missing) => {
            return Ok(Some(Journal { end: 0, last: None }));
        }
        Err(error) => return damaged(error.to_string()),
    };
    let Head { number: own_number, before: wanted, .. } = reader.head;
    if own_number != number {
        return damaged(format!("its header belongs to WAL file {own_number}"));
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
        return damaged(format!("the commit at byte {at} is corrupt, but later ones are valid"));
    }
    reader.write_again(path).map_err(io_error)?;
    let last = Some(reader.last).filter(|last| *last > Position::default());
    Ok(Some(Journal { end: reader.changes_end as u64, last }))
}

/// Checks that the WAL files after a gap can be discarded. Fails if one of them shows that the
/// missing data had been synced, and then reports the file before the gap as corrupt.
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
            let detail = format!("its tail is missing, but {} depends on it", path.display());
            let path = before.map_or(path, |before| path_of(dir, before.number));
            return Err(OpenError::damaged(path, detail));
        }
    }
    tracing::warn!(files = ?later, "discarding WAL files that follow lost unsynced writes");
    Ok(())
}

/// Deletes WAL files newest first, so that an interruption leaves no gap.
fn remove(dir: &Path, numbers: &[u64]) -> io::Result<()> {
    for number in numbers.iter().rev() {
        fs::remove_file(path_of(dir, *number))?;
    }
    if numbers.is_empty() { Ok(()) } else { sync_dir(dir) }
}

/// Iterates over the commits of a WAL file, up to the first invalid frame.
pub(super) struct Reader {
    pub(super) head: Head,
    journal: Bytes,
    /// Offset of the next frame.
    at: usize,
    /// Offset at which the last commit read ends.
    changes_end: usize,
    last: Position,
    /// The length of the file that is known to have been synced.
    on_disk: u64,
    /// Commits up to this position are known to have been synced.
    synced: Position,
}

impl Reader {
    pub(super) fn new(journal: Bytes, synced: Position) -> Result<Self, HeadError> {
        let (head, at) = (Head::decode(&journal)?, HEAD_BYTES);
        let last = Position::default();
        Ok(Self { head, journal, at, changes_end: at, last, on_disk: 0, synced })
    }

    /// Whether this file proves that all earlier files were synced.
    pub(super) const fn follows_what_was_on_disk(&self) -> bool {
        self.head.before.is_on_disk || self.on_disk > 0
    }

    /// Whether later frames prove that the invalid frame at the current offset had been synced.
    fn is_damaged(&self) -> bool {
        let rest = self.journal.get(self.at..).unwrap_or_default();
        most_on_disk(rest, &self.head) > self.at as u64
    }

    /// Rewrites and syncs the commits that are not known to be durable. Syncing alone is not
    /// enough: after a failed fsync, pages may be marked clean without having reached the disk.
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
            // Skip the empty frames of format 1, which only record the synced length.
            if has_position || !changes.is_empty() {
                self.changes_end = self.at;
                let place = Place { journal: self.head.number, at, n_bytes };
                return Some(Commit { position, place, changes });
            }
        }
    }
}
