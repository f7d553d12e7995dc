//! Shell. `ringkv node`: runs a storage process, which serves a shard or hosts replicas.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use handoff::ClusterId;
use kvnode::{
    Access, Addresses, Config, DatabasePolicy, HandoffLimits, LeaseDuration, Policies,
    ReplicaAssignment, ReplicaConfig, RingSource, RunError, ScanPauses, StoreConfig,
};
use shell::private_dir::{self, Audience};
use tokio_util::sync::CancellationToken;
use tokio_util::task::LocalPoolHandle;

use crate::failure::Failure;
use crate::options::server::{HostOptions, SharedOptions};
use crate::options::{
    AccessOptions, ClusterName, Durability, ProcessOptions, address, exposure, help, size,
};
use crate::output::logging::{self, LogOptions};
use crate::variables;

/// Run a storage process, which serves a shard or hosts replicas
#[derive(Debug, Args)]
// A host starts each replica with the host's own arguments, followed by overrides.
#[command(after_help = EXAMPLES, args_override_self = true)]
#[command(mut_args(variables::named_in_help("node")), mut_args(help::under_heading))]
pub(crate) struct NodeArgs {
    /// Name of the shard, such as kv-1
    #[arg(long)]
    name: String,
    /// Cluster ID, as 32 hexadecimal digits
    #[arg(long, value_name = "ID")]
    cluster: ClusterId,
    /// Data directory, which must not be shared with another process
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Listen address for routers and Redis clients
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:6400")]
    #[arg(value_parser = address::socket)]
    resp: SocketAddr,
    /// Listen address for health checks, metrics and the admin API
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:6401")]
    #[arg(value_parser = address::socket)]
    http: SocketAddr,
    /// Listen address for handoffs from other shards
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:6402")]
    #[arg(value_parser = address::socket)]
    peer: SocketAddr,
    /// Listen address for a port that serves only /metrics, in plaintext [env:
    /// RINGKV_METRICS_ADDRESS]
    #[arg(long, value_name = "IP:PORT")]
    #[arg(value_parser = address::socket)]
    metrics: Option<SocketAddr>,
    /// Listen address for replication; runs this process as one replica of the shard
    #[arg(long, value_name = "IP:PORT", requires_all = ["host", "group"])]
    #[arg(value_parser = address::socket)]
    copy: Option<SocketAddr>,
    /// Name of the host that runs this replica
    #[arg(long, value_name = "NAME", requires = "copy")]
    host: Option<String>,
    /// ID of the replica group, which must match the ID in the data directory
    #[arg(long, value_name = "ID", requires = "copy")]
    group: Option<u64>,
    /// Confirm leadership with a quorum for every command instead of using leases
    #[arg(long)]
    no_leases: bool,
    /// Run as a host of `ringkv local`, and write the replicas' logs to this directory
    #[arg(long, value_name = "DIR", requires = "coordinator", hide = true)]
    replica_logs: Option<PathBuf>,
    /// Coordinator that provides the hash ring
    #[arg(long, value_name = "URL", required_unless_present = "kubernetes")]
    coordinator: Option<String>,
    /// KvCluster to read the hash ring from, instead of a coordinator
    #[arg(long, value_name = "NAMESPACE/NAME", conflicts_with = "coordinator")]
    kubernetes: Option<ClusterName>,
    /// When to fsync writes: always (before replying) or everysec (a power failure can lose the
    /// last second)
    #[arg(long, value_enum, default_value_t, hide_possible_values = true)]
    durability: Durability,
    #[command(flatten)]
    shared: SharedOptions,
    /// Maximum number of connections
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    max_clients: usize,
    /// Memory for this process and its replicas, from which the cache and the budget are sized
    /// [default: the limit of the container or cgroup]
    #[arg(long, value_name = "BYTES", value_parser = size::any::<u64>)]
    memory_bytes: Option<u64>,
    #[command(flatten)]
    options: HostOptions,
    /// Let database N evict keys, by a policy of Redis such as allkeys-lru or volatile-ttl; takes a
    /// list [default: no database evicts]
    #[arg(long, value_name = "N=POLICY", value_delimiter = ',')]
    eviction: Vec<DatabasePolicy>,
    /// How long to keep data on disk after it has moved to another shard
    #[arg(long, value_name = "SECONDS", default_value_t = DELETE_AFTER)]
    delete_after: u64,
    #[command(flatten)]
    access: AccessOptions,
    #[command(flatten)]
    process: ProcessOptions,
    #[command(flatten)]
    pub(crate) log: LogOptions,
}

/// Stands in for `--metrics` in pods, because older images would reject the flag.
const METRICS_VARIABLE: &str = "RINGKV_METRICS_ADDRESS";

/// The default of `--max-clients-bytes`.
const MAX_CLIENTS_BYTES: usize = 1 << 30;
/// The default of `--delete-after`, in seconds.
const DELETE_AFTER: u64 = HandoffLimits::DEFAULT.trim_delay.as_secs();

const EXAMPLES: &str = "\
Examples:
  ringkv node --name kv-0 --cluster 0123456789abcdef0123456789abcdef --data /var/lib/kv-0 \\
      --coordinator http://127.0.0.1:31000
  ringkv node --name demo-0 --cluster 0123456789abcdef0123456789abcdef --data /data \\
      --resp 0.0.0.0:6400 --http 0.0.0.0:6401 --peer 0.0.0.0:6402 --kubernetes default/demo \\
      --token-file /etc/ringkv/token";

pub(crate) fn run(args: NodeArgs) -> Result<(), Failure> {
    logging::start(logging::FILTER, args.log)?;
    let arguments = std::env::args_os().skip(1).collect();
    let config = Config { arguments, ..configure(args)? };
    let result = kvnode::run(&config);
    #[cfg(feature = "kubernetes")]
    if let Err(error) = &result {
        report_exit(&config, error);
    }
    result.map_err(failure)
}

/// Leaves a fatal error in the pod's status, because the operator may not read logs.
#[cfg(feature = "kubernetes")]
fn report_exit(config: &Config, error: &RunError) {
    // The container does not end with a replica, which its host restarts.
    if config.replication.is_some() {
        return;
    }
    // The file exists only in a pod. The error is logged in any case.
    let file = std::fs::File::options().write(true).truncate(true).open(crd::ExitReport::PATH);
    if let Ok(file) = file {
        let report = crd::ExitReport::new(&error.to_string(), error.other_cluster());
        let _ = serde_json::to_writer(file, &report);
    }
}

/// Runs a host inside this process until `stop` is cancelled. `arguments` is the raw command line
/// from which `args` was parsed. The host passes it on to the replicas that it starts.
pub(crate) fn run_in_process(
    args: NodeArgs,
    arguments: Vec<OsString>,
    scan_pauses: ScanPauses,
    threads: &LocalPoolHandle,
    stop: &CancellationToken,
) -> Result<(), Failure> {
    let config = Config { arguments, scan_pauses, ..configure(args)? };
    kvnode::run_on_pool(&config, threads, stop).map_err(failure)
}

fn failure(error: RunError) -> Failure {
    Failure::with_code(error.exit_code(), error.into())
}

fn configure(mut args: NodeArgs) -> Result<Config, Failure> {
    // A pod takes the token as its password, because users' rules may restrict the single one.
    if args.kubernetes.is_some() && args.access.token_file.is_some() {
        args.access.password_file.clone_from(&args.access.token_file);
    }
    let (token, password) = args.access.read()?;
    if password.is_some() && token.is_none() {
        let text = "--password-file requires --token-file, or routers could not connect; use the \
                    same token for all shards and routers";
        return Err(Failure::usage(text));
    }
    let access = Access { token, password, tls: args.access.internal_tls()? };
    check_exposure(&args, &access)?;
    let metrics_address = metrics_address(&args)?;
    protect_files(&args)?;
    Ok(Config { access, metrics_address, ..config(args) })
}

/// Refuses ports that are open to other machines. That of `--metrics` reveals no keys.
fn check_exposure(args: &NodeArgs, access: &Access) -> Result<(), Failure> {
    if args.access.no_password || args.kubernetes.is_some() {
        return Ok(());
    }
    // On this port, the token identifies routers, but does not keep other clients out.
    let clients = access.password.is_none().then_some(("--resp", args.resp));
    let internal = [("--http", args.http), ("--peer", args.peer)].into_iter();
    let internal = internal.chain(args.copy.map(|address| ("--copy", address)));
    let open = clients.into_iter().chain(internal.filter(|_| access.token.is_none()));
    let addresses = open.map(|(option, address)| (option, address.ip()));
    exposure::check(addresses, || access.tls.rely_on_certificates())
}

/// Keeps other users of the machine away from new files, and from the data that is already stored.
fn protect_files(args: &NodeArgs) -> Result<(), Failure> {
    // A pod reaches its volume through `fsGroup`.
    let audience = if args.kubernetes.is_some() { Audience::Group } else { Audience::Owner };
    private_dir::set_umask(audience);
    for dir in kvnode::store_directories(&args.data) {
        let Err(error) = private_dir::restrict(&dir, audience) else { continue };
        let dir = dir.display();
        match audience {
            // After a change of `runAsUser`, a pod cannot change the mode, and has no shell for it.
            Audience::Group => tracing::warn!(%error, %dir, "cannot remove the access of others"),
            Audience::Owner => {
                return Err(Failure::storage(anyhow::anyhow!(
                    "other users can read {dir}, and its mode cannot be changed: {error}; give it \
                     to the user who runs ringkv with `chown -R USER {dir}`, or mount it for that \
                     user with mode 0700"
                )));
            }
        }
    }
    Ok(())
}

fn metrics_address(args: &NodeArgs) -> Result<Option<SocketAddr>, Failure> {
    let variable = std::env::var_os(METRICS_VARIABLE).filter(|it| !it.is_empty());
    let address = match (args.metrics, variable) {
        (None, Some(text)) => Some(text.to_string_lossy().parse().map_err(|_| {
            Failure::usage(format!("{METRICS_VARIABLE} must be an address such as [::]:6403"))
        })?),
        (given, _) => given,
    };
    if address.is_some() && args.http.port() == 0 {
        return Err(Failure::usage("the metrics port needs a fixed port in --http instead of 0"));
    }
    Ok(address)
}

fn config(args: NodeArgs) -> Config {
    let SharedOptions { max_value_bytes, max_clients_bytes, max_script_ms } = args.shared;
    let HostOptions { cache_bytes, disk_reserve_bytes, eviction_bytes, purge_within, lease_ms } =
        args.options;
    let addresses = Addresses {
        resp: args.resp,
        http: args.http,
        peer: args.peer,
        ring_source: match args.kubernetes {
            Some(cluster) => cluster.into(),
            None => RingSource::Coordinator(args.coordinator.unwrap_or_default()),
        },
    };
    let replication = args.copy.map(|address| ReplicaConfig {
        address,
        assignment: ReplicaAssignment {
            group: args.group.unwrap_or_default(),
            host: args.host.unwrap_or_default(),
        },
        uses_leases: !args.no_leases,
    });
    let defaults = Config::new(args.name, args.cluster, args.data, addresses);
    let defaults = Config { replication, ..defaults }.with_memory(kvnode::MemoryOptions {
        host_bytes: args.memory_bytes.or_else(shell::memory::limit_bytes),
        cache_bytes,
        max_clients_bytes: max_clients_bytes.unwrap_or(MAX_CLIENTS_BYTES),
    });
    let defaults = defaults.with_value_limit(max_value_bytes);
    let policies = Policies::default().with(&args.eviction);
    let defaults = defaults.with_eviction(policies, eviction_bytes.filter(|it| *it > 0));
    Config {
        lease: lease_ms.map_or(defaults.lease, LeaseDuration::from_millis),
        replica_logs: args.replica_logs,
        exit_with_stdin: args.process.exit_with_stdin,
        store: StoreConfig {
            durability: args.durability.into(),
            disk_reserve_bytes: disk_reserve_bytes.unwrap_or(defaults.store.disk_reserve_bytes),
            purge_within: purge_within.map_or(defaults.store.purge_within, Duration::from_secs),
            ..defaults.store
        },
        script_time_max: max_script_ms.map_or(defaults.script_time_max, Duration::from_millis),
        clients_max: args.max_clients,
        handoff: HandoffLimits {
            trim_delay: Duration::from_secs(args.delete_after),
            ..HandoffLimits::DEFAULT
        },
        ..defaults
    }
}
