//! Shell. Keeps flushed WAL files for an archiver and for replicas that lag, in a directory that
//! recovery does not read. Their space counts as free, because they are deleted before it is
//! needed.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, io};

use invariant::invariant;
use parking_lot::Mutex;
use shell::durable_file::if_exists;
use tokio::time::Instant;

use crate::RetainedLog;
use crate::format::ENGINE_DIR;
use crate::wal::{list_wal_numbers, wal_path};

pub(super) const RETAINED_DIR: &str = "retained";
/// An archived file is kept until it has this age, because a second archiver may not be as far.
const MIN_AGE: Duration = Duration::from_secs(60);

/// The directory in which the store in `dir` retains flushed log.
#[must_use]
pub fn retained_log_path(dir: &Path) -> PathBuf {
    dir.join(ENGINE_DIR).join(RETAINED_DIR)
}

struct RetainedFile {
    number: u64,
    n_bytes: u64,
    /// None of its committed entries has a higher index.
    max_index: u64,
    since: Instant,
}

pub(super) struct Retention {
    dir: PathBuf,
    /// Oldest first.
    files: Mutex<VecDeque<RetainedFile>>,
    usage: Mutex<RetainedLog>,
    /// A replica needs the files from this number on.
    first_held: AtomicU64,
    is_held_for_snapshot: AtomicBool,
    /// The files before this number hold deleted data for too long to be kept for a replica.
    first_unexpired: AtomicU64,
    /// No file from this number on has been deleted.
    first_intact: AtomicU64,
}

impl Retention {
    /// Finds the files of earlier processes, given the index of the last entry.
    pub(super) fn open(engine_dir: &Path, max_index: u64) -> io::Result<Self> {
        let dir = engine_dir.join(RETAINED_DIR);
        let first_live = list_wal_numbers(engine_dir)?.first().copied().unwrap_or(0);
        let retention = Self {
            dir,
            files: Mutex::default(),
            usage: Mutex::default(),
            first_held: AtomicU64::new(u64::MAX),
            is_held_for_snapshot: AtomicBool::new(false),
            first_unexpired: AtomicU64::new(0),
            first_intact: AtomicU64::new(0),
        };
        for number in if_exists(list_wal_numbers(&retention.dir))?.unwrap_or_default() {
            let path = wal_path(&retention.dir, number);
            if number < first_live {
                retention.push(number, path.metadata()?.len(), max_index);
            } else {
                // The numbers start over if recovery finds no file.
                fs::remove_file(path)?;
            }
        }
        Ok(retention)
    }

    pub(super) fn usage(&self) -> RetainedLog {
        *self.usage.lock()
    }

    /// See [`ReplicaEngine::hold_wals_from`](crate::ReplicaEngine::hold_wals_from).
    pub(super) fn hold_from(&self, first: u64, is_for_snapshot: bool) {
        self.first_held.store(first, Ordering::SeqCst);
        self.is_held_for_snapshot.store(is_for_snapshot, Ordering::SeqCst);
    }

    pub(super) fn is_held_for_snapshot(&self) -> bool {
        self.is_held_for_snapshot.load(Ordering::SeqCst)
    }

    pub(super) fn is_held(&self, number: u64) -> bool {
        number >= self.first_held.load(Ordering::SeqCst).max(self.first_unexpired())
    }

    pub(super) fn expire_before(&self, number: u64) {
        self.first_unexpired.store(number, Ordering::SeqCst);
    }

    pub(super) fn first_unexpired(&self) -> u64 {
        self.first_unexpired.load(Ordering::SeqCst)
    }

    pub(super) fn has_held_files(&self) -> bool {
        self.files.lock().back().is_some_and(|file| self.is_held(file.number))
    }

    pub(super) fn first_intact(&self) -> u64 {
        self.first_intact.load(Ordering::SeqCst)
    }

    /// Must be called before any WAL file is deleted, whether or not it was retained.
    pub(super) fn record_deletion(&self, number: u64) {
        self.first_intact.fetch_max(number + 1, Ordering::SeqCst);
    }

    /// Takes over a flushed file. After an error, it is still in its place.
    pub(super) fn adopt(&self, path: &Path, number: u64, max_index: u64) -> io::Result<()> {
        let n_bytes = path.metadata()?.len();
        fs::create_dir_all(&self.dir)?;
        fs::rename(path, wal_path(&self.dir, number))?;
        self.push(number, n_bytes, max_index);
        Ok(())
    }

    fn push(&self, number: u64, n_bytes: u64, max_index: u64) {
        let mut files = self.files.lock();
        files.push_back(RetainedFile { number, n_bytes, max_index, since: Instant::now() });
        self.usage.lock().n_bytes += n_bytes;
    }

    /// Deletes the files that nobody needs, and those over the limit. `archived_index` is `None`
    /// without an archiver. Returns whether there were any.
    pub(super) fn trim(&self, archived_index: Option<u64>, limit_bytes: u64) -> bool {
        let mut has_deleted = false;
        while let Some(file) = self.pop_unwanted(archived_index, limit_bytes) {
            has_deleted = true;
            self.record_deletion(file.number);
            if let Err(error) = if_exists(fs::remove_file(wal_path(&self.dir, file.number))) {
                tracing::warn!(%error, file.number, "cannot delete a retained WAL file");
            }
        }
        let files = self.files.lock();
        let unarchived =
            files.iter().filter(|file| archived_index.is_some_and(|index| file.max_index >= index));
        let unarchived_bytes = unarchived.map(|file| file.n_bytes).sum();
        let mut usage = self.usage.lock();
        invariant!(
            usage.n_bytes == files.iter().map(|file| file.n_bytes).sum::<u64>(),
            "each retained file is counted once"
        );
        *usage = RetainedLog { unarchived_bytes, limit_bytes, ..*usage };
        has_deleted
    }

    fn pop_unwanted(&self, archived_index: Option<u64>, limit_bytes: u64) -> Option<RetainedFile> {
        let mut files = self.files.lock();
        let mut usage = self.usage.lock();
        let file = files.pop_front_if(|file| {
            let is_archived = archived_index
                .is_none_or(|index| file.max_index < index && file.since.elapsed() >= MIN_AGE);
            usage.n_bytes > limit_bytes || is_archived && !self.is_held(file.number)
        })?;
        usage.n_bytes -= file.n_bytes;
        Some(file)
    }
}
