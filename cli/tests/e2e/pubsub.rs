//! Pub/sub across two routers: semantics, continuity through planned changes, and disconnection
//! whenever a message may have been missed.

use std::cell::Cell;
use std::fs::File;

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT, binary, free_address};
use e2e::network::Party;
use e2e::process::{Signal, freeze, replica_name, send};
use e2e::resp::{Client, frame};
use e2e::status::Status;
use e2e::{http, scenario, wait};
use serde_json::json;
use tokio::process::{Child, Command};

/// A second router, which is killed on drop.
pub(crate) struct Router {
    pub(crate) address: String,
    pub(crate) process: Child,
}

impl Router {
    pub(crate) async fn start(cluster: &LocalCluster) -> anyhow::Result<Self> {
        let (address, http) = (free_address()?, free_address()?);
        let log = File::create(cluster.data.join(format!("logs/router-{address}.log")))?;
        let mut command = Command::new(binary()?);
        testkit::invariants::enable(command.as_std_mut());
        let process = command
            .args(["router", "--threads=2", "--resp", &address, "--http", &http])
            .arg(format!("--coordinator=http://{}", cluster.coordinator))
            .stdout(std::process::Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        let router = Self { address, process };
        wait::until("the router serves", SETTLE_TIMEOUT, async || {
            router.client().await?.require("EXISTS none", "0").await
        })
        .await?;
        Ok(router)
    }

    pub(crate) async fn client(&self) -> anyhow::Result<Client> {
        Client::connect(&self.address).await
    }

    /// Shuts the router down gracefully.
    pub(crate) async fn stop(mut self) -> anyhow::Result<()> {
        send(self.process.id().unwrap_or_default(), Signal::TERM)?;
        ensure!(self.process.wait().await?.success());
        Ok(())
    }
}

pub(crate) async fn expect(client: &mut Client, expected: &str) -> anyhow::Result<()> {
    let reply = client.read_reply().await?.text();
    ensure!(reply == expected, "expected {expected}, got {reply}");
    Ok(())
}

pub(crate) async fn expect_closed(client: &mut Client) -> anyhow::Result<()> {
    let outcome = client.read_reply().await;
    ensure!(outcome.as_ref().is_err_and(|it| !it.to_string().contains("timed out")), "{outcome:?}");
    Ok(())
}

pub(crate) fn replicated() -> Options {
    Options::replicated(3).longest_lease()
}

/// Sends a signal to the leader of a shard, and waits until another replica leads.
pub(crate) async fn replace_leader(
    cluster: &LocalCluster,
    shard: &str,
    signal: Signal,
) -> anyhow::Result<()> {
    let leader = |status: &Status| {
        status.shards.iter().find(|it| it.name == shard)?.replication.as_ref()?.leader.clone()
    };
    let old = leader(&cluster.wait_settled(3).await?).unwrap_or_default();
    send(cluster.process_of(&Party::Shard(replica_name(shard, &old)))?, signal)?;
    let has_changed = |status: &Status| leader(status).is_some_and(|new| new != old);
    cluster.wait_status("another replica leads", SETTLE_TIMEOUT, has_changed).await.map(drop)
}

#[test]
fn messages_reach_the_subscribers_of_every_router() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3)).await?;
        let router = Router::start(&cluster).await?;
        let (mut resp2, mut resp3) = (router.client().await?, cluster.client().await?);
        let mut publisher = cluster.client().await?;
        resp2.require("SUBSCRIBE news", "[subscribe news 1]").await?;
        resp2.require("SSUBSCRIBE news", "[ssubscribe news 1]").await?;
        resp2.require("PING", "[pong ]").await?;
        ensure!(resp2.words("GET a").await?.starts_with("-ERR Can't execute 'get'"));
        resp3.words("HELLO 3").await?;
        resp3.require("PSUBSCRIBE n*", "[psubscribe n* 1]").await?;
        resp3.require("SET a 1", "OK").await?;
        ensure!(resp3.words("CLIENT INFO").await?.contains("flags=P db=0 sub=0 psub=1 ssub=0"));
        publisher.require("PUBSUB NUMSUB news other", "[news 1 other 0]").await?;
        publisher.require("PUBSUB NUMPAT", "1").await?;
        publisher.require("PUBSUB SHARDCHANNELS n*", "[news]").await?;
        publisher.require("SPUBLISH news sharded", "1").await?;
        expect(&mut resp2, "[smessage news sharded]").await?;

        // `string.dump` aborts the script, after it has used a key that it did not declare.
        let aborted =
            "EVAL redis.call('publish','news','lost');redis.call('get','a');string.dump() 0";
        ensure!(publisher.words(aborted).await?.starts_with("-ERR"));
        for (commands, reply) in [
            (&["PUBLISH news x"][..], "2"),
            (&["EVAL return(redis.call('publish','news','x')+redis.call('del','y','z')) 0"], "2"),
            (&["MULTI", "INCR a", "PUBLISH news x", "EXEC"], "[2 2]"),
            (&["MULTI", "PUBLISH news x", "MSET b 1 c 2 d 3", "EXEC"], "[2 OK]"),
        ] {
            let mut last = String::new();
            for command in commands {
                last = publisher.words(command).await?;
            }
            ensure!(last == reply, "{commands:?}: {last}");
            expect(&mut resp2, "[message news x]").await?;
            expect(&mut resp3, "[pmessage n* news x]").await?;
        }

        resp3.require("PUNSUBSCRIBE", "[punsubscribe n* 0]").await?;
        let metrics = http::request(&cluster.http, "GET", "/metrics", "", b"").await?.text();
        ensure!(metrics.contains("ringkv_router_delivered_messages_total 4\n"), "{metrics}");
        publisher.require("PUBSUB NUMPAT", "0").await?;
        resp2.require("RESET", "RESET").await?;
        resp2.require("GET b", "1").await?;
        resp2.require("SUBSCRIBE last", "[subscribe last 1]").await?;
        publisher.require("PUBSUB CHANNELS", "[last]").await?;
        router.stop().await?;
        expect_closed(&mut resp2).await?;
        cluster.stop().await
    })
}

#[test]
fn a_subscriber_that_does_not_read_is_disconnected() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(1)).await?;
        let (mut slow, mut fast) = (cluster.client().await?, cluster.client().await?);
        let mut publisher = cluster.client().await?;
        slow.require("SUBSCRIBE news", "[subscribe news 1]").await?;
        fast.require("SUBSCRIBE news", "[subscribe news 1]").await?;
        let (payload, mut n_mebibytes) = (vec![b'x'; 1 << 20], 0);
        while publisher.call(&[b"PUBLISH", b"news", &payload]).await?.text() == "2" {
            fast.read_reply().await?;
            n_mebibytes += 1;
            ensure!(n_mebibytes < 100, "the slow subscriber is still connected");
        }
        ensure!(n_mebibytes > 32, "disconnected after {n_mebibytes} MiB");
        fast.read_reply().await?;
        cluster.stop().await
    })
}

/// Publishes on the owners of many points while `change` runs, and checks that every message
/// arrives exactly once, and in order.
async fn deliver_during(
    cluster: &LocalCluster,
    subscriber: &mut Client,
    change: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    const CHANNELS: usize = 16;
    let (mut publisher, is_done) = (cluster.client().await?, Cell::new(false));
    let changing = async { change.await.map(|()| is_done.set(true)) };
    let publishing = async {
        for round in (0..).take_while(|_| !is_done.get()) {
            let (mut pipeline, mut expected) = (Vec::new(), Vec::new());
            for channel in 0..CHANNELS {
                let (channel, payload) = (format!("c{channel}"), round.to_string());
                let script = b"return redis.call('publish', KEYS[1], ARGV[1])";
                let [name, text] = [channel.as_bytes(), payload.as_bytes()];
                pipeline.extend(frame(&[b"PUBLISH", name, text]));
                pipeline.extend(frame(&[b"EVAL", script, b"1", name, text]));
                expected.extend(vec![format!("[pmessage c* {channel} {payload}]"); 2]);
            }
            publisher.send(&pipeline).await?;
            let mut received = Vec::new();
            for _ in &expected {
                let reply = publisher.read_reply().await?.text();
                ensure!(!reply.starts_with('-'), "{reply}");
                received.push(subscriber.read_reply().await?.text());
            }
            ensure!(received == expected, "{received:?}");
        }
        Ok(())
    };
    tokio::try_join!(changing, publishing).map(drop)
}

#[test]
fn subscribers_stay_connected_through_rescaling() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(1)).await?;
        let router = Router::start(&cluster).await?;
        let mut subscriber = router.client().await?;
        subscriber.require("PSUBSCRIBE c*", "[psubscribe c* 1]").await?;
        let rescale = async {
            for shards in [3, 2] {
                cluster.change("/scale", json!({ "shards": shards })).await?;
                cluster.wait_settled(shards).await?;
            }
            Ok(())
        };
        deliver_during(&cluster, &mut subscriber, rescale).await?;
        subscriber.require("PING", "[pong ]").await?;
        cluster.stop().await
    })
}

#[test]
fn subscribers_get_every_message_once_while_leaders_crash() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(replicated()).await?;
        let router = Router::start(&cluster).await?;
        let mut subscriber = router.client().await?;
        subscriber.require("PSUBSCRIBE c*", "[psubscribe c* 1]").await?;
        let crashes = async {
            for shard in ["kv-0", "kv-1", "kv-2"] {
                replace_leader(&cluster, shard, Signal::KILL).await?;
            }
            Ok(())
        };
        deliver_during(&cluster, &mut subscriber, crashes).await?;
        subscriber.require("PING", "[pong ]").await?;
        cluster.kill_all().await
    })
}

#[test]
fn a_router_that_hangs_loses_its_subscribers_instead_of_stopping_publishers() -> anyhow::Result<()>
{
    scenario(async {
        let mut cluster = LocalCluster::start(replicated()).await?;
        let mut publisher = cluster.client().await?;
        for signal in [Signal::STOP, Signal::KILL] {
            let mut router = Router::start(&cluster).await?;
            let (mut subscriber, process) = (router.client().await?, router.process.id());
            subscriber.require("SUBSCRIBE news", "[subscribe news 1]").await?;
            // Both wait for the signal's effect, so the router cannot acknowledge the message.
            if signal == Signal::STOP {
                freeze(process.unwrap_or_default())?;
            } else {
                router.process.kill().await?;
            }
            ensure!(!publisher.words("PUBLISH news a").await?.starts_with('-'));
            publisher.require("PUBLISH news b", "0").await?;
            if signal == Signal::STOP {
                send(process.unwrap_or_default(), Signal::CONT)?;
                expect(&mut subscriber, "[message news a]").await?;
            }
            expect_closed(&mut subscriber).await?;
        }
        cluster.kill_all().await
    })
}
