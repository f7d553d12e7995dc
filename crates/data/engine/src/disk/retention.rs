//! Shell. Keeps flushed WAL files until they have been archived, in a directory that recovery does
//! not read. Their space counts as free, because they are deleted before it is needed.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;
use shell::durable_file::if_exists;
use tokio::time::Instant;

use crate::RetainedLog;
use crate::format::ENGINE_DIR;
use crate::wal::{list_wal_numbers, wal_path};

pub(super) const RETAINED_DIR: &str = "retained";
/// An archived file is kept until it has this age, because a second archiver may not be as far.
const MIN_AGE: Duration = Duration::from_secs(60);

/// The directory in which the store in `dir` retains its log for an archiver.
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
}

impl Retention {
    /// Finds the files of earlier processes, given the index of the last entry.
    pub(super) fn open(engine_dir: &Path, max_index: u64) -> io::Result<Self> {
        let dir = engine_dir.join(RETAINED_DIR);
        let first_live = list_wal_numbers(engine_dir)?.first().copied().unwrap_or(0);
        let retention = Self { dir, files: Mutex::default(), usage: Mutex::default() };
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

    /// Deletes the files that are archived or over the limit. Returns whether there were any.
    pub(super) fn trim(&self, archived_index: u64, limit_bytes: u64) -> bool {
        let mut has_deleted = false;
        while let Some(file) = self.pop_unwanted(archived_index, limit_bytes) {
            has_deleted = true;
            if let Err(error) = if_exists(fs::remove_file(wal_path(&self.dir, file.number))) {
                tracing::warn!(%error, file.number, "cannot delete a retained WAL file");
            }
        }
        let files = self.files.lock();
        let unarchived = files.iter().filter(|file| file.max_index >= archived_index);
        let unarchived_bytes = unarchived.map(|file| file.n_bytes).sum();
        let mut usage = self.usage.lock();
        *usage = RetainedLog { unarchived_bytes, limit_bytes, ..*usage };
        has_deleted
    }

    fn pop_unwanted(&self, archived_index: u64, limit_bytes: u64) -> Option<RetainedFile> {
        let mut files = self.files.lock();
        let mut usage = self.usage.lock();
        let file = files.pop_front_if(|file| {
            usage.n_bytes > limit_bytes
                || file.max_index < archived_index && file.since.elapsed() >= MIN_AGE
        })?;
        usage.n_bytes -= file.n_bytes;
        Some(file)
    }
}
