//! Pure. The format of DIR/cluster.json, in which `ringkv local` stores its hosts, their ports, the
//! desired shards and the saved options.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use handoff::ClusterId;
use kvnode::Policies;
use ring::{DatabaseSet, Placement};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use shard_api::ReplicaPorts;

use super::balancing::Balancing;
use crate::options::Durability;
use crate::options::server::{HostOptions, RouterOptions, SharedOptions};

/// The format version of an unreplicated cluster without a password.
pub(super) const CLUSTER_FORMAT: u32 = 1;
/// The format version of a cluster with a password. Releases without password support refuse it,
/// instead of serving without authentication.
const PASSWORD_FORMAT: u32 = 2;
/// The version of a cluster whose hosts may hold replicas. Releases that recorded replica groups in
/// this file refuse it, instead of mistaking the shards for unreplicated ones.
const HOSTS_FORMAT: u32 = 3;
/// The version of a cluster with users. Releases without users refuse it, instead of ignoring them.
const USERS_FORMAT: u32 = 4;
/// The version of a cluster with TLS. Releases that would serve it in plaintext refuse it.
const TLS_FORMAT: u32 = 5;

/// The contents of cluster.json.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClusterFile {
    pub(super) format: u32,
    #[serde(rename = "cluster")]
    pub(super) cluster_id: ClusterId,
    pub(super) resp_port: u16,
    pub(super) http_port: u16,
    pub(super) durability: Durability,
    pub(super) placement: Placement,
    pub(super) virtual_nodes: u16,
    pub(super) max_bytes_per_second: Option<u64>,
    /// The databases to colocate. The ring document records which of them are.
    #[serde(default, skip_serializing_if = "DatabaseSet::is_empty")]
    pub(super) colocated_databases: DatabaseSet,
    #[serde(default, skip_serializing_if = "Policies::is_empty")]
    pub(super) eviction: Policies,
    /// The desired replication factor.
    #[serde(rename = "copies", default = "one", skip_serializing_if = "is_one")]
    pub(super) replication_factor: u16,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) no_leases: bool,
    /// The highest ID of any replica group that may still exist. A new group needs a higher one.
    #[serde(rename = "last_group", default, skip_serializing_if = "Option::is_none")]
    pub(super) highest_group_id: Option<u64>,
    /// The limit on the router's clients, or `None` for the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) max_clients: Option<u32>,
    #[serde(flatten)]
    pub(super) shared_settings: SharedOptions,
    #[serde(flatten)]
    pub(super) router_settings: RouterOptions,
    #[serde(flatten)]
    pub(super) host_settings: HostOptions,
    #[serde(flatten)]
    pub(super) balancing: Balancing,
    /// Saved so that a restart without the option does not disable authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) password_file: Option<PathBuf>,
    /// Saved for the same reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) users_file: Option<PathBuf>,
    /// Saved so that a restart without the option does not disable TLS or client certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) tls_dir: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) separate_processes: bool,
    /// For how many seconds a replica may be missing, or `None` for the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) replace_after: Option<u32>,
    /// The desired shards, as of the last accepted change. The ring document converges to them.
    #[serde(rename = "wanted")]
    pub(super) desired: Vec<String>,
    /// Every host that has a process and a directory.
    #[serde(rename = "servers")]
    pub(super) hosts: Vec<HostRecord>,
    /// The fields of later releases, which must outlast a rollback. This has to be the last field,
    /// or it would also get those of the other flattened ones.
    #[serde(flatten)]
    pub(super) unknown: Map<String, Value>,
}

const fn one() -> u16 {
    1
}

#[allow(clippy::trivially_copy_pass_by_ref)]
const fn is_one(replication_factor: &u16) -> bool {
    *replication_factor == 1
}

/// One host, and the shard of the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HostRecord {
    pub(super) name: String,
    /// The ports of the host. It uses `resp` and `peer` only while its shard is unreplicated.
    pub(super) ports: Ports,
    /// The ports that are allocated to the replicas on this host, by shard.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) replicas: BTreeMap<String, ReplicaPorts>,
    /// Present only until the directory has been converted from format 1 or 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<LegacyGroup>,
    /// Whether the host's removal has begun. If it is interrupted, the next start finishes it.
    #[serde(default)]
    pub(super) removing: bool,
    /// Like [`ClusterFile::unknown`].
    #[serde(flatten)]
    pub(super) unknown: Map<String, Value>,
}

/// The replica group of a shard, as formats 1 and 2 recorded it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LegacyGroup {
    pub(super) id: u64,
    /// The ports of each replica, by host.
    #[serde(rename = "copies")]
    pub(super) replicas: BTreeMap<String, ReplicaPorts>,
    /// If false, the group has a single replica and has not been bootstrapped yet.
    #[serde(rename = "is_founded")]
    pub(super) is_bootstrapped: bool,
    /// Whether the shard is new, and has never been given keys.
    pub(super) is_withheld: bool,
}

/// The loopback ports of a host. They are 0 until they are allocated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ports {
    pub(super) resp: u16,
    pub(super) http: u16,
    pub(super) peer: u16,
}

impl Ports {
    pub(super) const fn all(self) -> [u16; 3] {
        [self.resp, self.http, self.peer]
    }
}

/// The reason why cluster.json cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ClusterFileError {
    #[error(
        "the file is not readable: {0}; restore it from a backup, because it holds the cluster ID \
         (also in ring.json), the ports and the list of shards"
    )]
    Unreadable(String),
    #[error(
        "the file has format {0}, but this version of ringkv only reads up to {TLS_FORMAT}; \
         use the version that wrote it"
    )]
    UnknownFormat(u32),
    #[error("the file lists no shards, or lists a shard twice")]
    InvalidShardList,
}

impl ClusterFile {
    /// Parses the file. The format version is checked before the other fields, so that a newer
    /// format gets its own error.
    pub(super) fn from_json(json: &[u8]) -> Result<Self, ClusterFileError> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }
        let unreadable = |error: serde_json::Error| ClusterFileError::Unreadable(error.to_string());
        let text = shell::text::decode(json)
            .map_err(|error| ClusterFileError::Unreadable(error.to_string()))?;
        let json = text.as_bytes();
        if !ring::has_valid_checksum(json) {
            return Err(ClusterFileError::Unreadable("checksum mismatch".to_owned()));
        }
        let header: Header = serde_json::from_slice(json).map_err(unreadable)?;
        if !(CLUSTER_FORMAT..=TLS_FORMAT).contains(&header.format) {
            return Err(ClusterFileError::UnknownFormat(header.format));
        }
        let mut file: Self = serde_json::from_slice(json).map_err(unreadable)?;
        // Each write appends a new checksum.
        file.unknown.remove("checksum");
        let names: BTreeSet<&str> = file.hosts.iter().map(|entry| entry.name.as_str()).collect();
        if file.desired.is_empty() || names.len() != file.hosts.len() {
            return Err(ClusterFileError::InvalidShardList);
        }
        Ok(file)
    }

    /// Sets or clears the password file, and updates the format version.
    pub(super) fn with_password_file(self, password_file: Option<PathBuf>) -> Self {
        Self { password_file, ..self }.with_oldest_safe_format()
    }

    /// Selects the oldest format version that no earlier release would misread.
    pub(super) fn with_oldest_safe_format(self) -> Self {
        let format = match &self.password_file {
            _ if self.tls_dir.is_some() => TLS_FORMAT,
            _ if self.users_file.is_some() => USERS_FORMAT,
            _ if self.is_replicated() => HOSTS_FORMAT,
            Some(_) => PASSWORD_FORMAT,
            None => CLUSTER_FORMAT,
        };
        Self { format, ..self }
    }

    /// Whether any host may hold replicas, or is about to.
    pub(super) fn is_replicated(&self) -> bool {
        let has_replicas = |entry: &HostRecord| entry.group.is_some() || !entry.replicas.is_empty();
        self.replication_factor > 1
            || self.highest_group_id.is_some()
            || self.hosts.iter().any(has_replicas)
    }

    /// Returns the entry with this name, creating it if necessary.
    pub(super) fn host_mut(&mut self, name: &str) -> &mut HostRecord {
        let index = match self.hosts.iter().position(|entry| entry.name == name) {
            Some(index) => index,
            None => {
                self.hosts.push(HostRecord { name: name.to_owned(), ..HostRecord::default() });
                self.hosts.len() - 1
            }
        };
        &mut self.hosts[index]
    }

    pub(super) fn host(&self, name: &str) -> Option<&HostRecord> {
        self.hosts.iter().find(|entry| entry.name == name)
    }

    /// The ports of all hosts and replicas.
    pub(super) fn internal_ports(&self) -> Vec<u16> {
        let groups = self.hosts.iter().flat_map(|entry| &entry.group).map(|group| &group.replicas);
        let replicas = self.hosts.iter().map(|entry| &entry.replicas).chain(groups);
        let replicas = replicas.flat_map(BTreeMap::values).flat_map(|ports| ports.all());
        self.hosts.iter().flat_map(|entry| entry.ports.all()).chain(replicas).collect()
    }

    /// Every port that is allocated, except for those in `own`.
    pub(super) fn ports_except(&self, own: &[u16]) -> Vec<u16> {
        let others = self.internal_ports().into_iter().filter(|port| !own.contains(port));
        others.chain([self.resp_port, self.http_port]).collect()
    }
}

/// Names that are already used in DIR or DIR/logs. They are in lower case because some file systems
/// are case-insensitive.
const RESERVED_NAMES: [&str; 13] = [
    "lock",
    "logs",
    "cluster.json",
    "cluster.new",
    "cluster.token",
    "discovery.json",
    "discovery.new",
    "internal-tls",
    "ring.json",
    "ring.next",
    "router",
    "upgrade.json",
    "upgrade.new",
];
/// Keeps the names of a shard's directory and logs short enough for any file system.
const MAX_NAME_BYTES: usize = 128;

/// Checks that a shard name is usable for a directory and a log file, and causes no collision.
pub(super) fn check_name(name: &str, hosts: &[HostRecord]) -> Result<(), String> {
    let lower = name.to_ascii_lowercase();
    let mut others = hosts.iter().filter(|entry| entry.name != name);
    if RESERVED_NAMES.contains(&lower.as_str()) {
        Err(format!("{name} is reserved for a file of the cluster; choose another name"))
    } else if name.len() > MAX_NAME_BYTES {
        Err(format!("shard names in a local cluster are limited to {MAX_NAME_BYTES} bytes"))
    } else if let Some(other) = others.find(|entry| entry.name.eq_ignore_ascii_case(name)) {
        Err(format!("{name} differs from {} only in case; choose another name", other.name))
    } else {
        Ok(())
    }
}

/// Checks that there are enough shards, and therefore hosts, for the replication factor.
pub(super) fn check_hosts(n_shards: usize, replication_factor: u16) -> Result<(), String> {
    if replication_factor == 1 || n_shards >= usize::from(replication_factor) {
        return Ok(());
    }
    Err(format!(
        "replication factor {replication_factor} needs at least {replication_factor} shards, not \
         {n_shards}, because each replica needs a different host"
    ))
}

/// The shard names of a new cluster.
pub(super) fn initial_names(count: u16) -> Vec<String> {
    (0..count).map(|index| format!("kv-{index}")).collect()
}

#[cfg(test)]
mod tests {
    use shell::text::BOM;

    use super::*;

    /// A file in format 1, which all later versions must be able to read.
    const FIXTURE: &str = include_str!("../../../fixtures/cluster-1.json");

    impl ClusterFile {
        /// A cluster of two shards: one has ports, and the other is being removed.
        pub(in crate::commands::local) fn example() -> Self {
            Self::from_json(FIXTURE.as_bytes()).expect("readable")
        }
    }

    #[test]
    fn an_existing_entry_is_reused() {
        let mut cluster = ClusterFile::example();
        assert_eq!(cluster.host_mut("kv-0").ports.peer, 13);
        assert_eq!(cluster.hosts.len(), 2);
        assert_eq!(cluster.ports_except(&[0]), [11, 12, 13, 6379, 5000]);
        assert_eq!(cluster.ports_except(&[11, 12, 13]), [0, 0, 0, 6379, 5000]);
    }

    #[test]
    fn shard_names_cannot_collide_with_other_files() {
        let hosts = ClusterFile::example().hosts;
        for name in ["kv-0", "kv-2", "a", "kv-0.json", &"k".repeat(128)] {
            assert_eq!(check_name(name, &hosts), Ok(()));
        }
        for name in ["logs", "LOCK", "ring.json", "Cluster.json", "router", "KV-0"] {
            let error = check_name(name, &hosts).expect_err(name);
            assert!(error.contains("choose another name"), "{error}");
        }
        assert!(check_name(&"k".repeat(129), &hosts).is_err());
    }

    #[test]
    fn the_fixture_round_trips() {
        let cluster = ClusterFile::example();
        assert_eq!((cluster.cluster_id, cluster.durability), (ClusterId(7), Durability::Always));
        assert_eq!(
            cluster.hosts.iter().map(|entry| entry.removing).collect::<Vec<_>>(),
            [false, true]
        );
        assert_eq!(serde_json::to_string_pretty(&cluster).expect("JSON"), FIXTURE.trim_end());
    }

    #[test]
    fn the_fields_of_later_releases_are_kept() {
        let mut later: Value = FIXTURE.parse().expect("JSON");
        later["cache_bytes"] = 7.into();
        later["new_option"] = serde_json::json!({ "limit": u64::MAX });
        later["servers"][0]["zone"] = "a".into();
        let json = ring::with_checksum(&format!("{later:#}"));
        let mut cluster = ClusterFile::from_json(json.as_bytes()).expect("readable");
        cluster.host_settings.cache_bytes = Some(8);
        later["cache_bytes"] = 8.into();
        assert_eq!(serde_json::json!(cluster), later);
    }

    #[test]
    fn a_password_raises_the_format_version() {
        let fixture = include_str!("../../../fixtures/cluster-2.json");
        let guarded = ClusterFile::example().with_password_file(Some("/etc/password".into()));
        assert_eq!(ClusterFile::from_json(fixture.as_bytes()).as_ref(), Ok(&guarded));
        assert_eq!(guarded.with_password_file(None), ClusterFile::example());
    }

    #[test]
    fn users_raise_the_format_version() {
        let fixture = include_str!("../../../fixtures/cluster-4.json");
        let users_file = Some("/etc/users".into());
        let cluster =
            ClusterFile { users_file, ..ClusterFile::example() }.with_oldest_safe_format();
        assert_eq!(ClusterFile::from_json(fixture.as_bytes()).as_ref(), Ok(&cluster));
        let without = ClusterFile { users_file: None, ..cluster };
        assert_eq!(without.with_oldest_safe_format(), ClusterFile::example());
    }

    #[test]
    fn tls_raises_the_format_version() {
        let fixture = include_str!("../../../fixtures/cluster-5.json");
        let cluster = ClusterFile { tls_dir: Some("/etc/tls".into()), ..ClusterFile::example() };
        let read = ClusterFile::from_json(fixture.as_bytes());
        assert_eq!(read, Ok(cluster.with_oldest_safe_format()));
    }

    #[test]
    fn replicas_raise_the_format_version_until_they_are_gone() {
        let fixture = include_str!("../../../fixtures/cluster-3.json");
        let mut cluster = ClusterFile {
            replication_factor: 3,
            highest_group_id: Some(9),
            ..ClusterFile::example()
        };
        let ports = ReplicaPorts { resp: 21, http: 22, peer: 23, raft: 24 };
        cluster.host_mut("kv-0").replicas.insert("kv-1".into(), ports);
        let mut cluster = cluster.with_oldest_safe_format();
        assert_eq!(ClusterFile::from_json(fixture.as_bytes()).as_ref(), Ok(&cluster));
        (cluster.replication_factor, cluster.highest_group_id) = (1, None);
        assert!(cluster.is_replicated());
        cluster.host_mut("kv-0").replicas.clear();
        assert_eq!(cluster.with_oldest_safe_format(), ClusterFile::example());
    }

    #[test]
    fn a_file_resaved_by_an_editor_is_readable() {
        let json = ring::with_checksum(FIXTURE);
        let windows = format!("{BOM}{}", json.replace('\n', "\r\n"));
        for text in [&format!("{BOM}{json}\n\n"), json.trim_end(), &windows] {
            assert_eq!(
                ClusterFile::from_json(text.as_bytes()),
                Ok(ClusterFile::example()),
                "{text}"
            );
        }
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(ClusterFile::from_json(&utf16), Ok(ClusterFile::example()));
    }

    #[test]
    fn each_kind_of_unusable_file_has_its_own_error() {
        let json = ring::with_checksum(FIXTURE);
        assert_eq!(ClusterFile::from_json(json.as_bytes()), Ok(ClusterFile::example()));
        let damaged = ClusterFile::from_json(json.replace("6379", "6371").as_bytes());
        assert!(matches!(damaged, Err(ClusterFileError::Unreadable(_))), "{damaged:?}");
        let unreadable = ClusterFile::from_json(b"{");
        assert!(matches!(unreadable, Err(ClusterFileError::Unreadable(_))), "{unreadable:?}");
        let later = ClusterFile::from_json(br#"{"format": 6, "anything": 1}"#);
        assert_eq!(later, Err(ClusterFileError::UnknownFormat(6)));
        let mut twice = ClusterFile::example();
        twice.hosts[1].name = "kv-0".into();
        let json = serde_json::to_vec(&twice).expect("serializable");
        assert_eq!(ClusterFile::from_json(&json), Err(ClusterFileError::InvalidShardList));
    }
}
