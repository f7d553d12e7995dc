//! Shell. Reserves disk space for operations that free space: deletions must be written to the WAL,
//! and a compaction writes its output before it deletes its input.
//!
//! A preallocated file holds the space so that no other program can use it. The file is deleted
//! when the volume or a quota is full, and recreated when space is available again. Until then the
//! volume counts as full.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate, statvfs};

use crate::error::is_no_space;
use crate::format::ENGINE_DIR;

/// Below this much free space the reserve is released before any write has failed, because small
/// files outside the engine need space too.
const MIN_AVAILABLE_BYTES: u64 = 8 << 20;
const FILE: &str = "RESERVE";

/// The file that holds the reserve of the store in `dir`, unless that is in use.
#[must_use]
pub fn reserve_path(dir: &Path) -> PathBuf {
    dir.join(ENGINE_DIR).join(FILE)
}

pub(super) struct Reserve {
    path: PathBuf,
    n_bytes: u64,
    is_held: Mutex<bool>,
}

impl Reserve {
    /// Reserves `n_bytes` on the directory's volume, if that much space is available.
    pub(super) fn open(dir: &Path, n_bytes: u64) -> io::Result<Self> {
        let path = dir.join(FILE);
        let was_held = path.try_exists()?;
        let reserve = Self { path, n_bytes, is_held: Mutex::new(false) };
        if was_held {
            reserve.acquire();
        }
        reserve.maintain()?;
        Ok(reserve)
    }

    /// Returns the free space including the reserve.
    pub(super) fn available_bytes(&self) -> io::Result<u64> {
        let volume = statvfs(self.path.parent().unwrap_or(&self.path))?;
        let reserved_bytes = if *self.is_held.lock() { self.n_bytes } else { 0 };
        Ok(volume.f_bavail.saturating_mul(volume.f_frsize) + reserved_bytes)
    }

    /// Returns the size of the file system.
    pub(super) fn total_bytes(&self) -> io::Result<u64> {
        let volume = statvfs(self.path.parent().unwrap_or(&self.path))?;
        Ok(volume.f_blocks.saturating_mul(volume.f_frsize))
    }

    /// Like [`Reserve::available_bytes`], but 0 while the reserve is released, because that space
    /// must not be used for new data.
    pub(super) fn free_bytes(&self) -> io::Result<u64> {
        let available_bytes = self.available_bytes()?;
        Ok(if *self.is_held.lock() { available_bytes } else { 0 })
    }

    /// Releases the reserve if the volume is nearly full, and reacquires it once there is space.
    /// Call about once per second.
    pub(super) fn maintain(&self) -> io::Result<()> {
        let available_bytes = self.available_bytes()?;
        let is_held = *self.is_held.lock();
        if is_held && available_bytes < self.n_bytes + MIN_AVAILABLE_BYTES {
            self.release();
        } else if !is_held && available_bytes >= self.n_bytes + 2 * MIN_AVAILABLE_BYTES {
            self.acquire();
        }
        Ok(())
    }

    /// Runs a write. If it runs out of space, releases the reserve and retries once.
    pub(super) fn write<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        match write() {
            Err(error) if is_no_space(&error) && self.release() => write(),
            written => written,
        }
    }

    /// Releases the reserve. Returns whether it was held.
    pub(super) fn release(&self) -> bool {
        let was_held = std::mem::take(&mut *self.is_held.lock());
        if was_held {
            tracing::warn!(n_bytes = self.n_bytes, "the volume is full; its reserve is in use");
            if let Err(error) = std::fs::remove_file(&self.path) {
                tracing::error!(%error, "cannot remove the file that reserves disk space");
            }
        }
        was_held
    }

    fn acquire(&self) {
        let mut is_held = self.is_held.lock();
        match allocate(&self.path, self.n_bytes) {
            Ok(()) => *is_held = true,
            Err(error) => {
                tracing::debug!(%error, "cannot reserve disk space yet");
                let _ = std::fs::remove_file(&self.path);
            }
        }
    }
}

fn allocate(path: &Path, n_bytes: u64) -> io::Result<()> {
    let mut file = File::options().create(true).truncate(false).write(true).open(path)?;
    file.set_len(n_bytes)?;
    if n_bytes == 0 {
        return Ok(());
    }
    match fallocate(&file, FallocateFlags::empty(), 0, n_bytes).map_err(io::Error::from) {
        // Without fallocate, the only way to allocate blocks is to write them.
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            io::copy(&mut io::repeat(0).take(n_bytes), &mut file).map(|_| ())
        }
        allocated => allocated,
    }
}
