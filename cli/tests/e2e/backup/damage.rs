//! A damaged backup, a wrong key and a full directory each give an error that names the cause.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};
use e2e::cluster::{LocalCluster, Options};
use e2e::contents::{self, Contents};
use e2e::disk::Disk;
use e2e::random::Random;
use e2e::scenario;
use serde_json::Value;

use super::{
    backup, chunks_of, complete_ids, directory_of, key_flag, list, require_contents,
    require_failure, restore, start_with, text, verify,
};

#[test]
fn damage_is_detected_before_a_restore_writes_or_leaves_anything_closed() -> anyhow::Result<()> {
    scenario(async {
        let (location, expected) = (tempfile::tempdir()?, contents::sample());
        let location = location.path();
        let saved = backup(&start_with(2, &expected).await?, location).json().await?;
        let target = LocalCluster::start(Options::shards(1)).await?;
        let require_detection = async |file: &Path| {
            let name = file.file_name().context("no file name")?.to_string_lossy();
            require_failure(verify(location), &[&name]).await?;
            require_failure(restore(&target, location), &[&name]).await.map(drop)
        };
        let mut random = Random::new(1);

        let manifest = directory_of(location, &saved)?.join("manifest.json");
        let chunks = chunks_of(location, &saved)?;
        for file in [&manifest, &chunks[0]] {
            let intact = fs::read(file)?;
            for damaged in [flip_a_bit(&intact, &mut random)?, intact[..intact.len() / 2].into()] {
                fs::write(file, damaged)?;
                require_detection(file).await?;
            }
            fs::write(file, intact)?;
        }
        let intact = fs::read(&chunks[1])?;
        fs::copy(&chunks[0], &chunks[1])?;
        require_detection(&chunks[1]).await?;
        fs::remove_file(&chunks[1])?;
        require_detection(&chunks[1]).await?;

        target.client().await?.require("DBSIZE", "0").await?;

        fs::write(&chunks[1], intact)?;
        restore(&target, location).json().await?;
        require_contents(&target, &expected).await
    })
}

#[test]
fn an_encrypted_backup_opens_only_with_its_key() -> anyhow::Result<()> {
    scenario(async {
        let (directory, expected) = (tempfile::tempdir()?, contents::sample());
        let location = &directory.path().join("encrypted");
        let (key, wrong) = (key_flag(directory.path(), 0x81)?, key_flag(directory.path(), 0x82)?);
        let cluster = start_with(1, &expected).await?;
        let saved = backup(&cluster, location).arg(&key).json().await?;
        let plain = directory.path().join("plain");
        backup(&cluster, &plain).json().await?;
        cluster.client().await?.require("FLUSHALL", "OK").await?;

        for command in [verify(location), restore(&cluster, location)] {
            require_failure(command.clone(), &["encrypted", "--key-file"]).await?;
            require_failure(command.arg(&wrong), &["wrong key"]).await?;
        }
        // Otherwise anyone who can write to the storage could substitute a backup of their own.
        require_failure(restore(&cluster, &plain).arg(&key), &["not encrypted"]).await?;
        require_contents(&cluster, &Contents::new()).await?;

        let chunk = &chunks_of(location, &saved)?[0];
        let intact = fs::read(chunk)?;
        ensure!(zstd::decode_all(&intact[..]).is_err(), "the chunk is readable without the key");
        fs::write(chunk, flip_a_bit(&intact, &mut Random::new(2))?)?;
        require_failure(verify(location).arg(&key), &["damaged"]).await?;
        fs::write(chunk, intact)?;
        restore(&cluster, location).arg(&key).json().await?;
        require_contents(&cluster, &expected).await
    })
}

#[test]
fn a_full_directory_fails_the_backup_and_keeps_the_previous_one() -> anyhow::Result<()> {
    scenario(async {
        let (directory, location) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let Some(disk) = Disk::mount(location.path(), "16M") else {
            stages::skips::record("mounting a disk requires root");
            return Ok(());
        };
        let cluster = start_with(1, &contents::sample()).await?;
        let result_file = directory.path().join("result");
        let save = backup(&cluster, location.path()).args(["--keep-last=1", "--result-file"]);
        let save = save.arg(&result_file);
        let result = || anyhow::Ok(serde_json::from_slice::<Value>(&fs::read(&result_file)?)?);
        let good = text(&save.json().await?, "id")?;
        ensure!(result()?["id"] == good);

        disk.leave(100_000)?;
        require_failure(save, &["space"]).await?;
        ensure!(text(&result()?, "error")?.contains("space"));
        ensure!(complete_ids(list(location.path())).await? == [good]);
        verify(location.path()).json().await.map(drop)
    })
}

pub(super) fn flip_a_bit(bytes: &[u8], random: &mut Random) -> anyhow::Result<Vec<u8>> {
    let mut bytes = bytes.to_vec();
    let position = random.below(bytes.len().try_into()?) as usize;
    bytes[position] ^= 1 << random.below(8);
    Ok(bytes)
}
