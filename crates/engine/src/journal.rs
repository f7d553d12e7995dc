//! Shell. The write-ahead log (WAL), which makes memtables durable. Each memtable has one file.
//!
//! When every commit is fsynced, the file is padded with zeros ahead of its end. A write into a
//! hole or past the end allocates blocks, which makes the next fsync wait for the file system's
//! journal. Overwriting allocated blocks avoids that wait.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use shell::rng::{OsRng, Rng as _};

use super::Change;
use super::frame::{
    Before, FORMAT, Frame, HEAD_BYTES, Head, Position, encode_changes, encode_frame,
};
use crate::durable_file::sync_dir;
use crate::error::is_no_space;

const EXTENSION: &str = ".jnl";
/// Size of the zero padding that is written at a time.
const AHEAD_BYTES: usize = 256 << 10;
/// Larger commits gain nothing from padding, because their own data dominates the fsync.
const MAX_COMMIT_BYTES: usize = AHEAD_BYTES / 8;
/// The frame buffer is shrunk to this capacity after each write.
const MAX_BUFFER_BYTES: usize = 1 << 20;

pub(super) fn path_of(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number}{EXTENSION}"))
}

/// Lists the numbers of the WAL files in a directory, oldest first.
pub(super) fn numbers(dir: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(EXTENSION)?.parse().ok());
        numbers.extend::<Option<u64>>(number);
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// Appends to the newest WAL file, and tracks older files that still need a sync.
pub(super) struct Log {
    dir: PathBuf,
    head: Head,
    file: Arc<File>,
    /// Offset of the next frame.
    end: u64,
    /// Position of the last appended commit.
    last: Position,
    /// Position of the last commit applied to a memtable. In a replica it may trail `last`.
    pub(super) applied: Position,
    /// Offset at which the zero padding ends.
    zeros_end: u64,
    /// Synced length of the file. Stays 0 until its directory entry and all older files are synced.
    on_disk: u64,
    /// Commits up to this position are durable.
    synced: Position,
    /// Older files that had unsynced data when the WAL was rotated.
    older: Vec<Synced>,
    buffer: Vec<u8>,
}

/// The location of a frame in the WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The number of the WAL file.
    pub journal: u64,
    /// The offset in that file, in bytes.
    pub at: u64,
    /// The length, in bytes.
    pub n_bytes: u64,
}

/// Reads a frame, verifies it, and returns its body.
pub(super) fn read_body(dir: &Path, place: Place) -> io::Result<Bytes> {
    let file = File::open(path_of(dir, place.journal))?;
    let mut head = [0; HEAD_BYTES];
    file.read_exact_at(&mut head, 0)?;
    let head = Head::decode(&head).map_err(io::Error::other)?;
    let mut frame = vec![0; usize::try_from(place.n_bytes).unwrap_or(usize::MAX)];
    file.read_exact_at(&mut frame, place.at)?;
    let frame = Bytes::from(frame);
    let body = Frame::read(&frame, &head).map(|found| frame.slice_ref(found.body));
    body.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// A WAL file and the length that a sync covers.
#[derive(Clone)]
pub(super) struct Synced {
    number: u64,
    file: Arc<File>,
    end: u64,
}

/// The files to sync to make all commits up to some point durable.
pub(super) struct SyncPoint {
    pub(super) journals: Vec<Synced>,
    /// Position of the last commit covered.
    last: Position,
    /// The directory to sync, if the newest file's directory entry may not be durable yet.
    new_in: Option<PathBuf>,
}

impl Log {
    /// Creates a WAL file. All commits up to `last` must already be durable.
    pub(super) fn begin(
        dir: &Path,
        number: u64,
        before: Before,
        last: Position,
    ) -> io::Result<Self> {
        let head = Head { format: FORMAT, number, before, salt: OsRng.next_u64() as u32 };
        let path = path_of(dir, number);
        let file = File::options().write(true).create_new(true).open(&path)?;
        file.write_all_at(&head.encode(), 0).inspect_err(|_| {
            // A leftover file would make the retry fail. If removal fails, the retry reports it.
            let _ = std::fs::remove_file(&path);
        })?;
        Ok(Self {
            dir: dir.to_owned(),
            head,
            file: Arc::new(file),
            end: HEAD_BYTES as u64,
            last,
            applied: last,
            zeros_end: 0,
            on_disk: 0,
            synced: last,
            older: Vec::new(),
            buffer: Vec::new(),
        })
    }

    /// Switches to a new file and returns its number. The next sync also covers the old file.
    pub(super) fn begin_next(&mut self) -> io::Result<u64> {
        let is_on_disk = self.on_disk >= self.end;
        let before = Before { number: self.head.number, end: self.end, is_on_disk };
        let next = Self::begin(&self.dir, self.head.number + 1, before, self.last)?;
        let former = std::mem::replace(self, next);
        self.applied = former.applied;
        self.older = former.older;
        self.synced = former.synced;
        if !is_on_disk {
            let (number, end) = (former.head.number, former.end);
            self.older.push(Synced { number, file: former.file, end });
        }
        Ok(self.head.number)
    }

    /// The length of the newest file, excluding padding.
    pub(super) const fn n_bytes(&self) -> u64 {
        self.end
    }

    /// Resets the position so that the next commit follows `last`, regardless of what was written.
    pub(super) const fn go_on_after(&mut self, last: Position) {
        self.last = last;
        self.synced = last;
    }

    /// Lowers the synced position, because unsynced entries are replacing those from index `first`.
    pub(super) fn forget_from(&mut self, first: u64) {
        self.synced = self.synced.min(Position { index: first.saturating_sub(1), term: 0 });
    }

    pub(super) const fn last(&self) -> Position {
        self.last
    }

    /// Returns the position up to which all commits are durable.
    pub(super) const fn synced_up_to(&self) -> Position {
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
    ) -> io::Result<Place> {
        encode_frame(put_body, position, self.on_disk, self.head.salt, &mut self.buffer);
        let n_bytes = self.buffer.len();
        // The executor's limits prevent this. Such a frame would make all later ones unreadable.
        if u32::try_from(n_bytes).is_err() {
            return Err(io::Error::other("a commit is too long for its length field"));
        }
        let end = self.end + n_bytes as u64;
        let is_with_zeros = syncs && end > self.zeros_end && n_bytes <= MAX_COMMIT_BYTES;
        if is_with_zeros {
            self.buffer.resize(n_bytes + AHEAD_BYTES, 0);
        }
        match self.file.write_all_at(&self.buffer, self.end) {
            Ok(()) if is_with_zeros => self.zeros_end = end + AHEAD_BYTES as u64,
            // The frame may still fit without the padding.
            Err(error) if is_with_zeros && is_no_space(&error) => {
                self.buffer.truncate(n_bytes);
                self.file.write_all_at(&self.buffer, self.end)?;
            }
            written => written?,
        }
        let place = Place { journal: self.head.number, at: self.end, n_bytes: n_bytes as u64 };
        self.end = end;
        self.last = position;
        self.buffer.clear();
        self.buffer.shrink_to(MAX_BUFFER_BYTES);
        Ok(place)
    }

    /// Returns a sync point that covers everything appended so far.
    pub(super) fn sync_point(&self) -> SyncPoint {
        let mut journals = self.older.clone();
        let (number, file) = (self.head.number, Arc::clone(&self.file));
        journals.push(Synced { number, file, end: self.end });
        let new_in = (self.on_disk == 0).then(|| self.dir.clone());
        SyncPoint { journals, last: self.last, new_in }
    }

    /// Records that `point` has been synced.
    pub(super) fn synced(&mut self, point: &SyncPoint) {
        let covers = |number, end| {
            point.journals.iter().any(|synced| synced.number == number && synced.end >= end)
        };
        // The point's newest file may have grown and been rotated since, and is then not covered.
        self.older.retain(|older| !covers(older.number, older.end));
        if let Some(newest) = point.journals.last().filter(|last| last.number == self.head.number) {
            self.on_disk = self.on_disk.max(newest.end);
        }
        self.synced = self.synced.max(point.last);
    }

    pub(super) fn sync_changes(&mut self) -> io::Result<()> {
        let point = self.sync_point();
        point.sync()?;
        self.synced(&point);
        Ok(())
    }
}

impl SyncPoint {
    /// Syncs the files. A failed fsync must never be retried, even if the volume was full.
    pub(super) fn sync(&self) -> io::Result<()> {
        for journal in &self.journals {
            journal.file.sync_data().map_err(io::Error::other)?;
        }
        self.new_in.as_deref().map_or(Ok(()), sync_dir)
    }
}
