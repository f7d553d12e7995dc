//! A router is paused while a shard leaves. Requests sent during the pause succeed afterwards, and
//! none has an unknown outcome.

use std::time::Duration;

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options};
use e2e::network::Party;
use e2e::process::{Signal, freeze, send};
use e2e::resp::{Client, frame};
use e2e::{http, scenario, wait};
use serde_json::json;

use crate::transactions::has_records;

/// Enough keys for every shard to own some.
const KEYS: usize = 100;
/// A leaving shard waits for its routers before it exits.
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn no_outcome_is_unknown_after_a_shard_left_during_a_pause() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3).apart()).await?;
        let mut client = cluster.client().await?;
        append_all(&mut client).await?;
        expect_lengths(&mut client, 1).await?;
        // Only a router can clean up after a transaction, and a shard does not leave before that.
        let status = cluster.status().await?;
        wait::until("the pipeline has left no record", EXIT_TIMEOUT, async || {
            let kinds = ["intents", "decisions", "votes", "markers"];
            ensure!(!has_records(&status, &kinds).await?, "some shard has one");
            Ok(())
        })
        .await?;

        let router = cluster.process_of(&Party::Router)?;
        freeze(router)?;
        // Send these before the shard announces its exit. The router handles events in order, so on
        // resuming it sees the requests first.
        append_all(&mut client).await?;
        let body = json!({ "name": "kv-2" });
        let removed = http::post(&cluster.coordinator, "/remove-server", &body).await?;
        ensure!(removed.status == 202, "{}: {}", removed.status, removed.text());
        wait::until("kv-2 has exited", EXIT_TIMEOUT, async || {
            let running = cluster.running_shards()?;
            ensure!(running.len() == 2, "{running:?}");
            Ok(())
        })
        .await?;
        send(router, Signal::CONT)?;

        expect_lengths(&mut client, 2).await?;
        cluster.stop().await
    })
}

async fn append_all(client: &mut Client) -> anyhow::Result<()> {
    for number in 0..KEYS {
        client.send(&frame(&[b"APPEND", format!("key-{number}").as_bytes(), b"x"])).await?;
    }
    Ok(())
}

async fn expect_lengths(client: &mut Client, length: usize) -> anyhow::Result<()> {
    for number in 0..KEYS {
        let reply = client.read_reply().await?.text();
        ensure!(reply == length.to_string(), "APPEND to key-{number}: {reply}");
    }
    Ok(())
}
