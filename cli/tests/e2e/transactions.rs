//! Commands, transactions and scripts are atomic across shards.

pub(crate) mod bank;
mod databases;
mod nominees;

use std::time::Instant;

use anyhow::{Context, ensure};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::process::{Signal, freeze, send};
use e2e::resp::Client;
use e2e::status::Status;
use e2e::{inventory, scenario, wait};
use serde_json::json;

use crate::pubsub::Router;
use bank::{ACCOUNTS, Bank};

/// How often every client of the bank must succeed in each phase of a test.
const SUCCESSES: u64 = 5;
/// Together, values of this size under all [`ACCOUNTS`] exceed what a transaction may write.
const LARGE_VALUE_BYTES: usize = 5 << 20;

#[test]
fn any_keys_work_together() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3)).await?;
        let mut client = cluster.client().await?;
        let mut other = cluster.client().await?;
        let keys = ACCOUNTS.join(" ");
        for (interference, expected) in [("SET gus 0", "(nil)"), ("GET gus", "[1 1 1 1 1 1 1 1]")] {
            client.require(&format!("WATCH {keys}"), "OK").await?;
            client.require("MULTI", "OK").await?;
            for key in ACCOUNTS {
                client.require(&format!("INCR {key}"), "QUEUED").await?;
            }
            other.words(interference).await?;
            client.require("EXEC", expected).await?;
        }

        let renew = "table.foreach(KEYS,function(_,k)redis.call('expireat',k,ARGV[1])end)";
        client.require(&format!("EVAL {renew} 8 {keys} 4102444800"), "(nil)").await?;
        for key in ACCOUNTS {
            other.require(&format!("EXPIRETIME {key}"), "4102444800").await?;
        }

        let invalidate = "return(redis.call('del',KEYS[1],unpack(redis.call('smembers',KEYS[1]))))";
        client.require(&format!("SADD dependents {keys}"), "8").await?;
        client.require(&format!("EVAL {invalidate} 1 dependents"), "9").await?;
        other.require("DBSIZE", "0").await?;
        cluster.stop().await
    })
}

#[test]
fn no_client_of_a_hot_key_starves_or_fails_while_rescaling() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3)).await?;
        let router = Router::start(&cluster).await?;
        let bank = Bank::open(vec![cluster.resp.clone(), router.address.clone()]).await?;
        let rescale = async {
            for shards in [4, 2] {
                wait_for_every_client(&bank).await?;
                cluster.change("/scale", json!({ "shards": shards })).await?;
                cluster.wait_settled(shards).await?;
            }
            wait_for_every_client(&bank).await
        };
        tokio::select! {
            result = bank.run() => result?,
            result = rescale => result?,
        }
        ensure!(bank.n_errors.get() == 0, "{} requests failed", bank.n_errors.get());
        router.stop().await?;
        require_only_accounts(&cluster).await?;
        cluster.stop().await
    })
}

#[test]
fn the_keys_of_a_killed_router_become_free() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3)).await?;
        let mut router = Router::start(&cluster).await?;
        let process = router.process.id().context("the router has exited")?;
        let bank = Bank::open(vec![router.address.clone()]).await?;
        let status = cluster.status().await?;
        let catch = wait::until("the router is stopped in a commit", SETTLE_TIMEOUT, async || {
            freeze(process)?;
            if !has_records(&status, &["intents", "votes"]).await? {
                send(process, Signal::CONT)?;
                anyhow::bail!("no shard has a vote or an intent");
            }
            Ok(())
        });
        tokio::select! {
            result = bank.run() => result?,
            result = catch => result?,
        }
        router.process.kill().await?;

        let killed = Instant::now();
        let mut client = cluster.client().await?;
        for account in ACCOUNTS {
            wait::until("the account is free", SETTLE_TIMEOUT, async || {
                client.require(&format!("SETNX {account} 0"), "0").await
            })
            .await?;
        }
        println!("    the keys were free after {:.1?}", killed.elapsed());
        require_only_accounts(&cluster).await?;
        cluster.stop().await
    })
}

#[test]
fn load_test_an_oversized_request_changes_nothing() -> anyhow::Result<()> {
    e2e::load_test(async {
        let mut cluster = LocalCluster::start(Options::shards(3).max_value_bytes(16 << 20)).await?;
        let mut client = cluster.client().await?;
        let keys = ACCOUNTS.join(" ");
        let grow = "table.foreach(KEYS,function(_,k)redis.call('setrange',k,ARGV[1],'x')\
            redis.call('bitop','not',k,k)end)";
        let refusal = client.words(&format!("EVAL {grow} 8 {keys} {LARGE_VALUE_BYTES}")).await?;
        ensure!(refusal.starts_with("-ERR") && refusal.contains("at most"), "{refusal}");
        client.require(&format!("EXISTS {keys}"), "0").await?;

        let value = vec![b'x'; LARGE_VALUE_BYTES];
        let mut words = vec![&b"MSETNX"[..]];
        words.extend(ACCOUNTS.iter().flat_map(|key| [key.as_bytes(), &value]));
        let refusal = client.call(&words).await?.text();
        ensure!(refusal.starts_with("-ERR") && refusal.contains("at most"), "{refusal}");
        client.require(&format!("EXISTS {keys}"), "0").await?;

        // Each shard can execute its part of an MSET by itself.
        words[0] = b"MSET";
        let reply = client.call(&words).await?.text();
        ensure!(reply == "OK", "{reply}");
        client.require(&format!("DEL {keys}"), "8").await?;
        cluster.stop().await
    })
}

async fn wait_for_every_client(bank: &Bank) -> anyhow::Result<()> {
    let before = bank.successes();
    wait::until("every client makes progress", SETTLE_TIMEOUT, async || {
        let now = bank.successes();
        let has_advanced = now.iter().zip(&before).all(|(now, before)| now - before >= SUCCESSES);
        ensure!(has_advanced, "from {before:?} to {now:?}");
        Ok(())
    })
    .await
}

/// Whether some shard has transaction records of one of these kinds.
pub(crate) async fn has_records(status: &Status, kinds: &[&str]) -> anyhow::Result<bool> {
    for address in status.shards.iter().filter_map(|shard| shard.address.as_ref()) {
        let info = Client::connect(address).await?.words("INFO stats").await?;
        for field in kinds.iter().map(|kind| format!("transaction_{kind}:")) {
            let count = info.lines().find_map(|line| line.strip_prefix(&field));
            if count.with_context(|| info.clone())? != "0" {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Checks the total, and that no intent or decision is left on any disk.
async fn require_only_accounts(cluster: &LocalCluster) -> anyhow::Result<()> {
    let mut words: Vec<&[u8]> = vec![b"MGET"];
    words.extend(ACCOUNTS.map(str::as_bytes));
    bank::audit(&cluster.client().await?.call(&words).await?)?;
    inventory::require_exact_placement(cluster, ACCOUNTS.map(str::to_owned).into()).await
}
