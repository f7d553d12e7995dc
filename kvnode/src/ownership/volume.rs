//! Shell. The exclusive lock on a data directory, and the errors of opening one.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use handoff::ClusterId;
use ring::ClusterVersion;
use shell::file_lock::FileLock;

const LOCK_FILE: &str = "LOCK";
/// How long to wait for the lock, since the previous process may still be shutting down.
const LOCK_WAIT: Duration = Duration::from_secs(5);
const LOCK_RETRY: Duration = Duration::from_millis(20);
/// A copy of one shard's directory cannot be restored, because the other shards have moved on.
const DAMAGE_REMEDY: &str = "rebuild this replica if the shard is replicated, or else restore the \
    whole cluster from a backup (see \"Storage errors\" in docs/troubleshooting.md)";

/// The reason that a data directory cannot be used. Each message names the remedy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error(
        "{} is in use by another process; stop that process, or choose another directory",
        .dir.display()
    )]
    Locked { dir: PathBuf },
    #[error(
        "cannot use {}: {source}; check the directory, its permissions and the disk",
        .path.display()
    )]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "{} belongs to cluster {found}, not to {expected}; start it with that cluster ID, or \
         choose the right directory",
        .path.display()
    )]
    OtherCluster { path: PathBuf, found: ClusterId, expected: ClusterId },
    #[error(
        "{} belongs to shard {found}, not to {expected}; keep it, and give each shard its own \
         volume back",
        .path.display()
    )]
    OtherShard { path: PathBuf, found: String, expected: String },
    #[error(
        "{} is damaged: {detail}; {DAMAGE_REMEDY}",
        .path.display()
    )]
    Damaged { path: PathBuf, detail: String },
    #[error(
        "{} has format {found}, but this binary reads {supported}; start the version of ringkv \
         that wrote it",
        .path.display()
    )]
    Format { path: PathBuf, found: u8, supported: u8 },
    #[error(
        "{} has cluster version {version}, which this release cannot read; start the release that \
         finalized the upgrade",
        .path.display()
    )]
    NewerVersion { path: PathBuf, version: ClusterVersion },
    #[error(
        "the store in {} has lost data: it has decisions up to {store}, but {decided} were \
         made; {DAMAGE_REMEDY}",
        .dir.display()
    )]
    StoreBehind { dir: PathBuf, store: u64, decided: u64 },
}

/// Held for as long as the process uses the directory.
#[derive(Debug)]
pub(crate) struct VolumeLock {
    _lock: FileLock,
    path: PathBuf,
}

impl VolumeLock {
    /// Acquires the lock, creating the directory if needed. Blocks for up to [`LOCK_WAIT`] while
    /// another process holds it.
    pub(crate) fn acquire(dir: &Path) -> Result<Self, VolumeError> {
        Self::acquire_with_timeout(dir, LOCK_WAIT)
    }

    /// Removes the lock file of an emptied directory. A failure only leaves an empty file behind.
    pub(crate) fn remove_file(&self) {
        let _ = fs::remove_file(&self.path);
    }

    fn acquire_with_timeout(dir: &Path, wait: Duration) -> Result<Self, VolumeError> {
        let path = dir.join(LOCK_FILE);
        let failed = |source| VolumeError::Io { path: path.clone(), source };
        shell::private_dir::create(dir).map_err(failed)?;
        let started = Instant::now();
        loop {
            match FileLock::try_acquire(&path).map_err(failed)? {
                Some(lock) => return Ok(Self { _lock: lock, path }),
                None if started.elapsed() < wait => shell::blocking::sleep(LOCK_RETRY),
                None => return Err(VolumeError::Locked { dir: dir.to_owned() }),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_is_exclusive() {
        let dir = tempfile::TempDir::new().unwrap();
        let lock = VolumeLock::acquire(dir.path()).unwrap();
        let error =
            VolumeLock::acquire_with_timeout(dir.path(), Duration::from_millis(1)).unwrap_err();
        assert!(error.to_string().contains("in use by another process"), "{error}");
        drop(lock);
        VolumeLock::acquire(dir.path()).unwrap();
    }
}
