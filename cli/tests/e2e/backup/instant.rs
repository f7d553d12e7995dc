//! Every backup is the state of the cluster at one instant, also while the cluster is rescaled and
//! its leaders are killed.
//!
//! Each client counts up, and writes every number to the next of its keys once the previous write
//! is acknowledged. The keys are spread over all shards. The highest number in a backup therefore
//! determines what each of the client's other keys must hold. Other clients make transfers across
//! shards, whose total must be the same in every read and in every backup.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::network::Party;
use e2e::process::{Signal, replica_name, send};
use e2e::random::Random;
use e2e::wait;
use futures_util::future::try_join_all;
use serde_json::json;

use super::{backup, chunks_of};
use crate::transactions::bank::{self, Bank};

/// The environment variable that overrides [`MIN_BACKUPS`].
const BACKUPS_VARIABLE: &str = "RINGKV_BACKUPS";
const MIN_BACKUPS: u32 = 6;
pub(super) const CLIENTS: usize = 4;
const KEYS_PER_CLIENT: u64 = 32;
/// Makes handoffs and the transfers to new replicas last long enough to overlap with backups.
const TRANSFER_BYTES_PER_SECOND: u64 = 20_000;

/// The values in a backup, by key.
pub(super) type Numbers = BTreeMap<String, u64>;

/// What the clients, the faults and the backups know of each other.
#[derive(Default)]
struct Progress {
    /// The last acknowledged number of each client.
    acknowledged: [Cell<u64>; CLIENTS],
    backups: Cell<u32>,
    /// Whether every kind of fault has happened.
    has_seen_all_faults: Cell<bool>,
}

#[test]
fn load_test_every_backup_is_one_instant() -> anyhow::Result<()> {
    e2e::load_test(async {
        let wanted = std::env::var(BACKUPS_VARIABLE).map_or(Ok(MIN_BACKUPS), |n| n.parse())?;
        let options =
            Options { extra_args: vec!["--replication-factor=3".into()], ..Options::shards(3) };
        let options = options.longest_lease().bytes_per_second(TRANSFER_BYTES_PER_SECOND);
        let (cluster, progress) = (LocalCluster::start(options).await?, Progress::default());
        let counters = progress.acknowledged.iter().enumerate();
        let clients = try_join_all(counters.map(|(client, last)| count(&cluster, client, last)));
        let bank = Bank::open(vec![cluster.resp.clone()]).await?;
        let result = tokio::select! {
            result = bank.run() => result,
            result = clients => result.map(drop),
            result = inject_faults(&cluster, &progress) => result,
            result = check_backups(&cluster, &progress, wanted) => result,
        };
        result.with_context(|| cluster.output())?;
        ensure!(!bank.successes().contains(&0), "a client of the bank never succeeded");
        Ok(())
    })
}

fn key(client: usize, number: u64) -> String {
    format!("count:{client}:{}", number % KEYS_PER_CLIENT)
}

/// Counts up from 1, and repeats each write until it is acknowledged. Returns only on failure.
pub(super) async fn count(
    cluster: &LocalCluster,
    client: usize,
    acknowledged: &Cell<u64>,
) -> anyhow::Result<()> {
    let mut connection = cluster.client().await?;
    loop {
        let number = acknowledged.get() + 1;
        let command = format!("SET {} {number}", key(client, number));
        wait::until(&command, SETTLE_TIMEOUT, async || connection.require(&command, "OK").await)
            .await?;
        acknowledged.set(number);
    }
}

/// Rescales the cluster and kills a leader, in turn. Returns only on failure.
async fn inject_faults(cluster: &LocalCluster, progress: &Progress) -> anyhow::Result<()> {
    let mut random = Random::new(1);
    loop {
        for shards in [4, 3] {
            cluster.change("/scale", json!({ "shards": shards })).await?;
            kill_a_leader(cluster, shards, &mut random).await?;
            let backups = progress.backups.get();
            // A backup starts over only a few times, so each one faces at most one kill.
            wait::until("a backup finishes", SETTLE_TIMEOUT, async || {
                (progress.backups.get() > backups).then_some(()).ok_or(backups)
            })
            .await?;
        }
        progress.has_seen_all_faults.set(true);
    }
}

/// Waits until the cluster has settled at this size, and kills the leader of a random shard.
pub(super) async fn kill_a_leader(
    cluster: &LocalCluster,
    shards: usize,
    random: &mut Random,
) -> anyhow::Result<()> {
    let status = cluster.wait_settled(shards).await?;
    let shard = random.one_of(&status.shards);
    let host = shard.replication.as_ref().and_then(|it| it.leader.as_ref());
    let leader = replica_name(&shard.name, host.context("a settled shard has no leader")?);
    send(cluster.process_of(&Party::Shard(leader))?, Signal::KILL)
}

async fn check_backups(
    cluster: &LocalCluster,
    progress: &Progress,
    wanted: u32,
) -> anyhow::Result<()> {
    let location = tempfile::tempdir()?;
    let acknowledged = || progress.acknowledged.each_ref().map(Cell::get);
    while progress.backups.get() < wanted || !progress.has_seen_all_faults.get() {
        let before = acknowledged();
        let saved = backup(cluster, location.path()).arg("--keep-last=1").json().await?;
        let after = acknowledged();
        let numbers = read(&chunks_of(location.path(), &saved)?)?;
        bank::require_total(bank::ACCOUNTS.iter().filter_map(|key| numbers.get(*key).copied()))?;
        for client in 0..CLIENTS {
            let last = require_prefix(&numbers, client)?;
            // One more write may have been applied without its acknowledgement having arrived.
            let possible = before[client]..=after[client] + 1;
            ensure!(possible.contains(&last), "client {client} is at {last}, not in {possible:?}");
        }
        progress.backups.set(progress.backups.get() + 1);
    }
    println!("    {} backups during {:?} writes", progress.backups.get(), acknowledged());
    ensure!(acknowledged().iter().all(|count| *count > KEYS_PER_CLIENT), "too few writes");
    Ok(())
}

/// Checks that a client's keys hold the result of its first writes, and returns their number.
pub(super) fn require_prefix(numbers: &Numbers, client: usize) -> anyhow::Result<u64> {
    let mut found = numbers.clone();
    found.retain(|key, _| key.starts_with(&format!("count:{client}:")));
    let last = found.values().copied().max().unwrap_or_default();
    let visible = (1..=last).rev().take(KEYS_PER_CLIENT as usize);
    let expected: Numbers = visible.map(|number| (key(client, number), number)).collect();
    ensure!(found == expected, "the backup is not a prefix of the writes: {found:?}");
    Ok(last)
}

fn read(chunks: &[PathBuf]) -> anyhow::Result<Numbers> {
    let mut numbers = Numbers::new();
    for chunk in chunks {
        let file = BufReader::new(zstd::Decoder::new(File::open(chunk)?)?);
        for item in rdb::Reader::new(file, rdb::Limits::default()) {
            let item = item?;
            if matches!(item, rdb::Item::Script(_)) {
                continue;
            }
            let rdb::Item::Entry(rdb::Entry { key, value: rdb::Value::String(value), .. }) = item
            else {
                bail!("{} holds something other than a string", chunk.display());
            };
            let key = String::from_utf8(key.to_vec())?;
            let duplicate = numbers.insert(key.clone(), str::from_utf8(&value)?.parse()?);
            ensure!(duplicate.is_none(), "{key} is in the backup twice");
        }
    }
    Ok(numbers)
}

#[test]
fn a_stale_or_missing_key_is_not_a_prefix() {
    let prefix: Numbers = (1..=40).map(|number| (key(0, number), number)).collect();
    assert_eq!(require_prefix(&prefix, 0).ok(), Some(40));
    let (mut stale, mut missing) = (prefix.clone(), prefix);
    stale.insert(key(0, 39), 39 - KEYS_PER_CLIENT);
    missing.remove(&key(0, 20));
    assert!(require_prefix(&stale, 0).is_err() && require_prefix(&missing, 0).is_err());
}
