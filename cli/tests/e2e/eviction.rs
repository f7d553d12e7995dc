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

/// Set by `cargo xtask test --full`.
const LONG_VARIABLE: &str = "RINGKV_LONG";
const KEY_BYTES: usize = 400;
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
    // The engine stores the long values apart from their keys, and the short ones with them.
    let value_bytes = &[256 << 10, 3 << 10, 3 << 10, 3 << 10];
    overrun(&Cache { replicas: 1, volume_mib: 256, written_mib: 1_280, value_bytes, expiry: &[] })
}

#[test]
fn the_expiry_index_of_a_cache_does_not_fill_its_volume() -> anyhow::Result<()> {
    let expiry = &["EX", "86400"];
    overrun(&Cache {
        replicas: 1,
        volume_mib: 256,
        written_mib: 100,
        value_bytes: &[1; 200],
        expiry,
    })
}

#[test]
fn the_replicas_of_a_cache_share_their_volumes() -> anyhow::Result<()> {
    overrun(&Cache {
        replicas: 3,
        volume_mib: 1_024,
        written_mib: 700,
        value_bytes: &[256 << 10; 4],
        expiry: &[],
    })
}

#[test]
fn a_replicated_cache_with_ttls_does_not_fill_its_volumes() -> anyhow::Result<()> {
    overrun(&Cache {
        replicas: 3,
        volume_mib: 1_024,
        written_mib: 400,
        value_bytes: &[256 << 10, 256 << 10, 256 << 10, 3 << 10, 1, 1, 1, 1],
        expiry: &["EX", "86400"],
    })
}

/// A cluster with as many shards as replicas, and the writes to its cache.
struct Cache {
    replicas: u16,
    volume_mib: usize,
    /// With [`LONG_VARIABLE`], five times the volume is written instead.
    written_mib: usize,
    /// The values of one round.
    value_bytes: &'static [usize],
    expiry: &'static [&'static str],
}

/// Checks that no write fails, that a queue keeps its jobs, and that the cluster ends up healthy.
fn overrun(
    &Cache { replicas, volume_mib, written_mib, value_bytes, expiry }: &Cache,
) -> anyhow::Result<()> {
    let is_long = std::env::var(LONG_VARIABLE).is_ok_and(|value| value == "1");
    let written_mib = if is_long { 5 * volume_mib } else { written_mib };
    scenario(async {
        let directory = tempfile::tempdir()?;
        let mut disks = Vec::new();
        for host in (0..replicas).map(|number| directory.path().join(format!("kv-{number}"))) {
            std::fs::create_dir(&host)?;
            let Some(disk) = Disk::mount(&host, &(volume_mib << 20).to_string()) else {
                stages::skips::record("mounting a disk requires root");
                return Ok(());
            };
            disks.push(disk);
        }
        let flags = format!("--eviction 1=allkeys-lru --replication-factor {replicas}");
        let mut cluster = LocalCluster::prepare(options(replicas, &flags).longest_lease())?;
        cluster.data = directory.path().to_owned();
        cluster.launch()?;
        cluster.wait_ready().await?;
        let mut queue = cluster.client().await?;
        let mut cache = cluster.client().await?;
        cache.require("SELECT 1", "OK").await?;
        cache.require("SET hot value", "OK").await?;

        let values =
            Vec::from_iter(value_bytes.iter().map(|n_bytes| Random::new(1).bytes(*n_bytes)));
        let round_bytes: usize = value_bytes.iter().map(|n_bytes| KEY_BYTES + n_bytes).sum();
        let n_rounds = (written_mib << 20) / round_bytes + 1;
        for round in 0..n_rounds {
            let writes = values.iter().enumerate().map(|(index, value)| {
                let key = format!("{:KEY_BYTES$}", format!("{round}:{index}"));
                let mut words = vec![&b"SET"[..], key.as_bytes(), value];
                words.extend(expiry.iter().map(|word| word.as_bytes()));
                frame(&words)
            });
            cache.send(&writes.collect::<Vec<_>>().concat()).await?;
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
        until("no disk is reported as almost full", TIMEOUT, async || {
            let health = Ringkv::new(["health"]).url(&cluster).json().await?.to_string();
            ensure!(!health.contains("Full"), "{health}");
            Ok(())
        })
        .await?;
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
        let value = "v".repeat(100_000);
        // There are several batches, so the later ones wait for evictions.
        for number in 0..100 {
            client.require(&format!("SET {number} {value}"), "OK").await?;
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
            let status = Ringkv::new(["status"]).url(&cluster).json().await?;
            let rows = &status["databases"];
            ensure!(rows[0]["keys"] == 1 && rows[0]["bytes"] == 14, "{rows}");
            ensure!(rows[0]["evicted_keys"] == 0, "{rows}");
            ensure!(rows[1]["evicted_keys"].as_u64() >= Some(n_evicted), "{rows}");
            ensure!(rows[1]["eviction_policy"] == "allkeys-lfu", "{rows}");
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

#[test]
fn reads_with_no_touch_do_not_count_as_accesses() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(options(1, "--eviction=0=allkeys-lfu")).await?;
        for (key, address) in [("a", cluster.resp.clone()), ("b", cluster.first_shard().await?)] {
            let mut client = Client::connect(&address).await?;
            client.require(&format!("SET {key} v"), "OK").await?;
            for (commands, touches) in [
                ("CLIENT NO-TOUCH ON; GET $; DUMP $; PUBLISH c m; PUBSUB NUMPAT", false),
                ("MULTI; GET $; EXEC; EVAL return(redis.call('GET',KEYS[1])) 1 $", false),
                ("TOUCH $", true),
                ("CLIENT NO-TOUCH OFF; GET $", true),
                ("CLIENT NO-TOUCH ON; RESET; GET $", true),
            ] {
                let frequency = format!("OBJECT FREQ {key}");
                let before: u8 = client.words(&frequency).await?.parse()?;
                for command in commands.replace('$', key).split("; ") {
                    let reply = client.words(command).await?;
                    ensure!(!reply.starts_with('-'), "{command}: {reply}");
                }
                let after: u8 = client.words(&frequency).await?.parse()?;
                ensure!((after > before) == touches, "{key}, {commands}: {before}, then {after}");
            }
        }
        cluster.stop().await
    })
}
