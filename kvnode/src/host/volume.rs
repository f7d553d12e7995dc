//! Shell. The volume of a host. The replica of the host's own shard is in `store`, the others are
//! in `copies/SHARD/store`, and `host.json` lists them all. A volume without that file belongs to
//! an unreplicated shard. The functions here block on disk I/O.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use capacity::with_margin;
use handoff::{ClusterId, Incarnation};
use serde::{Deserialize, Serialize};
use shell::durable_file::{if_exists, replace};
use store::OpenError;

use crate::admin::ApiError;
use crate::config::{Config, ReplicaAssignment};
use crate::control::STORE_DIR;
use crate::ownership::VolumeError;
use crate::replication::{bootstrap_group, discard_replica};
use crate::run_error::RunError;
use crate::unreplicated;
use crate::volume_meter::{allocated_bytes, measure};

const FILE: &str = "host.json";
const FORMAT: u32 = 1;
const REPLICAS_DIR: &str = "copies";
/// An ID that no group has, so discarding with it sets data aside instead of deleting it.
const NO_GROUP: u64 = 0;

/// The replicas on a volume, by shard.
pub(super) type Entries = BTreeMap<String, Entry>;

/// One replica in `host.json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The incarnation of its shard.
    pub incarnation: Incarnation,
    /// The ID of its replica group.
    pub group: u64,
    /// False while the group still has to be bootstrapped from this replica's directory.
    #[serde(rename = "is_founded")]
    pub is_bootstrapped: bool,
}

#[derive(Serialize, Deserialize)]
struct HostFile {
    format: u32,
    cluster: ClusterId,
    host: String,
    #[serde(rename = "copies")]
    replicas: Entries,
}

#[derive(Clone)]
pub(super) struct Volume(Config);

impl Volume {
    pub(super) fn new(config: &Config) -> Self {
        Self(config.clone())
    }

    /// Runs the closure on the blocking thread pool, and maps any failure to HTTP status 507.
    pub(super) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, RunError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let (volume, failed) = (self.clone(), |reason| ApiError::new(507, "storage", reason));
        let done = shell::blocking::run(move || work(&volume)).await;
        done.map_err(|it| failed(it.to_string()))?.map_err(|it| failed(it.to_string()))
    }

    /// Reads `host.json`. Returns `None` if the volume belongs to an unreplicated shard.
    pub(super) fn load(&self) -> Result<Option<Entries>, RunError> {
        let (Config { cluster, name, .. }, path) = (&self.0, self.file());
        let Some(json) = if_exists(fs::read(&path)).map_err(io_error_at(&path))? else {
            return Ok(None);
        };
        let foreign =
            match serde_json::from_slice(&json).ok().filter(|_| ring::has_valid_checksum(&json)) {
                None => {
                    return Err(RunError::Refused(anyhow::anyhow!(
                        "{} is damaged: bad syntax or checksum; check the disk, then, if the other \
                         replicas are in sync, start this host with an empty volume",
                        path.display()
                    )));
                }
                Some(HostFile { format: found, .. }) if found != FORMAT => {
                    return Err(OpenError::Newer { path, found, supported: FORMAT }.into());
                }
                Some(HostFile { cluster: found, .. }) if found != *cluster => {
                    VolumeError::OtherCluster { path, found, expected: *cluster }
                }
                Some(HostFile { host: found, .. }) if found != *name => {
                    VolumeError::OtherShard { path, found, expected: name.clone() }
                }
                Some(file) => return Ok(Some(file.replicas)),
            };
        Err(RunError::Refused(foreign.into()))
    }

    pub(super) fn store(&self, replicas: &Entries) -> Result<(), RunError> {
        let (cluster, host, path) = (self.0.cluster, self.0.name.clone(), self.file());
        let file = HostFile { format: FORMAT, cluster, host, replicas: replicas.clone() };
        let json = serde_json::to_string_pretty(&file).map_err(io::Error::from);
        json.and_then(|json| replace(&path, ring::with_checksum(&json).as_bytes()))
            .map_err(io_error_at(&path))
    }

    /// Writes `host.json` again if it has disappeared.
    pub(super) fn restore(&self, replicas: &Entries) -> Result<(), RunError> {
        if self.file().exists() { Ok(()) } else { create_host_file(&self.0, replicas) }
    }

    /// Deletes `host.json`, which makes this the volume of an unreplicated shard.
    pub(super) fn dissolve(&self) -> Result<(), RunError> {
        // Remove `copies` only if it is empty, so that any data set aside in it is kept.
        let _ = fs::remove_dir(self.0.data_dir.join(REPLICAS_DIR));
        let synced = |()| fs::File::open(&self.0.data_dir)?.sync_all();
        fs::remove_file(self.file()).and_then(synced).map_err(io_error_at(&self.file()))
    }

    /// The free space of the volume, without the reserves of its replicas.
    pub(super) fn free_bytes(&self) -> Result<u64, RunError> {
        let dir = &self.0.data_dir;
        let space = rustix::fs::statvfs(dir).map_err(|it| io_error_at(dir)(it.into()))?;
        Ok(space.f_bavail.saturating_mul(space.f_frsize))
    }

    /// The free space that the volume would have without the shard's replica.
    pub(super) fn free_bytes_without(&self, shard: &str) -> Result<u64, RunError> {
        let used = allocated_bytes(&replica_dir(&self.0, shard).join(STORE_DIR));
        Ok(self.free_bytes()?.saturating_add(used))
    }

    /// Fails unless there is space for two more stores of the size of the host's own store.
    pub(super) fn check_space(&self) -> Result<(), RunError> {
        let Config { data_dir, store, name, .. } = &self.0;
        let own = [(name.clone(), data_dir.join(STORE_DIR))].into();
        let volume = measure(data_dir, store, own).map_err(io_error_at(data_dir))?;
        let free = volume.left_bytes() >> 20;
        let remedy = if self.0.replica_logs.is_some() { "add space" } else { "raise storage.size" };
        match (2 * (with_margin(volume.data_bytes()) + volume.costs.reserve_bytes)) >> 20 {
            needed if needed <= free => Ok(()),
            needed => Err(RunError::Refused(anyhow::anyhow!(
                "two more replicas need about {needed} MiB, but only {free} MiB are free; {remedy}"
            ))),
        }
    }

    /// Creates the store of a new shard, and returns its incarnation.
    pub(super) fn create(&self, shard: &str) -> Result<Incarnation, RunError> {
        Ok(unreplicated::open(&self.config(shard))?.identity.shard.incarnation)
    }

    pub(super) fn bootstrap(&self, shard: &str, group: u64) -> Result<(), RunError> {
        bootstrap_group(&self.config(shard), ReplicaAssignment { group, host: self.0.name.clone() })
    }

    /// Deletes the shard's replica if it belongs to `group`. Any other data is set aside instead.
    pub(super) fn discard(&self, shard: &str, group: u64) -> Result<(), RunError> {
        if let Some(aside) = discard_replica(&self.config(shard), group)? {
            tracing::warn!(shard, path = %aside.display(), "set aside unexpected data");
        } else if shard != self.0.name {
            // An empty directory does no harm.
            let _ = fs::remove_dir(replica_dir(&self.0, shard));
        }
        Ok(())
    }

    /// Moves the unreplicated store out of the way, and deletes it if it owns no ranges. On a new
    /// volume, the host creates such a store before it discovers that its shard exists elsewhere.
    pub(super) fn vacate(&self) -> Result<(), RunError> {
        if !unreplicated::open(&self.0)?.decisions.owned().is_empty() {
            return self.discard(&self.0.name, NO_GROUP);
        }
        let aside = discard_replica(&self.0, NO_GROUP)?;
        aside.iter().try_for_each(|aside| fs::remove_dir_all(aside).map_err(io_error_at(aside)))
    }

    fn config(&self, shard: &str) -> Config {
        Config { name: shard.to_owned(), data_dir: replica_dir(&self.0, shard), ..self.0.clone() }
    }

    fn file(&self) -> PathBuf {
        self.0.data_dir.join(FILE)
    }
}

/// Makes the data directory of `config` the volume of a host with these replicas, by shard. The
/// host must not be running.
///
/// # Errors
/// Fails if the directory cannot be written.
pub fn create_host_file(
    config: &Config,
    replicas: &BTreeMap<String, Entry>,
) -> Result<(), RunError> {
    shell::private_dir::create(&config.data_dir).map_err(io_error_at(&config.data_dir))?;
    Volume::new(config).store(replicas)
}

/// The directories on a volume that hold keys and values, including stores that were set aside. A
/// volume that cannot be listed has none.
pub fn store_directories(volume: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(volume).into_iter().flatten().flatten().map(|entry| entry.path());
    let holds_data = |path: &PathBuf| {
        path.ends_with(REPLICAS_DIR) || path.file_stem().is_some_and(|stem| stem == STORE_DIR)
    };
    entries.filter(|path| holds_data(path) && path.is_dir()).collect()
}

/// The data directory of a shard's replica on this host.
pub(super) fn replica_dir(host: &Config, shard: &str) -> PathBuf {
    let root = &host.data_dir;
    if shard == host.name { root.clone() } else { root.join(REPLICAS_DIR).join(shard) }
}

fn io_error_at(path: &Path) -> impl Fn(io::Error) -> RunError {
    move |error| OpenError::from_io(path, error).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(dir: &Path, name: &str, cluster: u128) -> Volume {
        Volume(Config::for_directory(name.into(), ClusterId(cluster), dir.into()))
    }

    #[test]
    fn a_format_1_host_file_is_accepted_only_by_its_own_host() {
        let dir = tempfile::tempdir().unwrap();
        let own = volume(dir.path(), "demo-0", 1);
        assert_eq!(own.load().unwrap(), None);
        let fixture = include_str!("fixtures/host-1.json");
        fs::write(own.file(), fixture).unwrap();
        let entry = Entry { incarnation: Incarnation(2), group: 3, is_bootstrapped: true };
        assert_eq!(own.load().unwrap(), Some([("demo-2".into(), entry)].into()));
        let load_error = |name, id| volume(dir.path(), name, id).load().unwrap_err().to_string();
        assert!(load_error("demo-1", 1).contains("belongs to shard demo-0"));
        assert!(load_error("demo-0", 9).contains("belongs to cluster"));
        let foreign = volume(dir.path(), "demo-0", 9).load().unwrap_err();
        assert_eq!(foreign.other_cluster(), Some(ClusterId(1)));
        own.store(&[("demo-2".into(), entry)].into()).unwrap();
        let written = fs::read_to_string(own.file()).unwrap();
        fs::write(own.file(), written.replace("true", "false")).unwrap();
        assert!(load_error("demo-0", 1).ends_with("start this host with an empty volume"));
    }

    #[test]
    fn the_space_check_fails_if_three_replicas_do_not_fit() {
        let dir = tempfile::tempdir().unwrap();
        let mut own = volume(dir.path(), "demo-0", 1);
        own.create("demo-0").unwrap();
        own.check_space().unwrap();
        own.0.store.disk_reserve_bytes = 1 << 60;
        assert!(own.check_space().unwrap_err().to_string().ends_with("raise storage.size"));
    }

    #[test]
    fn vacating_deletes_a_store_that_owns_no_ranges() {
        let dir = tempfile::tempdir().unwrap();
        let own = volume(dir.path(), "demo-0", 1);
        own.create("demo-0").unwrap();
        own.vacate().unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
