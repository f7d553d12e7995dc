//! Keyspace notifications across two routers: the setting, expiry, rescaling and leader changes.

use std::cell::Cell;
use std::collections::BTreeSet;

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::process::Signal;
use e2e::resp::Client;
use e2e::{scenario, wait};
use serde_json::json;

use crate::pubsub::{Router, expect, replace_leader, replicated};

const GET_SETTING: &str = "CONFIG GET notify-keyspace-events";

/// Reads one event for each of these, as `event key`, in any order.
async fn expect_events(
    subscriber: &mut Client,
    expected: &[impl AsRef<str>],
) -> anyhow::Result<()> {
    let mut found = BTreeSet::new();
    for _ in expected {
        let reply = subscriber.read_reply().await?.text();
        found.insert(
            reply.replace("[pmessage __keyevent@0__:* __keyevent@0__:", "").replace(']', ""),
        );
    }
    let expected = BTreeSet::from_iter(expected.iter().map(|event| event.as_ref().to_owned()));
    ensure!(found == expected, "expected {expected:?}, got {found:?}");
    Ok(())
}

async fn subscribe(mut client: Client) -> anyhow::Result<Client> {
    client.require("PSUBSCRIBE __keyevent@0__:*", "[psubscribe __keyevent@0__:* 1]").await?;
    Ok(client)
}

#[test]
fn events_reach_every_router_and_the_setting_survives_a_restart() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3)).await?;
        let router = Router::start(&cluster).await?;
        let mut subscriber = subscribe(router.client().await?).await?;
        let mut client = cluster.client().await?;
        client.require("SET before 1", "OK").await?;
        client.require(GET_SETTING, "[notify-keyspace-events ]").await?;
        ensure!(
            client.words("CONFIG SET notify-keyspace-events Q").await?.contains("Invalid event")
        );
        let combined = client.words("CONFIG SET hz 10 notify-keyspace-events E").await?;
        ensure!(combined.contains("send it alone"), "{combined}");
        client.require("CONFIG SET notify-keyspace-events EAnm", "OK").await?;
        client.require(GET_SETTING, "[notify-keyspace-events AnEm]").await?;

        for (command, events) in [
            ("SET a 1", &["new a", "set a"][..]),
            ("SET a 2 PX 1", &["set a", "expire a", "expired a"]),
            ("MGET before b c d", &["keymiss b", "keymiss c", "keymiss d"]),
            ("MSET before 1 b 2 c 3", &["set before", "new b", "set b", "new c", "set c"]),
            ("HSET h f 1 g 2", &["new h", "hset h"]),
            ("HPEXPIRE h 20 FIELDS 2 f g", &["hexpire h", "hexpired h", "del h"]),
            // `string.dump` aborts the script.
            ("EVAL redis.call('del','b');string.dump() 1 b", &[]),
            ("EVAL redis.call('del','b','c','before');string.dump() 0", &[]),
            ("DEL b c none", &["del b", "del c"]),
        ] {
            client.words(command).await?;
            expect_events(&mut subscriber, events).await?;
        }
        subscriber.require("PING", "[pong ]").await?;
        let mut other = router.client().await?;
        let has_setting =
            async || other.require(GET_SETTING, "[notify-keyspace-events AnEm]").await;
        wait::until("the other router has the setting", SETTLE_TIMEOUT, has_setting).await?;
        router.stop().await?;

        cluster.kill_all().await?;
        cluster.launch()?;
        cluster.wait_ready().await?;
        let mut subscriber = subscribe(cluster.client().await?).await?;
        let mut client = cluster.client().await?;
        client.require("DEL before", "1").await?;
        expect_events(&mut subscriber, &["del before"]).await?;
        client.require(GET_SETTING, "[notify-keyspace-events AnEm]").await?;
        cluster.stop().await
    })
}

/// Writes keys on all shards while `change` runs, and requires exactly one event for each write.
async fn write_during(
    cluster: &LocalCluster,
    subscriber: &mut Client,
    change: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let mut client = cluster.client().await?;
    let is_done = Cell::new(false);
    let changing = async { change.await.map(|()| is_done.set(true)) };
    let writing = async {
        for round in (0..).take_while(|_| !is_done.get()) {
            let keys = ["a", "b", "c"].map(|name| format!("{name}{round}"));
            client.require(&format!("SET {} 1", keys[0]), "OK").await?;
            client.require(&format!("MSET {} 1 {} 1", keys[1], keys[2]), "OK").await?;
            expect_events(subscriber, &keys.map(|key| format!("set {key}"))).await?;
        }
        Ok(())
    };
    tokio::try_join!(changing, writing)?;
    subscriber.require("PING", "[pong ]").await
}

#[test]
fn rescaling_neither_causes_nor_loses_events() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(1)).await?;
        cluster.client().await?.require("CONFIG SET notify-keyspace-events EA", "OK").await?;
        let mut subscriber = subscribe(cluster.client().await?).await?;
        let rescale = async {
            for shards in [3, 2] {
                cluster.change("/scale", json!({ "shards": shards })).await?;
                cluster.wait_settled(shards).await?;
            }
            Ok(())
        };
        write_during(&cluster, &mut subscriber, rescale).await?;
        cluster.stop().await
    })
}

#[test]
fn a_leader_change_loses_no_event_and_leaves_no_stale_cache() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(replicated()).await?;
        cluster.client().await?.require("CONFIG SET notify-keyspace-events EA", "OK").await?;
        let mut subscriber = subscribe(cluster.client().await?).await?;
        let transfer = replace_leader(&cluster, "kv-0", Signal::TERM);
        write_during(&cluster, &mut subscriber, transfer).await?;

        let mut caching = cluster.client().await?;
        caching.words("HELLO 3").await?;
        caching.require("CLIENT TRACKING ON", "OK").await?;
        caching.require("GET a0", "1").await?;
        replace_leader(&cluster, "kv-1", Signal::KILL).await?;
        expect(&mut caching, "[invalidate _]").await?;
        let crash = replace_leader(&cluster, "kv-2", Signal::KILL);
        write_during(&cluster, &mut subscriber, crash).await?;
        cluster.kill_all().await
    })
}
