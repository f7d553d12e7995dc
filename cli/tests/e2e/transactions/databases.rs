//! Flushes, listings and large requests are atomic across shards.

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::network::Party;
use e2e::process::{Signal, freeze, send};
use e2e::resp::{Client, Reply, frame};
use e2e::{load_test, scenario, wait};

use super::bank::ACCOUNTS;
use crate::pubsub::Router;

const ROUNDS: usize = 100;

fn mset(value: &str) -> String {
    format!("MSET {}", ACCOUNTS.map(|key| format!("{key} {value}")).join(" "))
}

/// Moves the database's only key from shard to shard. Returns only on failure.
async fn keep_renaming(mut client: Client) -> anyhow::Result<()> {
    for number in 0_u64.. {
        client.require(&format!("RENAME lock:{number} lock:{}", number + 1), "OK").await?;
    }
    Ok(())
}

#[test]
fn a_listing_sees_one_instant() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3)).await?;
        let router = Router::start(&cluster).await?;
        let mut client = cluster.client().await?;
        client.require("SET lock:0 1", "OK").await?;
        let list = async {
            for _ in 0..ROUNDS {
                client.require("DBSIZE", "1").await?;
                client.require("EVAL return(#redis.call('keys','lock:*')) 0", "1").await?;
                let keys = client.call(&[b"KEYS", b"*"]).await?;
                ensure!(keys.items().len() == 1, "{}", keys.text());
            }
            Ok(())
        };
        tokio::select! {
            result = keep_renaming(router.client().await?) => result?,
            result = list => result?,
        }
        router.stop().await?;
        cluster.stop().await
    })
}

#[test]
fn a_flush_takes_all_of_a_write_or_none() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3)).await?;
        let router = Router::start(&cluster).await?;
        let (mut writer, mut admin) = (cluster.client().await?, router.client().await?);
        let write = mset("1");
        for _ in 0..ROUNDS {
            tokio::try_join!(writer.require(&write, "OK"), admin.require("FLUSHDB", "OK"))?;
            let n_left = writer.words("DBSIZE").await?;
            ensure!(["0", "8"].contains(&n_left.as_str()), "{n_left} keys are left");
        }
        router.stop().await?;
        cluster.stop().await
    })
}

#[test]
fn nothing_is_flushed_while_a_shard_is_down() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3).apart()).await?;
        let mut client = cluster.client().await?;
        client.require(&mset("1"), "OK").await?;
        let shard = cluster.process_of(&Party::Shard("kv-2".to_owned()))?;
        freeze(shard)?;
        let refusal = client.words("FLUSHALL").await?;
        send(shard, Signal::CONT)?;
        ensure!(refusal.starts_with("-TRYAGAIN") && refusal.contains("not applied"), "{refusal}");
        wait::until("the shard is back", SETTLE_TIMEOUT, async || {
            cluster.client().await?.require("DBSIZE", "8").await
        })
        .await?;
        cluster.stop().await
    })
}

#[test]
fn load_test_a_request_over_the_limits_of_a_transaction_is_atomic() -> anyhow::Result<()> {
    const VALUE_BYTES: usize = 9 << 20;
    load_test(async {
        let mut cluster = LocalCluster::start(Options::shards(3).max_value_bytes(16 << 20)).await?;
        let (mut writer, mut reader) = (cluster.client().await?, cluster.client().await?);
        writer.require(&mset("a"), "OK").await?;
        let multi = |commands: Vec<Vec<u8>>| {
            [vec![frame(&[b"MULTI"])], commands, vec![frame(&[b"EXEC"])]].concat()
        };
        let write = async {
            for letter in b'b'..=b'd' {
                let value = vec![letter; VALUE_BYTES];
                let set = |key: &str| frame(&[b"SET", key.as_bytes(), &value, b"EX", b"900"]);
                let replies = writer.exchange(&multi(ACCOUNTS.map(set).into())).await?;
                let last = replies.last().map(|(reply, _)| reply.text()).unwrap_or_default();
                ensure!(last == "[OK OK OK OK OK OK OK OK]", "{last}");
            }
            Ok(())
        };
        let read = async {
            let first = |key: &str| frame(&[b"GETRANGE", key.as_bytes(), b"0", b"0"]);
            loop {
                let replies = reader.exchange(&multi(ACCOUNTS.map(first).into())).await?;
                let letters = replies.last().map_or(&[][..], |(reply, _)| reply.items());
                let letters = Vec::from_iter(letters.iter().map(Reply::text));
                ensure!(
                    letters.len() == 8 && letters.iter().all(|it| *it == letters[0]),
                    "{letters:?}"
                );
            }
        };
        tokio::select! {
            result = write => result?,
            result = read => return result,
        }
        cluster.stop().await
    })
}
