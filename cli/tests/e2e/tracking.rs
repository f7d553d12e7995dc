//! Client tracking across two routers: its modes, and redirection.

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::resp::{Client, frame};
use e2e::{scenario, wait};

use crate::pubsub::{Router, expect};

async fn tracking(mut client: Client, options: &str) -> anyhow::Result<Client> {
    client.words("HELLO 3").await?;
    client.require(format!("CLIENT TRACKING ON {options}").trim_end(), "OK").await?;
    Ok(client)
}

#[test]
fn each_mode_hears_of_its_keys() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3)).await?;
        let router = Router::start(&cluster).await?;
        let mut writer = cluster.client().await?;
        // Keys with one hash tag are on one shard, so their invalidations arrive in order.
        let mut plain = tracking(router.client().await?, "").await?;
        let mut opt_in = tracking(router.client().await?, "OPTIN").await?;
        let mut broadcast = tracking(router.client().await?, "BCAST PREFIX {t}b NOLOOP").await?;
        plain.words("MGET {t}a {t}b other").await?;
        for command in ["GET {t}a", "CLIENT CACHING YES", "MULTI", "PTTL {t}b", "GET {t}b", "EXEC"]
        {
            opt_in.words(command).await?;
        }
        broadcast.require("SET {t}b-own 1", "OK").await?;
        for key in ["{t}unread", "{t}a", "{t}a", "{t}b"] {
            writer.require(&format!("SET {key} 1"), "OK").await?;
        }
        expect(&mut plain, "[invalidate [{t}a]]").await?;
        for client in [&mut plain, &mut opt_in, &mut broadcast] {
            expect(client, "[invalidate [{t}b]]").await?;
        }
        writer.require("MSET other 1 x 2 y 3 z 4", "OK").await?;
        expect(&mut plain, "[invalidate [other]]").await?;

        // An invalidation follows the reply that it outdates, unless the client is blocked.
        let pipeline =
            [&[&b"GET"[..], b"k"][..], &[b"SET", b"k", b"new"], &[b"BLPOP", b"list", b"0"]];
        plain.send(&pipeline.map(frame).concat()).await?;
        for reply in ["_", "OK", "[invalidate [k]]"] {
            expect(&mut plain, reply).await?;
        }

        broadcast.require("SET {t}b-brief 1 PX 1", "OK").await?;
        expect(&mut broadcast, "[invalidate [{t}b-brief]]").await?;
        writer.require("FLUSHDB", "OK").await?;
        expect(&mut broadcast, "[invalidate _]").await?;
        opt_in.require("CLIENT TRACKINGINFO", "[flags [on optin] redirect 0 prefixes []]").await?;
        opt_in.require("RESET", "RESET").await?;
        opt_in.require("CLIENT GETREDIR", "-1").await?;
        cluster.stop().await
    })
}

#[test]
fn invalidations_are_redirected_to_a_client_of_another_router() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(2)).await?;
        let router = Router::start(&cluster).await?;
        let mut target = router.client().await?;
        let id = target.words("CLIENT ID").await?;
        target.words("SUBSCRIBE __redis__:invalidate").await?;
        let mut writer = cluster.client().await?;
        let is_listed = async || {
            ensure!(writer.words("CLIENT LIST").await?.contains(&format!("id={id} ")));
            Ok(())
        };
        wait::until("the routers are linked", SETTLE_TIMEOUT, is_listed).await?;
        let missing = writer.words("CLIENT TRACKING ON REDIRECT 7").await?;
        ensure!(missing.contains("does not exist"), "{missing}");

        let mut reader = tracking(cluster.client().await?, &format!("REDIRECT {id}")).await?;
        reader.words("MGET a b").await?;
        writer.require("SET a 1", "OK").await?;
        expect(&mut target, "[message __redis__:invalidate [a]]").await?;
        writer.require(&format!("CLIENT KILL ID {id}"), "1").await?;
        writer.require("SET b 1", "OK").await?;
        expect(&mut reader, &format!("[tracking-redir-broken {id}]")).await?;
        cluster.stop().await
    })
}
