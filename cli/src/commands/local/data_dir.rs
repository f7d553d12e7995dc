//! Shell. The data directory of a local cluster: its layout, its lock, and its JSON files.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use anyhow::{Context, anyhow, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize as _, Serialize};
use serde_json::{Map, Value};
use shell::file_lock::FileLock;
use shell::{durable_file, private_dir};

use super::cluster_file::ClusterFile;
use super::upgrade_file::UpgradeFile;
use crate::failure::Failure;
use crate::options::discovery::DiscoveryOptions;

const LOCK_FILE: &str = "LOCK";
const UPGRADE_FILE: &str = "upgrade.json";
const DISCOVERY_FILE: &str = "discovery.json";
const LOGS: &str = "logs";
/// The subdirectory of a host's volume that holds the replicas of other shards.
pub(super) const GUEST_REPLICAS_DIR: &str = "copies";
/// What a host or a replica creates on its volume, including temporary and former names.
const VOLUME_ENTRIES: [&str; 7] =
    ["store", "store.gone", "host.json", "host.new", "decisions.a", "decisions.b", LOCK_FILE];

/// The data directory, which stays locked until this value is dropped.
#[derive(Debug)]
pub(super) struct DataDir {
    root: PathBuf,
    /// Whether this run created the directory.
    is_new: bool,
    _lock: FileLock,
}

impl DataDir {
    /// Creates the directory if necessary, and locks it.
    pub(super) fn open(root: &Path) -> Result<Self, Failure> {
        let is_new = !root.exists();
        let what = || format!("cannot create the data directory {} (see --data)", root.display());
        let root = private_dir::create(root).and_then(|()| root.canonicalize());
        let root = root.with_context(what).map_err(Failure::storage)?;
        // A failed start deletes its lock file, so check that the locked file is still in place.
        match FileLock::try_acquire(&root.join(LOCK_FILE)) {
            Ok(Some(lock)) if lock.is_at(&root.join(LOCK_FILE)) => {
                private_dir::create(&root.join(LOGS))
                    .with_context(what)
                    .map_err(Failure::storage)?;
                Ok(Self { root, is_new, _lock: lock })
            }
            Ok(Some(_)) => Err(Failure::unavailable(format!(
                "{} was just removed by another `ringkv local` that failed to start; try again",
                root.display()
            ))),
            Ok(None) => Err(Failure::unavailable(format!(
                "{} is in use by another `ringkv local`: stop that process, or choose another \
                 directory with --data",
                root.display()
            ))),
            Err(error) => Err(Failure::storage(anyhow::Error::new(error).context(format!(
                "cannot lock the data directory {} (see --data)",
                root.display()
            )))),
        }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// Tells this directory from a copy of it, by properties that copying does not preserve.
    pub(super) fn fingerprint(&self) -> anyhow::Result<String> {
        let path = self.root.display();
        let metadata = fs::metadata(&self.root).with_context(|| format!("cannot read {path}"))?;
        // Inode numbers are the second choice: they are reused, and some mounts renumber them.
        let created = metadata.created().ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        let birth = created.map_or(metadata.ino().into(), |since| since.as_nanos());
        let machine = fs::read_to_string("/etc/machine-id").unwrap_or_default();
        Ok(ring::Point::of(format!("{machine} {birth} {path}").as_bytes()).to_string())
    }

    /// The volume of a host.
    pub(super) fn host(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    pub(super) fn logs(&self) -> PathBuf {
        self.root.join(LOGS)
    }

    /// The log of a host, or of the router.
    pub(super) fn log(&self, name: &str) -> PathBuf {
        self.logs().join(format!("{name}.log"))
    }

    pub(super) fn ring_document(&self) -> PathBuf {
        self.root.join("ring.json")
    }

    /// The certificate and key for the internal connections of a cluster with TLS.
    pub(super) fn internal_tls(&self) -> PathBuf {
        self.root.join("internal-tls")
    }

    /// The generated token of a cluster that authenticates its clients.
    pub(super) fn token(&self) -> PathBuf {
        self.root.join("cluster.token")
    }

    /// Reads cluster.json. Returns `None` for a new cluster. Fails if the file is missing but a
    /// ring document exists, so that existing data is not overwritten.
    pub(super) fn load(&self) -> anyhow::Result<Option<ClusterFile>> {
        let path = self.cluster_file();
        match fs::read(&path) {
            Ok(json) => ClusterFile::from_json(&json)
                .map(Some)
                .map_err(|error| anyhow!("{}: {error}", path.display())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                ensure!(
                    !self.ring_document().exists(),
                    "{} has ring.json but no cluster.json: restore it from a backup, or choose \
                     another directory with --data; nothing was changed",
                    self.root.display()
                );
                Ok(None)
            }
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Replaces cluster.json atomically and durably. Skips the write if nothing has changed, so
    /// that a cluster can start on a full disk.
    pub(super) fn store(&self, cluster: &ClusterFile) -> anyhow::Result<()> {
        let stored = fs::read(self.cluster_file()).ok();
        if stored.is_some_and(|json| ClusterFile::from_json(&json).as_ref() == Ok(cluster)) {
            return Ok(());
        }
        let json = serde_json::to_string_pretty(cluster).context("cannot encode cluster.json")?;
        let path = self.cluster_file();
        durable_file::replace(&path, ring::with_checksum(&json).as_bytes())
            .with_context(|| format!("cannot replace {}", path.display()))
    }

    /// Reads upgrade.json. A damaged file is an error, because it may have pinned the version.
    pub(super) fn load_upgrade(&self) -> anyhow::Result<UpgradeFile> {
        self.load_json(UPGRADE_FILE).map_err(|error| {
            anyhow!(
                "{error}; delete it, which restarts any rollback window, and pass \
                 --cluster-version again if you had pinned the version"
            )
        })
    }

    /// Like [`Self::store`], for upgrade.json.
    pub(super) fn store_upgrade(&self, file: &UpgradeFile) -> anyhow::Result<()> {
        self.store_json(UPGRADE_FILE, file)
    }

    /// Saves the discovery mode if one is given, and returns the options with the saved mode.
    pub(super) fn resolve_discovery(
        &self,
        given: &DiscoveryOptions,
    ) -> anyhow::Result<DiscoveryOptions> {
        if let Some(file) = given.to_file() {
            self.store_json(DISCOVERY_FILE, &file)?;
        }
        let saved = self.load_json(DISCOVERY_FILE);
        Ok(given.with_saved(saved.map_err(|error| anyhow!("{error}; pass --discovery again"))?))
    }

    /// A missing file means the default.
    fn load_json<T: Default + DeserializeOwned>(&self, name: &str) -> anyhow::Result<T> {
        let path = self.root.join(name);
        let read = || match durable_file::if_exists(fs::read(&path))? {
            Some(json) => anyhow::Ok(serde_json::from_str(&shell::text::decode(&json)?)?),
            None => Ok(T::default()),
        };
        read().map_err(|error| anyhow!("cannot read {}: {error}", path.display()))
    }

    /// Overwrites the fields of `contents`, and keeps any that a later release has added.
    fn store_json<T>(&self, name: &str, contents: &T) -> anyhow::Result<()>
    where
        T: Default + DeserializeOwned + PartialEq + Serialize,
    {
        if self.load_json::<T>(name).is_ok_and(|stored| stored == *contents) {
            return Ok(());
        }
        let mut fields: Map<String, Value> = self.load_json(name).unwrap_or_default();
        fields.extend(Map::deserialize(serde_json::to_value(contents)?)?);
        let path = self.root.join(name);
        durable_file::replace(&path, &serde_json::to_vec_pretty(&fields)?)
            .with_context(|| format!("cannot replace {}", path.display()))
    }

    /// Deletes the volume of a host, if it exists. Replicas of other shards stay, and so do
    /// stores that were set aside, and any files of the user's.
    pub(super) fn delete(&self, host: &str) -> anyhow::Result<()> {
        let path = self.host(host);
        let is_ours =
            |entry: &fs::DirEntry| VOLUME_ENTRIES.iter().any(|it| entry.file_name() == *it);
        let delete = |entry: io::Result<fs::DirEntry>| match entry? {
            entry if !is_ours(&entry) => Ok(()),
            entry if entry.file_type()?.is_dir() => fs::remove_dir_all(entry.path()),
            entry => fs::remove_file(entry.path()),
        };
        match fs::read_dir(&path).and_then(|mut entries| entries.try_for_each(delete)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            deleted => deleted.with_context(|| format!("cannot delete {}", path.display()))?,
        }
        // Ignore errors: a directory stays if it is a mount point or is not empty.
        let _ = fs::remove_dir(path.join(GUEST_REPLICAS_DIR));
        let _ = fs::remove_dir(path);
        Ok(())
    }

    fn cluster_file(&self) -> PathBuf {
        self.root.join("cluster.json")
    }
}

impl Drop for DataDir {
    /// Removes a newly created directory if the cluster failed to start.
    fn drop(&mut self) {
        if self.is_new && !self.cluster_file().exists() {
            // `remove_dir` fails, as it should, if anyone else has put files there.
            let _ = fs::remove_file(self.root.join(LOCK_FILE));
            let _ = fs::remove_dir(self.root.join(LOGS));
            let _ = fs::remove_dir(&self.root);
        }
    }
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
    fn stores_that_were_set_aside_and_foreign_files_are_kept() {
        let root = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(root.path()).expect("free");
        let inside = ["store", "store.aside-1", "backups"].map(|it| data.host("kv-1").join(it));
        inside.iter().try_for_each(fs::create_dir_all).expect("made");
        data.delete("kv-1").expect("gone");
        assert_eq!(inside.map(|path| path.exists()), [false, true, true]);
    }

    #[test]
    fn behind_a_symlink_only_the_store_is_deleted() {
        let [root, disk] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let data = DataDir::open(root.path()).expect("free");
        std::os::unix::fs::symlink(disk.path(), data.host("kv-1")).expect("linked");
        let inside = ["store", "photos"].map(|name| disk.path().join(name));
        inside.iter().try_for_each(fs::create_dir).expect("made");
        data.delete("kv-1").expect("gone");
        assert_eq!(inside.map(|path| path.exists()), [false, true]);
    }

    #[test]
    fn a_damaged_or_missing_cluster_file_is_an_error() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(&directory.path().join("deep/down")).expect("made");
        assert!(data.load().expect("readable").is_none());
        std::fs::write(data.ring_document(), b"{}").expect("writable");
        let error = data.load().expect_err("incomplete").to_string();
        assert!(error.contains("restore"), "{error}");
        fs::write(data.cluster_file(), b"{").expect("writable");
        let error = data.load().expect_err("damaged").to_string();
        assert!(error.contains("cluster.json"), "{error}");
    }

    #[test]
    fn saving_a_setting_keeps_the_fields_of_later_releases() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(directory.path()).expect("free");
        let pinned = r#"{ "cluster_version": "0.3", "new": [1] }"#;
        fs::write(data.root.join(UPGRADE_FILE), pinned).expect("writable");
        data.store_upgrade(&UpgradeFile::default()).expect("stored");
        let stored: Value = data.load_json(UPGRADE_FILE).expect("readable");
        let expected = serde_json::json!({ "cluster_version": "auto", "window": null, "new": [1] });
        assert_eq!(stored, expected);
    }

    #[test]
    fn an_unused_new_directory_is_removed() {
        let directory = tempfile::tempdir().expect("a directory");
        let new = directory.path().join("new");
        drop(DataDir::open(&new).expect("made"));
        assert!(!new.exists());
        let data = DataDir::open(&new).expect("made");
        std::fs::write(data.ring_document(), b"{}").expect("writable");
        drop(data);
        assert!(new.join("ring.json").exists(), "other files are kept");
        drop(DataDir::open(directory.path()).expect("there"));
        assert!(directory.path().exists(), "an existing directory is kept");
    }
}
