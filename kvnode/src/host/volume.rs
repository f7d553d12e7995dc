//! Shell. The volume of a host. Its own server's copy is in `store`, those of others are in
//! `copies/SERVER/store`, and `host.json` names them all. Without that file it is the volume of a
//! server with one copy. Everything here waits for the disk.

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
/// No group has this id.
const NO_GROUP: u64 = 0;

/// The copies on a volume, by server.
pub(super) type Entries = BTreeMap<String, Entry>;

/// One replica in the host file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The incarnation of its shard.
    pub incarnation: Incarnation,
    /// The id of its replica group.
    pub group: u64,
    /// If not, the group is still to be founded in its directory.
    pub is_founded: bool,
}

#[derive(Serialize, Deserialize)]
struct HostFile {
    format: u32,
    cluster: ClusterId,
    host: String,
    copies: Entries,
}

/// See the module.
#[derive(Clone)]
pub(super) struct Volume(Config);

impl Volume {
    pub(super) fn new(config: &Config) -> Self {
        Self(config.clone())
    }

    /// Does this on another thread.
    pub(super) async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, RunError> + Send + 'static,
    ) -> Result<T, Refused> {
        let (volume, failed) = (self.clone(), |why| Refused::new(507, "storage", why));
        let done = shell::blocking::run(move || work(&volume)).await;
        done.map_err(|it| failed(it.to_string()))?.map_err(|it| failed(it.to_string()))
    }

    /// `None` where it is not a host's.
    pub(super) fn load(&self) -> Result<Option<Entries>, RunError> {
        let (Config { cluster, name, .. }, path) = (&self.0, self.file());
        let Some(json) = if_there(fs::read(&path)).map_err(at(&path))? else { return Ok(None) };
        let foreign = match serde_json::from_slice(&json).ok().filter(|_| ring::is_whole(&json)) {
            None => return Err(OpenError::damaged(path, "it is not as it was written").into()),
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

    /// Stores the host file again if it has disappeared.
    pub(super) fn restore(&self, copies: &Entries) -> Result<(), RunError> {
        if self.file().exists() { Ok(()) } else { create_host_file(&self.0, copies) }
    }

    /// Makes it the volume of a server with one copy.
    pub(super) fn dissolve(&self) -> Result<(), RunError> {
        // This fails, as it should, if data was set aside there.
        let _ = fs::remove_dir(self.0.data_dir.join(GUESTS));
        let synced = |()| fs::File::open(&self.0.data_dir)?.sync_all();
        fs::remove_file(self.file()).and_then(synced).map_err(at(&self.file()))
    }

    /// Refuses where two more stores of the size of its own do not fit.
    pub(super) fn check_room(&self) -> Result<(), RunError> {
        let dir = self.0.data_dir.join(STORE_DIR);
        let space = rustix::fs::statvfs(&dir).map_err(|it| at(&dir)(it.into()))?;
        let free = space.f_bavail.saturating_mul(space.f_frsize) >> 20;
        let remedy = if self.0.replica_logs.is_some() { "add space" } else { "raise storage.size" };
        match (2 * n_bytes(&dir)) >> 20 {
            needed if needed <= free => Ok(()),
            needed => Err(RunError::Refused(anyhow::anyhow!(
                "two more copies need about {needed} MiB, and {free} are free; {remedy}"
            ))),
        }
    }

    /// Makes the store of a new server.
    pub(super) fn create(&self, server: &str) -> Result<Incarnation, RunError> {
        Ok(unreplicated::open(&self.config(server))?.identity.server.incarnation)
    }

    pub(super) fn found(&self, server: &str, group: u64) -> Result<(), RunError> {
        found_group(&self.config(server), Seat { group, host: self.0.name.clone() })
    }

    /// Deletes the copy of this group, and sets any other data in its place aside.
    pub(super) fn discard(&self, server: &str, group: u64) -> Result<(), RunError> {
        if let Some(aside) = discard_copy(&self.config(server), group)? {
            tracing::warn!(server, path = %aside.display(), "data of no group is set aside");
        } else if server != self.0.name {
            // An empty directory does no harm.
            let _ = fs::remove_dir(replica_dir(&self.0, server));
        }
        Ok(())
    }

    /// Clears the place of an only copy. On a new volume that is the store which the pod made
    /// before it was told that its server lives on elsewhere.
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
/// The directory cannot be written.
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

/// Of all files below; they may come and go meanwhile.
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
    fn format_1_is_read_by_its_own_host_alone() {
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
        assert!(refusal("demo-0", 1).contains("not as it was written"));
    }

    #[test]
    fn a_volume_without_room_for_three_shares_says_so() {
        let dir = tempfile::tempdir().unwrap();
        let own = volume(dir.path(), "demo-0", 1);
        own.create("demo-0").unwrap();
        own.check_room().unwrap();
        let sparse = fs::File::create(dir.path().join("store/engine/large")).unwrap();
        sparse.set_len(8 << 40).unwrap();
        assert!(own.check_room().unwrap_err().to_string().ends_with("raise storage.size"));
    }

    #[test]
    fn nothing_is_left_of_a_store_that_never_owned_a_key() {
        let dir = tempfile::tempdir().unwrap();
        let own = volume(dir.path(), "demo-0", 1);
        own.create("demo-0").unwrap();
        own.vacate().unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
