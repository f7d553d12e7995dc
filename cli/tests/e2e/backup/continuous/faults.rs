//! Damaged segments, killed archivers and lost logs never lead to a wrong restore.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::contents::Contents;
use e2e::random::Random;
use e2e::{scenario, wait};
use serde_json::{Value, json};

use super::{Archive, entries, overview, require_all, set_all};
use crate::backup::damage::flip_a_bit;
use crate::backup::{require_contents, require_failure, verify};

#[test]
fn a_bad_segment_fails_the_restore_before_any_write_and_names_a_good_point() -> anyhow::Result<()> {
    scenario(async {
        let archive = Archive::new()?;
        let source = LocalCluster::start(Options::shards(2)).await?;
        set_all(&source, 0, "good").await?;
        let archiver = archive.follow(&source)?;
        let good = archiver.next_point(&source).await?;
        set_all(&source, 0, "lost").await?;
        archiver.next_point(&source).await?;
        let points = archiver.stop().await?;

        // A segment of the log is named after the time of the point that it leads to.
        let next = points.iter().find(|point| point.unix_ms > good.unix_ms).context("no point")?;
        let (time, _) = next.id.split_once('-').context("the ID has no time")?;
        let segments = archive.segments().await?.into_iter();
        let segment = segments.filter(|path| path.to_string_lossy().contains(time)).max();
        let segment = segment.context("the point has no segment")?;
        let name = segment.file_name().context("no file name")?.to_string_lossy();
        let advice = format!("the nearest good point is --id {}", good.id);

        let target = LocalCluster::start(Options::shards(1)).await?;
        let require_detection = async |fault: &str, selection: &str| {
            for command in [verify(archive.path()), archive.restore(&target).arg(selection)] {
                require_failure(command, &[fault, &name, &advice]).await?;
            }
            ensure!(entries(archive.scratch.path()).is_empty(), "the scratch files remain");
            require_contents(&target, &Contents::new()).await
        };
        let intact = fs::read(&segment)?;
        for damaged in [flip_a_bit(&intact, &mut Random::new(1))?, intact[1..].to_vec()] {
            fs::write(&segment, damaged)?;
            require_detection("damaged", "--at=latest").await?;
        }
        fs::remove_file(&segment)?;
        require_detection("missing", &format!("--id={}", next.id)).await?;

        verify(archive.path()).args(["--id", &good.id]).json().await?;
        let choice = format!("--id {}", good.id);
        require_failure(archive.restore(&target).arg("--at=latest"), &["are missing", &choice])
            .await?;
        archive.restore(&target).args(["--id", &good.id]).json().await?;
        require_all(&target, 0, "good").await
    })
}

#[test]
fn two_archivers_continue_the_work_of_a_killed_one_without_new_bases() -> anyhow::Result<()> {
    scenario(async {
        let archive = Archive::new()?;
        let cluster = LocalCluster::start(Options::shards(2)).await?;
        set_all(&cluster, 0, "first").await?;
        let unfinished = archive.follow(&cluster)?;
        unfinished.next_event("base").await?;
        unfinished.kill().await?;
        let killed = archive.follow(&cluster)?;
        let first = killed.next_point(&cluster).await?;
        killed.kill().await?;

        set_all(&cluster, 0, "retained").await?;
        write_until_log_is_retained(&cluster).await?;
        let twins = [archive.follow(&cluster)?, archive.follow(&cluster)?];
        let (one, other) =
            tokio::try_join!(twins[0].next_point(&cluster), twins[1].next_point(&cluster))?;
        for twin in twins {
            ensure!(twin.events("base").is_empty(), "{:?}", twin.events("warning"));
            twin.stop().await?;
        }

        verify(archive.path()).json().await?;
        for (point, value) in [(one, "retained"), (first, "first"), (other, "retained")] {
            require_point(&archive, &cluster, &point.id, value).await?;
        }
        Ok(())
    })
}

#[test]
fn a_lost_log_is_reported_as_a_gap_between_two_good_points() -> anyhow::Result<()> {
    scenario(async {
        let archive = Archive::new()?;
        let cluster = LocalCluster::start(Options::shards(2)).await?;
        set_all(&cluster, 0, "before").await?;
        let archiver = archive.follow(&cluster)?;
        archiver.next_point(&cluster).await?;
        archiver.stop().await?;
        set_all(&cluster, 0, "after").await?;
        write_until_log_is_retained(&cluster).await?.into_iter().try_for_each(fs::remove_file)?;

        let archiver = archive.follow(&cluster)?;
        archiver.next_event("point").await?;
        let warnings = Value::from(archiver.events("warning")).to_string();
        ensure!(warnings.contains("the archive has a gap"), "{warnings}");
        let bases = archiver.events("base");
        ensure!(bases.iter().all(|base| base["shard"] == bases[0]["shard"]), "{bases:?}");
        let after = archiver.stop().await?.remove(0);
        let before = after.gap_after.as_deref().context("the point reports no gap")?;

        let listed = overview(archive.path()).await?;
        ensure!(listed["losses"] == json!([]), "{listed}");
        let gaps = &listed["gaps"];
        let ends = json!([gaps[0]["from_id"], gaps[0]["to_id"]]);
        ensure!(ends == json!([before, after.id]) && gaps[1].is_null(), "{gaps}");
        let inside = archive.restore(&cluster).arg(format!("--at={}", after.unix_ms - 1));
        require_failure(inside.arg("--overwrite"), &["a gap from", before, &after.id]).await?;
        let shard = bases[0]["shard"].as_str().context("no shard")?;
        let inside = archive.restore(&cluster).arg(format!("--at={}", after.unix_ms - 1));
        let restored = inside.args(["--shard", shard, "--allow-differences"]).json().await?;
        ensure!(restored["warnings"].to_string().contains("a gap from"), "{restored}");
        require_point(&archive, &cluster, before, "before").await?;
        require_point(&archive, &cluster, &after.id, "after").await
    })
}

#[test]
fn a_stopped_archiver_stores_the_last_writes() -> anyhow::Result<()> {
    scenario(async {
        let archive = Archive::new()?;
        let cluster = LocalCluster::start(Options::shards(2)).await?;
        let archiver = archive.follow(&cluster)?;
        archiver.next_point(&cluster).await?;
        set_all(&cluster, 0, "last").await?;
        let last = archiver.stop().await?.pop().context("no point")?;
        require_point(&archive, &cluster, &last.id, "last").await
    })
}

#[test]
fn the_archiver_takes_new_bases_after_it_has_reread_a_damaged_segment() -> anyhow::Result<()> {
    scenario(async {
        let archive = Archive::new()?;
        let cluster = LocalCluster::start(Options::shards(1)).await?;
        set_all(&cluster, 0, "kept").await?;
        let archiver = archive.follow(&cluster)?;
        archiver.next_point(&cluster).await?;
        archiver.stop().await?;
        let segment = archive.segments().await?.into_iter().min().context("no segment")?;
        fs::write(&segment, flip_a_bit(&fs::read(&segment)?, &mut Random::new(1))?)?;

        let archiver = archive.follow(&cluster)?;
        archiver.next_event("base").await?;
        let point = archiver.next_point(&cluster).await?;
        archiver.stop().await?;
        require_point(&archive, &cluster, &point.id, "kept").await
    })
}

/// Checks that all keys have this value in a point, by restoring it over the cluster's data.
async fn require_point(
    archive: &Archive,
    cluster: &LocalCluster,
    id: &str,
    value: &str,
) -> anyhow::Result<()> {
    set_all(cluster, 0, "unrestored").await?;
    archive.restore(cluster).args(["--db=0", "--overwrite", "--id", id]).json().await?;
    require_all(cluster, 0, value).await
}

/// Overwrites one key until its shard keeps a WAL file only for the archiver. Returns such files.
async fn write_until_log_is_retained(cluster: &LocalCluster) -> anyhow::Result<Vec<PathBuf>> {
    let shards = cluster.status().await?.names();
    let retained =
        |shard: &String| entries(&cluster.data.join(shard).join("store/engine/retained"));
    let mut client = cluster.client().await?;
    client.require("SELECT 1", "OK").await?;
    let value = vec![b'v'; 1 << 20];
    wait::until("a WAL file is retained", SETTLE_TIMEOUT, async || {
        let reply = client.call(&[b"SET", b"ballast", &value]).await?;
        let files = Vec::from_iter(shards.iter().flat_map(retained));
        ensure!(!files.is_empty(), "none yet; SET returned {reply:?}");
        Ok(files)
    })
    .await
}
