//! Shell. `ringkv router`: what clients talk to.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use router::{Access, Config, Source};
use tokio_util::task::LocalPoolHandle;

use crate::bars::Console;
use crate::failure::Failure;
use crate::logging;
use crate::options::{AccessOptions, ClusterName, ProcessOptions};

/// Run a router, which clients connect to
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RouterArgs {
    /// Address for Redis clients
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:6379")]
    resp: SocketAddr,
    /// Address for HTTP
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:5000")]
    http: SocketAddr,
    /// Source of the ring and the servers' addresses
    #[arg(long, value_name = "URL", required_unless_present = "kubernetes")]
    coordinator: Option<String>,
    /// The same from a KvCluster
    #[arg(long, value_name = "NAMESPACE/NAME", conflicts_with = "coordinator")]
    kubernetes: Option<ClusterName>,
    /// Threads for commands [default: one per processor]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    threads: Option<u16>,
    /// Redis clients at a time
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    max_clients: usize,
    /// Memory for waiting commands and unread answers; beyond it the largest client goes
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 30)]
    max_clients_bytes: usize,
    /// Longest value; servers have their own bound
    #[arg(long, value_name = "BYTES", default_value_t = 16 << 20)]
    max_value_bytes: usize,
    /// Longest wait for a server to connect or answer
    #[arg(long, value_name = "MS", default_value_t = 5_000)]
    server_wait_ms: u64,
    /// Longest wait of a command for moving data
    #[arg(long, value_name = "MS", default_value_t = 10_000)]
    refusal_wait_ms: u64,
    /// Time that new clients are taken after SIGTERM, while /readyz fails; a second SIGTERM ends it
    #[arg(long, value_name = "MS", default_value_t = 0)]
    drain_delay_ms: u64,
    #[command(flatten)]
    access: AccessOptions,
    #[command(flatten)]
    process: ProcessOptions,
}

const EXAMPLES: &str = "\
Examples:
  ringkv router --coordinator http://127.0.0.1:31000
  ringkv router --resp 0.0.0.0:6379 --http 0.0.0.0:5000 --kubernetes default/demo \\
      --token-file /etc/ringkv/token --password-file /etc/ringkv/password \\
      --drain-delay-ms 5000";

pub(crate) fn run(args: RouterArgs) -> Result<(), Failure> {
    let exit_with_stdin = args.process.exit_with_stdin;
    let config = configure(args)?;
    logging::start(logging::FILTER, &Console::new())?;
    router::run(config, exit_with_stdin).map_err(Failure::of_process)
}

/// As [`run`], as a part of a process, until `stopped`.
pub(crate) fn run_part(
    args: RouterArgs,
    threads: &LocalPoolHandle,
    stopped: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let config = configure(args)?;
    router::run_beside_others(config, threads, stopped).map_err(Failure::of_process)
}

fn configure(args: RouterArgs) -> Result<Config, Failure> {
    let source = match args.kubernetes {
        Some(cluster) => cluster.into(),
        None => Source::Coordinator(args.coordinator.unwrap_or_default()),
    };
    let defaults = Config::new(args.resp, args.http, source);
    let (token, password) = args.access.read()?;
    Ok(Config {
        access: Access { token, password },
        drain_delay: Duration::from_millis(args.drain_delay_ms),
        threads: args.threads.map_or(defaults.threads, usize::from),
        clients_max: args.max_clients,
        clients_bytes_max: args.max_clients_bytes,
        value_bytes_max: args.max_value_bytes,
        server_wait: Duration::from_millis(args.server_wait_ms),
        refusal_wait: Duration::from_millis(args.refusal_wait_ms),
        ..defaults
    })
}
