//! Shell. Benchmarks one cluster-wide operator with many clusters. It prints the measurements
//! without checking them against limits.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::bench::{Bench, Scope};
use crate::kubelet::Kubelet;

/// How many clusters are changed one at a time.
const SINGLE_CHANGES: usize = 20;
/// How long requests are counted while the clusters are idle.
const IDLE_PERIOD: Duration = Duration::from_secs(30);

/// Runs the benchmark with the given number of clusters.
pub(crate) async fn measure(kubelet: &Arc<Kubelet>, clusters: usize) -> anyhow::Result<()> {
    let mut bench = Bench::new(kubelet, "scale", Scope::All).await?;
    bench.add_bystanders(clusters).await.inspect_err(|_| bench.diagnose())?;
    settle(&bench).await;
    println!("one operator with {clusters} clusters");

    let mut single = Vec::new();
    for number in 0..clusters.min(SINGLE_CHANGES) {
        single.extend(bench.change_bystanders(number..number + 1).await?);
    }
    print_times("one change at a time", single);
    print_times("all changed at once", bench.change_bystanders(0..clusters).await?);

    settle(&bench).await;
    bench.proxy.arm(None, None);
    tokio::time::sleep(IDLE_PERIOD).await;
    let (lease, others): (Vec<_>, Vec<_>) =
        bench.proxy.requests().into_iter().partition(|((_, kind), _)| kind == "leases");
    for (what, requests) in [("requests", others), ("requests for the Lease", lease)] {
        let total: u32 = requests.iter().map(|(_, count)| count).sum();
        println!("{what} in {IDLE_PERIOD:?} while idle: {total}");
        for ((verb, kind), count) in requests {
            println!("    {verb} {kind}: {count}");
        }
    }

    ensure!(bench.operator.starts.load(Ordering::Relaxed) == 1, "the operator restarted");
    let id = bench.operator.id().context("the operator is not running")?;
    let status = std::fs::read_to_string(format!("/proc/{id}/status"))?;
    let (now, peak) = (mebibytes(&status, "VmRSS:")?, mebibytes(&status, "VmHWM:")?);
    println!("resident memory: {now:.1} MiB, peak {peak:.1} MiB");
    bench.tear_down().await
}

/// Waits until the operator stops writing. If it never does, prints that and continues.
async fn settle(bench: &Bench) {
    if let Err(error) = bench.require_quiet().await {
        println!("{error:#}");
    }
}

fn print_times(what: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    if let (Some(median), Some(maximum)) = (times.get(times.len() / 2), times.last()) {
        println!("{what}: median {median:.2?}, maximum {maximum:.2?}");
    }
}

/// Parses a memory field of `/proc/PID/status`, in MiB.
fn mebibytes(status: &str, field: &str) -> anyhow::Result<f64> {
    let value = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB"));
    Ok(value.with_context(|| format!("no {field}"))?.trim().parse::<f64>()? / 1024.0)
}
