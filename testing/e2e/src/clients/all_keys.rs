//! Shell. Writes or reads every key once, before and after a workload.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;

use super::replies::read_of;
use super::{PIPELINE, Plan, value_bytes};
use crate::cluster::{LocalCluster, Options};
use crate::history::{Action, History, Key};
use crate::resp::{Client, Reply, frame};
use crate::{inventory, register};

/// Writes every register once.
///
/// # Errors
/// Fails if a write is not acknowledged.
pub async fn write_all(
    plan: Plan,
    client: &mut Client,
    history: &mut History,
) -> anyhow::Result<()> {
    let keys: Vec<(Key, u64)> = (0..plan.keys).map(Key::Register).zip(1..).collect();
    for group in keys.chunks(PIPELINE) {
        let called = history.now();
        let set = |(key, value): &(Key, u64)| {
            let bytes = value_bytes(*value, plan.value_bytes);
            frame(&[b"SET", history.name(*key).as_bytes(), &bytes])
        };
        let sets: Vec<Vec<u8>> = group.iter().map(set).collect();
        for ((key, value), (reply, _)) in group.iter().zip(client.exchange(&sets).await?) {
            ensure!(reply.text() == "OK", "SET {}: {}", history.name(*key), reply.text());
            history.record(*key, Action::Register(register::Action::Write(*value)), called);
        }
    }
    Ok(())
}

/// Reads every key in `history` and records the reads. Returns the values by key name.
///
/// # Errors
/// Fails if a read fails or returns a value that no client could have written.
pub async fn read_all(
    client: &mut Client,
    history: &mut History,
) -> anyhow::Result<BTreeMap<String, Option<Vec<u8>>>> {
    let keys: BTreeSet<Key> = history.entries.iter().map(|(key, _)| *key).collect();
    let keys: Vec<(Key, String)> = keys.into_iter().map(|key| (key, history.name(key))).collect();
    let mut found = BTreeMap::new();
    for group in keys.chunks(PIPELINE) {
        let called = history.now();
        let gets: Vec<_> =
            group.iter().map(|(_, name)| frame(&[b"GET", name.as_bytes()])).collect();
        for ((key, name), (reply, _)) in group.iter().zip(client.exchange(&gets).await?) {
            let (Some(action), Reply::Bulk(bytes)) = (read_of(*key, &reply), &reply) else {
                anyhow::bail!("GET {name} returned {}, which no client wrote", reply.text());
            };
            history.record(*key, action, called);
            found.insert(name.clone(), bytes.clone());
        }
    }
    Ok(found)
}

/// Starts a cluster and writes every register.
///
/// # Errors
/// Fails if the cluster does not start or a write is not acknowledged.
pub async fn start_filled(options: Options, plan: Plan) -> anyhow::Result<(LocalCluster, History)> {
    let cluster = LocalCluster::start(options).await?;
    let mut history = History::new(0);
    write_all(plan, &mut cluster.client().await?, &mut history).await?;
    Ok((cluster, history))
}

/// Finishes a test: reads every key, checks the history and the keys' placement, and stops the
/// cluster.
///
/// # Errors
/// Fails on a lost write, a stale read, a misplaced key or an unclean shutdown.
pub async fn finish(cluster: &mut LocalCluster, history: &mut History) -> anyhow::Result<()> {
    let found = read_all(&mut cluster.client().await?, history).await?;
    println!("    {history}");
    history.require_nothing_lost()?;
    let present = found.into_iter().filter_map(|(name, value)| value.map(|_| name));
    inventory::require_exact_placement(cluster, present.collect()).await?;
    cluster.stop().await
}
