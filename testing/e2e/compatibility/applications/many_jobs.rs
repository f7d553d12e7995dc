//! Shell. Sends jobs through BullMQ while their shards fail over and are replaced.
//! `many_jobs.mjs` checks that every acknowledged job is done.

use std::env;
use std::process::Stdio;

use anyhow::{Context, ensure};
use e2e::cluster::{LocalCluster, SETTLE_TIMEOUT};
use e2e::network::Party;
use e2e::process::{Signal, replica_name, send};
use e2e::status::{ShardStatus, Status};
use e2e::{scenario, wait};
use serde_json::json;
use tokio::process::Command;

use super::{NODE, durable};
use crate::{Target, directory_or_skip};

/// The most jobs that are enqueued between two faults.
const MAX_JOBS_BETWEEN_FAULTS: u64 = 3_000;

#[test]
fn acknowledged_jobs_survive_failovers_and_rescaling() -> anyhow::Result<()> {
    run(Target::Sharded, 20_000)
}

#[test]
fn acknowledged_jobs_survive_in_a_colocated_database() -> anyhow::Result<()> {
    run(Target::Colocated, 100_000)
}

/// `RINGKV_JOBS` overrides the number of jobs.
fn run(target: Target, jobs: u64) -> anyhow::Result<()> {
    let Some(directory) = directory_or_skip(NODE) else { return Ok(()) };
    let jobs = env::var("RINGKV_JOBS").map_or(Ok(jobs), |jobs| jobs.parse())?;
    let mut options = durable(target);
    options.extra_args.push("--replication-factor=3".to_owned());
    scenario(async {
        let mut cluster = LocalCluster::start(options).await?;
        let mut load = Command::new(directory.join("node/bin/node"))
            .args(["many_jobs.mjs", &jobs.to_string()])
            .env("RINGKV_URL", format!("redis://{}", cluster.resp))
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

/// Kills leaders and replaces shards that hold jobs, until `jobs` are enqueued.
async fn inject_faults(cluster: &LocalCluster, jobs: u64) -> anyhow::Result<()> {
    let step = (jobs / 10).clamp(1, MAX_JOBS_BETWEEN_FAULTS);
    let shards = usize::from(cluster.options.shards);
    let (mut enqueued, mut rounds) = (wait_for_jobs(cluster, step).await?, 0);
    while rounds == 0 || enqueued < jobs {
        let status = cluster.wait_settled(shards).await?;
        let shard = victim(&status, rounds)?;
        let host = shard.replication.as_ref().and_then(|it| it.leader.as_ref());
        let leader = replica_name(&shard.name, host.context("a settled shard has no leader")?);
        send(cluster.process_of(&Party::Shard(leader))?, Signal::KILL)?;
        wait_for_jobs(cluster, step).await?;

        cluster.wait_settled(shards).await?;
        cluster.change("/add-server", json!({})).await?;
        let source = victim(&cluster.wait_settled(shards + 1).await?, rounds)?.name.clone();
        cluster.change("/remove-server", json!({ "name": source })).await?;
        cluster.wait_settled(shards).await?;
        enqueued = wait_for_jobs(cluster, step).await?;
        rounds += 1;
    }
    println!("    a leader was killed and a shard removed {rounds} times");
    Ok(())
}

/// Returns the shard of the colocated database or, without one, each shard in turn.
fn victim(status: &Status, round: usize) -> anyhow::Result<&ShardStatus> {
    let shard = match status.colocated_databases.first() {
        Some(database) => status.shards.iter().find(|it| Some(&it.name) == database.shard.as_ref()),
        None => status.shards.iter().cycle().nth(round),
    };
    shard.context("the database has no shard")
}

/// Waits until `more` further jobs have been enqueued, and returns the total.
async fn wait_for_jobs(cluster: &LocalCluster, more: u64) -> anyhow::Result<u64> {
    let mut client = cluster.client().await?;
    let mut first = None;
    wait::until("jobs are enqueued", SETTLE_TIMEOUT, async || {
        let total: u64 = client.words("GET bull:jobs:id").await?.parse()?;
        ensure!(total >= *first.get_or_insert(total) + more, "only {total} jobs");
        Ok(total)
    })
    .await
}
