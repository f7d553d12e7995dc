//! The rollback window of a local cluster. testing/e2e/rollback also runs the previous release.

use std::fs;

use anyhow::ensure;
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::scenario;
use serde_json::json;

const DAY: u64 = 86_400;

#[test]
fn a_cluster_keeps_its_version_until_it_has_been_healthy_for_a_week() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::prepare(Options::shards(2))?;
        for (options, stage) in [
            (&["--cluster-version=0.5"][..], "Pinned"),
            (&[], "Pinned"),
            (&["--cluster-version=auto"], "Open"),
        ] {
            cluster.start_with(options).await?;
            cluster.wait_version("0.5", stage).await?;
            cluster.stop().await?;
        }
        cluster.start_with(&[]).await?;
        restart_after(&mut cluster, 6 * DAY).await?;
        cluster.wait_version("0.5", "Closing").await?;
        cluster.stop().await?;
        cluster.start_with(&[]).await?;
        cluster.wait_version("0.5", "Closing").await?;
        let line = "cluster version 0.5: you can roll back to 0.5.0 for another 1 d of";
        let status =
            String::from_utf8(Ringkv::new(["status"]).url(&cluster).output().await?.stdout)?;
        ensure!(status.contains(line), "{status}");
        ensure!(cluster.output().contains(&format!("warning: {line}")), "{}", cluster.output());

        restart_after(&mut cluster, 7 * DAY).await?;
        cluster.wait_version("0.6", "Finalized").await?;
        cluster.stop().await?;
        cluster.start_with(&["--cluster-version=0.5"]).await?;
        cluster.wait_version("0.6", "PinIgnored").await?;
        cluster.stop().await
    })
}

/// Restarts the cluster as if it had been healthy for so long.
async fn restart_after(cluster: &mut LocalCluster, seconds: u64) -> anyhow::Result<()> {
    let window = json!({
        "term": cluster.membership().await?.document.term,
        "release": env!("CARGO_PKG_VERSION"),
        "is_pinned": false,
        "healthy_seconds": seconds,
    });
    cluster.stop().await?;
    let file = json!({ "cluster_version": "auto", "window": window });
    fs::write(cluster.data.join("upgrade.json"), file.to_string())?;
    cluster.start_with(&[]).await
}
