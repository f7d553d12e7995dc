//! On a full disk, writes that grow the data fail with an actionable error. Reads, deletions and
//! TTL changes still work, deletions free space, and no acknowledged write is lost.

use std::ops::Range;
use std::time::Duration;

use anyhow::ensure;
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::disk::Disk;
use e2e::random::Random;
use e2e::resp::{Client, Reply};
use e2e::scenario;
use e2e::wait::until;
use serde_json::json;

const VALUE_BYTES: usize = 64 * 1024;
/// More writes than fit on the disk.
const MAX_WRITES: u32 = 16_000;
/// Timeout for a change in the free space to take effect.
const SPACE_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs `test` against a single shard on a small, dedicated disk.
fn on_a_small_disk(
    test: impl AsyncFnOnce(&Disk, &mut LocalCluster, Client) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        let shard = directory.path().join("kv-0");
        std::fs::create_dir(&shard)?;
        let Some(disk) = Disk::mount(&shard, "256M") else {
            stages::skips::record("mounting a disk requires root");
            return Ok(());
        };
        let options = Options { durability: "always", ..Options::shards(1) };
        let mut cluster = LocalCluster::prepare(options)?;
        cluster.data = directory.path().to_owned();
        cluster.launch()?;
        cluster.wait_ready().await?;
        let client = cluster.client().await?;
        test(&disk, &mut cluster, client).await?;
        cluster.stop().await
    })
}

async fn wait_for_writes(cluster: &LocalCluster) -> anyhow::Result<()> {
    until("writes are accepted again", SPACE_TIMEOUT, async || {
        let reply = cluster.client().await?.call(&[b"SET", b"new", &value(0)]).await?;
        ensure!(reply.text() == "OK", "{reply:?}");
        Ok(())
    })
    .await
}

#[test]
fn a_full_disk_refuses_writes_and_loses_nothing() -> anyhow::Result<()> {
    on_a_small_disk(async |disk, cluster, mut client| {
        let (written, error) = fill(&mut client).await?;
        println!("    after {written} writes of 64 KiB: {error}");
        ensure!(error.contains("disk full"), "{error}");
        require(&mut client, 0..written).await?;
        for expiry in [b"1000000", b"2000000", b"3000000", b"4000000"] {
            for number in 0..written {
                let reply = client.call(&[b"EXPIRE", &key(number), expiry]).await?;
                ensure!(reply.text() == "1", "EXPIRE on a full disk: {reply:?}");
            }
        }
        ensure!(client.words("PERSIST fill:1").await? == "1");
        client.words("GETEX fill:2 EX 500").await?;
        let deleted = client.words("DEL fill:0").await?;
        ensure!(deleted == "1", "DEL on a full disk: {deleted}; {}", cluster.output());

        cluster.kill_supervisor().await?;
        cluster.launch()?;
        cluster.wait_ready().await?;
        let mut client = cluster.client().await?;
        ensure!(client.words("EXISTS fill:0").await? == "0", "a deleted key came back");
        require(&mut client, 1..written).await?;
        ensure!(client.words("TTL fill:1").await? == "-1");
        ensure!(client.words("TTL fill:2").await?.parse::<i64>()? <= 500);
        let seconds_left: i64 = client.words("TTL fill:3").await?.parse()?;
        ensure!((3_900_000..=4_000_000).contains(&seconds_left), "{seconds_left}");

        disk.resize("1G")?;
        wait_for_writes(cluster).await
    })
}

#[test]
fn a_full_disk_fails_the_health_check_until_there_is_space() -> anyhow::Result<()> {
    on_a_small_disk(async |disk, cluster, _| {
        until("the status reports the full disk", SPACE_TIMEOUT, async || {
            disk.leave(0)?;
            let status = Ringkv::new(["status"]).url(cluster).json().await?;
            ensure!(status["problems"][0]["kind"] == "DiskFull", "{status}");
            Ringkv::new(["health"]).url(cluster).failure().await
        })
        .await?;
        disk.resize("1G")?;
        Ringkv::new(["health", "--wait", "60"]).url(cluster).json().await.map(drop)
    })
}

#[test]
fn deletions_make_space_for_new_writes() -> anyhow::Result<()> {
    on_a_small_disk(async |_, cluster, mut client| {
        let (written, _) = fill(&mut client).await?;
        for number in (0..written).step_by(2) {
            ensure!(client.call(&[b"DEL", &key(number)]).await?.text() == "1");
        }
        wait_for_writes(cluster).await?;
        require(&mut client, (1..written).step_by(2)).await?;
        fill(&mut client).await?;
        ensure!(client.words("FLUSHALL").await? == "OK");
        wait_for_writes(cluster).await
    })
}

#[test]
fn keys_can_be_deleted_when_other_programs_have_filled_the_disk() -> anyhow::Result<()> {
    on_a_small_disk(async |disk, cluster, mut client| {
        for number in 0..300 {
            let written = client.call(&[b"SET", &key(number), &value(number)]).await?;
            ensure!(written.text() == "OK");
        }
        until("the disk is full", SPACE_TIMEOUT, async || disk.leave(0)).await?;
        // The shard caches the free space, so these deletions usually start before it notices.
        delete_and_expire(cluster, &mut client, 0..150).await?;
        until("the shard notices the full disk", SPACE_TIMEOUT, async || {
            let reply = client.words("SET new value").await?;
            ensure!(reply.starts_with("-ERR disk full"), "{reply}");
            Ok(())
        })
        .await?;
        delete_and_expire(cluster, &mut client, 150..300).await?;
        ensure!(client.words("SET new value").await?.starts_with("-ERR disk full"));
        require(&mut client, (1..300).step_by(2)).await?;
        ensure!(client.words("FLUSHALL").await? == "OK");
        ensure!(client.words("DBSIZE").await? == "0");
        disk.resize("1G")?;
        wait_for_writes(cluster).await
    })
}

#[test]
fn keys_move_away_from_a_full_disk() -> anyhow::Result<()> {
    on_a_small_disk(async |_, cluster, mut client| {
        let (written, _) = fill(&mut client).await?;
        cluster.change("/add-server", json!({})).await?;
        cluster.wait_settled(2).await?;
        require(&mut client, 0..written).await?;
        wait_for_writes(cluster).await
    })
}

/// Writes until a write fails. Returns the number of acknowledged writes and the error.
async fn fill(client: &mut Client) -> anyhow::Result<(u32, String)> {
    for number in 0..MAX_WRITES {
        let reply = client.call(&[b"SET", &key(number), &value(number)]).await?.text();
        if reply != "OK" {
            return Ok((number, reply));
        }
    }
    anyhow::bail!("{MAX_WRITES} writes fit on the small disk")
}

/// Deletes every other key, starting with the first, and gives the rest a TTL.
async fn delete_and_expire(
    cluster: &LocalCluster,
    client: &mut Client,
    numbers: Range<u32>,
) -> anyhow::Result<()> {
    for number in numbers.step_by(2) {
        let deleted = client.call(&[b"DEL", &key(number)]).await?;
        ensure!(deleted.text() == "1", "{deleted:?}; {}", cluster.output());
        let expires = client.call(&[b"EXPIRE", &key(number + 1), b"1000"]).await?;
        ensure!(expires.text() == "1", "{expires:?}; {}", cluster.output());
    }
    Ok(())
}

async fn require(
    client: &mut Client,
    numbers: impl IntoIterator<Item = u32>,
) -> anyhow::Result<()> {
    for number in numbers {
        let reply = client.call(&[b"GET", &key(number)]).await?;
        ensure!(reply == Reply::Bulk(Some(value(number))), "fill:{number} is lost");
    }
    Ok(())
}

fn key(number: u32) -> Vec<u8> {
    format!("fill:{number}").into_bytes()
}

/// An incompressible value that is unique to `number`.
fn value(number: u32) -> Vec<u8> {
    Random::new(number.into()).bytes(VALUE_BYTES)
}
