//! Shell. The backup benchmark: `ringkv backup` against Redis' BGSAVE, `ringkv restore` against
//! `redis-cli --pipe`, and what a backup costs the clients. The sides run one after another, and
//! each one's data is deleted before the next starts.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::num::NonZeroU64;
use std::path::Path;
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use serde_json::Value;
use testkit::try_until;

use super::dataset::{Dataset, VALUE_BYTES};
use super::programs::redis_servers;
use super::workload::Durability;
use super::{Report, Setup};
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
use crate::processes::{Process, command, cpu_seconds, memory_of};
use crate::redis_client::Connection;
use crate::redis_client::protocol::Owners;
use crate::traffic::{during, percentile};

const SHARDS: usize = 5;
/// Timeout for loading, saving or restoring the data.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3_600);
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// A cluster is idle once it uses less than this much of a core for [`IDLE_WINDOW`].
const MAX_IDLE_CORES: f64 = 0.1;
const IDLE_WINDOW: Duration = Duration::from_secs(1);
/// Number of barriers that are timed during the baseline load.
const BARRIERS: usize = 10;
/// A shard allows one hold per second. Waiting for that must not count as part of a backup.
const BARRIER_INTERVAL: Duration = Duration::from_millis(1_500);
const MAX_PAUSE_MS: f64 = 20.0;
const MIN_THROUGHPUT_SHARE: f64 = 0.8;
pub(super) const MAX_RSS_MIB: f64 = 256.0;

#[derive(Debug, Args)]
pub(crate) struct BackupBenchmark {
    /// Total size of the values, which have 1,000 bytes each; Redis needs about 1.2 times as much
    /// memory, and ringkv up to 3 times as much disk space
    #[arg(long, value_name = "N", default_value = "5000")]
    megabytes: NonZeroU64,
}

/// A finished `ringkv backup` or `ringkv restore`.
pub(super) struct Run {
    pub(super) seconds: f64,
    pub(super) peak_mib: f64,
    result: Value,
}

impl BackupBenchmark {
    /// The number of keys that make up the requested size.
    pub(crate) fn keys(&self) -> u64 {
        self.megabytes.get().saturating_mul(1_000_000 / u64::from(VALUE_BYTES))
    }
}

/// Measures both sides, and adds each figure to the report as soon as it is known.
pub(crate) fn run(setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
    let dataset = Dataset::new(setup.keys);
    let mut add = |label: &str, value, goal| {
        println!("{label}: {value:.2}");
        report.figures.push(Figure::new(label, value, goal));
    };
    let bgsave_seconds = in_new_directory(setup, |setup| bgsave(setup, &dataset))?;
    add("Redis BGSAVE, s", bgsave_seconds, Goal::Informational);

    let location = setup.directory.join("backups");
    let pipe_seconds = in_new_directory(setup, |setup| {
        let cluster = setup.cluster(SHARDS, Durability::Everysec, false)?;
        let pipe_seconds = pipe(&dataset, cluster.port)?;
        add("redis-cli --pipe into ringkv, s", pipe_seconds, Goal::Informational);
        wait_until_idle(&cluster)?;
        let unverified = disposable_backup(setup, &cluster, &["--no-verify"])?.seconds;
        sleep(BARRIER_INTERVAL);
        let idle = ringkv(setup, &cluster, &["backup"], &location)?;
        let stored = idle.result["bytes"].as_f64().context("the result has no size")?;
        add("compression ratio", dataset.bytes() as f64 / stored, Goal::Informational);
        add("idle backup, s", idle.seconds, Goal::Informational);
        add("idle backup, speed ÷ BGSAVE", bgsave_seconds / idle.seconds, Goal::AtLeast(1.0));
        add("with --no-verify, speed ÷ BGSAVE", bgsave_seconds / unverified, Goal::Informational);
        add("idle backup, peak RSS, MiB", idle.peak_mib, Goal::AtMost(MAX_RSS_MIB));
        under_load(setup, &cluster, &mut add)?;
        Ok(pipe_seconds)
    })?;

    let restore = in_new_directory(setup, |setup| {
        let cluster = setup.cluster(SHARDS, Durability::Everysec, false)?;
        ringkv(setup, &cluster, &["restore"], &location)
    })?;
    add("restore, s", restore.seconds, Goal::Informational);
    add("restore, speed ÷ redis-cli --pipe", pipe_seconds / restore.seconds, Goal::AtLeast(1.0));
    add("restore, peak RSS, MiB", restore.peak_mib, Goal::AtMost(MAX_RSS_MIB));
    Ok(())
}

/// Runs the same clients with and without a backup.
fn under_load(
    setup: &Setup<'_>,
    cluster: &LocalCluster,
    add: &mut impl FnMut(&str, f64, Goal),
) -> anyhow::Result<()> {
    let owners = Owners::of(&[cluster.port]);
    // The barriers take too little of the baseline's time to affect its throughput.
    let barriers = || (0..BARRIERS).map(|_| barrier(cluster)).collect::<anyhow::Result<Vec<_>>>();
    let (mut pauses, before) = during(&owners, setup.keys, VALUE_BYTES, barriers)?;
    sleep(BARRIER_INTERVAL);
    let backup = || disposable_backup(setup, cluster, &[]);
    let (backup, meanwhile) = during(&owners, setup.keys, VALUE_BYTES, backup)?;
    let mut pause_ms = |share| percentile(&mut pauses, share).as_secs_f64() * 1e3;
    add("pause at the barrier, median, ms", pause_ms(0.5), Goal::Informational);
    add("pause at the barrier, longest, ms", pause_ms(1.0), Goal::AtMost(MAX_PAUSE_MS));
    add("clients without a backup, requests/s", before.per_second, Goal::Informational);
    let share = meanwhile.per_second / before.per_second;
    add(
        "clients during a backup, throughput ÷ without",
        share,
        Goal::AtLeast(MIN_THROUGHPUT_SHARE),
    );
    add("clients without a backup, p99, ms", before.p99_ms, Goal::Informational);
    add("clients during a backup, p99, ms", meanwhile.p99_ms, Goal::Informational);
    add("client errors", (before.errors + meanwhile.errors) as f64, Goal::AtMost(0.0));
    add("backup under load, s", backup.seconds, Goal::Informational);
    add("backup under load, peak RSS, MiB", backup.peak_mib, Goal::AtMost(MAX_RSS_MIB));
    Ok(())
}

/// Runs `side` in a directory that is deleted afterwards.
pub(super) fn in_new_directory<T>(
    setup: &Setup<'_>,
    side: impl FnOnce(&Setup<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let directory = tempfile::tempdir_in(setup.directory)?;
    side(&Setup { directory: directory.path(), ..*setup })
}

/// Loads the data into a Redis server, and returns the duration of its BGSAVE in seconds.
fn bgsave(setup: &Setup<'_>, dataset: &Dataset) -> anyhow::Result<f64> {
    let servers = redis_servers(1, setup.directory, Durability::Memory, "")?;
    let port = servers.first().context("no server")?.port;
    pipe(dataset, port)?;
    let (mut redis, started) = (Connection::open(port)?, Instant::now());
    redis.run("BGSAVE")?;
    try_until("BGSAVE has finished", TRANSFER_TIMEOUT, || {
        let info = redis.run("INFO persistence")?;
        ensure!(info.contains("rdb_last_bgsave_status:ok"), "BGSAVE failed: {info}");
        Ok(info.contains("rdb_bgsave_in_progress:0"))
    })?;
    Ok(started.elapsed().as_secs_f64())
}

/// Loads the data with `redis-cli --pipe`, and returns the duration in seconds.
pub(super) fn pipe(dataset: &Dataset, port: u16) -> anyhow::Result<f64> {
    let mut cli = command("redis-cli", TRANSFER_TIMEOUT);
    cli.args(["-h", "127.0.0.1", "-p", &port.to_string(), "--pipe"]);
    let started = Instant::now();
    let mut cli = cli.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let sent = dataset.write_commands(cli.stdin.take().context("no stdin")?);
    let output = cli.wait_with_output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let expected = format!("errors: 0, replies: {}", dataset.keys);
    ensure!(sent.is_ok() && printed.contains(&expected), "redis-cli --pipe: {sent:?}, {printed}");
    Ok(started.elapsed().as_secs_f64())
}

/// Waits for the compactions that follow a bulk load.
fn wait_until_idle(cluster: &LocalCluster) -> anyhow::Result<()> {
    try_until("the cluster is idle", TRANSFER_TIMEOUT, || {
        let before = cpu_seconds(&[cluster.supervisor()])?;
        sleep(IDLE_WINDOW);
        let used = cpu_seconds(&[cluster.supervisor()])? - before;
        Ok(used < MAX_IDLE_CORES * IDLE_WINDOW.as_secs_f64())
    })
}

/// Makes a backup, and deletes it.
fn disposable_backup(
    setup: &Setup<'_>,
    cluster: &LocalCluster,
    flags: &[&str],
) -> anyhow::Result<Run> {
    let words = [&["backup"], flags].concat();
    in_new_directory(setup, |setup| ringkv(setup, cluster, &words, &setup.directory.join("to")))
}

/// Runs a backup or a restore, and checks that it covered all keys.
pub(super) fn ringkv(
    setup: &Setup<'_>,
    cluster: &LocalCluster,
    words: &[&str],
    location: &Path,
) -> anyhow::Result<Run> {
    let run = run_command(setup, cluster, words, location)?;
    ensure!(run.result["keys"] == setup.keys, "expected {} keys: {}", setup.keys, run.result);
    Ok(run)
}

fn run_command(
    setup: &Setup<'_>,
    cluster: &LocalCluster,
    words: &[&str],
    location: &Path,
) -> anyhow::Result<Run> {
    let location = location.to_str().context("the path is not UTF-8")?;
    let args = [words, &[location, "--url", &cluster.url, "--result-file", "result.json"]].concat();
    let (started, mut peak_mib) = (Instant::now(), f64::NAN);
    let mut process = Process::start("command", setup.directory, setup.program, args)?;
    try_until("the command has exited", TRANSFER_TIMEOUT, || {
        peak_mib = memory_of(process.id()).map_or(peak_mib, |memory| memory.peak_mib);
        Ok(!process.is_running()?)
    })?;
    let seconds = started.elapsed().as_secs_f64();
    process.wait_for_success(REPLY_TIMEOUT)?;
    let result = std::fs::read(setup.directory.join("command/result.json"))?;
    let result: Value = serde_json::from_slice(&result)?;
    Ok(Run { seconds, peak_mib, result })
}

/// Takes and releases a cluster snapshot. Returns the pause as the router measured it.
fn barrier(cluster: &LocalCluster) -> anyhow::Result<Duration> {
    sleep(BARRIER_INTERVAL);
    let snapshot = http(cluster, "POST /snapshots", r#"{"max_pause_ms": 2000}"#)?;
    let snapshot: Value = serde_json::from_str(&snapshot)?;
    let id = snapshot["id"].as_str().context("the snapshot has no ID")?;
    http(cluster, &format!("DELETE /snapshots/{id}"), "")?;
    snapshot["pause_us"].as_u64().map(Duration::from_micros).context("no pause is reported")
}

/// Sends a request with a JSON body, and returns the body of a successful response.
fn http(cluster: &LocalCluster, method_and_path: &str, body: &str) -> anyhow::Result<String> {
    let address = cluster.url.trim_start_matches("http://");
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    let request = format!(
        "{method_and_path} HTTP/1.0\r\nhost: {address}\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").context("the response has no headers")?;
    let is_success = head.split(' ').nth(1).is_some_and(|status| status.starts_with('2'));
    ensure!(is_success, "{method_and_path}: {response}");
    Ok(body.to_owned())
}
