//! Every restore point is one instant of a cluster that keeps changing. The clients and the checks
//! are those of the test for ordinary backups, and another database is a cache.

use std::cell::Cell;

use anyhow::{Context as _, bail, ensure};
use e2e::archiver::{Archiver, Point};
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::contents::{self, Contents, Record, Value};
use e2e::random::Random;
use e2e::wait;
use futures_util::future::try_join_all;
use serde_json::json;

use self::Step::{Balance, Evict, Flush, KillLeader, Replicas, Scale};
use super::{Archive, run};
use crate::backup::instant::{CLIENTS, Numbers, count, kill_a_leader, require_prefix};
use crate::backup::require_contents;
use crate::balance::crowded_tags;
use crate::transactions::bank::{self, Bank};

/// Set by `cargo xtask test --full`.
const LONG_VARIABLE: &str = "RINGKV_LONG";
const STEPS: [Step; 4] = [Evict, Scale(4), KillLeader, Flush];
/// A long run adds these, and repeats all steps.
const LONG_STEPS: [Step; 7] =
    [Balance, KillLeader, Replicas(1), Evict, Replicas(3), Scale(3), KillLeader];
const LONG_ROUNDS: usize = 3;

const CACHE: u8 = 1;
const CACHE_OPTIONS: [&str; 2] = ["--eviction=1=allkeys-lru", "--eviction-bytes=256KiB"];
const CACHED_VALUE_BYTES: usize = 4_000;
/// More than the cache holds on four shards.
const OVERFLOWING_KEYS: usize = 400;
const CROWDED_DATABASE: u8 = 2;
const CROWDED_KEYS: usize = 40;
/// A balance ignores large slots until they total 1 MiB for each shard, and there are four shards.
const CROWDED_VALUE_BYTES: usize = 130_000;
/// Makes handoffs and the transfers to new replicas last long enough to overlap with cuts.
const TRANSFER_BYTES_PER_SECOND: u64 = 500_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Evict,
    Flush,
    Scale(usize),
    Balance,
    Replicas(u16),
    KillLeader,
}

/// The first point after a step, and the clients' acknowledged numbers before and after that point.
struct Checkpoint {
    step: Step,
    point: Point,
    before: [u64; CLIENTS],
    after: [u64; CLIENTS],
}

#[test]
fn load_test_every_restore_point_is_one_instant() -> anyhow::Result<()> {
    e2e::load_test(async {
        let archive = Archive::new()?;
        let mut options = Options::replicated(3).bytes_per_second(TRANSFER_BYTES_PER_SECOND);
        options.extra_args.extend(CACHE_OPTIONS.map(str::to_owned));
        let cluster = LocalCluster::start(options.longest_lease()).await?;
        let bank = Bank::open(vec![cluster.resp.clone()]).await?;
        let archiver = archive.follow(&cluster)?;
        let acknowledged: [Cell<u64>; CLIENTS] = Default::default();
        let clients = (0..CLIENTS).map(|client| count(&cluster, client, &acknowledged[client]));
        let checkpoints = tokio::select! {
            Err(error) = bank.run() => Err(error),
            Err(error) = try_join_all(clients) => Err(error),
            result = Box::pin(take_steps(&cluster, &archiver, &acknowledged)) => result,
        };
        let checkpoints = checkpoints.with_context(|| cluster.output())?;
        ensure!(!bank.successes().contains(&0), "a client of the bank never succeeded");

        let target = LocalCluster::start(Options::shards(1)).await?;
        // The clients' last commands may still be running.
        wait::until("the newest point equals the cluster", SETTLE_TIMEOUT, async || {
            let point = archiver.next_point(&cluster).await?;
            require_contents(&cluster, &contents_of(&archive, &point, &target).await?).await
        })
        .await?;
        let points = archiver.stop().await?;
        drop(cluster);
        for point in &points {
            let restored = contents_of(&archive, point, &target).await?;
            let checkpoint = checkpoints.iter().find(|it| it.point.id == point.id);
            check(&restored, checkpoint).with_context(|| format!("{point:?}"))?;
        }
        println!(
            "    {} points during {:?} writes",
            points.len(),
            acknowledged.map(Cell::into_inner)
        );
        Ok(())
    })
}

async fn take_steps(
    cluster: &LocalCluster,
    archiver: &Archiver,
    acknowledged: &[Cell<u64>; CLIENTS],
) -> anyhow::Result<Vec<Checkpoint>> {
    let steps = match std::env::var(LONG_VARIABLE).as_deref() {
        Ok("1") => [&STEPS[..], &LONG_STEPS[..]].concat().repeat(LONG_ROUNDS),
        _ => STEPS.to_vec(),
    };
    let mut random = Random::new(1);
    let mut n_shards = usize::from(cluster.options.shards);
    let mut checkpoints = Vec::new();
    // The steps must be in the log, and not in the first bases.
    archiver.next_point(cluster).await?;
    for step in steps {
        if let Scale(wanted) = step {
            n_shards = wanted;
        }
        take(step, cluster, n_shards, &mut random).await.with_context(|| format!("{step:?}"))?;
        let before = acknowledged.each_ref().map(Cell::get);
        let point = archiver.next_point(cluster).await.with_context(|| format!("{step:?}"))?;
        let after = acknowledged.each_ref().map(Cell::get);
        checkpoints.push(Checkpoint { step, point, before, after });
        cluster.wait_settled(n_shards).await?;
    }
    Ok(checkpoints)
}

async fn take(
    step: Step,
    cluster: &LocalCluster,
    n_shards: usize,
    random: &mut Random,
) -> anyhow::Result<()> {
    match step {
        Evict => {
            let keys = (0..OVERFLOWING_KEYS).map(|n| n.to_string());
            fill(cluster, CACHE, keys, CACHED_VALUE_BYTES, random).await?;
            let mut client = cluster.client().await?;
            client.require(&format!("SELECT {CACHE}"), "OK").await?;
            wait::until("keys are evicted", SETTLE_TIMEOUT, async || {
                ensure!(client.words("DBSIZE").await?.parse::<usize>()? < OVERFLOWING_KEYS);
                Ok(())
            })
            .await
        }
        Flush => {
            let flush = async || run(cluster, CACHE, &[("FLUSHDB", "OK")]).await;
            wait::until("the cache is flushed", SETTLE_TIMEOUT, flush).await
        }
        Scale(wanted) => {
            cluster.change("/scale", json!({ "shards": wanted })).await?;
            cluster.wait_settled(wanted).await.map(drop)
        }
        Balance => {
            let keys = crowded_tags(cluster, CROWDED_KEYS).await?;
            fill(cluster, CROWDED_DATABASE, keys, CROWDED_VALUE_BYTES, random).await?;
            wait::until("a balance moves data", SETTLE_TIMEOUT, async || {
                let result = Ringkv::new(["balance"]).url(cluster).json().await?;
                ensure!(result["moved"] == true, "{result}");
                Ok(())
            })
            .await?;
            run(cluster, CROWDED_DATABASE, &[("FLUSHDB", "OK")]).await
        }
        Replicas(factor) => {
            cluster.change("/replication-factor", json!({ "replication_factor": factor })).await?;
            cluster.wait_settled(n_shards).await.map(drop)
        }
        KillLeader => kill_a_leader(cluster, n_shards, random).await,
    }
}

async fn fill(
    cluster: &LocalCluster,
    database: u8,
    keys: impl IntoIterator<Item = String>,
    value_bytes: usize,
    random: &mut Random,
) -> anyhow::Result<()> {
    let record = |key: String| {
        ((u32::from(database), key.into_bytes()), Record::string(random.bytes(value_bytes)))
    };
    let records: Contents = keys.into_iter().map(record).collect();
    let write = async || contents::write(&mut cluster.client().await?, &records).await;
    wait::until("the keys are written", SETTLE_TIMEOUT, write).await
}

async fn contents_of(
    archive: &Archive,
    point: &Point,
    target: &LocalCluster,
) -> anyhow::Result<Contents> {
    let mut client = target.client().await?;
    client.require("FLUSHALL", "OK").await?;
    // Without --only, each restore would take a snapshot, and a shard allows only one a second.
    archive.restore(target).args(["--only=*", "--id", &point.id]).json().await?;
    contents::read(&mut client).await
}

fn check(restored: &Contents, checkpoint: Option<&Checkpoint>) -> anyhow::Result<()> {
    let mut numbers = Numbers::new();
    for ((_, key), record) in restored.iter().filter(|((database, _), _)| *database == 0) {
        let Value::String(value) = &record.value else { bail!("{record:?} is not a string") };
        numbers.insert(String::from_utf8(key.clone())?, str::from_utf8(value)?.parse()?);
    }
    bank::require_total(bank::ACCOUNTS.iter().filter_map(|key| numbers.get(*key).copied()))?;
    for client in 0..CLIENTS {
        let last = require_prefix(&numbers, client)?;
        // One more write may have been applied without its acknowledgement having arrived.
        let possible =
            checkpoint.map_or(0..=u64::MAX, |it| it.before[client]..=it.after[client] + 1);
        ensure!(possible.contains(&last), "client {client} is at {last}, not in {possible:?}");
    }
    let n_cached = restored.keys().filter(|(database, _)| *database == u32::from(CACHE)).count();
    match checkpoint.map(|it| it.step) {
        Some(Flush) => ensure!(n_cached == 0, "{n_cached} flushed keys are back"),
        Some(Evict) => ensure!((1..OVERFLOWING_KEYS).contains(&n_cached), "{n_cached} cached keys"),
        _ => {}
    }
    Ok(())
}
