//! Backups in S3-compatible storage, and what happens when that storage fails.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::archiver::Archiver;
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::process::{Signal, freeze, send};
use e2e::{contents, scenario};
use serde_json::json;
use testkit::garage::Garage;

use super::{
    backup, complete_ids, key_flag, list, require_contents, require_failure, restore, start_with,
    text, verify,
};

/// How long the storage hangs before it recovers.
const STALL: Duration = Duration::from_millis(1_500);
const SHORT_TIMEOUT: &str = "--timeout-seconds=2";

#[test]
fn encrypted_backups_in_s3_are_listed_verified_pruned_and_restored() -> anyhow::Result<()> {
    scenario(async {
        let Some(garage) = Garage::start()? else { return Ok(()) };
        let (directory, expected) = (tempfile::tempdir()?, contents::sample());
        let (location, key) = (garage.location("some/prefix"), key_flag(directory.path(), 0x81)?);
        let s3 = |command: Ringkv| command.envs(garage.environment());
        let source = start_with(2, &expected).await?;
        let save = || s3(backup(&source, &location)).arg(&key);
        let (first, second) = (save().json().await?, save().json().await?);
        let third = save().arg("--keep-last=2").json().await?;
        ensure!(third["encrypted"] == true && third["pruned"] == json!([first["id"]]), "{third}");
        let ids = [text(&second, "id")?, text(&third, "id")?];
        ensure!(complete_ids(s3(list(&location))).await? == ids);
        let verified = s3(verify(&location)).args([&key, "--id", &ids[0]]).json().await?;
        for field in ["id", "keys", "bytes", "chunks"] {
            ensure!(verified[field] == second[field], "{verified} does not match {second}");
        }

        let prune = || s3(Ringkv::new(["backup", "prune", &location, "--keep-last=1"]));
        let planned = prune().arg("--dry-run").json().await?;
        ensure!(planned["pruned"] == json!([ids[0]]), "{planned}");
        ensure!(prune().arg("--keep-days=1").json().await?["kept"] == json!(ids));
        ensure!(prune().json().await?["pruned"] == planned["pruned"]);
        let listed = s3(list(&location)).json().await?;
        ensure!(listed["backups"].as_array().is_some_and(|all| all.len() == 1), "{listed}");

        let target = LocalCluster::start(Options::shards(1)).await?;
        s3(restore(&target, &location)).arg(&key).json().await?;
        require_contents(&target, &expected).await?;

        // The new cluster's retention must spare the backups of the cluster that it replaces.
        let own = s3(backup(&target, &location)).args([&key, "--keep-last=1"]).json().await?;
        ensure!(complete_ids(s3(list(&location))).await? == [ids[1].clone(), text(&own, "id")?]);
        Ok(())
    })
}

#[test]
fn an_archive_in_s3_gets_the_points_that_were_cut_while_it_hung() -> anyhow::Result<()> {
    scenario(async {
        let Some(garage) = Garage::start()? else { return Ok(()) };
        let directory = tempfile::tempdir()?;
        let key = key_flag(directory.path(), 0x81)?;
        let location = garage.location("some/prefix");
        let s3 = |command: Ringkv| command.envs(garage.environment());
        let source = start_with(2, &contents::sample()).await?;
        let archiver = Archiver::start(s3(backup(&source, &location)).arg(&key))?;
        archiver.next_point(&source).await?;

        freeze(garage.id())?;
        let mut client = source.client().await?;
        client.require("SET twin during", "OK").await?;
        // The first cut that is reported may precede the write.
        archiver.next_event("cut").await?;
        let cut = text(&archiver.next_event("cut").await?, "id")?;
        let expected = contents::read(&mut client).await?;
        client.require("SET twin afterwards", "OK").await?;
        send(garage.id(), Signal::CONT)?;
        archiver.next_point(&source).await?;
        archiver.stop().await?;

        let listed = s3(list(&location)).json().await?["archives"][0].take();
        ensure!(listed["gaps"] == json!([]), "{listed}");
        let verified = s3(verify(&location)).arg(&key).json().await?;
        ensure!(verified["archives"][0]["points"] == listed["points"], "{verified}");
        let (time, _) = cut.split_once('-').context("the ID has no time")?;
        let target = LocalCluster::start(Options::shards(1)).await?;
        let command = s3(restore(&target, &location)).args(["--at", time, &key]);
        command.arg("--scratch-dir").arg(directory.path()).json().await?;
        require_contents(&target, &expected).await
    })
}

#[test]
fn s3_that_refuses_fills_up_hangs_or_disappears_leaves_no_false_backup() -> anyhow::Result<()> {
    scenario(async {
        let Some(garage) = Garage::start()? else { return Ok(()) };
        let (location, environment) = (garage.location("demo"), garage.environment());
        let s3 = |command: Ringkv| command.envs(environment.clone());
        let expected = contents::sample();
        let source = start_with(2, &expected).await?;
        // A failed backup must not prune the last good one.
        let save = || s3(backup(&source, &location)).arg("--keep-last=1");
        let bring_back = || s3(restore(&source, &location)).arg("--overwrite");

        freeze(garage.id())?;
        let recover = async {
            tokio::time::sleep(STALL).await;
            source.client().await?.require("GET twin", "in database 0").await?;
            send(garage.id(), Signal::CONT)
        };
        let patient = save();
        let (good, ()) = tokio::try_join!(patient.json(), recover)?;

        let secret = "bad".repeat(20);
        for command in [save(), bring_back()] {
            let command = command.envs([("AWS_SECRET_ACCESS_KEY", secret.clone())]);
            ensure!(!require_failure(command, &["credentials"]).await?.contains(&secret));
        }

        garage.set_quota(good["bytes"].as_u64().map(|bytes| bytes * 3 / 2))?;
        require_failure(save(), &["quota"]).await?;
        garage.set_quota(None)?;

        freeze(garage.id())?;
        let timeouts = [save(), bring_back()].map(|command| command.arg(SHORT_TIMEOUT));
        let fail_both = async |words| {
            let [first, second] = timeouts.clone().map(|command| require_failure(command, words));
            tokio::try_join!(first, second)
        };
        fail_both(&["--timeout-seconds"][..]).await?;
        send(garage.id(), Signal::CONT)?;

        ensure!(complete_ids(s3(list(&location))).await? == [text(&good, "id")?]);
        s3(verify(&location)).json().await?;

        drop(garage);
        fail_both(&[&location[..]][..]).await?;
        require_contents(&source, &expected).await
    })
}
