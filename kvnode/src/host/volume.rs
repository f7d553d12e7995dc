//! Shell. The volume of a host. The replica of the host's own shard is in `store`, the others are
//! in `copies/SHARD/store`, and `host.json` lists them all. A volume without that file belongs to
//! an unreplicated shard. The functions here block on disk I/O.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use engine::durable_file::{if_there, replace};
use handoff::{ClusterId, Incarnation};
use serde::{Deserialize, Serialize};
use store::OpenError;

use crate::admin::Refused;
use crate::config::{Config, Seat};
use crate::control::STORE_DIR;
use crate::ownership::VolumeError;
use crate::replication::{discard_copy, found_group};
use crate::run_error::RunError;
use crate::unreplicated;

const FILE: &str = "host.json";
const FORMAT: u32 = 1;
const GUESTS: &str = "copies";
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
    pub is_founded: bool,
}

#[derive(Serialize, Deserialize)]
struct HostFile {
    format: u32,
    cluster: ClusterId,
    host: String,
    copies: Entries,
}

#[derive(Clone)]
pub(super) struct Volume(Config);

impl Volume {
    pub(super) fn new(config: &Config) -> Self {
        Self(config.clone())
    }

    /// Runs the closure on the blocking thread pool, and maps any failure to HTTP status 507.
    pub(super) async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, RunError> + Send + 'static,
    ) -> Result<T, Refused> {
        let (volume, failed) = (self.clone(), |why| Refused::new(507, "storage", why));
        let done = shell::blocking::run(move || work(&volume)).await;
        done.map_err(|it| failed(it.to_string()))?.map_err(|it| failed(it.to_string()))
    }

    /// Reads `host.json`. Returns `None` if the volume belongs to an unreplicated shard.
    pub(super) fn load(&self) -> Result<Option<Entries>, RunError> {
        let (Config { cluster, name, .. }, path) = (&self.0, self.file());
        let Some(json) = if_there(fs::read(&path)).map_err(at(&path))? else { return Ok(None) };
        let foreign = match serde_json::from_slice(&json).ok().filter(|_| ring::is_whole(&json)) {
            None => return Err(OpenError::damaged(path, "bad syntax or checksum").into()),
            Some(HostFile { format: found, .. }) if found != FORMAT => {
                return Err(OpenError::Newer { path, found, supported: FORMAT }.into());
            }
            Some(HostFile { cluster: found, .. }) if found != *cluster => {
                let (found, asked) = (found.to_string(), cluster.to_string());
                VolumeError::OtherCluster { path, found, asked }
            }
            Some(HostFile { host: found, .. }) if found != *name => {
                VolumeError::OtherServer { path, found, asked: name.clone() }
            }
            Some(file) => return Ok(Some(file.copies)),
        };
        Err(RunError::Refused(foreign.into()))
    }

    pub(super) fn store(&self, copies: &Entries) -> Result<(), RunError> {
        let (cluster, host, path) = (self.0.cluster, self.0.name.clone(), self.file());
        let file = HostFile { format: FORMAT, cluster, host, copies: copies.clone() };
        let json = serde_json::to_string_pretty(&file).map_err(io::Error::from);
        json.and_then(|json| replace(&path, ring::seal(&json).as_bytes())).map_err(at(&path))
    }

    /// Writes `host.json` again if it has disappeared.
    pub(super) fn restore(&self, copies: &Entries) -> Result<(), RunError> {
        if self.file().exists() { Ok(()) } else { create_host_file(&self.0, copies) }
    }

    /// Deletes `host.json`, which makes this the volume of an unreplicated shard.
    pub(super) fn dissolve(&self) -> Result<(), RunError> {
        // This fails, as intended, if data has been set aside in the directory.
        let _ = fs::remove_dir(self.0.data_dir.join(GUESTS));
        let synced = |()| fs::File::open(&self.0.data_dir)?.sync_all();
        fs::remove_file(self.file()).and_then(synced).map_err(at(&self.file()))
    }

    /// Fails unless there is space for two more stores of the size of the host's own store.
    pub(super) fn check_room(&self) -> Result<(), RunError> {
        let dir = self.0.data_dir.join(STORE_DIR);
        let space = rustix::fs::statvfs(&dir).map_err(|it| at(&dir)(it.into()))?;
        let free = space.f_bavail.saturating_mul(space.f_frsize) >> 20;
        let remedy = if self.0.replica_logs.is_some() { "add space" } else { "raise storage.size" };
        match (2 * n_bytes(&dir)) >> 20 {
            needed if needed <= free => Ok(()),
            needed => Err(RunError::Refused(anyhow::anyhow!(
                "two more replicas need about {needed} MiB, but only {free} MiB are free; {remedy}"
            ))),
        }
    }

    /// Creates the store of a new shard, and returns its incarnation.
    pub(super) fn create(&self, server: &str) -> Result<Incarnation, RunError> {
        Ok(unreplicated::open(&self.config(server))?.identity.server.incarnation)
    }

    pub(super) fn found(&self, server: &str, group: u64) -> Result<(), RunError> {
        found_group(&self.config(server), Seat { group, host: self.0.name.clone() })
    }

    /// Deletes the shard's replica if it belongs to `group`. Any other data is set aside instead.
    pub(super) fn discard(&self, server: &str, group: u64) -> Result<(), RunError> {
        if let Some(aside) = discard_copy(&self.config(server), group)? {
            tracing::warn!(server, path = %aside.display(), "set aside unexpected data");
        } else if server != self.0.name {
            // An empty directory does no harm.
            let _ = fs::remove_dir(replica_dir(&self.0, server));
        }
        Ok(())
    }

    /// Moves the unreplicated store out of the way, and deletes it if it owns no ranges. On a new
    /// volume, the host creates such a store before it finds that its shard exists elsewhere.
    pub(super) fn vacate(&self) -> Result<(), RunError> {
        if !unreplicated::open(&self.0)?.decisions.owned().is_empty() {
            return self.discard(&self.0.name, NO_GROUP);
        }
        let aside = discard_copy(&self.0, NO_GROUP)?;
        aside.iter().try_for_each(|aside| fs::remove_dir_all(aside).map_err(at(aside)))
    }

    fn config(&self, server: &str) -> Config {
        Config { name: server.to_owned(), data_dir: replica_dir(&self.0, server), ..self.0.clone() }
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
    fs::create_dir_all(&config.data_dir).map_err(at(&config.data_dir))?;
    Volume::new(config).store(replicas)
}

/// The data directory of a shard's replica on this host.
pub(super) fn replica_dir(host: &Config, shard: &str) -> PathBuf {
    let root = &host.data_dir;
    if shard == host.name { root.clone() } else { root.join(GUESTS).join(shard) }
}

fn at(path: &Path) -> impl Fn(io::Error) -> RunError {
    move |error| OpenError::from_io(path, error).into()
}

/// The total size of the files under `dir`. Files that disappear during the walk are skipped.
fn n_bytes(dir: &Path) -> u64 {
    let of = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => n_bytes(&entry.path()),
        found => found.map_or(0, |found| found.len()),
    };
    fs::read_dir(dir).into_iter().flatten().flatten().map(of).sum()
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
        let entry = Entry { incarnation: Incarnation(2), group: 3, is_founded: true };
        assert_eq!(own.load().unwrap(), Some([("demo-2".into(), entry)].into()));
        let refusal = |name, id| volume(dir.path(), name, id).load().unwrap_err().to_string();
        assert!(refusal("demo-1", 1).contains("belongs to the server demo-0"));
        assert!(refusal("demo-0", 9).contains("belongs to cluster"));
        own.store(&[("demo-2".into(), entry)].into()).unwrap();
        let written = fs::read_to_string(own.file()).unwrap();
        fs::write(own.file(), written.replace("true", "false")).unwrap();
        assert!(refusal("demo-0", 1).contains("bad syntax or checksum"));
    }

    #[test]
    fn the_space_check_fails_if_three_replicas_do_not_fit() {
        let dir = tempfile::tempdir().unwrap();
        let own = volume(dir.path(), "demo-0", 1);
        own.create("demo-0").unwrap();
        own.check_room().unwrap();
        let sparse = fs::File::create(dir.path().join("store/engine/large")).unwrap();
        sparse.set_len(8 << 40).unwrap();
        assert!(own.check_room().unwrap_err().to_string().ends_with("raise storage.size"));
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
