//! A restart after Ctrl-C or `kill -9` restores the same shards and data, in both durability modes
//! and with one or several processes.

use anyhow::ensure;
use e2e::clients::{Clients, Plan, finish, read_all, start_filled};
use e2e::cluster::Options;
use e2e::scenario;

const PLAN: Plan = Plan::registers(5_000, 100);

#[test]
fn a_restart_restores_the_cluster_always() -> anyhow::Result<()> {
    scenario(restart(Options { durability: "always", ..Options::shards(3) }))
}

#[test]
fn a_restart_restores_the_cluster_everysec() -> anyhow::Result<()> {
    scenario(restart(Options { durability: "everysec", ..Options::shards(3) }.apart()))
}

async fn restart(options: Options) -> anyhow::Result<()> {
    let (mut cluster, mut history) = start_filled(options, PLAN).await?;
    let members = cluster.membership().await?.document.members;
    cluster.interrupt().await?;
    cluster.launch()?;
    cluster.wait_ready().await?;
    ensure!(cluster.membership().await?.document.members == members);
    read_all(&mut cluster.client().await?, &mut history).await?;

    let clients = Clients::start(PLAN, &cluster.resp, &history);
    read_all(&mut cluster.client().await?, &mut history).await?;
    cluster.kill_supervisor().await?;
    cluster.launch()?;
    cluster.wait_ready().await?;
    clients.stop(&mut history).await?;
    ensure!(cluster.membership().await?.document.members == members);
    finish(&mut cluster, &mut history).await
}
