//! Shell. Exclusive locks on files, which keep two processes out of one data directory.

use std::fs::{File, Metadata, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// An exclusive lock on a file. It is released when it is dropped or the process exits.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Locks the file, creating it if necessary. Returns `None` if it is already locked.
    ///
    /// # Errors
    /// The file cannot be opened, or its file system does not support locks.
    pub fn try_acquire(path: &Path) -> io::Result<Option<Self>> {
        Self::try_lock(File::options().create(true).truncate(false).write(true).open(path)?)
    }

    /// Like [`FileLock::try_acquire`], for a directory that exists. It need not be writable.
    ///
    /// # Errors
    /// The directory cannot be opened, or its file system does not support such locks.
    pub fn try_acquire_directory(path: &Path) -> io::Result<Option<Self>> {
        Self::try_lock(File::open(path)?)
    }

    fn try_lock(file: File) -> io::Result<Option<Self>> {
        match file.try_lock() {
            Ok(()) => Ok(Some(Self(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// Whether `path` names the locked file, which may have been deleted or replaced.
    pub fn is_at(&self, path: &Path) -> bool {
        let inode = |metadata: io::Result<Metadata>| metadata.ok().map(|it| (it.dev(), it.ino()));
        inode(self.0.metadata()).is_some_and(|locked| inode(path.metadata()) == Some(locked))
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child that another thread is spawning holds a copy of
        // the descriptor until its `exec`, and the lock lasts as long as any copy does.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_excludes_others_until_it_is_dropped_even_if_its_descriptor_was_copied() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("LOCK");
        let lock = FileLock::try_acquire(&path).unwrap().unwrap();
        let _inherited = lock.0.try_clone().unwrap();
        assert!(FileLock::try_acquire(&path).unwrap().is_none());
        drop(lock);
        assert!(FileLock::try_acquire(&path).unwrap().is_some());
    }

    #[test]
    fn a_deleted_or_replaced_file_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("LOCK");
        let lock = FileLock::try_acquire(&path).unwrap().unwrap();
        assert!(lock.is_at(&path));
        std::fs::remove_file(&path).unwrap();
        assert!(!lock.is_at(&path));
        let replacement = FileLock::try_acquire(&path).unwrap().unwrap();
        assert!(replacement.is_at(&path) && !lock.is_at(&path));
    }
}
