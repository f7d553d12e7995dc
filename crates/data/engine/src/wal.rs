//! Shell. The write-ahead log (WAL), which makes memtables durable. Each memtable has one file.
//!
//! When every commit is fsynced, the file is padded with zeros ahead of its end. A write into a
//! hole or past the end allocates blocks, which makes the next fsync wait for the file system's
//! journal. Overwriting allocated blocks avoids that wait.

pub(crate) mod frame;
pub(crate) mod last_sync;
pub(crate) mod recovery;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use invariant::invariant;
use shell::durable_file::sync_dir;
use shell::rng::{OsRng, Rng as _};

use super::Change;
use crate::error::is_no_space;
use crate::format::{self, Generation};
use crate::position::Position;
use frame::{
    FORMAT, FORMAT_WITHOUT_COMPRESSION, HEADER_BYTES, PreviousFile, WalHeader, encode_changes,
    encode_frame,
};

const EXTENSION: &str = ".jnl";
/// Size of the zero padding that is written at a time.
const PADDING_BYTES: usize = 256 << 10;
/// Larger commits gain nothing from padding, because their own data dominates the fsync.
const MAX_PADDED_COMMIT_BYTES: usize = PADDING_BYTES / 8;
/// The frame buffer is shrunk to this capacity after each write.
const MAX_BUFFER_BYTES: usize = 1 << 20;

pub(super) fn wal_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number}{EXTENSION}"))
}

/// Lists the numbers of the WAL files in a directory, oldest first.
pub(super) fn list_wal_numbers(dir: &Path) -> io::Result<Vec<u64>> {
    let mut list_wal_numbers = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(EXTENSION)?.parse().ok());
        list_wal_numbers.extend::<Option<u64>>(number);
    }
    list_wal_numbers.sort_unstable();
    Ok(list_wal_numbers)
}

/// Appends to the newest WAL file, and tracks older files that still need a sync.
pub(super) struct Wal {
    dir: PathBuf,
    header: WalHeader,
    file: Arc<File>,
    /// Offset of the next frame.
    end: u64,
    /// What `end` would be without compression.
    plain_end: u64,
    /// Position of the last appended commit.
    last: Position,
    /// Position of the last commit applied to a memtable. In a replica it may trail `last`.
    pub(super) applied: Position,
    /// Offset at which the zero padding ends.
    padding_end: u64,
    /// Synced length of the file. Stays 0 until its directory entry and all older files are synced.
    synced_bytes: u64,
    /// Commits up to this position are durable.
    synced: Position,
    /// Older files that had unsynced data when the WAL was rotated.
    older: Vec<SyncTarget>,
    buffer: Vec<u8>,
}

/// The location of a frame in the WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameLocation {
    /// The number of the WAL file.
    pub wal_number: u64,
    /// The offset in that file, in bytes.
    pub offset: u64,
    /// The length, in bytes.
    pub n_bytes: u64,
    /// The length without compression, in bytes. A reader needs this much memory.
    pub n_plain_bytes: u64,
}

impl FrameLocation {
    /// The location of a frame that is not compressed.
    #[must_use]
    pub const fn plain(wal_number: u64, offset: u64, n_bytes: u64) -> Self {
        Self { wal_number, offset, n_bytes, n_plain_bytes: n_bytes }
    }

    /// Includes the frames at `next`, if they follow directly and the result does not exceed
    /// `max_plain_bytes`.
    #[must_use]
    pub fn joined(self, next: Self, max_plain_bytes: u64) -> Option<Self> {
        let n_plain_bytes = self.n_plain_bytes + next.n_plain_bytes;
        let follows =
            (next.wal_number, next.offset) == (self.wal_number, self.offset + self.n_bytes);
        let joined = Self { n_bytes: self.n_bytes + next.n_bytes, n_plain_bytes, ..self };
        (follows && n_plain_bytes <= max_plain_bytes).then_some(joined)
    }
}

/// A WAL file and the length that a sync covers.
#[derive(Clone)]
pub(super) struct SyncTarget {
    number: u64,
    file: Arc<File>,
    end: u64,
}

/// The files to sync to make all commits up to some point durable.
pub(super) struct SyncPoint {
    pub(super) files: Vec<SyncTarget>,
    /// Position of the last commit covered.
    last: Position,
    /// The directory to sync, if the newest file's directory entry may not be durable yet.
    dir_to_sync: Option<PathBuf>,
}

impl Wal {
    /// Creates a WAL file, in the format that the enclosing store allows. All commits up to `last`
    /// must already be durable.
    pub(super) fn create(
        dir: &Path,
        number: u64,
        previous: PreviousFile,
        last: Position,
    ) -> io::Result<Self> {
        let format = match dir.parent().map(format::generation) {
            Some(Ok(generation)) if generation >= Generation::CompressedLog => FORMAT,
            _ => FORMAT_WITHOUT_COMPRESSION,
        };
        let header = WalHeader { format, number, previous, salt: OsRng.next_u64() as u32 };
        let path = wal_path(dir, number);
        let file = File::options().write(true).create_new(true).open(&path)?;
        file.write_all_at(&header.encode(), 0).inspect_err(|_| {
            // A leftover file would make the retry fail. If removal fails, the retry reports it.
            let _ = std::fs::remove_file(&path);
        })?;
        Ok(Self {
            dir: dir.to_owned(),
            header,
            file: Arc::new(file),
            end: HEADER_BYTES as u64,
            plain_end: HEADER_BYTES as u64,
            last,
            applied: last,
            padding_end: 0,
            synced_bytes: 0,
            synced: last,
            older: Vec::new(),
            buffer: Vec::new(),
        })
    }

    /// Switches to a new file and returns its number. The next sync also covers the old file.
    pub(super) fn rotate(&mut self) -> io::Result<u64> {
        let is_synced = self.synced_bytes >= self.end;
        let before = PreviousFile { number: self.header.number, end: self.end, is_synced };
        let next = Self::create(&self.dir, self.header.number + 1, before, self.last)?;
        let previous = std::mem::replace(self, next);
        self.applied = previous.applied;
        self.older = previous.older;
        self.synced = previous.synced;
        if !is_synced {
            let (number, end) = (previous.header.number, previous.end);
            self.older.push(SyncTarget { number, file: previous.file, end });
        }
        Ok(self.header.number)
    }

    /// The length of the newest file without padding and compression, which bounds its replay.
    pub(super) const fn n_bytes(&self) -> u64 {
        self.plain_end
    }

    /// The number of the newest file, and the end of its last frame.
    pub(super) const fn end(&self) -> (u64, u64) {
        (self.header.number, self.end)
    }

    /// Resets the position so that the next commit follows `last`, regardless of what was written.
    pub(super) const fn reset_to(&mut self, last: Position) {
        self.last = last;
        self.synced = last;
    }

    /// Lowers the synced position, because unsynced entries are replacing those from index `first`.
    pub(super) fn supersede_from(&mut self, first: u64) {
        self.synced = self.synced.min(Position { index: first.saturating_sub(1), term: 0 });
    }

    pub(super) const fn last(&self) -> Position {
        self.last
    }

    /// Returns the position up to which all commits are durable.
    pub(super) const fn synced_position(&self) -> Position {
        self.synced
    }

    /// Appends the next commit. `syncs` is a hint that an fsync follows.
    pub(super) fn append(&mut self, changes: &[Change], syncs: bool) -> io::Result<()> {
        self.write(self.last.next(), |body| encode_changes(changes, body), syncs).map(drop)
    }

    /// Appends a commit at a given position, superseding all entries with that index or higher.
    pub(super) fn write(
        &mut self,
        position: Position,
        put_body: impl FnOnce(&mut Vec<u8>),
        syncs: bool,
    ) -> io::Result<FrameLocation> {
        let n_plain_bytes =
            encode_frame(put_body, position, self.synced_bytes, &self.header, &mut self.buffer)
                as u64;
        let n_bytes = self.buffer.len();
        // The executor's limits prevent this. Such a frame would make all later ones unreadable.
        if u32::try_from(n_bytes).is_err() {
            return Err(io::Error::other("a commit is too long for its length field"));
        }
        let end = self.end + n_bytes as u64;
        let is_padded = syncs && end > self.padding_end && n_bytes <= MAX_PADDED_COMMIT_BYTES;
        if is_padded {
            self.buffer.resize(n_bytes + PADDING_BYTES, 0);
        }
        match self.file.write_all_at(&self.buffer, self.end) {
            Ok(()) if is_padded => self.padding_end = end + PADDING_BYTES as u64,
            // The frame may still fit without the padding.
            Err(error) if is_padded && is_no_space(&error) => {
                self.buffer.truncate(n_bytes);
                self.file.write_all_at(&self.buffer, self.end)?;
            }
            written => written?,
        }
        let location = FrameLocation {
            wal_number: self.header.number,
            offset: self.end,
            n_bytes: n_bytes as u64,
            n_plain_bytes,
        };
        self.plain_end += n_plain_bytes;
        self.end = end;
        self.last = position;
        self.buffer.clear();
        self.buffer.shrink_to(MAX_BUFFER_BYTES);
        Ok(location)
    }

    /// Returns a sync point that covers everything appended so far.
    pub(super) fn sync_point(&self) -> SyncPoint {
        let mut wals = self.older.clone();
        let (number, file) = (self.header.number, Arc::clone(&self.file));
        wals.push(SyncTarget { number, file, end: self.end });
        let dir_to_sync = (self.synced_bytes == 0).then(|| self.dir.clone());
        SyncPoint { files: wals, last: self.last, dir_to_sync }
    }

    /// Records that `point` has been synced.
    pub(super) fn synced(&mut self, point: &SyncPoint) {
        let covers = |number, end| {
            point.files.iter().any(|synced| synced.number == number && synced.end >= end)
        };
        // The point's newest file may have grown and been rotated since, and is then not covered.
        self.older.retain(|older| !covers(older.number, older.end));
        if let Some(newest) = point.files.last().filter(|last| last.number == self.header.number) {
            self.synced_bytes = self.synced_bytes.max(newest.end);
        }
        self.synced = self.synced.max(point.last);
        invariant!(self.synced_bytes <= self.end, "no frame counts as synced before it is written");
    }

    /// Makes everything appended so far durable.
    pub(super) fn sync_changes(&mut self) -> io::Result<()> {
        let point = self.sync_point();
        point.sync()?;
        self.synced(&point);
        invariant!(
            self.older.is_empty() && self.synced_bytes == self.end && self.synced >= self.last,
            "a sync covers every earlier commit, in all WAL files"
        );
        Ok(())
    }
}

impl SyncPoint {
    /// Syncs the files. A failed fsync must never be retried, even if the volume was full.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.sync_with(sync_dir)
    }

    /// Like [`SyncPoint::sync`], with the given function to sync the directory.
    pub(super) fn sync_with(&self, sync_dir: fn(&Path) -> io::Result<()>) -> io::Result<()> {
        for wal in &self.files {
            wal.file.sync_data().map_err(not_retryable)?;
        }
        self.dir_to_sync.as_deref().map_or(Ok(()), sync_dir).map_err(not_retryable)
    }
}

/// Hides that an fsync failed for lack of space, because callers retry such errors.
pub(super) fn not_retryable(error: io::Error) -> io::Error {
    if is_no_space(&error) { io::Error::other(error) } else { error }
}
