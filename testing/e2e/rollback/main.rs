//! Shell. A local cluster goes from an earlier release to this one, back, and forward again, with
//! transfers running throughout, and an archiver from the upgrade on.
//! `cargo xtask test --only rollback` provides the binaries.

mod confined_users;
mod rolling;
mod routers;
mod settings;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use e2e::archiver::{Archiver, Point};
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::contents::every_type::Written;
use e2e::contents::{self, Contents, Record};
use e2e::random::Random;
use e2e::releases::{NEWEST_VERSION, Release};
use e2e::transfers::Transfers;
use e2e::{scenario, wait};
use serde_json::{Value, json};

/// Slow enough to catch a handoff in progress.
const THROTTLED_BYTES_PER_SECOND: u64 = 300_000;

#[test]
fn an_unreplicated_cluster_is_rolled_back_with_every_write() -> anyhow::Result<()> {
    scenario(roll_back(Options::shards(3), Release::PREVIOUS))
}

#[test]
fn a_replicated_cluster_is_rolled_back_with_every_write() -> anyhow::Result<()> {
    scenario(roll_back(Options::replicated(3), Release::PREVIOUS))
}

#[test]
fn both_releases_run_a_new_pinned_cluster_and_keep_the_pin() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::prepare(Options::shards(3))?;
        cluster.start_with(&["--cluster-version=0.5"]).await?;
        let mut written = Written::default();
        written.add(&cluster.resp, "pinned").await?;
        cluster.stop().await?;
        start(&mut cluster, Release::PREVIOUS).await?;
        written.verify(&cluster.resp).await?;
        // This makes it rewrite cluster.json.
        scale(&mut cluster, 1).await?;
        cluster.wait_settled(1).await?;
        cluster.stop().await?;
        cluster.start_with(&[]).await?;
        cluster.wait_version("0.5", "Pinned").await?;
        cluster.stop().await
    })
}

#[test]
fn the_previous_release_reads_and_keeps_the_saved_options() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::prepare(Options::shards(2))?;
        let options = ["--pipeline-order=strict", "--max-clients=99", "--max-value-bytes=1MiB"];
        let pin = format!("--cluster-version={}", Release::PREVIOUS.version);
        cluster.start_with(&[&options[..], &[&pin]].concat()).await?;
        cluster.stop().await?;
        start(&mut cluster, Release::PREVIOUS).await?;
        scale(&mut cluster, 1).await?;
        cluster.wait_settled(1).await?;
        cluster.stop().await?;
        let saved: Value = fs::read_to_string(cluster.data.join("cluster.json"))?.parse()?;
        let values = ["pipeline_order", "max_clients", "max_value_bytes"].map(|name| &saved[name]);
        ensure!(json!(values) == json!(["strict", 99, 1 << 20]), "{saved}");
        Ok(())
    })
}

async fn roll_back(options: Options, release: Release) -> anyhow::Result<()> {
    let backups = tempfile::tempdir()?;
    let mut cluster = LocalCluster::prepare(options)?;
    let mut written = Written::default();
    start(&mut cluster, release).await?;
    let transfers = Transfers::start(&cluster.resp);
    written.add(&cluster.resp, "before").await?;
    transfers.wait_progress().await?;
    cluster.stop().await?;

    cluster.start_with(&[&format!("--max-bytes-per-second={THROTTLED_BYTES_PER_SECOND}")]).await?;
    written.add(&cluster.resp, "window").await?;
    transfers.wait_progress().await?;
    scale(&mut cluster, 4).await?;
    cluster.wait_handoff_in_progress().await?;
    cluster.kill_supervisor().await?;
    cluster.start_with(&["--max-bytes-per-second=0"]).await?;
    written.verify(&cluster.resp).await?;
    let backup = Ringkv::new(["backup"]).arg(backups.path()).url(&cluster);
    let archiver = Archiver::start(backup.clone())?;
    archiver.next_point(&cluster).await?;
    // This also leaves retained WAL files, which the earlier release must tolerate.
    compact(&cluster).await?;
    written.read(&cluster.resp).await?;
    rebuild_a_replica(&mut cluster).await?;
    let saved = backup.json().await?;
    let point = archiver.next_point(&cluster).await?;
    cluster.wait_version(release.version, release.stage_after_upgrade()).await?;
    // The earlier release must also replay this release's write-ahead logs.
    cluster.kill_all().await?;

    restore_with(release, backups.path(), &saved, &written).await?;
    restore_point(backups.path(), &point, &written).await?;
    start(&mut cluster, release).await?;
    written.add(&cluster.resp, "withdrawn").await?;
    transfers.wait_progress().await?;
    scale(&mut cluster, 3).await?;
    cluster.wait_settled(3).await?;
    cluster.stop().await?;

    cluster.start_with(&[]).await?;
    cluster.wait_version(release.version, release.stage_after_upgrade()).await?;
    // The archive must not miss what the earlier release has written.
    let point = archiver.next_point(&cluster).await?;
    archiver.stop().await?;
    cluster.stop().await?;
    restore_point(backups.path(), &point, &written).await?;
    cluster.start_with(&[&format!("--cluster-version={NEWEST_VERSION}")]).await?;
    cluster.wait_version(NEWEST_VERSION, "Finalized").await?;
    written.add(&cluster.resp, "finalized").await?;
    transfers.wait_progress().await?;
    cluster.stop().await?;

    if release.needs_finalization() {
        let refusal =
            start(&mut cluster, release).await.err().context("it opened finalized data")?;
        ensure!(format!("{refusal:#}").contains("has format 17"), "{refusal:#}");
    }
    cluster.start_with(&[]).await?;
    written.verify(&cluster.resp).await?;
    transfers.stop().await?;
    cluster.stop().await
}

async fn start(cluster: &mut LocalCluster, release: Release) -> anyhow::Result<()> {
    cluster.launch_with(Command::new(release.program()?))?;
    cluster.wait_ready().await.map(drop)
}

async fn scale(cluster: &mut LocalCluster, shards: u16) -> anyhow::Result<()> {
    cluster.options.shards = shards;
    cluster.change("/scale", json!({ "shards": shards })).await.map(drop)
}

/// Overwrites the keys of one hash tag until a compaction has replaced a table.
async fn compact(cluster: &LocalCluster) -> anyhow::Result<()> {
    let mut client = cluster.client().await?;
    let mut random = Random::new(1);
    let mut record = |n| ((9, format!("{{ballast}}{n}").into()), Record::string(random.bytes(900)));
    let ballast: Contents = (0..4_000).map(&mut record).collect();
    let shards = cluster.status().await?.names();
    let mut tables = BTreeSet::new();
    wait::until("a table is compacted", SETTLE_TIMEOUT, async || {
        contents::write(&mut client, &ballast).await?;
        for shard in &shards {
            let files = fs::read_dir(cluster.data.join(shard).join("store/engine/1/tables"))?;
            tables.extend(files.flatten().map(|file| file.path()));
        }
        ensure!(tables.iter().any(|table| !table.exists()), "all of {tables:?} still exist");
        Ok(())
    })
    .await
}

/// Damages the replica on kv-0's own host, if the shard has others. That replica is rebuilt from a
/// snapshot, and then leads again, so that the earlier release serves from it.
async fn rebuild_a_replica(cluster: &mut LocalCluster) -> anyhow::Result<()> {
    if cluster.status().await?.shards.iter().all(|shard| shard.replication.is_none()) {
        return Ok(());
    }
    cluster.stop().await?;
    fs::write(cluster.data.join("kv-0/store/engine/1/current"), "damage")?;
    cluster.start_with(&[]).await?;
    let log = fs::read_to_string(cluster.data.join("logs/kv-0.log"))?;
    ensure!(log.contains("rebuilding a replica from a snapshot"), "{log}");
    Ok(())
}

async fn restore_point(backups: &Path, point: &Point, written: &Written) -> anyhow::Result<()> {
    let scratch = tempfile::tempdir()?;
    let mut cluster = LocalCluster::start(Options::shards(1)).await?;
    let restore = Ringkv::new(["restore", "--id", &point.id]).arg(backups).url(&cluster);
    restore.arg("--scratch-dir").arg(scratch.path()).json().await?;
    written.verify(&cluster.resp).await?;
    cluster.stop().await
}

/// The release must list and restore the `saved` backup.
async fn restore_with(
    release: Release,
    backups: &Path,
    saved: &Value,
    written: &Written,
) -> anyhow::Result<()> {
    let listed =
        Ringkv::new(["backup", "list"]).arg(backups).program(release.program()?).json().await?;
    ensure!(
        listed["backups"][0]["id"] == saved["id"] && listed["backups"][1].is_null(),
        "{listed}"
    );
    let mut cluster = LocalCluster::prepare(Options::shards(2))?;
    start(&mut cluster, release).await?;
    let restore = Ringkv::new(["restore"]).arg(backups).url(&cluster).program(release.program()?);
    let id = saved["id"].as_str().context("the backup has no ID")?;
    let restore = restore.arg(format!("--id={id}"));
    ensure!(restore.json().await?["id"] == saved["id"]);
    written.verify(&cluster.resp).await?;
    cluster.stop().await
}
