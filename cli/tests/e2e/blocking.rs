//! Blocking commands: wake-ups across routers, clients that leave, and waits that outlast rescaling
//! and failover.

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::process::Signal;
use e2e::resp::Client;
use e2e::{scenario, wait};
use serde_json::json;

use crate::pubsub::{Router, expect, expect_closed, replace_leader, replicated};

/// Enough queues for every shard to own some.
const QUEUES: usize = 12;

async fn wait_for_blocked(observer: &mut Client, count: usize) -> anyhow::Result<()> {
    wait::until("the clients are blocked", SETTLE_TIMEOUT, async || {
        let info = observer.words("INFO clients").await?;
        ensure!(info.contains(&format!("blocked_clients:{count}\r")), "{info}");
        Ok(())
    })
    .await
}

/// Sends inline commands, and waits until the router has `count` blocked clients.
async fn block(cluster: &LocalCluster, commands: &str, count: usize) -> anyhow::Result<Client> {
    let mut client = cluster.client().await?;
    client.send(format!("{commands}\r\n").as_bytes()).await?;
    wait_for_blocked(&mut cluster.client().await?, count).await?;
    Ok(client)
}

#[test]
fn writes_through_another_router_wake_blocked_clients() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(2)).await?;
        let router = Router::start(&cluster).await?;
        let (mut writer, mut observer) = (router.client().await?, cluster.client().await?);
        writer.require("XADD s 1-1 old x", "1-1").await?;
        writer.require("XGROUP CREATE g readers $ MKSTREAM", "OK").await?;
        writer.require("RPUSH {r}from a", "1").await?;
        for (command, write, reply) in [
            ("BRPOP {q}a {q}b 0", "RPUSH {q}b x", "[{q}b x]"),
            ("BLMOVE {m}a {m}b LEFT LEFT 0", "EVAL redis.call('rpush',KEYS[1],'x') 1 {m}a", "x"),
            ("BLMPOP 0 1 {r}to LEFT", "RENAME {r}from {r}to", "[{r}to [a]]"),
            ("BRPOP high default low 0", "RPUSH low x", "[low x]"),
            ("BLMOVE wait active LEFT LEFT 0", "EVAL redis.call('rpush','wait','x') 0", "x"),
            ("BLPOP a b c d 0", "LMOVE active d LEFT LEFT", "[d x]"),
            ("BZPOPMIN z 0", "ZADD z 1 x", "[z x 1]"),
            ("XREAD BLOCK 0 STREAMS s $", "XADD s 2-1 new x", "[[s [[2-1 [new x]]]]]"),
            (
                "XREADGROUP GROUP readers me BLOCK 0 STREAMS g >",
                "XADD g 1-1 f x",
                "[[g [[1-1 [f x]]]]]",
            ),
        ] {
            let mut client = block(&cluster, &format!("{command}\r\nECHO next"), 1).await?;
            ensure!(!writer.words(write).await?.starts_with('-'), "{write}");
            expect(&mut client, reply).await?;
            expect(&mut client, "next").await?;
            wait_for_blocked(&mut observer, 0).await?;
        }

        let mut clients = Vec::new();
        for count in 1..=3 {
            clients.push(block(&cluster, "BLPOP fair 0", count).await?);
        }
        writer.require("RPUSH fair 0 1 2", "3").await?;
        let mut elements = Vec::new();
        for client in &mut clients {
            elements.push(client.read_reply().await?.text());
        }
        elements.sort();
        ensure!(elements == ["[fair 0]", "[fair 1]", "[fair 2]"], "{elements:?}");
        cluster.stop().await
    })
}

#[test]
fn a_wait_ends_with_its_timeout_its_client_or_its_router() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(1)).await?;
        let mut other = cluster.client().await?;
        other.require("BLPOP q 0.05", "(nil)").await?;
        other.require("BLPOP q -1", "-ERR timeout is negative").await?;

        drop(block(&cluster, "BLPOP q 0\r\nSET after 1", 1).await?);
        wait_for_blocked(&mut other, 0).await?;
        other.require("RPUSH q kept", "1").await?;
        other.require("BLPOP q 0", "[q kept]").await?;
        other.require("EXISTS after", "0").await?;

        let mut client = block(&cluster, "CLIENT ID\r\nBLPOP q 0", 1).await?;
        let id = client.read_reply().await?.text();
        other.require(&format!("CLIENT UNBLOCK {id}"), "1").await?;
        expect(&mut client, "(nil)").await?;

        let router = Router::start(&cluster).await?;
        let mut client = router.client().await?;
        client.send(b"BLPOP q 0\r\n").await?;
        wait_for_blocked(&mut router.client().await?, 1).await?;
        router.stop().await?;
        expect_closed(&mut client).await?;
        cluster.stop().await
    })
}

#[test]
fn blocked_clients_wait_through_failover_and_rescaling() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(replicated()).await?;
        let mut clients = Vec::new();
        for queue in 0..QUEUES {
            clients.push(block(&cluster, &format!("BLPOP q{queue} 0"), queue + 1).await?);
        }
        replace_leader(&cluster, "kv-0", Signal::KILL).await?;
        cluster.change("/scale", json!({ "shards": 4 })).await?;
        cluster.wait_settled(4).await?;
        let mut writer = cluster.client().await?;
        for (queue, client) in clients.iter_mut().enumerate() {
            writer.require(&format!("RPUSH q{queue} job"), "1").await?;
            expect(client, &format!("[q{queue} job]")).await?;
        }
        cluster.kill_all().await
    })
}

#[test]
fn a_waiter_is_served_before_later_commands() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3)).await?;
        let router = Router::start(&cluster).await?;
        let (mut writer, mut observer) = (router.client().await?, cluster.client().await?);
        // The pipelines run on one shard, as a unit, and as a transaction.
        for others in ["", "MSET a 1 b 1 c 1 d 1\r\n", "SUNIONSTORE e f g h\r\n"] {
            for (command, push, later, [reply, later_reply]) in [
                (
                    "XREAD BLOCK 0 STREAMS k 0",
                    "XADD k 1-1 f x",
                    "DEL k",
                    ["[[k [[1-1 [f x]]]]]", "1"],
                ),
                ("BLPOP k 0", "RPUSH k x", "LPOP k", ["[k x]", "(nil)"]),
                ("BLPOP k 0", "RPUSH k x", "BLPOP k 0.01", ["[k x]", "(nil)"]),
                (
                    "BZPOPMIN k 0",
                    "ZADD k 1 x",
                    "EVAL return(redis.call(ARGV[1],KEYS[1])) 1 k ZCARD",
                    ["[k x 1]", "0"],
                ),
            ] {
                let mut waiter = block(&cluster, command, 1).await?;
                writer.send(format!("{others}{push}\r\n{later}\r\n").as_bytes()).await?;
                for _ in 0..=others.lines().count() {
                    writer.read_reply().await?;
                }
                expect(&mut writer, later_reply).await?;
                expect(&mut waiter, reply).await?;
                wait_for_blocked(&mut observer, 0).await?;
            }
        }
        router.stop().await?;
        cluster.stop().await
    })
}
