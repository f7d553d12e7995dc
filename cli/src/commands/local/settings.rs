//! Pure. Merges the options of `ringkv local` with the settings saved in the data directory.

use handoff::ClusterId;
use kvnode::Policies;
use ring::DatabaseSet;

use super::LocalArgs;
use super::cluster_file::{CLUSTER_FORMAT, ClusterFile, initial_names};
use crate::options::group::OptionGroup as _;

pub(super) const DEFAULT_SHARDS: u16 = 3;
pub(super) const DEFAULT_RESP_PORT: u16 = 6379;
pub(super) const DEFAULT_HTTP_PORT: u16 = 5000;
pub(super) const DEFAULT_VIRTUAL_NODES: u16 = 100;

/// The cluster to run, and notes for the user about options that were ignored or merged.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) cluster: ClusterFile,
    /// Whether the directory held no cluster before.
    pub(super) is_new: bool,
    pub(super) notes: Vec<String>,
}

/// Returns the settings of a new cluster, or the stored settings with the options applied. The
/// options for shard count and token placement only apply to a new cluster.
pub(super) fn resolve(
    args: &LocalArgs,
    stored: Option<ClusterFile>,
    new_id: ClusterId,
) -> Settings {
    match stored {
        None => Settings { cluster: new_cluster(args, new_id), is_new: true, notes: vec![] },
        Some(stored) => existing_cluster(args, stored),
    }
}

fn new_cluster(args: &LocalArgs, id: ClusterId) -> ClusterFile {
    ClusterFile {
        format: CLUSTER_FORMAT,
        cluster_id: id,
        resp_port: args.resp_port.unwrap_or(DEFAULT_RESP_PORT),
        http_port: args.http_port.unwrap_or(DEFAULT_HTTP_PORT),
        durability: args.durability.unwrap_or_default(),
        placement: args.placement.unwrap_or_default(),
        virtual_nodes: args.virtual_nodes.unwrap_or(DEFAULT_VIRTUAL_NODES),
        max_bytes_per_second: args.max_bytes_per_second.filter(|rate| *rate > 0),
        colocated_databases: colocated(args, DatabaseSet::EMPTY),
        eviction: Policies::default().with(&args.eviction),
        replication_factor: args.replication_factor.unwrap_or(1),
        no_leases: args.leases == Some(false),
        highest_group_id: None,
        max_clients: args.max_clients,
        shared_settings: args.shared.clone(),
        router_settings: args.router.clone(),
        host_settings: args.host.clone(),
        balancing: args.balancing,
        password_file: None,
        users_file: args.users_file.clone(),
        tls_dir: args.tls_dir.clone(),
        separate_processes: args.separate_processes.unwrap_or(false),
        replace_after: args.replace_after,
        desired: initial_names(args.nodes.unwrap_or(DEFAULT_SHARDS)),
        hosts: Vec::new(),
        unknown: serde_json::Map::new(),
    }
    .with_password_file(args.password_file.clone())
}

fn existing_cluster(args: &LocalArgs, stored: ClusterFile) -> Settings {
    let mut notes = Vec::new();
    let shards = stored.desired.len();
    if let Some(n_shards) = args.nodes.filter(|n_shards| usize::from(*n_shards) != shards) {
        notes.push(format!(
            "ignoring --shards {n_shards} because the existing cluster has {shards}; \
             run `ringkv scale {n_shards}` to resize it"
        ));
    }
    if args.placement.is_some_and(|placement| placement != stored.placement)
        || args.virtual_nodes.is_some_and(|virtual_nodes| virtual_nodes != stored.virtual_nodes)
    {
        notes.push(format!(
            "the existing cluster keeps its {} placement and {} virtual nodes; \
             these cannot be changed",
            format!("{:?}", stored.placement).to_lowercase(),
            stored.virtual_nodes
        ));
    }
    for saved in stored.eviction.iter().filter(|_| !args.eviction.is_empty()) {
        let database = saved.database();
        if args.eviction.iter().all(|given| given.database() != database) {
            notes.push(format!(
                "database {database} still evicts keys, by the saved policy {saved}; to stop that, \
                 pass --eviction {database}=noeviction"
            ));
        }
    }
    let password_file = args.password_file.clone().or_else(|| stored.password_file.clone());
    let users_file = args.users_file.clone().or_else(|| stored.users_file.clone());
    let cluster = ClusterFile {
        resp_port: args.resp_port.unwrap_or(stored.resp_port),
        http_port: args.http_port.unwrap_or(stored.http_port),
        durability: args.durability.unwrap_or(stored.durability),
        max_bytes_per_second: args
            .max_bytes_per_second
            .or(stored.max_bytes_per_second)
            .filter(|rate| *rate > 0),
        colocated_databases: colocated(args, stored.colocated_databases),
        eviction: stored.eviction.with(&args.eviction),
        replication_factor: args.replication_factor.unwrap_or(stored.replication_factor),
        no_leases: args.leases.map_or(stored.no_leases, |leases| !leases),
        max_clients: args.max_clients.or(stored.max_clients),
        shared_settings: args.shared.clone().or(stored.shared_settings),
        router_settings: args.router.clone().or(stored.router_settings),
        host_settings: args.host.clone().or(stored.host_settings),
        balancing: args.balancing.or(stored.balancing),
        users_file: users_file.filter(|_| !args.no_users),
        tls_dir: args.tls_dir.clone().or(stored.tls_dir).filter(|_| !args.no_tls),
        separate_processes: args.separate_processes.unwrap_or(stored.separate_processes),
        replace_after: args.replace_after.or(stored.replace_after),
        ..stored
    };
    let keeps_password = !args.no_password || args.keep_saved_password;
    let cluster = cluster.with_password_file(password_file.filter(|_| keeps_password));
    Settings { cluster, is_new: false, notes }
}

fn colocated(args: &LocalArgs, stored: DatabaseSet) -> DatabaseSet {
    let requested = stored.iter().chain(args.colocate_db.iter().copied());
    requested.filter(|database| !args.no_colocate_db.contains(database)).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use handoff::ClusterId;

    use super::{Settings, resolve};
    use crate::commands::local::LocalArgs;
    use crate::commands::local::cluster_file::ClusterFile;
    use crate::options::Durability;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: LocalArgs,
    }

    fn check(line: &str, stored: Option<ClusterFile>) -> Settings {
        let words = ["local"].into_iter().chain(line.split_whitespace());
        let args = Line::try_parse_from(words).expect("valid options").args;
        resolve(&args, stored, ClusterId(1))
    }

    #[test]
    fn a_new_cluster_has_the_documented_defaults() {
        let settings = check("", None);
        assert!(settings.is_new && settings.notes.is_empty());
        let cluster = settings.cluster;
        assert_eq!(cluster.desired, ["kv-0", "kv-1", "kv-2"]);
        assert_eq!((cluster.resp_port, cluster.http_port), (6379, 5000));
        assert_eq!((cluster.durability, cluster.virtual_nodes), (Durability::Always, 100));
    }

    #[test]
    fn a_restart_keeps_the_saved_settings() {
        let stored =
            check("--shards 5 --resp-port 7000 --durability everysec --leases false", None).cluster;
        assert!(stored.no_leases);
        let again = check("", Some(stored.clone()));
        assert_eq!(again, Settings { cluster: stored.clone(), is_new: false, notes: vec![] });
        let same = check("--shards 5 --placement balanced --virtual-nodes 100", Some(stored));
        assert_eq!(same.notes, [""; 0]);
    }

    #[test]
    fn a_restart_applies_ports_and_durability_but_ignores_ring_options() {
        let stored = check("--shards 5", None).cluster;
        let other = "--shards 2 --http-port 5001 --durability everysec --placement classic";
        let settings = check(other, Some(stored));
        assert_eq!(settings.cluster.desired.len(), 5);
        assert_eq!(settings.cluster.http_port, 5001);
        assert_eq!(settings.cluster.durability, Durability::Everysec);
        assert_eq!(settings.cluster.placement, ring::Placement::Balanced);
        let [count, ring] = &settings.notes[..] else { panic!("{:?}", settings.notes) };
        assert!(count.contains("`ringkv scale 2`"), "{count}");
        assert!(ring.contains("balanced placement and 100 virtual nodes"), "{ring}");
    }

    #[test]
    fn limits_and_the_password_are_kept_until_they_are_changed() {
        let stored = check("--cache-bytes 7 --max-value-bytes 8 --password-file pw", None).cluster;
        let json = serde_json::to_vec(&stored).expect("JSON");
        let restarted = check("--max-value-bytes 9", ClusterFile::from_json(&json).ok()).cluster;
        assert_eq!(restarted.host_options(), ["--max-value-bytes=9", "--cache-bytes=7"]);
        assert_eq!(restarted.router_options(), ["--max-value-bytes=9"]);
        assert!(restarted.password_file.as_ref().is_some_and(|path| path.is_absolute()));
        let kept = check("--no-password --keep-saved-password", Some(restarted.clone()));
        assert_eq!(kept.cluster, restarted);
        assert_eq!(check("--no-password", Some(restarted)).cluster.password_file, None);
    }

    #[test]
    fn a_saved_option_reaches_only_the_components_that_take_it() {
        let line = "--max-script-ms 900 --lease-ms 600 --split-multi-key --pipeline-order per-key";
        let cluster = check("", Some(check(line, None).cluster)).cluster;
        assert_eq!(cluster.host_options(), ["--max-script-ms=900", "--lease-ms=600"]);
        assert_eq!(
            cluster.router_options(),
            ["--max-script-ms=900", "--pipeline-order=per-key", "--split-multi-key=true"]
        );
    }

    #[test]
    fn a_size_with_which_nothing_would_work_is_refused() {
        for option in ["--max-value-bytes=0", "--max-value-bytes=256m", "--max-clients-bytes=0"] {
            assert!(Line::try_parse_from(["local", option]).is_err(), "{option}");
        }
    }

    #[test]
    fn the_users_file_is_kept_until_it_is_removed() {
        let stored = check("--users-file users", None).cluster;
        assert!(stored.users_file.as_ref().is_some_and(|path| path.is_absolute()));
        assert_eq!(check("--no-password", Some(stored.clone())).cluster, stored);
        assert_eq!(check("--no-users", Some(stored)).cluster, check("", None).cluster);
    }

    #[test]
    fn tls_and_supervision_are_kept_until_they_are_changed() {
        let stored = check("--tls-dir tls --apart --replace-after 9", None).cluster;
        assert!(stored.tls_dir.as_ref().is_some_and(|path| path.is_absolute()));
        assert_eq!((stored.separate_processes, stored.replace_after), (true, Some(9)));
        assert_eq!(check("", Some(stored.clone())).cluster, stored);
        let reverted = check("--no-tls --apart false --replace-after 7", Some(stored));
        assert_eq!(reverted.cluster, check("--replace-after 7", None).cluster);
    }

    #[test]
    fn colocated_databases_are_kept_until_they_are_removed() {
        let json = serde_json::to_vec(&check("--colocate-db 2 --colocate-db 15", None).cluster);
        let stored = ClusterFile::from_json(&json.expect("JSON")).ok();
        let cluster = check("--colocate-db 0 --no-colocate-db 15", stored).cluster;
        assert!(cluster.colocated_databases.iter().eq([0, 2]));
        assert!(Line::try_parse_from(["local", "--colocate-db", "16"]).is_err());
    }

    #[test]
    fn eviction_policies_are_kept_until_they_are_changed() {
        let first = "--eviction 1=allkeys-lru,2=volatile-ttl --eviction-bytes 1MiB";
        let json = serde_json::to_vec(&check(first, None).cluster).expect("JSON");
        let second = "--eviction 1=noeviction --eviction 3=allkeys-lfu";
        let Settings { cluster, notes, .. } = check(second, ClusterFile::from_json(&json).ok());
        assert!(matches!(&notes[..], [note] if note.ends_with("--eviction 2=noeviction")));
        assert_eq!(check("", Some(cluster.clone())).notes, [""; 0]);
        assert_eq!(Vec::from(cluster.eviction), ["2=volatile-ttl", "3=allkeys-lfu"]);
        assert_eq!(cluster.host_options(), ["--eviction-bytes=1048576"]);
        assert!(Line::try_parse_from(["local", "--eviction-bytes", "512"]).is_err());
    }

    #[test]
    fn the_rate_limit_is_kept_until_it_is_removed() {
        let rate = |line, stored| check(line, stored).cluster;
        let bounded = rate("--max-bytes-per-second 1024", None);
        assert_eq!(bounded.max_bytes_per_second, Some(1_024));
        let restarted = rate("", Some(bounded));
        assert_eq!(restarted.max_bytes_per_second, Some(1_024));
        assert_eq!(rate("--max-bytes-per-second 0", Some(restarted)).max_bytes_per_second, None);
        assert_eq!(rate("--max-bytes-per-second 0", None).max_bytes_per_second, None);
    }
}
