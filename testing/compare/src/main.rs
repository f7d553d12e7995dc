//! Shell. `cargo xtask bench`: benchmarks ringkv against similar systems, and measures its resource
//! usage.

mod alternatives;
mod cost;
mod failover;
mod figures;
mod goals;
mod local_cluster;
mod manual;
mod processes;
mod redis_client;
mod rounds;
mod table;
mod traffic;

use std::num::{NonZeroU32, NonZeroU64};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::ensure;
use clap::{Args, Parser, Subcommand};

/// Benchmark ringkv on this machine, alone or against similar systems. Without a command, it runs
/// `wide`.
///
/// Absolute numbers vary between machines, so compare the ratios. All systems stay up and are
/// measured in turn. Missed goals are listed at the end, but do not fail the command.
///
/// The comparisons require the Debian packages nutcracker, redis-server, redis-tools and
/// util-linux; `copies` and `release` also require etcd-server. Valkey and Kvrocks come from
/// conda-forge. Nothing is installed without --install.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask bench")]
struct Cli {
    #[command(subcommand)]
    benchmark: Option<Benchmark>,
    #[command(flatten)]
    options: GlobalOptions,
}

#[derive(Debug, Subcommand)]
enum Benchmark {
    /// The headline comparisons of a release, as a page of the manual and a chart; takes about 30
    /// minutes
    Release(alternatives::headline::Options),
    /// The further measurements of a release, as the manual's page of benchmarks; requires root and
    /// cgroup v1
    Manual,
    #[command(flatten)]
    Comparison(alternatives::Comparison),
    /// How long clients pause when a leader is killed, frozen or cut off: ringkv against etcd and
    /// Valkey Cluster; requires root and iptables
    Failover(failover::Options),
    /// Key distribution, throughput and latency of ringkv alone, as tables and charts
    Figures(figures::Options),
    /// Memory use of shards, routers and connections, and startup time
    Cost(cost::Options),
}

#[derive(Debug, Args)]
struct GlobalOptions {
    /// Number of keys to preload and access [default: 1000000; for archive, copies, features, order
    /// and tls 100000; for json 50000; for cached 1500000; for cost 5000000; for release, it
    /// depends on the part]
    #[arg(long, value_name = "N", global = true)]
    keys: Option<NonZeroU64>,
    /// Throttle the disk to N writes per second for all processes of a comparison, like a cloud
    /// volume; requires root and cgroup v1
    #[arg(long, value_name = "N", global = true)]
    disk_writes: Option<NonZeroU32>,
    /// The ringkv binary [default: build one with the dist profile]
    #[arg(long, value_name = "FILE", global = true)]
    program: Option<PathBuf>,
    /// Install missing programs with apt-get and micromamba
    #[arg(long, global = true)]
    install: bool,
}

fn main() -> ExitCode {
    match run(&Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(Cli { benchmark, options: global }: &Cli) -> anyhow::Result<()> {
    let wide = Benchmark::Comparison(alternatives::Comparison::Wide(Default::default()));
    let benchmark = benchmark.as_ref().unwrap_or(&wide);
    ensure!(
        global.disk_writes.is_none() || matches!(benchmark, Benchmark::Comparison(_)),
        "--disk-writes does not apply to this benchmark; omit it"
    );
    match benchmark {
        Benchmark::Release(options) => alternatives::headline::run(options, global),
        Benchmark::Manual => manual::run(global),
        Benchmark::Comparison(comparison) => alternatives::run(comparison, global),
        Benchmark::Failover(options) => failover::run(options, global),
        Benchmark::Figures(options) => figures::run(options, global),
        Benchmark::Cost(options) => cost::run(options, global),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn parse(args: &str) -> Cli {
        Cli::try_parse_from(["compare"].into_iter().chain(args.split(' '))).unwrap()
    }

    #[test]
    fn the_command_line_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn packages_are_installed_only_on_request() {
        assert!(!parse("path").options.install);
        assert!(parse("path --install").options.install);
    }
}
