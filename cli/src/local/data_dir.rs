//! Shell. The directory of a local cluster: its lock, its files, and where everything lies.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};

use super::cluster_file::ClusterFile;
use crate::failure::Failure;

const LOCK_FILE: &str = "LOCK";
const LOGS: &str = "logs";
/// In the directory of a host: those of the copies of other servers.
pub(super) const GUESTS: &str = "copies";

/// The directory, locked for as long as this value lives.
#[derive(Debug)]
pub(super) struct DataDir {
    root: PathBuf,
    /// Whether it was made for this run.
    is_new: bool,
    _lock: File,
}

impl DataDir {
    /// Makes the directory where it is missing, and locks it.
    pub(super) fn open(root: &Path) -> Result<Self, Failure> {
        let is_new = !root.exists();
        let make = || -> io::Result<(PathBuf, File)> {
            fs::create_dir_all(root)?;
            let root = root.canonicalize()?;
            let lock = root.join(LOCK_FILE);
            let lock = File::options().create(true).truncate(false).write(true).open(lock)?;
            Ok((root, lock))
        };
        let what = || format!("make the data directory {} (--data names another)", root.display());
        let (root, lock) = make().with_context(what).map_err(Failure::storage)?;
        match lock.try_lock() {
            Ok(()) if is_at(&lock, &root.join(LOCK_FILE)) => {
                fs::create_dir_all(root.join(LOGS)).with_context(what).map_err(Failure::storage)?;
                Ok(Self { root, is_new, _lock: lock })
            }
            Ok(()) => Err(Failure::unavailable(format!(
                "{} was just removed by another `ringkv local` that could not begin; try again",
                root.display()
            ))),
            Err(TryLockError::WouldBlock) => Err(Failure::unavailable(format!(
                "{} is in use by another `ringkv local`: stop that one, or name another \
                 directory with --data",
                root.display()
            ))),
            Err(TryLockError::Error(error)) => Err(Failure::storage(
                anyhow::Error::new(error).context(format!("lock {}", root.display())),
            )),
        }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// The volume of a host.
    pub(super) fn host(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// The directory of all logs.
    pub(super) fn logs(&self) -> PathBuf {
        self.root.join(LOGS)
    }

    /// The log of a host, or of the router.
    pub(super) fn log(&self, name: &str) -> PathBuf {
        self.logs().join(format!("{name}.log"))
    }

    /// The ring document.
    pub(super) fn ring_document(&self) -> PathBuf {
        self.root.join("ring.json")
    }

    /// The generated token of a cluster with a password.
    pub(super) fn token(&self) -> PathBuf {
        self.root.join("cluster.token")
    }

    /// Reads cluster.json, if there is one. Without it there is no cluster yet, and what is older
    /// than it is somebody's.
    pub(super) fn load(&self) -> anyhow::Result<Option<ClusterFile>> {
        let path = self.cluster_file();
        match fs::read(&path) {
            Ok(json) => ClusterFile::from_json(&json)
                .map(Some)
                .map_err(|error| anyhow!("{}: {error}", path.display())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                ensure!(
                    !self.ring_document().exists(),
                    "{} has a ring document and no cluster.json: restore that from a copy, or name \
                     another directory with --data; nothing was changed",
                    self.root.display()
                );
                Ok(None)
            }
            Err(error) => Err(error).with_context(|| format!("read {}", path.display())),
        }
    }

    /// Replaces cluster.json as a whole, durably. What is there already needs no space on the disk.
    pub(super) fn store(&self, cluster: &ClusterFile) -> anyhow::Result<()> {
        let stored = fs::read(self.cluster_file()).ok();
        if stored.is_some_and(|json| ClusterFile::from_json(&json).as_ref() == Ok(cluster)) {
            return Ok(());
        }
        let json = serde_json::to_string_pretty(cluster).context("encode cluster.json")?;
        replace(&self.cluster_file(), ring::seal(&json).as_bytes())
    }

    /// Deletes the volume of a host, if it exists. Data of other shards that was set aside stays.
    pub(super) fn delete(&self, host: &str) -> anyhow::Result<()> {
        let path = self.host(host);
        let is_ours =
            |entry: &fs::DirEntry| ["store", "host.json"].iter().any(|it| entry.file_name() == *it);
        let delete = |entry: io::Result<fs::DirEntry>| match entry? {
            entry if entry.file_name() == GUESTS => Ok(()),
            // A link may lead to a disk on which others have files, too.
            entry if path.is_symlink() && !is_ours(&entry) => Ok(()),
            entry if entry.file_type()?.is_dir() => fs::remove_dir_all(entry.path()),
            entry => fs::remove_file(entry.path()),
        };
        match fs::read_dir(&path).and_then(|mut entries| entries.try_for_each(delete)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            deleted => deleted.with_context(|| format!("delete {}", path.display()))?,
        }
        // These stay if they are not empty, or are mount points.
        let _ = fs::remove_dir(path.join(GUESTS));
        let _ = fs::remove_dir(path);
        Ok(())
    }

    fn cluster_file(&self) -> PathBuf {
        self.root.join("cluster.json")
    }
}

impl Drop for DataDir {
    /// A directory that was made for a cluster that did not begin goes again.
    fn drop(&mut self) {
        if self.is_new && !self.cluster_file().exists() {
            // What else may be there by now is somebody's, and keeps it.
            let _ = fs::remove_file(self.root.join(LOCK_FILE));
            let _ = fs::remove_dir(self.root.join(LOGS));
            let _ = fs::remove_dir(&self.root);
        }
    }
}

/// Whether it is still this file that has the name.
fn is_at(file: &File, path: &Path) -> bool {
    let inode = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
    let named = fs::metadata(path).map(inode);
    file.metadata().map(inode).is_ok_and(|file| named.is_ok_and(|named| named == file))
}

/// Replaces a file so that a crash leaves either the old or the new content.
pub(super) fn replace(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    let new = path.with_extension("new");
    let write = || -> io::Result<()> {
        let mut file = File::create(&new)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&new, path)?;
        match path.parent() {
            Some(directory) => File::open(directory)?.sync_all(),
            None => Ok(()),
        }
    };
    write().with_context(|| format!("replace {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_has_one_owner_at_a_time() {
        let directory = tempfile::tempdir().expect("a directory");
        let first = DataDir::open(directory.path()).expect("free");
        let error = DataDir::open(directory.path()).expect_err("taken");
        assert_eq!(error.code(), shell::exit::UNAVAILABLE);
        assert!(error.to_string().contains("in use by another `ringkv local`"), "{error}");
        drop(first);
        let data = DataDir::open(directory.path()).expect("free again");
        fs::create_dir_all(data.host("kv-1").join("store")).expect("made");
        for _ in ["deleted", "nothing to do"] {
            data.delete("kv-1").expect("gone");
            assert!(!data.host("kv-1").exists());
        }
    }

    #[test]
    fn behind_a_link_only_the_store_is_deleted() {
        let [root, disk] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let data = DataDir::open(root.path()).expect("free");
        std::os::unix::fs::symlink(disk.path(), data.host("kv-1")).expect("linked");
        let inside = ["store", "photos"].map(|name| disk.path().join(name));
        inside.iter().try_for_each(fs::create_dir).expect("made");
        data.delete("kv-1").expect("gone");
        assert_eq!(inside.map(|path| path.exists()), [false, true]);
    }

    #[test]
    fn a_cluster_is_not_begun_anew_where_its_file_is_damaged_or_gone() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(&directory.path().join("deep/down")).expect("made");
        assert!(data.load().expect("readable").is_none());
        std::fs::write(data.ring_document(), b"{}").expect("writable");
        let error = data.load().expect_err("incomplete").to_string();
        assert!(error.contains("restore"), "{error}");
        replace(&data.cluster_file(), b"{").expect("writable");
        let error = data.load().expect_err("damaged").to_string();
        assert!(error.contains("cluster.json"), "{error}");
    }

    #[test]
    fn a_directory_that_was_made_for_nothing_goes_again() {
        let directory = tempfile::tempdir().expect("a directory");
        let new = directory.path().join("new");
        drop(DataDir::open(&new).expect("made"));
        assert!(!new.exists());
        let data = DataDir::open(&new).expect("made");
        std::fs::write(data.ring_document(), b"{}").expect("writable");
        drop(data);
        assert!(new.join("ring.json").exists(), "somebody's");
        drop(DataDir::open(directory.path()).expect("there"));
        assert!(directory.path().exists(), "it was there before");
    }

    #[test]
    fn a_lock_is_of_the_file_that_has_the_name() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join(LOCK_FILE);
        let file = File::create(&path).expect("made");
        assert!(is_at(&file, &path));
        std::fs::remove_file(&path).expect("there");
        assert!(!is_at(&file, &path));
        let another = File::create(&path).expect("made");
        assert!(is_at(&another, &path) && !is_at(&file, &path));
    }
}
