//! Shell. `ringkv bench`: generates load, measures throughput and latency, and plots the results.

#[cfg(feature = "plot")]
mod chart;
mod cluster;
mod measure;
mod report;
mod view;
mod watch;

use clap::{Args, Subcommand};
use shell::signal::Shutdown;

use self::chart::PlotArgs;
use self::measure::RunArgs;
#[cfg(not(feature = "plot"))]
use crate::absent as chart;
use crate::cluster_client::block_on;
use crate::failure::Failure;

/// Measure the throughput and latency of a cluster or Redis server
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, after_help = EXAMPLES)]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    command: Option<BenchCommand>,
    #[command(flatten)]
    run: RunArgs,
}

#[derive(Debug, Subcommand)]
enum BenchCommand {
    Plot(PlotArgs),
}

const EXAMPLES: &str = "\
Examples:
  ringkv bench                                         100,000 requests, half of them writes
  ringkv bench --mix get=70,set=25,incr=5 --seconds 30 --verify
  ringkv bench --target rediss://localhost:6379 --ca-file tls/ca.crt
  ringkv bench --rate 20000 --seconds 30               open loop at a fixed request rate
  ringkv bench --sweep clients=1,2,5,10,50,200 --repeat 3 --csv clients.csv
  ringkv bench --sweep servers=1,3,5,7 --requests 50000 --csv servers.csv
  ringkv bench plot servers.csv -o servers.png
  ringkv bench --seconds 60 --timeline time.csv --watch-rebalance http://localhost:5000";

pub(crate) fn run(args: &BenchArgs) -> Result<(), Failure> {
    if let Some(BenchCommand::Plot(args)) = &args.command {
        return chart::run(args);
    }
    block_on(async {
        let mut shutdown = Shutdown::listen_in_foreground()
            .map_err(|error| Failure::other(format!("cannot listen for signals: {error}")))?;
        tokio::select! {
            result = measure::run_all(&args.run) => result,
            _ = shutdown.recv() => Err(Failure::other("interrupted")),
        }
    })
}
