//! Commands that wait for the disk, and those that overtake them, under rescaling and crashes.

#![cfg(target_os = "linux")]

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::clients::{Clients, Plan, finish, write_all};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::history::History;
use e2e::{http, wait};
use rustix::fs::{Advice, fadvise};
use serde_json::json;

/// Most of the data is in SSTs, and half of the commands go to a few hot keys.
const PLAN: Plan = Plan { clients: 16, ..Plan::registers(60_000, 1_000) };
const EVICTION_INTERVAL: Duration = Duration::from_millis(20);
const COLD_COMMANDS_PER_STEP: u64 = 200;

#[test]
fn load_test_cold_reads_stay_linearizable_through_rescaling_and_a_crash() -> anyhow::Result<()> {
    // The usual temporary directory may be in memory.
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let extra_args = vec!["--cache-bytes=1048576".to_owned()];
    let options = Options { extra_args, durability: "always", ..Options::shards(1) };
    e2e::load_test(async {
        let mut cluster = LocalCluster::prepare(options)?;
        cluster.data = directory.path().join("data");
        cluster.launch()?;
        cluster.wait_ready().await?;
        let mut history = History::new(0);
        write_all(PLAN, &mut cluster.client().await?, &mut history).await?;

        let clients = Clients::start(PLAN, &cluster.resp, &history);
        tokio::select! {
            injected = inject_faults(&mut cluster) => injected?,
            () = keep_evicting(directory.path()) => {}
        }
        clients.stop(&mut history).await?;
        finish(&mut cluster, &mut history).await
    })
}

async fn inject_faults(cluster: &mut LocalCluster) -> anyhow::Result<()> {
    wait_for_cold_commands(cluster).await?;
    cluster.change("/add-server", json!({})).await?;
    cluster.wait_settled(2).await?;
    wait_for_cold_commands(cluster).await?;
    cluster.kill_supervisor().await?;
    cluster.launch()?;
    cluster.wait_settled(2).await?;
    wait_for_cold_commands(cluster).await
}

async fn wait_for_cold_commands(cluster: &LocalCluster) -> anyhow::Result<()> {
    let (_, shard) = cluster.membership().await?.shards.pop_first().context("no shard")?;
    let mut first = None;
    wait::until("commands wait for the disk", SETTLE_TIMEOUT, async || {
        let metrics = http::request(&shard.http, "GET", "/metrics", "", b"").await?.text();
        let line = metrics.lines().find_map(|it| it.strip_prefix("ringkv_cold_commands_total "));
        let count: u64 = line.context("the metric is missing")?.parse()?;
        ensure!(count >= *first.get_or_insert(count) + COLD_COMMANDS_PER_STEP, "only {count}");
        Ok(())
    })
    .await
}

async fn keep_evicting(directory: &Path) {
    loop {
        evict(directory);
        tokio::time::sleep(EVICTION_INTERVAL).await;
    }
}

/// Drops files from the page cache. Errors are ignored, because compaction deletes files.
fn evict(path: &Path) {
    if let Ok(entries) = fs::read_dir(path) {
        entries.flatten().for_each(|entry| evict(&entry.path()));
    } else if let Ok(file) = File::open(path) {
        let _ = fadvise(file, 0, None, Advice::DontNeed);
    }
}
