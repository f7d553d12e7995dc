//! Runs `ringkv bench` against real clusters: measurement, verification, cleanup and charts.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::clients::{Plan, start_filled};
use e2e::cluster::{Options, binary};
use e2e::process::{Signal, children_of, send, wait_gone};
use e2e::{scenario, wait};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

const DATA: Plan = Plan::registers(3_000, 100);
/// At this rate, handing off a third of the data takes one or two seconds.
const BYTES_PER_SECOND: u64 = 100_000;
const EXIT_TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn a_shard_sweep_is_measured_verified_and_plotted() -> anyhow::Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        let csv = directory.path().join("servers.csv");
        let mut sweep = bench(&["--sweep=servers=1,3", "--requests=5000", "--verify", "--json"])?;
        sweep.args(["--mix=get=40,set=40,incr=10,del=5,exists=5", "--preload", "--pipeline=10"]);
        sweep.args(["--clients=5", "--keys=500", "--durability=everysec", "--csv"]).arg(&csv);
        let output = sweep.env("TMPDIR", directory.path()).output().await?;
        ensure!(output.status.success(), "{output:?}");
        let runs: Vec<Value> = serde_json::from_slice(&output.stdout).context("invalid JSON")?;
        ensure!(runs.len() == 2, "{runs:?}");
        for run in &runs {
            let result = &run["result"];
            ensure!(result["operations"] == 5_000 && result["errors"] == 0, "{run}");
            ensure!(result["violations"] == 0 && run["run"]["verify"] == true, "{run}");
        }
        let table = fs::read_to_string(&csv)?;
        ensure!(table.lines().count() == 3, "{table}");
        let left = names_in(directory.path())?;
        ensure!(left == ["servers.csv"], "left over: {left:?}");
        for (name, begin) in [("chart.svg", &b"<svg"[..]), ("chart.png", b"\x89PNG")] {
            let chart = draw(&csv, name).await?;
            ensure!(chart.starts_with(begin), "{name} starts with {:?}", chart.get(..9));
        }
        Ok(())
    })
}

#[test]
fn an_interrupted_sweep_leaves_nothing_behind() -> anyhow::Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        let mut sweep = bench(&["--sweep=servers=2", "--seconds=600"])?;
        sweep.env("TMPDIR", directory.path()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut sweep = sweep.spawn()?;
        let id = sweep.id().context("the sweep has exited")?;
        let started = wait::until("the shards are running", EXIT_TIMEOUT, async || {
            let clusters = names_in(directory.path()).unwrap_or_default();
            let volume = |cluster: &String| directory.path().join(cluster).join("data/kv-1/store");
            let run = clusters.iter().any(|cluster| volume(cluster).exists());
            if run { Ok(children_of(id)) } else { Err(clusters) }
        });
        let processes = started.await?;
        ensure!(processes.len() == 1, "expected one process, found {processes:?}");
        send(id, Signal::INT)?;
        let status = timeout(EXIT_TIMEOUT, sweep.wait()).await??;
        ensure!(status.code() == Some(1), "{status:?}");
        wait_gone(&processes).await?;
        let left = names_in(directory.path())?;
        ensure!(left.is_empty(), "left over: {left:?}");
        Ok(())
    })
}

#[test]
fn a_timeline_marks_when_data_moves() -> anyhow::Result<()> {
    scenario(async {
        let options = Options::shards(2).bytes_per_second(BYTES_PER_SECOND);
        let (mut cluster, _) = start_filled(options, DATA).await?;
        let directory = tempfile::tempdir()?;
        let csv = directory.path().join("time.csv");
        let mut command = bench(&["--clients=2", "--seconds=8", "--rate=500", "--verify"])?;
        command.args(["--keys=200", "--target", &cluster.resp, "--timeline"]).arg(&csv);
        command.args(["--watch-rebalance", &format!("http://{}", cluster.http)]);
        let mut running = command.stdout(Stdio::null()).spawn()?;
        // Otherwise, the handoffs could be over before the timeline begins.
        wait::until("the benchmark writes", EXIT_TIMEOUT, async || {
            let n_keys: u32 = cluster.client().await?.words("DBSIZE").await?.parse()?;
            ensure!(n_keys > DATA.keys, "only {n_keys} keys");
            Ok(())
        })
        .await?;
        cluster.change("/add-server", json!({})).await?;
        cluster.wait_settled(3).await?;
        let status = timeout(EXIT_TIMEOUT, running.wait()).await??;
        ensure!(status.success(), "{status:?}");
        let table = fs::read_to_string(&csv)?;
        let handoffs = table.lines().skip(2).filter_map(|line| line.rsplit(',').next());
        let marked = handoffs.filter(|count| *count != "0").count();
        ensure!(marked > 0 && marked < 80, "{marked} intervals marked:\n{table}");
        let svg = String::from_utf8(draw(&csv, "time.svg").await?)?;
        ensure!(svg.contains("handoffs in progress"), "{svg}");
        cluster.stop().await
    })
}

fn bench(arguments: &[&str]) -> anyhow::Result<Command> {
    let mut command = Command::new(binary()?);
    command.arg("bench").args(arguments).kill_on_drop(true);
    Ok(command)
}

/// Plots `csv` into a sibling file called `name` and returns the file's contents.
async fn draw(csv: &Path, name: &str) -> anyhow::Result<Vec<u8>> {
    let chart = csv.with_file_name(name);
    let plot = [OsStr::new("plot"), csv.as_ref(), "-o".as_ref(), chart.as_ref()];
    let output = bench(&[])?.args(plot).output().await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(fs::read(chart)?)
}

fn names_in(directory: &Path) -> anyhow::Result<Vec<String>> {
    let entries = fs::read_dir(directory)?;
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}
