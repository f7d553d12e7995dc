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
use shell::durable_file::sync_dir;

use super::frame::{
    Frame, HEADER_BYTES, PreviousFile, WalHeader, WalHeaderError, decode_changes, max_synced_bytes,
    seems_synced,
};
use super::{FrameLocation, list_wal_numbers, wal_path};
use crate::Change;
use crate::OpenError;
use crate::memtable::Memtable;
use crate::position::Position;

#[derive(Debug, Default)]
pub(crate) struct Recovered {
    /// One memtable per non-empty WAL file, oldest first.
    pub(crate) memtables: Vec<Memtable>,
    /// The newest non-empty WAL file.
    pub(crate) previous_file: PreviousFile,
    pub(crate) last: Position,
    /// The number for the next WAL file.
    pub(crate) next_wal_number: u64,
}

/// Replays the WAL into memtables, deletes unneeded files, and syncs the rest. Commits up to
/// `flushed_position` have been flushed, and commits up to `synced` are known to have been synced.
pub(crate) fn recover(
    dir: &Path,
    flushed_position: Position,
    synced: Position,
) -> Result<Recovered, OpenError> {
    let mut memtables: Vec<(Memtable, Position)> = Vec::new();
    let recovered = recover_log(dir, flushed_position, synced, |commit| {
        let number = commit.location.wal_number;
        if memtables.last().is_none_or(|(last, _)| last.wal_number != number) {
            memtables.push((Memtable::new(number), Position::default()));
        }
        if let Some((memtable, last)) = memtables.last_mut() {
            memtable.apply(&commit.changes);
            *last = commit.position;
        }
    })?;
    let memtables = memtables.into_iter().map(|(memtable, last)| {
        memtable.seal(last);
        memtable
    });
    Ok(Recovered { memtables: memtables.collect(), ..recovered })
}

/// Like [`recover`], but passes each commit to a callback in write order instead of applying it.
pub(crate) fn recover_log(
    dir: &Path,
    flushed_position: Position,
    synced: Position,
    mut on_commit: impl FnMut(Commit),
) -> Result<Recovered, OpenError> {
    let numbers = list_wal_numbers(dir).map_err(|error| OpenError::from_io(dir, error))?;
    let next_wal_number = numbers.last().map_or(0, |last| last + 1);
    let mut recovered =
        Recovered { next_wal_number, last: flushed_position, ..Recovered::default() };
    let (mut obsolete, mut before) = (Vec::new(), None);
    for (index, &number) in numbers.iter().enumerate() {
        let Some(wal) = read(&wal_path(dir, number), number, before, synced, &mut on_commit)?
        else {
            let later = numbers.get(index..).unwrap_or_default();
            check_loss(dir, later, before, synced)?;
            obsolete.extend(later);
            break;
        };
        let RecoveredFile { end, last } = wal;
        recovered.last = last.unwrap_or(recovered.last);
        let read = PreviousFile { number, end, is_synced: true };
        if end > HEADER_BYTES as u64 {
            recovered.previous_file = read;
            // Keep the preceding empty files, because this file's header refers to them.
            obsolete.clear();
        } else {
            obsolete.push(number);
        }
        before = Some(read);
    }
    // The WAL may contain only old files that have already been flushed.
    recovered.last = recovered.last.max(flushed_position);
    if recovered.last.index < synced.index {
        let (left, synced) = (recovered.last.index, synced.index);
        let detail = format!("the WAL ends at commit {left}, but commit {synced} was synced");
        let path = before.map_or(dir.to_owned(), |before| wal_path(dir, before.number));
        return Err(OpenError::corrupt(path, detail));
    }
    remove(dir, &obsolete).map_err(|error| OpenError::from_io(dir, error))?;
    Ok(recovered)
}

pub(crate) struct Commit {
    pub(crate) position: Position,
    pub(crate) location: FrameLocation,
    pub(crate) changes: Vec<Change>,
}

struct RecoveredFile {
    /// Offset at which its last commit ends.
    end: u64,
    /// Position of its last commit, if any.
    last: Option<Position>,
}

/// Recovers one WAL file. Returns `None` if the tail of the previous file is missing.
fn read(
    path: &Path,
    number: u64,
    before: Option<PreviousFile>,
    synced: Position,
    on_commit: &mut impl FnMut(Commit),
) -> Result<Option<RecoveredFile>, OpenError> {
    let io_error = |error| OpenError::from_io(path, error);
    let corrupt = |detail: String| Err(OpenError::corrupt(path, detail));
    let wal = Bytes::from(fs::read(path).map_err(io_error)?);
    let mut reader = match WalReader::new(wal.clone(), synced) {
        Ok(reader) => reader,
        Err(WalHeaderError::Missing) if seems_synced(&wal) => {
            return corrupt("the WAL header was synced but is missing".to_owned());
        }
        Err(WalHeaderError::Missing) => {
            return Ok(Some(RecoveredFile { end: 0, last: None }));
        }
        Err(error) => return corrupt(error.to_string()),
    };
    let WalHeader { number: own_number, previous: expected, .. } = reader.header;
    if own_number != number {
        return corrupt(format!("its header belongs to WAL file {own_number}"));
    }
    // The header records where the previous file ended. A mismatch means that data was lost.
    let is_missing = |before: PreviousFile| {
        before.number < expected.number
            || (before.number == expected.number && before.end != expected.end)
    };
    if before.is_some_and(is_missing) {
        return Ok(None);
    }
    reader.by_ref().for_each(&mut *on_commit);
    if reader.is_corrupt() {
        let at = reader.at;
        return corrupt(format!("the commit at byte {at} is corrupt, but later ones are valid"));
    }
    reader.rewrite_unsynced(path).map_err(io_error)?;
    let last = Some(reader.last).filter(|last| *last > Position::default());
    Ok(Some(RecoveredFile { end: reader.changes_end as u64, last }))
}

/// Checks that the WAL files after a gap can be discarded. If one of them shows that the missing
/// data had been synced, reports the file before the gap as corrupt.
fn check_loss(
    dir: &Path,
    later: &[u64],
    before: Option<PreviousFile>,
    synced: Position,
) -> Result<(), OpenError> {
    for number in later {
        let path = wal_path(dir, *number);
        let wal = fs::read(&path).map_err(|error| OpenError::from_io(&path, error))?;
        let Ok(mut reader) = WalReader::new(wal.into(), synced) else { continue };
        reader.by_ref().for_each(drop);
        if reader.proves_earlier_files_synced() {
            let detail = format!("its tail is missing, but {} depends on it", path.display());
            let path = before.map_or(path, |before| wal_path(dir, before.number));
            return Err(OpenError::corrupt(path, detail));
        }
    }
    tracing::warn!(files = ?later, "discarding WAL files that follow lost unsynced writes");
    Ok(())
}

/// Deletes WAL files newest first, so that an interruption leaves no gap.
fn remove(dir: &Path, numbers: &[u64]) -> io::Result<()> {
    for number in numbers.iter().rev() {
        fs::remove_file(wal_path(dir, *number))?;
    }
    if numbers.is_empty() { Ok(()) } else { sync_dir(dir) }
}

/// Iterates over the commits of a WAL file, up to the first invalid frame.
pub(crate) struct WalReader {
    pub(crate) header: WalHeader,
    wal: Bytes,
    /// Offset of the next frame.
    at: usize,
    /// Offset at which the last commit read ends.
    changes_end: usize,
    last: Position,
    /// The length of the file that is known to have been synced.
    synced_bytes: u64,
    /// Commits up to this position are known to have been synced.
    synced: Position,
}

impl WalReader {
    pub(crate) fn new(wal: Bytes, synced: Position) -> Result<Self, WalHeaderError> {
        let (header, at) = (WalHeader::decode(&wal)?, HEADER_BYTES);
        let last = Position::default();
        Ok(Self { header, wal, at, changes_end: at, last, synced_bytes: 0, synced })
    }

    /// Whether this file proves that all earlier files were synced.
    pub(crate) const fn proves_earlier_files_synced(&self) -> bool {
        self.header.previous.is_synced || self.synced_bytes > 0
    }

    /// Whether later frames prove that the invalid frame at the current offset had been synced.
    fn is_corrupt(&self) -> bool {
        let rest = self.wal.get(self.at..).unwrap_or_default();
        max_synced_bytes(rest, &self.header) > self.at as u64
    }

    /// Rewrites and syncs the commits that are not known to be durable. Syncing alone is not
    /// enough: after a failed fsync, pages may be marked clean without having reached the disk.
    fn rewrite_unsynced(&self, path: &Path) -> io::Result<()> {
        let on_disk = usize::try_from(self.synced_bytes).unwrap_or(usize::MAX);
        match self.wal.get(on_disk..self.changes_end) {
            None | Some([]) => Ok(()),
            Some(unsynced) => {
                let file = File::options().write(true).open(path)?;
                file.write_all_at(unsynced, self.synced_bytes)?;
                file.sync_data()
            }
        }
    }
}

impl Iterator for WalReader {
    type Item = Commit;

    fn next(&mut self) -> Option<Commit> {
        loop {
            let frame = Frame::read(self.wal.get(self.at..)?, &self.header)?;
            let changes = decode_changes(frame.body(&self.wal)?)?;
            let (location, position) =
                (frame.location(self.header.number, self.at as u64), frame.position);
            self.at += frame.len();
            self.synced_bytes = self.synced_bytes.max(frame.synced_bytes);
            let has_position = position > Position::default();
            if has_position {
                self.last = position;
            }
            if has_position && position.index <= self.synced.index {
                self.synced_bytes = self.at as u64;
            }
            // Skip the empty frames of format 1, which only record the synced length.
            if has_position || !changes.is_empty() {
                self.changes_end = self.at;
                return Some(Commit { position, location, changes });
            }
        }
    }
}
