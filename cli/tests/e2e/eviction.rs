//! A cache that evicts never fills its disk, and a queue in another database loses nothing.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::disk::Disk;
use e2e::random::Random;
use e2e::resp::{Client, frame};
use e2e::scenario;
use e2e::wait::until;

const VOLUME_BYTES: usize = 256 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);

fn options(shards: u16, flags: &str) -> Options {
    let extra_args = flags.split(' ').map(str::to_owned).collect();
    Options { extra_args, ..Options::shards(shards) }
}

async fn info(client: &mut Client, field: &str) -> anyhow::Result<String> {
    let info = client.words("INFO").await?;
    let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    Ok(value.with_context(|| format!("no {field} in {info}"))?.to_owned())
}

#[test]
fn a_cache_is_written_five_times_its_volume_beside_a_queue() -> anyhow::Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        let shard = directory.path().join("kv-0");
        std::fs::create_dir(&shard)?;
        let Some(_disk) = Disk::mount(&shard, &VOLUME_BYTES.to_string()) else {
            stages::skips::record("mounting a disk requires root");
            return Ok(());
        };
        let mut cluster = LocalCluster::prepare(options(1, "--eviction 1=allkeys-lru"))?;
        cluster.data = directory.path().to_owned();
        cluster.launch()?;
        cluster.wait_ready().await?;
        let mut queue = cluster.client().await?;
        let mut cache = cluster.client().await?;
        cache.require("SELECT 1", "OK").await?;
        cache.require("SET hot value", "OK").await?;

        // The engine stores the long values apart from their keys, and the short ones with them.
        let values = [256 << 10, 3 << 10, 3 << 10, 3 << 10].map(|it| Random::new(1).bytes(it));
        let n_rounds = 5 * VOLUME_BYTES / values.iter().map(Vec::len).sum::<usize>() + 1;
        for round in 0..n_rounds {
            for (index, value) in values.iter().enumerate() {
                cache.send(&frame(&[b"SET", format!("{round}:{index}").as_bytes(), value])).await?;
            }
            queue.require(&format!("RPUSH jobs {round}"), &(round + 1).to_string()).await?;
            for _ in &values {
                let reply = cache.read_reply().await?.text();
                ensure!(reply == "OK", "round {round} of {n_rounds}: {reply}");
            }
            cache.require("GET hot", "value").await?;
        }

        let jobs = queue.call(&[b"LRANGE", b"jobs", b"0", b"-1"]).await?;
        ensure!(jobs.items().iter().map(|it| it.text()).eq((0..n_rounds).map(|it| it.to_string())));
        ensure!(cache.words("DBSIZE").await?.parse::<usize>()? > 200, "the cache is too empty");
        cluster.stop().await
    })
}

#[test]
fn a_restore_or_an_import_that_does_not_fit_into_a_cache_says_so() -> anyhow::Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        let [backups, file] = ["backups", "dump.rdb"].map(|name| directory.path().join(name));
        let source = LocalCluster::start(Options::shards(1)).await?;
        let mut client = source.client().await?;
        client.require("SELECT 1", "OK").await?;
        // There are several batches, so the later ones wait for evictions.
        for number in 0..100 {
            client.require(&format!("SETRANGE {number} 99999 v"), "100000").await?;
        }
        Ringkv::new(["backup"]).arg(&backups).url(&source).json().await?;
        Ringkv::new(["export"]).arg(&file).url(&source).json().await?;

        let flags = "--eviction 1=allkeys-lru --eviction-bytes 1MiB";
        let cluster = LocalCluster::start(options(1, flags)).await?;
        for (command, location) in [("restore", &backups), ("import", &file)] {
            let message = Ringkv::new([command]).arg(location).url(&cluster).failure().await?;
            ensure!(message.contains("database 1 evicts keys"), "{message}");
            cluster.client().await?.require("FLUSHALL", "OK").await?;
        }
        Ok(())
    })
}

#[test]
fn replicated_shards_evict_what_transactions_write_and_report_it() -> anyhow::Result<()> {
    scenario(async {
        let flags = "--replication-factor 3 --eviction 1=allkeys-lfu --eviction-bytes 256KiB";
        let mut cluster = LocalCluster::prepare(options(3, flags).longest_lease())?;
        cluster.launch()?;
        cluster.wait_ready().await?;
        let mut client = cluster.client().await?;
        client.require("SET permanent value", "OK").await?;
        client.require("SELECT 1", "OK").await?;
        let value = "v".repeat(4_000);
        for batch in 0..50 {
            let pairs: Vec<_> = (0..20).map(|it| format!("{batch}:{it} {value}")).collect();
            client.require(&format!("MSET {}", pairs.join(" ")), "OK").await?;
        }
        until("the evictions are reported", TIMEOUT, async || {
            let n_keys: u64 = client.words("DBSIZE").await?.parse()?;
            let n_evicted: u64 = info(&mut client, "evicted_keys").await?.parse()?;
            ensure!((100..200).contains(&n_keys) && n_evicted > 0, "{n_keys}, {n_evicted}");
            ensure!(info(&mut client, "maxmemory").await? == (3 << 18).to_string());
            Ok(())
        })
        .await?;
        ensure!(info(&mut client, "maxmemory_policy").await? == "allkeys-lfu");
        client.require("SELECT 0", "OK").await?;
        ensure!(info(&mut client, "maxmemory_policy").await? == "noeviction");
        client.require("GET permanent", "value").await?;
        cluster.stop().await
    })
}
