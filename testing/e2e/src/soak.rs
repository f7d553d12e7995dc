//! Shell. The soak test: a seeded load of random sizes, types, pipelines and slow readers against
//! a cluster with the smallest recommended memory, which is rescaled and backed up meanwhile. It
//! fails if a process dies, or a reply differs from what was written.

mod clients;
mod model;
mod pods;
mod throttled;

use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Parser;
use testkit::cgroup::Cgroup;
use tokio::task::JoinSet;

use crate::cli::Ringkv;
use clients::Load;
use pods::Pods;

const N_WRITERS: u32 = 8;
const N_SLOW_READERS: u32 = 24;
const INTERVALS_BETWEEN_RESCALINGS: u32 = 20;

/// Loads a cluster under memory limits, or under CPU quotas. Requires root.
#[derive(Clone, Copy, Debug, Parser)]
pub struct Options {
    /// Minimum duration of the load
    #[arg(long, default_value_t = 30)]
    minutes: u32,
    /// Seed of the clients' choices
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Use three replicas and 1 GiB for each host, instead of one replica and 256 MiB
    #[arg(long)]
    replicated: bool,
    /// Clients start their requests together, at multiples of this interval
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..))]
    interval_ms: u64,
    /// Instead of limiting memory, give each host of a replicated cluster this share of a core,
    /// saturate it, and fail on any election
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    cpu_percent: Option<u64>,
}

/// Runs the test, and prints its totals and the peak memory of each process.
///
/// # Errors
/// Fails if a process dies, data is lost, or a rescaling or backup fails.
pub async fn run(options: Options) -> anyhow::Result<()> {
    println!("{options:?}");
    if let Err(error) = Cgroup::create("probe", 1) {
        stages::skips::record(format!("resource limits require root: {error:#}"));
        return Ok(());
    }
    if let Some(percent) = options.cpu_percent {
        return throttled::run(percent, options).await;
    }
    let mut pods = Pods::start(options.replicated).await?;
    let interval = Duration::from_millis(options.interval_ms);
    let load = Arc::new(Load::new(pods.port, options.seed, interval));
    let outcome = tokio::select! {
        outcome = pods.watch() => outcome,
        outcome = drive(&pods, &load, options.minutes, interval) => outcome,
    };
    load.stop();
    println!("{load}{pods}");
    pods.stop(outcome.and_then(|()| load.check_error_rate())).await
}

async fn drive(
    pods: &Pods,
    load: &Arc<Load>,
    minutes: u32,
    interval: Duration,
) -> anyhow::Result<()> {
    let mut clients = JoinSet::new();
    for number in 0..N_WRITERS + N_SLOW_READERS {
        let load = Arc::clone(load);
        clients.spawn_blocking(move || {
            if number < N_WRITERS { load.write(number) } else { load.read_slowly(number) }
        });
    }
    let finish = async {
        while let Some(outcome) = clients.join_next().await {
            outcome??;
        }
        Ok(())
    };
    let administer = async {
        let started = Instant::now();
        while started.elapsed() < Duration::from_secs(60) * minutes {
            for n_extra_hosts in [1, 0] {
                tokio::time::sleep(interval * INTERVALS_BETWEEN_RESCALINGS).await;
                pods.scale(n_extra_hosts).await?;
                back_up(pods).await?;
            }
            println!("{:.0?}: scaled out and in, with two backups; {pods}", started.elapsed());
        }
        load.stop();
        anyhow::Ok(())
    };
    tokio::try_join!(finish, administer).map(drop)
}

/// Takes a backup through the limited router. The command reads it back to verify it.
async fn back_up(pods: &Pods) -> anyhow::Result<()> {
    let location = tempfile::tempdir()?;
    let backup = Ringkv::new(["backup", "--url", &pods.http]).arg(location.path());
    backup.json().await.map(drop)
}
