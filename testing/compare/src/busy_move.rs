//! Shell. `cargo xtask busy-move`: scales from one shard to two while half of all writes go to the
//! moving ranges. Checks that the rebalance finishes and measures how long writes are paused.

use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Parser;
use csv::ReaderBuilder;
use serde::Deserialize;
use stages::release;

use crate::alternatives::rebalance::results::MAX_PAUSE_MS;
use crate::goals::{Figure, Goal, table};
use crate::local_cluster::LocalCluster;
use crate::processes::{Process, data_directory};

/// Fraction of the keys that moves when one shard becomes two.
const MOVING_SHARE: f64 = 0.5;
/// Writes per second to the moving ranges that a rebalance must sustain.
const MIN_WRITES: f64 = 30_000.0;
/// How long the load runs before the rebalance starts.
const WARMUP: Duration = Duration::from_secs(3);
/// Extra time for the load generator to connect and to receive its last replies.
const LOAD_GRACE_PERIOD: Duration = Duration::from_secs(60);

/// Scale from one shard to two while half of all writes go to the moving ranges.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask busy-move", no_binary_name = true)]
struct Options {
    /// Writes per second, half of which go to moving ranges
    #[arg(long, value_name = "N", default_value_t = 61_000)]
    rate: u64,
    /// Number of keys, half of which move
    #[arg(long, value_name = "N", default_value_t = 500_000)]
    keys: u64,
    /// Value size in bytes
    #[arg(long, value_name = "N", default_value_t = 256)]
    value: u64,
    /// Duration of the load; the rebalance must finish within it
    #[arg(long, value_name = "N", default_value_t = 60)]
    seconds: u64,
    /// Use this ringkv binary instead of building one
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

/// Runs the measurement and prints the results next to their goals.
///
/// # Errors
/// Fails if setup or the measurement fails. A missed goal is not an error.
pub fn run(args: &[String]) -> anyhow::Result<()> {
    let Options { rate, keys, value, seconds, program } = Options::parse_from(args);
    let program = release::given_or_built(program.as_deref())?;
    let directory = data_directory("busy-move")?;
    let directory = directory.path();
    let cluster = LocalCluster::start(&program, directory, "cluster", 1, "--durability everysec")?;
    let load = |name, extra_flags: &str| {
        let args = format!(
            "bench --target 127.0.0.1:{} --mix write-only --rate {rate} --clients 20 \
             --pipeline 100 --keys {keys} --value-size {value} {extra_flags}",
            cluster.port
        );
        Process::start(name, directory, &program, args.split(' '))
    };
    let load_timeout = Duration::from_secs(seconds) + LOAD_GRACE_PERIOD;
    load("preload", "--preload --requests 1")?.wait_for_success(load_timeout)?;
    let extra_flags = format!(
        "--seconds {seconds} --interval 100 --timeline timeline.csv --watch-rebalance {}",
        cluster.url
    );
    let mut load = load("load", &extra_flags)?;
    sleep(WARMUP);
    let started = Instant::now();
    cluster.scale(2).context("the rebalance")?;
    let took = started.elapsed().as_secs_f64();
    ensure!(load.is_running()?, "the load finished before the rebalance; increase --seconds");
    load.wait_for_success(load_timeout)?;

    let timeline = fs::read_to_string(directory.join("load/timeline.csv"))?;
    let Load { per_second, max_ms, errors } = load_during(&timeline)?;
    let (last, pause) = cluster.status()?.rebalance()?;
    let (moving, [p99, longest]) = (per_second * MOVING_SHARE, MAX_PAUSE_MS);
    let figures = [
        Figure::new("keys moved", last.keys_moved as f64, Goal::Informational),
        Figure::new("duration of the scale command, s", took, Goal::Informational),
        Figure::new("writes/s during the rebalance", per_second, Goal::Informational),
        Figure::new("writes/s to moving ranges", moving, Goal::AtLeast(MIN_WRITES)),
        Figure::new("write pause, p99, ms", pause.p99_ms, Goal::AtMost(p99)),
        Figure::new("write pause, max, ms", pause.max_ms, Goal::AtMost(longest)),
        Figure::new("slowest write, including queueing, ms", max_ms, Goal::Informational),
        Figure::new("errors", errors, Goal::AtMost(0.0)),
    ];
    println!("{}", table(&figures));
    Ok(())
}

/// Client statistics for the intervals in which handoffs were in progress.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Load {
    per_second: f64,
    max_ms: f64,
    errors: f64,
}

/// A row of the timeline written by `ringkv bench --watch-rebalance`.
#[derive(Deserialize)]
struct Interval {
    throughput: f64,
    max_us: f64,
    errors: f64,
    handoffs: f64,
}

fn load_during(timeline: &str) -> anyhow::Result<Load> {
    let mut rows = ReaderBuilder::new().comment(Some(b'#')).from_reader(timeline.as_bytes());
    let mut rows: Vec<Interval> = rows.deserialize().collect::<Result<_, _>>()?;
    rows.retain(|row| row.handoffs > 0.0);
    ensure!(!rows.is_empty(), "the timeline shows no handoff");
    Ok(Load {
        per_second: rows.iter().map(|row| row.throughput).sum::<f64>() / rows.len() as f64,
        max_ms: rows.iter().map(|row| row.max_us).fold(0.0, f64::max) / 1e3,
        errors: rows.iter().map(|row| row.errors).sum(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMELINE: &str = "\
# caption
seconds,throughput,p50_us,p99_us,max_us,errors,handoffs
0.0,90000,1,2,900000,7,0
0.1,60000,1,2,3000,1,2
0.2,70000,1,2,5000,0,1
0.3,90000,1,2,900000,7,0
";

    #[test]
    fn only_intervals_with_handoffs_count() {
        let expected = Load { per_second: 65_000.0, max_ms: 5.0, errors: 1.0 };
        assert_eq!(load_during(TIMELINE).unwrap(), expected);
        let (no_handoffs, _) = TIMELINE.split_once("0.1").unwrap();
        for text in ["", "seconds,throughput\n", no_handoffs, &TIMELINE.replace("5000", "many")] {
            assert!(load_during(text).is_err(), "{text}");
        }
    }
}
