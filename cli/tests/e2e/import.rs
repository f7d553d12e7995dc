//! `ringkv import` against real servers: files, running servers, and a Redis Cluster.

mod checks;
mod collections;
mod databases;
mod example;
mod field_ttls;
mod files;
mod patterns;
mod pause;
mod recent;
mod redis_cluster;
mod safety;
mod servers;
mod settings;
mod warnings;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::contents::{self, Contents};
use e2e::redis_server::RedisServer;
use e2e::resp::Client;
use e2e::wait;
use serde_json::Value;
use tokio::process::Child;

const TIMEOUT: Duration = Duration::from_secs(60);
/// A live import copies the time that a key has left, so its expiry time shifts by the latency.
const MAX_EXPIRY_SHIFT_MS: u64 = 60_000;

async fn target() -> Result<LocalCluster> {
    LocalCluster::start(Options::shards(2)).await
}

fn bulk_client(cluster: &LocalCluster) -> bulk::Cluster {
    bulk::Cluster::new(format!("http://{}", cluster.http), net::http::HttpClient::new(TIMEOUT))
}

/// The harness's sample without its bulkiest records.
fn sample() -> Contents {
    let mut sample = contents::sample();
    let is_bulky = |key: &[u8]| key == b"large" || (key.starts_with(b"key:") && key.len() > 6);
    sample.retain(|(_, key), _| key == b"key:280" || !is_bulky(key));
    sample
}

/// The command line that imports a running server.
fn import_of(server: &RedisServer) -> Ringkv {
    Ringkv::new(["import", &format!("redis://{}", server.address), "--source-password-file"])
        .arg(server.password_file())
}

fn finish(cluster: &LocalCluster) -> Ringkv {
    Ringkv::new(["import", "--finish"]).url(cluster)
}

/// Cuts over, and returns the importer's summary.
async fn cut_over(cluster: &LocalCluster, importer: Child) -> Result<Value> {
    let finished = finish(cluster).json().await?;
    let output = tokio::time::timeout(TIMEOUT, importer.wait_with_output()).await??;
    ensure!(output.status.success(), "{output:?}");
    Ok(finished)
}

/// Runs commands that are separated by semicolons. None may fail.
async fn run(client: &mut Client, commands: &str) -> Result<()> {
    for command in commands.split(';') {
        let reply = client.words(command.trim()).await?;
        ensure!(!reply.starts_with('-'), "{command}: {reply}");
    }
    Ok(())
}

/// Repeats a command until its reply satisfies `condition`.
async fn await_reply(
    client: &mut Client,
    command: &str,
    condition: impl Fn(&str) -> bool,
) -> Result<()> {
    wait::until(command, TIMEOUT, async || {
        let reply = client.words(command).await?;
        ensure!(condition(&reply), "{reply}");
        Ok(())
    })
    .await
}

async fn await_value(cluster: &LocalCluster, key: &str, value: &str) -> Result<()> {
    await_reply(&mut cluster.client().await?, &format!("GET {key}"), |reply| reply == value).await
}

async fn require_contents(cluster: &LocalCluster, expected: &Contents) -> Result<()> {
    let mut found = contents::read(&mut cluster.client().await?).await?;
    for (key, record) in &mut found {
        let wanted = expected.get(key).and_then(|record| record.expiry_ms);
        if record.expiry_ms.zip(wanted).is_some_and(|(a, b)| a.abs_diff(b) <= MAX_EXPIRY_SHIFT_MS) {
            record.expiry_ms = wanted;
        }
    }
    contents::require_equal(&found, expected)
}

async fn require_copy(cluster: &LocalCluster, source: &RedisServer) -> Result<()> {
    require_contents(cluster, &contents::read(&mut source.client().await?).await?).await
}

async fn require_failure(command: &Ringkv, expected: &str) -> Result<()> {
    let message = command.failure().await?;
    ensure!(message.contains(expected), "expected {expected:?} in {message:?}");
    Ok(())
}

/// A number from the server's INFO.
async fn info(client: &mut Client, field: &str) -> Result<u64> {
    let info = client.words("INFO").await?;
    let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    Ok(value.with_context(|| format!("no {field} in INFO"))?.parse()?)
}
