//! Shell. Sends jobs through BullMQ while their database fails over and moves between shards.
//! `many_jobs.mjs` checks that every acknowledged job is done.

use std::env;
use std::process::Stdio;

use anyhow::{Context, ensure};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::network::Party;
use e2e::process::{Signal, replica_name, send};
use e2e::status::{ShardStatus, Status};
use e2e::{scenario, wait};
use serde_json::json;
use tokio::process::Command;

use super::{COLOCATED, NODE};
use crate::directory_or_skip;

/// The number of jobs, unless `RINGKV_JOBS` sets another.
const DEFAULT_JOBS: u64 = 100_000;
const SHARDS: u16 = 3;
/// The most jobs that are enqueued between two faults.
const MAX_JOBS_BETWEEN_FAULTS: u64 = 3_000;

#[test]
fn acknowledged_jobs_survive_failovers_and_rescaling() -> anyhow::Result<()> {
    let Some(directory) = directory_or_skip(NODE) else { return Ok(()) };
    let jobs = env::var("RINGKV_JOBS").map_or(Ok(DEFAULT_JOBS), |jobs| jobs.parse())?;
    let extra_args = vec!["--copies=3".to_owned(), format!("--colocate-db={COLOCATED}")];
    let options = Options { extra_args, durability: "always", ..Options::shards(SHARDS) };
    scenario(async {
        let mut cluster = LocalCluster::start(options).await?;
        let mut load = Command::new(directory.join("node/bin/node"))
            .args(["many_jobs.mjs", &jobs.to_string()])
            .env("RINGKV_COLOCATED_URL", format!("redis://{}/{COLOCATED}", cluster.resp))
            .current_dir(&directory)
            .stdin(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        // The load runs until this is closed.
        let stdin = load.stdin.take();
        tokio::select! {
            injected = inject_faults(&cluster, jobs) => injected?,
            exit = load.wait() => anyhow::bail!("the load ended early: {}", exit?),
        }
        drop(stdin);
        ensure!(load.wait().await?.success(), "the check of the jobs failed");
        cluster.stop().await
    })
}

/// Kills the leader of the database's shard and replaces that shard, until `jobs` are enqueued.
async fn inject_faults(cluster: &LocalCluster, jobs: u64) -> anyhow::Result<()> {
    let step = (jobs / 10).clamp(1, MAX_JOBS_BETWEEN_FAULTS);
    let shards = usize::from(SHARDS);
    let (mut enqueued, mut rounds) = (wait_for_jobs(cluster, step).await?, 0);
    while rounds == 0 || enqueued < jobs {
        let status = cluster.wait_settled(shards).await?;
        let shard = owner(&status)?;
        let host = shard.replication.as_ref().and_then(|it| it.leader.as_ref());
        let leader = replica_name(&shard.name, host.context("a settled shard has no leader")?);
        send(cluster.process_of(&Party::Shard(leader))?, Signal::KILL)?;
        wait_for_jobs(cluster, step).await?;

        cluster.wait_settled(shards).await?;
        cluster.change("/add-server", json!({})).await?;
        let source = owner(&cluster.wait_settled(shards + 1).await?)?.name.clone();
        cluster.change("/remove-server", json!({ "name": source })).await?;
        ensure!(owner(&cluster.wait_settled(shards).await?)?.name != source);
        enqueued = wait_for_jobs(cluster, step).await?;
        rounds += 1;
    }
    println!("    the database's leader was killed and its shard removed {rounds} times");
    Ok(())
}

fn owner(status: &Status) -> anyhow::Result<&ShardStatus> {
    let name = status.colocated_databases.first().and_then(|it| it.shard.as_ref());
    status.shards.iter().find(|it| Some(&it.name) == name).context("the database has no shard")
}

/// Waits until `more` further jobs have been enqueued, and returns the total.
async fn wait_for_jobs(cluster: &LocalCluster, more: u64) -> anyhow::Result<u64> {
    let mut client = cluster.client().await?;
    client.require(&format!("SELECT {COLOCATED}"), "OK").await?;
    let mut first = None;
    wait::until("jobs are enqueued", SETTLE_TIMEOUT, async || {
        let total: u64 = client.words("GET bull:jobs:id").await?.parse()?;
        ensure!(total >= *first.get_or_insert(total) + more, "only {total} jobs");
        Ok(total)
    })
    .await
}
