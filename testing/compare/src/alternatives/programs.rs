//! Shell. Starts redis-server, Valkey, nutcracker and Kvrocks for a comparison.

use std::fs;
use std::path::Path;
use std::time::Duration;

use stages::conda::{self, Environment};
use testkit::free_port;

use super::workload::Durability;
use crate::local_cluster::LocalCluster;
use crate::processes::Process;
use crate::redis_client::is_responding;

const KVROCKS_PACKAGE: &str = "kvrocks=2.14.0";
/// Timeout from process start to the first reply.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// A running server or proxy.
pub(crate) struct Server {
    pub(crate) process: Process,
    /// The client port.
    pub(crate) port: u16,
}

/// ringkv in one process, or another server.
pub(crate) enum Running {
    Ringkv(Box<LocalCluster>),
    Peer(Server),
}

impl Running {
    pub(crate) fn port(&self) -> u16 {
        match self {
            Self::Ringkv(cluster) => cluster.port,
            Self::Peer(server) => server.port,
        }
    }

    pub(crate) fn pid(&self) -> u32 {
        match self {
            Self::Ringkv(cluster) => cluster.supervisor(),
            Self::Peer(server) => server.process.id(),
        }
    }

    /// The cluster, if this is ringkv.
    pub(crate) fn cluster(&self) -> Option<&LocalCluster> {
        match self {
            Self::Ringkv(cluster) => Some(cluster),
            Self::Peer(_) => None,
        }
    }
}

/// Returns the PIDs of `servers`.
pub(crate) fn pids(servers: &[Server]) -> Vec<u32> {
    servers.iter().map(|server| server.process.id()).collect()
}

/// Starts `count` redis-servers, passing the same extra flags to each.
pub(crate) fn redis_servers(
    count: usize,
    directory: &Path,
    durability: Durability,
    extra_flags: &str,
) -> anyhow::Result<Vec<Server>> {
    let start = |index| {
        let port = free_port()?;
        let bus = free_port()?;
        let mut args = format!("--bind 127.0.0.1 --port {port} --cluster-port {bus} {extra_flags}");
        if durability != Durability::Memory {
            args.push_str(&format!(" --appendonly yes --appendfsync {}", durability.name()));
        }
        let args = args.split_whitespace().chain(["--save", ""]);
        let name = format!("redis-{index}");
        ready(Process::start(&name, directory, "redis-server", args)?, port)
    };
    (0..count).map(start).collect()
}

/// Starts one Valkey server with an append-only file.
pub(crate) fn valkey(
    directory: &Path,
    durability: Durability,
    settings: &str,
) -> anyhow::Result<Server> {
    let port = free_port()?;
    let fsync = durability.name();
    let args =
        format!("--bind 127.0.0.1 --port {port} --appendonly yes --appendfsync {fsync} {settings}");
    let program = conda::test_servers().program("valkey-server");
    let args = args.split_whitespace().chain(["--save", ""]);
    ready(Process::start("valkey", directory, program, args)?, port)
}

/// Starts nutcracker in front of `servers`. They are given names so that key placement does not
/// depend on their ports.
pub(crate) fn nutcracker(directory: &Path, servers: &[Server]) -> anyhow::Result<Server> {
    let port = free_port()?;
    let stats = free_port()?;
    let mut config = format!(
        "ringkv:\n  listen: 127.0.0.1:{port}\n  hash: md5\n  distribution: ketama\n  \
         redis: true\n  preconnect: true\n  auto_eject_hosts: false\n  timeout: 20000\n  \
         backlog: 1024\n  server_connections: 1\n  servers:\n"
    );
    for (index, server) in servers.iter().enumerate() {
        config.push_str(&format!("   - 127.0.0.1:{}:1 kv-{index}\n", server.port));
    }
    fs::write(directory.join("nutcracker.yml"), config)?;
    let args = format!("-c ../nutcracker.yml -a 127.0.0.1 -s {stats} -o nutcracker.log -p pid");
    ready(Process::start("nutcracker", directory, "nutcracker", args.split(' '))?, port)
}

/// The conda-forge environment that contains Kvrocks.
pub(crate) fn kvrocks_environment() -> Environment {
    Environment::new("kvrocks", &[KVROCKS_PACKAGE])
}

/// Starts Kvrocks, and prints its settings. It cannot sync its log once a second, so it is left
/// never to sync it.
pub(crate) fn kvrocks(program: &Path, directory: &Path, settings: &str) -> anyhow::Result<Server> {
    let port = free_port()?;
    let settings = format!("{settings} --rocksdb.write_options.sync no");
    println!("{KVROCKS_PACKAGE} {settings}");
    let args = format!("--bind 127.0.0.1 --port {port} --dir data --log-dir stdout {settings}");
    ready(Process::start("kvrocks", directory, program, args.split_whitespace())?, port)
}

/// Waits until the process replies to PING.
fn ready(mut process: Process, port: u16) -> anyhow::Result<Server> {
    process.wait_ready(READY_TIMEOUT, |_| is_responding(port))?;
    Ok(Server { process, port })
}
