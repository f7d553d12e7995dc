//! A backup, restore or export that is killed at any moment leaves nothing that looks complete, and
//! can be repeated.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::ensure;
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::contents::{self, Contents, Record};
use e2e::random::Random;
use e2e::scenario;

use super::{backup, complete_ids, list, require_contents, restore, start_with, verify};

/// The number of times that each command is killed.
const KILLS: u32 = 3;

fn many_keys() -> Contents {
    let mut contents = contents::sample();
    let mut random = Random::new(2);
    let record = |n| ((0, format!("more:{n}").into_bytes()), Record::string(random.bytes(300)));
    contents.extend((0..3_000).map(record));
    contents
}

/// Returns one random moment in each of [`KILLS`] equal parts of a command's normal `duration`.
fn moments(duration: Duration, seed: u64) -> impl Iterator<Item = Duration> {
    let mut random = Random::new(seed);
    (0..KILLS).map(move |part| duration * (part * 100 + random.below(100)) / (KILLS * 100))
}

async fn timed(command: &Ringkv) -> anyhow::Result<Duration> {
    let started = Instant::now();
    command.json().await?;
    Ok(started.elapsed())
}

async fn kill_after(command: &Ringkv, delay: Duration) -> anyhow::Result<()> {
    let mut child = command.spawn()?;
    tokio::time::sleep(delay).await;
    child.start_kill()?;
    let output = child.wait_with_output().await?;
    ensure!(output.status.code().is_none_or(|code| code == 0), "failed by itself: {output:?}");
    Ok(())
}

/// Shards limit the rate and the number of snapshots. After a restart, a command is not killed
/// while it merely waits for its turn.
async fn restart(cluster: &mut LocalCluster) -> anyhow::Result<()> {
    cluster.stop().await?;
    cluster.launch()?;
    cluster.wait_ready().await.map(drop)
}

#[test]
fn a_killed_backup_or_export_leaves_nothing_that_looks_complete() -> anyhow::Result<()> {
    scenario(async {
        let (directory, expected) = (tempfile::tempdir()?, many_keys());
        let (location, file) = (directory.path().join("to"), directory.path().join("dump.rdb"));
        let mut cluster = start_with(2, &expected).await?;
        let save = backup(&cluster, &location).arg("--keep-last=1");
        let duration = timed(&save).await?;
        for moment in moments(duration, 1) {
            restart(&mut cluster).await?;
            kill_after(&save, moment).await?;
            cluster.client().await?.require("SET twin unchanged NX", "(nil)").await?;
            let ids = complete_ids(list(&location)).await?;
            ensure!(!ids.is_empty(), "a kill after {moment:?} left no backup");
            for id in ids {
                let verified = verify(&location).args(["--id", &id]).json().await?;
                ensure!(verified["keys"] == expected.len(), "{verified}");
            }
        }
        save.json().await?;

        let export = Ringkv::new(["export", "--force"]).arg(&file).url(&cluster);
        restart(&mut cluster).await?;
        kill_after(&export, duration / 3).await?;
        let left = fs::metadata(&file).ok().map(|file| file.len());
        let exported = export.json().await?;
        ensure!(left.is_none_or(|bytes| exported["bytes"] == bytes), "a partial export remained");
        Ok(())
    })
}

#[test]
fn a_killed_restore_is_completed_by_repeating_it() -> anyhow::Result<()> {
    scenario(async {
        let (location, expected) = (tempfile::tempdir()?, many_keys());
        backup(&start_with(3, &expected).await?, location.path()).json().await?;
        let rehearsal = LocalCluster::start(Options::shards(2)).await?;
        let duration = timed(&restore(&rehearsal, location.path())).await?;
        drop(rehearsal);

        let target = LocalCluster::start(Options::shards(2)).await?;
        let command = restore(&target, location.path());
        for moment in moments(duration, 2) {
            kill_after(&command, moment).await?;
        }
        command.json().await?;
        require_contents(&target, &expected).await
    })
}
