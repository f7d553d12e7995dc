//! Shell. `ringkv local`: runs a whole cluster on one machine, in one process or several.

mod balancing;
mod certificates;
mod cluster_file;
mod component;
mod controller;
mod conversion;
mod data_dir;
mod environment;
mod fleet;
mod http;
mod in_process;
mod limits;
mod log_file;
mod ports;
mod process;
mod ready;
mod scheduling;
mod secrets;
mod settings;
mod supervised;
mod supervisor;
mod upgrade;
mod upgrade_file;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::BoolishValueParser;
use handoff::ClusterId;
use kvnode::DatabasePolicy;
use rebalance::{FileRingStore, RingStore as _};
use ring::{DatabaseSet, Placement};
use shard_api::NoPassword;
use shell::open_files::{self, Purpose};
use shell::rng::{OsRng, Rng};

use self::certificates::{Certificates, PublicTls};
use self::cluster_file::{ClusterFile, check_hosts};
use self::data_dir::DataDir;
use self::in_process::SharedResources;
use self::ports::PublicPort;
pub(crate) use self::ports::free_ports;
use self::secrets::{SecretPaths, Secrets};
use self::settings::Settings;
use self::supervised::ProcessMode;
use self::supervisor::RunOptions;
use self::upgrade_file::Pin;
use crate::cluster_client::block_on;
use crate::failure::Failure;
use crate::options::discovery::DiscoveryOptions;
use crate::options::number::Unit;
use crate::options::server::{HostOptions, RouterOptions, SharedOptions};
use crate::options::{Durability, address, exposure, help, placement, size, virtual_nodes};
use crate::output::logging::{self, LogOptions};
use crate::output::terminal::Terminal;
use crate::variables::CommandLine;

/// Run a cluster on this machine
#[derive(Clone, Debug, Args)]
#[command(after_help = SHORT_EXAMPLE, after_long_help = EXAMPLES, mut_args(limits::as_saved))]
#[command(mut_args(help::under_heading), mut_args(help::abridged(SHORT_HELP)))]
pub(crate) struct LocalArgs {
    /// Number of shards in a new cluster [default: 3]
    #[arg(long = "shards", value_name = "N")]
    #[arg(value_parser = local_shard_count())]
    nodes: Option<u16>,
    /// Data directory; if it already holds a cluster, that cluster is restarted
    #[arg(long, aliases = ["dir", "data-dir"], value_name = "DIR", default_value = "./ringkv-data")]
    data: PathBuf,
    /// Port for Redis clients, or 0 to pick a free one [default: 6379; saved]
    #[arg(long, alias = "port", value_name = "PORT")]
    resp_port: Option<u16>,
    /// Port for the HTTP API, or 0 to pick a free one [default: 5000; saved]
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// Listen address for both ports; any but loopback needs a login or --no-password, and should
    /// have --tls-dir unless the network is trusted
    #[arg(long, value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST))]
    #[arg(value_parser = address::ip)]
    bind: IpAddr,
    #[command(flatten)]
    discovery: DiscoveryOptions,
    /// Require TLS on both ports, with tls.crt and tls.key from this directory, and client
    /// certificates if it has client-ca.crt; the files are reloaded when they change [saved]
    #[arg(long, value_name = "DIR", value_parser = absolute)]
    tls_dir: Option<PathBuf>,
    /// Remove the saved TLS requirement
    #[arg(long, conflicts_with = "tls_dir")]
    no_tls: bool,
    /// File with the client password, reread at each login [default: no password; saved]
    #[arg(long, value_name = "FILE", value_parser = absolute, conflicts_with = "no_password")]
    password_file: Option<PathBuf>,
    /// Remove the saved password, and allow any --bind without a login, which gives full access to
    /// anyone who can connect; the variable keeps a saved password [env: RINGKV_NO_PASSWORD]
    #[arg(long)]
    no_password: bool,
    /// Let --no-password keep a saved password, as its variable does
    #[arg(long, hide = true)]
    keep_saved_password: bool,
    /// File with lines of NAME ROLE PASSWORD, where ROLE is monitor, read, write or admin, or names
    /// databases as in write:1,2, or with Redis' ACL lines; it is reloaded when it changes
    /// [saved]
    #[arg(long, value_name = "FILE", value_parser = absolute)]
    users_file: Option<PathBuf>,
    /// Stop using the saved users file
    #[arg(long, conflicts_with = "users_file")]
    no_users: bool,
    /// File with the token that authenticates internal traffic [default: generated in
    /// DIR/cluster.token if clients must authenticate]
    #[arg(long, value_name = "FILE", value_parser = absolute)]
    token_file: Option<PathBuf>,
    /// When to fsync writes: always (before replying) or everysec [default: always; saved]
    #[arg(long, value_enum, ignore_case = true, hide_possible_values = true)]
    durability: Option<Durability>,
    /// Token placement in a new cluster: balanced (even shares) or classic (plain MD5) [default:
    /// balanced]
    #[arg(long, value_parser = placement)]
    placement: Option<Placement>,
    /// Number of tokens (virtual nodes) per shard in a new cluster [default: 100]
    #[arg(long, value_name = "N", value_parser = virtual_nodes())]
    virtual_nodes: Option<u16>,
    /// Keep all keys of database N on one shard, which speeds up commands and scripts that combine
    /// them; takes a list; in an existing cluster, the database must be empty [saved]
    #[arg(long, value_name = "N", value_parser = database, value_delimiter = ',')]
    colocate_db: Vec<u8>,
    /// Spread the keys of database N over all shards again, once it is empty; takes a list
    #[arg(long, value_name = "N", value_parser = database, value_delimiter = ',')]
    no_colocate_db: Vec<u8>,
    /// Let database N evict keys, by a policy of Redis such as allkeys-lru or volatile-ttl, or stop
    /// it with noeviction; takes a list [default: no database evicts; saved]
    #[arg(long, value_name = "N=POLICY", value_delimiter = ',')]
    eviction: Vec<DatabasePolicy>,
    /// Rate limit for each shard's outgoing data transfers, or 0 for none [default: 0; saved]
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    max_bytes_per_second: Option<u64>,
    #[command(flatten)]
    balancing: balancing::Balancing,
    /// Run the router and each shard in separate, supervised processes, at some cost in throughput
    /// [default: false; saved]
    #[arg(long, visible_alias = "apart", value_name = "BOOL", hide_possible_values = true)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new())]
    separate_processes: Option<bool>,
    /// Number of worker threads in the router [default: half of the CPUs]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    router_threads: Option<u16>,
    /// Replication factor, 1 or 3; with 3, each replica runs in its own process [default: 1; saved]
    #[arg(long, value_name = "N", value_parser = replication_factor)]
    replication_factor: Option<u16>,
    /// How long a replica may be missing before it is replaced on another host [default: 600;
    /// saved]
    #[arg(long, value_name = "SECONDS", value_parser = Unit::Seconds.at_least::<u32>(3))]
    replace_after: Option<u32>,
    /// Use leader leases; set to false if the clock can stop while the machine is paused, and every
    /// command waits for a quorum instead [default: true; saved]
    #[arg(long, value_name = "BOOL", hide_possible_values = true)]
    #[arg(value_parser = BoolishValueParser::new())]
    leases: Option<bool>,
    /// Cluster version: 0.5 keeps the formats of that release, so that you can roll back; 0.6
    /// finalizes an upgrade now; auto does so after seven days [default: auto; saved]
    #[arg(long, value_name = "VERSION")]
    cluster_version: Option<Pin>,
    /// Maximum number of connected Redis clients [default: 10000; saved]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_clients: Option<u32>,
    #[command(flatten)]
    shared: SharedOptions,
    #[command(flatten)]
    router: RouterOptions,
    #[command(flatten)]
    host: HostOptions,
    #[command(flatten)]
    pub(crate) log: LogOptions,
    /// Internal address of the shards and the coordinator, for tests that inject network faults
    /// with a proxy that forwards to 127.0.0.1
    #[arg(long, value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST), hide = true)]
    reached_at: IpAddr,
    /// Program that runs the hosts and the router, for tests that mix releases [default: this one]
    #[arg(long, value_name = "FILE", hide = true)]
    child_program: Option<PathBuf>,
    /// Port of the coordinator, for tests that query it directly [default: any free port]
    #[arg(long, value_name = "PORT", default_value_t = 0, hide = true)]
    coordinator_port: u16,
}

/// The options that `-h` shows, each with a description that fits on its line.
const SHORT_HELP: &[(&str, &str)] = &[
    ("shards", "Number of shards [default: 3]"),
    ("data", "Data directory"),
    ("replication-factor", "Replicas, 1 or 3 [default: 1]"),
    ("resp-port", "Port for Redis clients [default: 6379]"),
    ("http-port", "Port for the console and HTTP API [default: 5000]"),
    ("bind", "Listen address for both ports"),
    ("tls-dir", "Require TLS; see `ringkv certs`"),
    ("password-file", "Require the password in this file"),
];

const SHORT_EXAMPLE: &str = "\
Example: ringkv local --shards 5 --replication-factor 3 --data ./demo
Run `ringkv local --help` for all options and more examples.";

const EXAMPLES: &str = "\
Examples:
  ringkv local                                     three shards, data in ./ringkv-data
  ringkv local --shards 5 --data /var/lib/ringkv
  ringkv local --replication-factor 3              survive the loss of any one replica
  ringkv local --colocate-db 2                     put database 2 on one shard, for a busy queue
  ringkv local --eviction 1=allkeys-lru            use database 1 as a cache
  ringkv local --resp-port 7379 --http-port 7500   run next to Redis or another cluster
  ringkv local --durability everysec               faster writes; a power failure can lose 1 s
  ringkv local --password-file password.txt        require AUTH, now and after restarts
  ringkv local --tls-dir tls                       require TLS; see `ringkv certs`
  ringkv local --cluster-version 0.5               keep the data readable by release 0.5.0

Options marked \"saved\" are stored in the data directory, and apply until a later start overrides
them. Press Ctrl-C to stop the cluster. Set RUST_LOG=info or debug for more detailed logs.

Each option with a value also has a variable, such as RINGKV_PASSWORD_FILE for --password-file.
Sizes take units such as 64MiB, 512mb or 1g, which are all powers of 1024.";

/// Maximum number of shards on one machine. Each shard does background work even when idle.
const MAX_SHARDS: usize = 64;

/// Default client limit of the router. It is lowered if the open-file limit requires it.
const MAX_CLIENTS: usize = 10_000;

/// The default of `--replace-after`, in seconds.
const REPLACE_AFTER: u32 = 600;

/// Minimum transfer rate in bytes per second. A slower rebalance would take impractically long.
const MIN_RATE: u64 = 1_024;

fn rate(text: &str) -> Result<u64, String> {
    match size::any::<u64>(text.strip_suffix("/s").unwrap_or(text))? {
        1..MIN_RATE => Err(format!("must be at least {MIN_RATE}, or 0 for no limit")),
        rate => Ok(rate),
    }
}

/// Makes a path independent of the working directory, which may differ at the next start. Symlinks
/// are not resolved, because their targets may change.
fn absolute(text: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(text)
}

pub(crate) fn replication_factor(text: &str) -> Result<u16, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("must be 1 or 3 (two replicas cannot tolerate a failure)".to_owned()),
    }
}

fn database(text: &str) -> Result<u8, &'static str> {
    let number = text.trim().parse().ok().filter(|number| *number < DatabaseSet::CAPACITY);
    number.ok_or("expected a database from 0 to 15")
}

fn local_shard_count() -> clap::builder::RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(1..=MAX_SHARDS as i64)
}

/// Hides the coordinator's warnings, because lasting problems are printed as `waiting:` lines.
const LOG_FILTER: &str = "warn,rebalance=error";
/// How long to wait for the processes of a previous run to exit and release their ports.
const PREVIOUS_RUN_TIMEOUT: Duration = Duration::from_secs(12);

pub(crate) fn run(args: &LocalArgs, line: &CommandLine) -> Result<(), Failure> {
    let terminal = logging::start(LOG_FILTER, args.log)?;
    environment::drop_component_variables(line, &terminal)?;

    check_databases(args)?;
    let data = DataDir::open(&args.data)?;
    let new_id = ClusterId(OsRng.next_u128());
    let Settings { mut cluster, is_new, notes } =
        settings::resolve(args, data.load().map_err(Failure::storage)?, new_id);
    let ring = FileRingStore::new(data.ring_document());
    let document = block_on(async { ring.load().await.map_err(|it| Failure::storage(it.into())) })?;
    let upgrade = data.load_upgrade().map_err(Failure::storage)?;
    let upgrade = upgrade.at_start(args.cluster_version, document.as_ref());
    upgrade.check_consent(document.as_ref()).map_err(Failure::usage)?;
    for note in notes.into_iter().chain(cluster.notes_on_limits()) {
        terminal.eprintln(&format!("note: {note}"));
    }
    if !cluster.eviction.is_empty() {
        terminal
            .eprintln(&format!("eviction policies: {}", Vec::from(cluster.eviction).join(", ")));
    }
    let public_tls = open_tls(args, &data, &cluster)?;
    check_open_access(args, &cluster, public_tls.as_ref())?;
    check_hosts(cluster.desired.len(), cluster.replication_factor).map_err(|reason| {
        let remedy = if is_new {
            "use --shards 3"
        } else {
            "start without --replication-factor, and run `ringkv scale 3` first"
        };
        Failure::usage(format!("{reason}; {remedy}"))
    })?;
    let wait = if is_new { Duration::ZERO } else { PREVIOUS_RUN_TIMEOUT };
    prepare_ports(&mut cluster, args.bind, wait, &terminal)?;
    let secrets = open_secrets(args, &data, &cluster)?;
    if args.cluster_version.is_some() {
        data.store_upgrade(&upgrade).map_err(Failure::storage)?;
    }
    conversion::convert(&data, &mut cluster, document.as_ref()).map_err(Failure::storage)?;
    data.store(&cluster).map_err(Failure::storage)?;
    let certificates = Certificates::open(public_tls, &data, cluster.cluster_id, &terminal)?;

    scheduling::use_batch_scheduling();
    let router_threads = args.router_threads.map_or_else(scheduling::router_threads, usize::from);
    let mode = match cluster.separate_processes || cluster.replication_factor > 1 {
        true => ProcessMode::ChildProcesses { program: args.child_program.clone() },
        false => ProcessMode::InProcess(SharedResources::new(router_threads)),
    };
    let max_clients = cluster.max_clients.map_or(MAX_CLIENTS, |n| n as usize);
    let options = RunOptions {
        public: SocketAddr::new(args.bind, cluster.http_port),
        may_be_open: args.no_password
            && (exposure::is_exposed(args.bind) || cluster.users_file.is_some())
            && cluster.password_file.is_none(),
        discovery: data.resolve_discovery(&args.discovery).map_err(Failure::storage)?,
        coordinator_port: args.coordinator_port,
        advertised_ip: args.reached_at,
        max_clients: open_files::cap_to_quota(max_clients, Purpose::Clients),
        router_threads,
        secrets,
        certificates,
        mode,
        upgrade,
        replace_after: Duration::from_secs(cluster.replace_after.unwrap_or(REPLACE_AFTER).into()),
        terminal,
    };
    block_on(supervisor::run(data, cluster, options))
}

/// Replaces a public port of 0 with a free one, and waits up to `wait` for all ports to be free.
fn prepare_ports(
    cluster: &mut ClusterFile,
    ip: IpAddr,
    wait: Duration,
    terminal: &Terminal,
) -> Result<(), Failure> {
    if cluster.resp_port == 0 {
        [cluster.resp_port] = ports::choose([0], &cluster.ports_except(&[]))?;
    }
    if cluster.http_port == 0 {
        [cluster.http_port] = ports::choose([0], &cluster.ports_except(&[]))?;
    }
    let (resp, http) = (cluster.resp_port, cluster.http_port);
    if resp == http {
        return Err(Failure::usage("--resp-port and --http-port must differ"));
    }
    let resp = PublicPort {
        address: SocketAddr::new(ip, resp),
        option: "--resp-port",
        usual_owner: "a Redis server",
    };
    let http = PublicPort {
        address: SocketAddr::new(ip, http),
        option: "--http-port",
        usual_owner: "another program (on macOS: AirPlay)",
    };
    resp.wait_until_free(wait, terminal)?;
    http.wait_until_free(wait, terminal)?;
    ports::wait_until_all_free(&cluster.internal_ports(), wait);
    Ok(())
}

fn check_databases(args: &LocalArgs) -> Result<(), Failure> {
    if let Some(both) = args.colocate_db.iter().find(|it| args.no_colocate_db.contains(it)) {
        return Err(Failure::usage(format!(
            "use only one of --colocate-db {both} and --no-colocate-db {both}"
        )));
    }
    Ok(())
}

/// Opens the TLS directory, if any. A release that did not save its path has left the internal
/// certificate as the only sign that the cluster requires TLS.
fn open_tls(
    args: &LocalArgs,
    data: &DataDir,
    cluster: &ClusterFile,
) -> Result<Option<PublicTls>, Failure> {
    match &cluster.tls_dir {
        Some(dir) if args.tls_dir.is_some() => PublicTls::open(dir).map(Some),
        Some(dir) => PublicTls::open(dir).map(Some).map_err(|failure| {
            Failure::unavailable(format!("the saved {failure}; to turn TLS off, pass --no-tls"))
        }),
        None if !args.no_tls && data.internal_tls().join(tls::KEY_FILE).exists() => {
            Err(Failure::usage(
                "this cluster last ran with TLS; pass --tls-dir to keep it, or --no-tls",
            ))
        }
        None => Ok(None),
    }
}

/// Refuses a cluster without a login if the user seems to have set a password, or if other machines
/// could use it.
fn check_open_access(
    args: &LocalArgs,
    cluster: &ClusterFile,
    tls: Option<&PublicTls>,
) -> Result<(), Failure> {
    if args.no_password || cluster.password_file.is_some() || cluster.users_file.is_some() {
        return Ok(());
    }
    if environment::is_set(environment::PASSWORD_VARIABLE) {
        return Err(Failure::usage(
            "RINGKV_PASSWORD does not set a password; put it in a file and set \
             RINGKV_PASSWORD_FILE, or pass --no-password",
        ));
    }
    exposure::check([("--bind", args.bind)], || tls.is_some_and(PublicTls::authenticates_clients))
}

fn open_secrets(
    args: &LocalArgs,
    data: &DataDir,
    cluster: &ClusterFile,
) -> Result<Secrets, Failure> {
    let paths = SecretPaths {
        password: cluster.password_file.clone(),
        users: cluster.users_file.clone(),
        no_password: NoPassword::allowed_if(args.no_password && cluster.password_file.is_none()),
        token: args.token_file.clone(),
    };
    Secrets::open(paths, data.token())
}
