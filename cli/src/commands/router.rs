//! Shell. `ringkv router`: runs a router, which forwards client commands to the shards.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use net::{Scope, Tls};
use router::{Access, Config, Source};
use shard_api::{NoPassword, UsersFile};
use tokio_util::task::LocalPoolHandle;

use crate::failure::Failure;
use crate::options::discovery::DiscoveryOptions;
use crate::options::server::{RouterOptions, SharedOptions};
use crate::options::{AccessOptions, ClusterName, ProcessOptions, address, exposure, help};
use crate::output::logging::{self, LogOptions};
use crate::variables;

/// Run a router, which forwards client commands to the shards
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_args(variables::named_in_help("router")))]
#[command(mut_args(help::under_heading))]
pub(crate) struct RouterArgs {
    /// Listen address for Redis clients
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:6379")]
    #[arg(value_parser = address::socket)]
    resp: SocketAddr,
    /// Listen address for the HTTP API, health checks and metrics
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:5000")]
    #[arg(value_parser = address::socket)]
    http: SocketAddr,
    /// Coordinator that provides the hash ring and the shard addresses
    #[arg(long, value_name = "URL", required_unless_present = "kubernetes")]
    coordinator: Option<String>,
    /// KvCluster to read the hash ring from, instead of a coordinator
    #[arg(long, value_name = "NAMESPACE/NAME", conflicts_with = "coordinator")]
    kubernetes: Option<ClusterName>,
    /// Any text that differs between the cluster and a copy of its data, for the lineage of backups
    #[arg(long, value_name = "ID", conflicts_with = "kubernetes", hide = true)]
    instance: Option<String>,
    #[command(flatten)]
    discovery: DiscoveryOptions,
    /// Number of worker threads [default: one per CPU] [env: RINGKV_THREADS]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    threads: Option<u16>,
    /// Maximum number of connected Redis clients
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    max_clients: usize,
    #[command(flatten)]
    shared: SharedOptions,
    #[command(flatten)]
    router: RouterOptions,
    /// Timeout for connecting to a shard and for its replies
    #[arg(long, value_name = "MS", default_value_t = 5_000)]
    shard_timeout_ms: u64,
    /// How long a command may wait while its key is being moved
    #[arg(long, value_name = "MS", default_value_t = 10_000)]
    refusal_wait_ms: u64,
    /// How long to keep accepting clients after SIGTERM while /readyz fails; a second SIGTERM ends
    /// the delay
    #[arg(long, value_name = "MS", default_value_t = 0)]
    drain_delay_ms: u64,
    /// Directory with tls.crt and tls.key for TLS on both ports, reread every second; a
    /// client-ca.crt in it makes client certificates mandatory [env: RINGKV_TLS_DIR]
    #[arg(long, value_name = "DIR")]
    tls_dir: Option<PathBuf>,
    #[command(flatten)]
    access: AccessOptions,
    /// File with lines of NAME ROLE PASSWORD, where ROLE is monitor, read, write or admin, or names
    /// databases as in write:1,2, or with Redis' ACL lines; it is reloaded when it changes
    /// [env: RINGKV_USERS_FILE]
    #[arg(long, value_name = "FILE")]
    users_file: Option<PathBuf>,
    #[command(flatten)]
    process: ProcessOptions,
    #[command(flatten)]
    pub(crate) log: LogOptions,
}

const EXAMPLES: &str = "\
Examples:
  ringkv router --coordinator http://127.0.0.1:31000
  ringkv router --resp 0.0.0.0:6379 --http 0.0.0.0:5000 --kubernetes default/demo \\
      --token-file /etc/ringkv/token --password-file /etc/ringkv/password \\
      --drain-delay-ms 5000";

pub(crate) fn run(args: RouterArgs) -> Result<(), Failure> {
    let exit_with_stdin = args.process.exit_with_stdin;
    // Loading the certificates may log warnings.
    logging::start(logging::FILTER, args.log)?;
    let config = configure(args)?;
    router::run(config, exit_with_stdin).map_err(Failure::from_process)
}

/// Runs a router inside this process until `stopped` completes.
pub(crate) fn run_in_process(
    args: RouterArgs,
    threads: &LocalPoolHandle,
    stopped: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let config = configure(args)?;
    router::run_on_pool(config, threads, stopped).map_err(Failure::from_process)
}

fn configure(args: RouterArgs) -> Result<Config, Failure> {
    let may_be_open = args.access.no_password || args.kubernetes.is_some();
    let source = match args.kubernetes {
        Some(cluster) => cluster.into(),
        None => Source::Coordinator(args.coordinator.unwrap_or_default()),
    };
    let memory_bytes = shell::memory::limit_bytes().unwrap_or(u64::MAX);
    let defaults = Config::new(args.resp, args.http, source);
    let SharedOptions { max_value_bytes, max_clients_bytes, max_script_ms } = args.shared;
    let value_bytes_max = max_value_bytes.unwrap_or(defaults.value_bytes_max);
    let defaults = Config { value_bytes_max, ..defaults }.fit_into(memory_bytes);
    let (token, password) = args.access.read()?;
    let config = Config {
        users: open_users(args.users_file, token.is_some(), args.access.no_password)?,
        access: Access { token, password, tls: args.access.internal_tls()? },
        client_tls: watch_tls(args.tls_dir)?,
        drain_delay: Duration::from_millis(args.drain_delay_ms),
        threads: args.threads.map_or(defaults.threads, usize::from),
        discovery: args.discovery.or(defaults.discovery),
        options: args.router.into(),
        instance: args.instance,
        clients_max: args.max_clients,
        clients_bytes_max: max_clients_bytes.unwrap_or(defaults.clients_bytes_max),
        script_time_max: max_script_ms.map_or(defaults.script_time_max, Duration::from_millis),
        shard_timeout: Duration::from_millis(args.shard_timeout_ms),
        retry_timeout: Duration::from_millis(args.refusal_wait_ms),
        ..defaults
    };
    if !may_be_open && config.access.password.is_none() && config.users.is_none() {
        let addresses = [("--resp", args.resp.ip()), ("--http", args.http.ip())];
        exposure::check(addresses, || config.client_tls.rely_on_certificates())?;
    }
    Ok(if max_value_bytes.is_some() { config } else { config.with_adaptive_value_limit() })
}

/// Watches the TLS directory that the option or else the environment names.
fn watch_tls(option: Option<PathBuf>) -> Result<Tls, Failure> {
    let Some(dir) = path_or_variable(option, "RINGKV_TLS_DIR") else { return Ok(Tls::default()) };
    Tls::watch(&dir, Scope::Clients)
        .map_err(|error| Failure::unavailable(format!("--tls-dir: {error}")))
}

fn path_or_variable(option: Option<PathBuf>, variable: &str) -> Option<PathBuf> {
    option.or_else(|| std::env::var_os(variable).filter(|path| !path.is_empty()).map(PathBuf::from))
}

/// Opens the users file that the option or else the environment names.
fn open_users(
    option: Option<PathBuf>,
    has_token: bool,
    may_be_open: bool,
) -> Result<Option<UsersFile>, Failure> {
    let Some(path) = path_or_variable(option, "RINGKV_USERS_FILE") else { return Ok(None) };
    if !has_token {
        return Err(Failure::usage(
            "--users-file requires --token-file, because shards without a token serve anyone; \
             give the shards the same token, and a --password-file",
        ));
    }
    let users = UsersFile::open(path, NoPassword::allowed_if(may_be_open));
    users.map(Some).map_err(|error| Failure::unavailable(format!("--users-file: {error}")))
}
