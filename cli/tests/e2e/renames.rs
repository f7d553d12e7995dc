//! RENAME is atomic across shards, even with concurrent writers and process crashes.

use std::collections::BTreeSet;

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::key_groups::GroupClients;
use e2e::network::Party;
use e2e::process::{Signal, send};
use e2e::resp::Client;
use e2e::{inventory, scenario, wait};
use serde_json::json;

/// Enough keys to cover every pair of three shards.
const NAMES: usize = 50;
/// The maximum value size in bytes.
const MAX_VALUE_BYTES: usize = 16 << 20;
const INCREMENTS: u64 = 1_000;

#[test]
fn a_rename_preserves_the_value_and_its_ttl() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3)).await?;
        let mut client = cluster.client().await?;
        for n in 0..NAMES {
            for (command, expected) in [
                (format!("HSET {n}:old user {n} cart 7"), "2"),
                (format!("PEXPIREAT {n}:old 4102444800123"), "1"),
                (format!("SET {n}:new other"), "OK"),
                (format!("RENAME {n}:old {n}:new"), "OK"),
                (format!("RENAME {n}:old {n}:new"), "-ERR no such key"),
                (format!("HMGET {n}:new user cart"), &format!("[{n} 7]")),
                (format!("PEXPIRETIME {n}:new"), "4102444800123"),
            ] {
                client.require(&command, expected).await?;
            }
        }
        ensure!(client.words("DBSIZE").await? == NAMES.to_string());
        let longest = vec![b'x'; MAX_VALUE_BYTES];
        client.call(&[b"SET", b"1:old", &longest]).await?;
        for n in 2..6 {
            client.require(&format!("RENAME {}:old {n}:old", n - 1), "OK").await?;
        }
        let dump = client.call(&[b"DUMP", b"5:old"]).await?;
        client.require("SELECT 3", "OK").await?;
        let restore: [&[u8]; 4] = [b"RESTORE", b"copy", b"0", dump.bytes().unwrap_or_default()];
        ensure!(client.call(&restore).await?.text() == "OK");
        let found = client.call(&[b"GET", b"copy"]).await?;
        ensure!(found.bytes() == Some(&longest[..]));
        cluster.stop().await
    })
}

#[test]
fn every_increment_counts_once_while_its_counter_is_renamed() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3)).await?;
        let mut counting = cluster.client().await?;
        let increments = tokio::spawn(async move {
            for _ in 0..INCREMENTS {
                counting.words("INCR counter").await?;
            }
            anyhow::Ok(())
        });
        let mut client = cluster.client().await?;
        let (mut sum, mut n) = (0, 0);
        while !increments.is_finished() {
            sum += take(&mut client, n).await?;
            n += 1;
        }
        println!("    {n} renames, {sum} of {INCREMENTS} increments by then");
        increments.await??;
        sum += take(&mut client, n).await?;
        ensure!(sum == INCREMENTS, "{sum} of {INCREMENTS} in {n} renames");
        ensure!(client.words("DBSIZE").await? == "0");
        cluster.stop().await
    })
}

#[test]
fn multi_key_commands_are_linearizable_through_kills_and_rescaling() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3).apart()).await?;
        let clients = GroupClients::start(cluster.routers(), 1);
        let work = async || {
            let enough = clients.n_succeeded() + 300;
            let is_enough = async || (clients.n_succeeded() >= enough).then_some(()).ok_or("no");
            wait::until("the clients get replies", SETTLE_TIMEOUT, is_enough).await
        };
        for victim in [Party::Router, Party::Shard("kv-1".into())] {
            work().await?;
            send(cluster.process_of(&victim)?, Signal::KILL)?;
        }
        work().await?;
        cluster.change("/scale", json!({ "shards": 2 })).await?;
        cluster.wait_settled(2).await?;
        work().await?;
        clients.stop().await?;
        // No rename record may be left behind.
        inventory::require_exact_placement(&cluster, BTreeSet::new()).await?;
        cluster.stop().await
    })
}

/// Renames the counter, then deletes it and returns its value, or 0 if it did not exist.
async fn take(client: &mut Client, n: usize) -> anyhow::Result<u64> {
    let renamed = client.words(&format!("RENAME counter {n}:taken")).await?;
    let is_refused = renamed == "-ERR no such key";
    ensure!(renamed == "OK" || is_refused, "{renamed}");
    let taken = client.words(&format!("GETDEL {n}:taken")).await?;
    ensure!((taken == "(nil)") == is_refused, "{renamed}, then {taken}");
    Ok(taken.parse().unwrap_or(0))
}
