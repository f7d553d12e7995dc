//! Shell. The files that hold what is in memory only otherwise: one for each memtable.
//!
//! With an fsync after each commit, zeros are written ahead of the end: a write into a hole or past
//! the end gets blocks, and the fsync after it has to wait for the file system's own journal; a
//! write over blocks that are there has not.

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
/// How many zeros are written ahead at a time.
const AHEAD_BYTES: usize = 256 << 10;
/// A larger commit is as well off without: what it writes is most of its fsync.
const MAX_COMMIT_BYTES: usize = AHEAD_BYTES / 8;
/// A larger buffer for frames is not kept.
const MAX_BUFFER_BYTES: usize = 1 << 20;

pub(super) fn path_of(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number}{EXTENSION}"))
}

/// The numbers of the journals in a directory, from the oldest to the newest.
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

/// The newest journal, and what is not on disk yet of others.
pub(super) struct Log {
    dir: PathBuf,
    head: Head,
    file: Arc<File>,
    /// Where the next frame begins.
    end: u64,
    /// That of the last commit.
    last: Position,
    /// That of the last commit whose changes are in memtables. A log that other copies of a server
    /// share may be ahead of them.
    pub(super) applied: Position,
    /// Up to where zeros were written.
    zeros_end: u64,
    /// How much is on disk; 0 until the file's name and all older journals are as well.
    on_disk: u64,
    /// Commits up to this one are on disk.
    synced: Position,
    /// Older journals that were not on disk when the next one began.
    older: Vec<Synced>,
    buffer: Vec<u8>,
}

/// Where a frame is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The number of the WAL file.
    pub journal: u64,
    /// The offset in that file, in bytes.
    pub at: u64,
    /// The length, in bytes.
    pub n_bytes: u64,
}

/// What the frame at this place holds.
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

/// A journal up to a byte, of which a sync is due or done.
#[derive(Clone)]
pub(super) struct Synced {
    number: u64,
    file: Arc<File>,
    end: u64,
}

/// What has to be synced so that everything up to some moment is on disk.
pub(super) struct SyncPoint {
    /// From the oldest to the newest.
    pub(super) journals: Vec<Synced>,
    /// That of the last commit.
    last: Position,
    /// Where it is not known that the file's name is on disk.
    new_in: Option<PathBuf>,
}

impl Log {
    /// Begins a journal after what is on disk of others, up to the commit at `last`.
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
            // Else it would stand in the way of the next attempt; if it stays, that one says so.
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

    /// Goes on in a new journal; what is not on disk yet of this one is still to be synced.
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

    /// The length of the newest journal.
    pub(super) const fn n_bytes(&self) -> u64 {
        self.end
    }

    /// The next commit follows on this one, whatever is there.
    pub(super) const fn go_on_after(&mut self, last: Position) {
        self.last = last;
        self.synced = last;
    }

    /// Commits from this index on give way to others, which are not on disk.
    pub(super) fn forget_from(&mut self, first: u64) {
        self.synced = self.synced.min(Position { index: first.saturating_sub(1), term: 0 });
    }

    /// The last commit.
    pub(super) const fn last(&self) -> Position {
        self.last
    }

    /// The last commit that is on disk with all before it.
    pub(super) const fn synced_up_to(&self) -> Position {
        self.synced
    }

    /// Writes a frame with the changes of the next commit. `syncs` says that an fsync follows.
    pub(super) fn append(&mut self, changes: &[Change], syncs: bool) -> io::Result<()> {
        self.write(self.last.next(), |body| encode_changes(changes, body), syncs).map(drop)
    }

    /// The same for a commit that has a place already, and takes that of all that were there or
    /// later.
    pub(super) fn write(
        &mut self,
        position: Position,
        put_body: impl FnOnce(&mut Vec<u8>),
        syncs: bool,
    ) -> io::Result<Place> {
        encode_frame(put_body, position, self.on_disk, self.head.salt, &mut self.buffer);
        let n_bytes = self.buffer.len();
        // The executor's limits rule this out. Written anyway, the frame would hide all later ones.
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
            // The frame alone may fit.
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

    /// What to sync for everything that was appended before.
    pub(super) fn sync_point(&self) -> SyncPoint {
        let mut journals = self.older.clone();
        let (number, file) = (self.head.number, Arc::clone(&self.file));
        journals.push(Synced { number, file, end: self.end });
        let new_in = (self.on_disk == 0).then(|| self.dir.clone());
        SyncPoint { journals, last: self.last, new_in }
    }

    /// This was synced.
    pub(super) fn synced(&mut self, point: &SyncPoint) {
        let covers = |number, end| {
            point.journals.iter().any(|synced| synced.number == number && synced.end >= end)
        };
        // The one that was the newest may have grown before the next one began.
        self.older.retain(|older| !covers(older.number, older.end));
        if let Some(newest) = point.journals.last().filter(|last| last.number == self.head.number) {
            self.on_disk = self.on_disk.max(newest.end);
        }
        self.synced = self.synced.max(point.last);
    }

    /// Waits for the disk, for everything that was appended before.
    pub(super) fn sync_changes(&mut self) -> io::Result<()> {
        let point = self.sync_point();
        point.sync()?;
        self.synced(&point);
        Ok(())
    }
}

impl SyncPoint {
    /// Waits for the disk. No failure of that may be tried again, not even for want of space.
    pub(super) fn sync(&self) -> io::Result<()> {
        for journal in &self.journals {
            journal.file.sync_data().map_err(io::Error::other)?;
        }
        self.new_in.as_deref().map_or(Ok(()), sync_dir)
    }
}
