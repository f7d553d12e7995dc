//! Shell. Kills a shard or cuts its power while it compresses the tables of store format 13, on a
//! volume that is 80 % full. It must accept writes throughout, lose nothing, and finish.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use ring::ClusterVersion;
use shard_api::StorageUsage;

use super::Progress;
use super::solo::Solo;
use super::writer::read_all;
use crate::disk::PoweredDisk;
use crate::random::Random;
use crate::releases::Release;
use crate::resp::{Client, Reply, frame};
use crate::wait;

/// These fill several memtables, and too much of the free space to be merged in one step.
const N_KEYS: u32 = 240_000;
const PIPELINE_DEPTH: usize = 1_000;
/// Every key with such a number is deleted, and its successor is overwritten.
const CHANGED_EVERY: u32 = 11;
const FULL_PERCENT: u64 = 80;
/// The commands that precede each crash.
const N_COMMANDS: u32 = 20;
/// A crash follows at most this long after a restart, which is about as long as a step.
const MAX_DELAY_MS: u32 = 700;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Crashes a shard `count` times, with another migration whenever one has finished. An inner `Err`
/// explains why it cannot run on this machine.
///
/// # Errors
/// Fails if a key has a wrong value, a write is refused, or a migration does not finish.
pub async fn run(
    seed: u64,
    count: u32,
    directory: &Path,
    progress: &mut Progress,
) -> anyhow::Result<Result<String, String>> {
    let Ok(previous) = Release::PREVIOUS.program() else {
        return Ok(Err("RINGKV_PREVIOUS_BIN does not name a binary of release 0.5.0".to_owned()));
    };
    let disk = match PoweredDisk::make(directory, "migration")? {
        Ok(disk) => disk,
        Err(why) => return Ok(Err(why)),
    };
    let mut random = Random::new(seed);
    let mut n_crashes = 0;
    let mut n_migrations = 0;
    while n_crashes < count {
        let mut solo = create(directory, &disk, &previous).await?;
        let before = storage(&solo).await?;
        ensure!(before.uncompressed_table_bytes == before.table_bytes, "{before:?}");
        solo.coordinator.finalize(&[&solo.shard]).await?;
        loop {
            crash(&mut solo, &disk, &mut random).await.with_context(|| solo.shard.output())?;
            n_crashes += 1;
            progress.report(&format!("{n_crashes} crashes"));
            if n_crashes == count || is_compressed(&storage(&solo).await?) {
                break;
            }
        }
        wait::until("the tables are compressed", TIMEOUT, async || {
            let found = storage(&solo).await?;
            ensure!(is_compressed(&found), "{found:?}");
            Ok(())
        })
        .await?;
        verify(&solo).await?;
        solo.shard.kill()?;
        fs::remove_dir_all(&solo.shard.data)?;
        fs::remove_file(disk.path().join("ballast"))?;
        n_migrations += 1;
    }
    Ok(Ok(format!("{n_crashes} crashes in {n_migrations} migrations")))
}

/// The value of a key after its first or its second write.
fn value(number: u32, is_overwritten: bool) -> Vec<u8> {
    format!("{is_overwritten} {:0300}", Random::new(number.into()).next()).into_bytes()
}

fn key(number: u32) -> Vec<u8> {
    format!("old:{number}").into_bytes()
}

/// Starts a shard of cluster version 0.4, whose newer tables shadow entries of its older ones. Only
/// the `previous` release serves clients at that version.
async fn create(directory: &Path, disk: &PoweredDisk, previous: &Path) -> anyhow::Result<Solo> {
    let mut solo = Solo::prepare(directory, &disk.path().join("data")).await?;
    solo.coordinator.initial_version = ClusterVersion::V0_4;
    solo.shard.program = Some(previous.to_owned());
    solo.create().await?;
    let set = |number, is_again| frame(&[b"SET", &key(number), &value(number, is_again)]);
    let changes = (0..N_KEYS).step_by(CHANGED_EVERY as usize);
    let changes = changes.flat_map(|it| [frame(&[b"DEL", &key(it)]), set(it + 1, true)]);
    let commands = Vec::from_iter((0..N_KEYS).map(|it| set(it, false)).chain(changes));
    let mut client = Client::connect(&solo.shard.resp).await?;
    for some in commands.chunks(PIPELINE_DEPTH) {
        for (reply, _) in client.exchange(some).await? {
            ensure!(matches!(&*reply.text(), "OK" | "1"), "{}", reply.text());
        }
    }
    // A start flushes the log.
    solo.shard.stop().await?;
    solo.shard.program = None;
    solo.shard.start()?;
    solo.shard.wait_admitted().await?;
    disk.mount_point.fill_to(FULL_PERCENT)?;
    Ok(solo)
}

/// Crashes the shard at a random moment, restarts it, and checks the recent writes.
async fn crash(solo: &mut Solo, disk: &PoweredDisk, random: &mut Random) -> anyhow::Result<()> {
    ensure!(solo.write(N_COMMANDS).await?, "the shard stopped replying");
    Client::connect(&solo.shard.resp).await?.require("SET has-room 1", "OK").await?;
    tokio::time::sleep(Duration::from_millis(random.below(MAX_DELAY_MS).into())).await;
    if random.once_in(2) {
        solo.shard.kill()?;
    } else {
        solo.shard.freeze()?;
        disk.cut_power()?;
        solo.shard.kill()?;
        disk.reboot().await?;
    }
    solo.shard.start()?;
    solo.shard.wait_admitted().await?;
    let keys = solo.writer.oracle.keys().map(ToOwned::to_owned).collect();
    let observed = read_all(keys, std::slice::from_ref(&solo.shard.resp)).await?;
    solo.writer.oracle.check(&observed, &[]).map(drop).map_err(|error| anyhow!(error))
}

async fn storage(solo: &Solo) -> anyhow::Result<StorageUsage> {
    solo.shard.state().await?.usage.and_then(|it| it.storage).context("no usage of the storage")
}

fn is_compressed(storage: &StorageUsage) -> bool {
    storage.bytes_to_compress == 0 && storage.table_bytes < storage.uncompressed_table_bytes / 2
}

async fn verify(solo: &Solo) -> anyhow::Result<()> {
    let mut client = Client::connect(&solo.shard.resp).await?;
    for numbers in Vec::from_iter(0..N_KEYS).chunks(PIPELINE_DEPTH) {
        let reads = Vec::from_iter(numbers.iter().map(|it| frame(&[b"GET", &key(*it)])));
        for (number, (reply, _)) in numbers.iter().zip(client.exchange(&reads).await?) {
            let change = number % CHANGED_EVERY;
            let expected = (change != 0).then(|| value(*number, change == 1));
            ensure!(reply == Reply::Bulk(expected), "key {number} is {}", reply.text());
        }
    }
    Ok(())
}
