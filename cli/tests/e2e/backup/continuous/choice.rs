//! A restore takes the state that the user means, or fails and lists the choices.

use std::fs;

use anyhow::{Context as _, ensure};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::scenario;
use serde_json::json;

use super::{Archive, require_all, run, set_all};
use crate::backup::{backup, list, require_failure, text};

#[test]
fn the_default_is_the_newest_state_unless_another_may_be_meant() -> anyhow::Result<()> {
    scenario(async {
        let archive = Archive::new()?;
        let source = LocalCluster::start(Options::shards(1)).await?;
        let target = LocalCluster::start(Options::shards(1)).await?;
        let check = |cluster| archive.restore(cluster).arg("--fail-if-exists");
        ensure!(check(&source).json().await?["no_backup"] == true);
        set_all(&source, 0, "backed-up").await?;
        let nightly = text(&backup(&source, archive.path()).json().await?, "id")?;
        set_all(&source, 0, "archived").await?;
        let archiver = archive.follow(&source)?;
        archiver.next_point(&source).await?;

        let restored = archive.restore(&target).json().await?;
        require_all(&target, 0, "archived").await?;
        let selective = archive.restore(&target).arg("--only=a");
        require_failure(selective.clone(), &["--at latest", &format!("--id {nightly}")]).await?;
        let merged = selective.args(["--id=latest", "--allow-differences"]).json().await?;
        ensure!(merged["id"] == nightly && merged["different"] == 1, "{merged}");

        run(&source, 0, &[("FLUSHDB", "OK"), ("SET a new", "OK")]).await?;
        let newest = archiver.stop().await?.pop().context("no point")?;
        ensure!(archive.restore(&target).json().await?["id"] == restored["id"], "it is not pinned");
        run(&target, 0, &[("FLUSHALL", "OK")]).await?;
        require_failure(archive.restore(&target), &["--at latest", "--before-flush"]).await?;
        archive.restore(&target).args(["--at=latest", "--if-exists"]).json().await?;
        run(&target, 0, &[("MGET a b", "[new (nil)]")]).await?;

        require_failure(check(&source), &[&newest.id]).await?;
        ensure!(check(&target).json().await?["no_backup"] == true);
        Ok(())
    })
}

#[test]
fn a_flush_is_undone_only_while_the_archive_has_all_writes() -> anyhow::Result<()> {
    scenario(async {
        let archive = Archive::new()?;
        let cluster = LocalCluster::start(Options::shards(2)).await?;
        set_all(&cluster, 0, "old").await?;
        let archiver = archive.follow(&cluster)?;
        archiver.next_point(&cluster).await?;
        run(&cluster, 0, &[("FLUSHDB", "OK")]).await?;
        archiver.next_point(&cluster).await?;
        archiver.next_point(&cluster).await?;
        archiver.stop().await?;

        let undo = archive.restore(&cluster).args(["--before-flush", "--db=0", "--only=*"]);
        undo.json().await?;
        require_all(&cluster, 0, "old").await?;
        run(&cluster, 0, &[("FLUSHDB", "OK")]).await?;
        require_failure(undo, &["lacks the cluster's writes"]).await?;
        run(&cluster, 0, &[("DBSIZE", "0")]).await
    })
}

#[test]
fn a_lost_shard_that_has_left_the_ring_stops_the_latest_until_it_is_restored() -> anyhow::Result<()>
{
    scenario(async {
        let archive = Archive::new()?;
        let mut cluster = LocalCluster::start(Options::shards(2)).await?;
        set_all(&cluster, 0, "kept").await?;
        let archiver = archive.follow(&cluster)?;
        archiver.next_point(&cluster).await?;
        let before = archiver.stop().await?.pop().context("no point")?;
        cluster.stop().await?;
        fs::remove_dir_all(cluster.data.join("kv-1"))?;
        cluster.launch()?;
        let status =
            cluster.wait_status("a loss", SETTLE_TIMEOUT, |it| !it.lost.is_empty()).await?;
        cluster.change("/accept-data-loss", json!(status.lost[0].shard)).await?;
        cluster.wait_settled(2).await?;
        cluster.change("/scale", json!({ "shards": 1 })).await?;
        cluster.wait_settled(1).await?;

        let command = format!("--shard kv-1 --id {}", before.id);
        let latest = archive.restore(&cluster).args(["--at=latest", "--only=a"]);
        backup(&cluster, archive.path()).json().await?;
        require_failure(latest.clone(), &[&command]).await?;
        let archiver = archive.follow(&cluster)?;
        archiver.next_point(&cluster).await?;
        require_failure(latest.clone(), &[&command]).await?;
        let listed = list(archive.path()).json().await?;
        let losses = &listed["losses"];
        ensure!(losses[0]["from_id"] == before.id && losses[1].is_null(), "{listed}");

        archive.restore(&cluster).args(command.split(' ')).json().await?;
        archiver.stop().await?;
        run(&cluster, 0, &[("FLUSHALL", "OK")]).await?;
        archive.restore(&cluster).arg("--at=latest").json().await?;
        require_all(&cluster, 0, "kept").await
    })
}
