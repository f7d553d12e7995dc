//! Starting on a data directory that is in use, or that belongs to another shard or cluster, fails
//! with an actionable message and loses no data.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use e2e::clients::{Plan, finish, start_filled};
use e2e::cluster::{LocalCluster, Options};
use e2e::{scenario, wait};

const PLAN: Plan = Plan::registers(500, 32);

#[test]
fn a_directory_in_use_is_reported() -> anyhow::Result<()> {
    scenario(async {
        let mut first = LocalCluster::start(Options::shards(1)).await?;
        let mut second = LocalCluster::prepare(Options::shards(1))?;
        second.data.clone_from(&first.data);
        second.launch()?;
        ensure!(!second.wait_exit().await?.success());
        let output = second.output();
        ensure!(output.contains(&first.data.display().to_string()), "{output}");
        ensure!(first.status().await?.is_settled(1), "the first cluster was disturbed");
        first.stop().await
    })
}

#[test]
fn volumes_of_another_shard_or_cluster_are_rejected() -> anyhow::Result<()> {
    scenario(async {
        let (mut ours, mut history) = start_filled(Options::shards(2), PLAN).await?;
        let mut theirs = LocalCluster::start(Options::shards(2)).await?;
        ours.stop().await?;
        theirs.stop().await?;

        let own = ours.data.join("kv-0");
        for (other, word) in
            [(ours.data.join("kv-1"), "kv-0"), (theirs.data.join("kv-0"), "cluster")]
        {
            swap(&own, &other)?;
            require_rejection(&mut ours, word).await?;
            swap(&own, &other)?;
        }
        ours.launch()?;
        ours.wait_ready().await?;
        finish(&mut ours, &mut history).await
    })
}

/// Starts the cluster and checks that it reports a foreign volume in a line that contains `word`.
async fn require_rejection(cluster: &mut LocalCluster, word: &str) -> anyhow::Result<()> {
    let already = cluster.output().len();
    cluster.launch()?;
    let error = wait::until("the volume is rejected", Duration::from_secs(30), async || {
        let output = cluster.output();
        let new = output.get(already..).unwrap_or_default();
        let error = new.lines().find(|line| line.contains("belongs to"));
        error.map(ToOwned::to_owned).ok_or(output)
    })
    .await?;
    ensure!(error.contains(word), "{error}");
    println!("    {error}");
    cluster.kill_all().await
}

fn swap(left: &Path, right: &Path) -> anyhow::Result<()> {
    let aside = left.with_extension("aside");
    fs::rename(left, &aside)?;
    fs::rename(right, left)?;
    Ok(fs::rename(aside, right)?)
}
