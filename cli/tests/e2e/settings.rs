//! The record of cluster settings across two routers, failovers, rescaling, losses and an upgrade.

use std::fs;

use anyhow::{Context as _, ensure};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::process::Signal;
use e2e::resp::Client;
use e2e::{http, scenario, wait};
use serde_json::json;

use crate::formats::open;
use crate::pubsub::{Router, expect, replace_leader, replicated};

/// The changes that [`change_concurrently`] makes through each router.
const CHANGES: [[&str; 3]; 2] = [
    ["json-documents@1 no", "notify-keyspace-events@2 E$", "slowlog-log-slower-than 77"],
    ["json-documents@2 no", "notify-keyspace-events@3 Kg", "standalone-databases 4"],
];
const CHANGED: &str = "[json-documents yes json-documents@1 no json-documents@2 no \
    notify-keyspace-events  notify-keyspace-events@2 $E notify-keyspace-events@3 gK \
    slowlog-log-slower-than 77 standalone-databases 4]";
const LIST: &str = "CONFIG GET cluster-settings";

async fn change_concurrently(cluster: &LocalCluster) -> anyhow::Result<()> {
    let router = Router::start(cluster).await?;
    let change = async |mut client: Client, changes: [&str; 3]| {
        for change in changes {
            client.require(&format!("CONFIG SET {change}"), "OK").await?;
        }
        anyhow::Ok(client)
    };
    let (first, second) = (cluster.client().await?, router.client().await?);
    let (first, second) = tokio::try_join!(change(first, CHANGES[0]), change(second, CHANGES[1]))?;
    for mut client in [first, second] {
        wait::until("it has all changes", SETTLE_TIMEOUT, async || {
            client.require(LIST, CHANGED).await
        })
        .await?;
    }
    router.stop().await
}

/// Checks the settings on a new router, which knows only what the shards have stored.
async fn require_changes(cluster: &LocalCluster) -> anyhow::Result<()> {
    let router = Router::start(cluster).await?;
    let (mut client, mut subscriber) = (router.client().await?, router.client().await?);
    client.require(LIST, CHANGED).await?;
    client.require("CONFIG GET slowlog-log-slower-than", "[slowlog-log-slower-than 77]").await?;
    subscriber.require("PSUBSCRIBE __key*", "[psubscribe __key* 1]").await?;
    for key in ["a", "b", "c", "d", "e", "f"] {
        for database in 1..=3 {
            client.require(&format!("SELECT {database}"), "OK").await?;
            client.require(&format!("SET {key} 1"), "OK").await?;
            client.require(&format!("DEL {key}"), "1").await?;
        }
        let event = format!("[pmessage __key* __keyevent@2__:set {key}]");
        let other = format!("[pmessage __key* __keyspace@3__:{key} del]");
        expect(&mut subscriber, &event).await?;
        expect(&mut subscriber, &other).await?;
    }
    subscriber.require("PING", "[pong ]").await?;
    router.stop().await
}

#[test]
fn concurrent_changes_survive_failovers() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(replicated()).await?;
        change_concurrently(&cluster).await?;
        replace_leader(&cluster, "kv-0", Signal::KILL).await?;
        cluster.wait_settled(3).await?;
        require_changes(&cluster).await?;
        cluster.stop().await
    })
}

#[test]
fn the_settings_outlast_every_shard_that_first_stored_them() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(1)).await?;
        change_concurrently(&cluster).await?;
        cluster.change("/scale", json!({ "shards": 2 })).await?;
        cluster.options.shards = 2;
        cluster.wait_settled(2).await?;
        wait_for_record(&cluster, &["standalone-databases"]).await?;
        cluster.stop().await?;
        fs::remove_dir_all(cluster.data.join("kv-0"))?;
        cluster.launch()?;
        let status =
            cluster.wait_status("it is lost", SETTLE_TIMEOUT, |it| !it.lost.is_empty()).await?;
        let lost = status.lost.first().context("no loss")?;
        ensure!(http::post(&cluster.http, "/accept-data-loss", &lost.shard).await?.status == 202);
        cluster.wait_settled(2).await?;
        wait_for_record(&cluster, &["standalone-databases"]).await?;
        require_changes(&cluster).await?;

        let mut client = cluster.client().await?;
        client.require("CONFIG SET slowlog-log-slower-than default", "OK").await?;
        client
            .require("CONFIG GET slowlog-log-slower-than", "[slowlog-log-slower-than 10000]")
            .await?;
        cluster.stop().await
    })
}

/// The fixture has two shards, on which 0.5.0 has changed the three settings that it stores.
#[test]
fn the_settings_of_0_5_0_move_into_the_record_at_finalization() -> anyhow::Result<()> {
    const STORED: &str = "[json-documents no notify-keyspace-events xE slowlog-log-slower-than \
        default standalone-databases 2,3]";
    scenario(async {
        let mut cluster = open("release-0.5.0-settings", 2).await?;
        let mut client = cluster.client().await?;
        client.require(LIST, STORED).await?;
        for change in [
            "json-documents@1 yes",
            "notify-keyspace-events@1 KA",
            "slowlog-log-slower-than default",
        ] {
            let refusal = client.words(&format!("CONFIG SET {change}")).await?;
            ensure!(refusal.contains("--cluster-version to 0.6"), "{refusal}");
        }
        client.require(LIST, STORED).await?;
        cluster.stop().await?;

        cluster.start_with(&["--cluster-version=0.6"]).await?;
        let names = ["json-documents", "notify-keyspace-events", "standalone-databases"];
        wait_for_record(&cluster, &names).await?;
        let mut client = cluster.client().await?;
        client.require(LIST, STORED).await?;
        client.require("CONFIG SET standalone-databases 5", "OK").await?;
        cluster.stop().await?;

        // A router that starts finds the hidden key again, but that is now outdated.
        cluster.start_with(&[]).await?;
        cluster.client().await?.require(LIST, &STORED.replace("2,3", "5")).await?;
        cluster.stop().await
    })
}

/// Waits until the record of every shard has these settings.
async fn wait_for_record(cluster: &LocalCluster, names: &[&str]) -> anyhow::Result<()> {
    let watch = shard_api::view::watch(0);
    let watch = Vec::from_iter(watch.args().map(String::from_utf8_lossy)).join(" ");
    wait::until("every shard has the record", SETTLE_TIMEOUT, async || {
        for addresses in cluster.membership().await?.shards.values() {
            let view = Client::connect(&addresses.resp).await?.words(&watch).await?;
            let has = |name: &&str| view.contains(&format!(r#"{{"name":"{name}""#));
            ensure!(names.iter().all(has), "{view}");
        }
        Ok(())
    })
    .await
}
