//! The key counts in INFO and the table of databases catch up with writes, and count a key that has
//! moved only once.

use std::time::Duration;

use anyhow::ensure;
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::resp::Client;
use e2e::{scenario, wait};
use serde_json::{Value, json};

/// The counts normally take about three seconds to reach the router.
const COUNT_TIMEOUT: Duration = Duration::from_secs(25);

#[test]
fn info_agrees_with_dbsize_after_writes_deletes_and_a_scale_out() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(2)).await?;
        let mut client = cluster.client().await?;
        client.require("SELECT 3", "OK").await?;
        let pairs: Vec<_> = (0..500).map(|number| format!("k{number} v")).collect();
        client.require(&format!("MSET {}", pairs.join(" ")), "OK").await?;
        client.require("SET brief v PX 1", "OK").await?;
        client.require("EXPIRE k0 3600", "1").await?;
        await_count(&mut client, 500).await?;

        cluster.change("/add-server", json!({ "count": 1 })).await?;
        cluster.wait_settled(3).await?;
        // The total is new, so figures from before the scale-out cannot satisfy the test.
        client.require("DEL k1 k2 k3", "3").await?;
        await_count(&mut client, 497).await?;
        cluster.stop().await
    })
}

#[test]
fn the_table_of_databases_follows_transactions_a_scale_out_and_a_flush() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(2)).await?;
        let mut client = cluster.client().await?;
        client.require("SELECT 5", "OK").await?;
        let elements = vec!["e".repeat(1_000); 100].join(" ");
        client.require(&format!("RPUSH list {elements}"), "100").await?;
        client.require("SELECT 3", "OK").await?;
        let pairs: Vec<_> = (100..300).map(|number| format!("{number} v")).collect();
        wait::until("both databases are listed", COUNT_TIMEOUT, async || {
            client.require(&format!("MSET {}", pairs.join(" ")), "OK").await?;
            let rows = status(&cluster).await?["databases"].take();
            ensure!(rows[0]["database"] == 3, "{rows}");
            ensure!(rows[0]["commands_per_second"].as_u64() > Some(0), "{rows}");
            ensure!(matches!(rows[1]["bytes"].as_u64(), Some(100_000..120_000)), "{rows}");
            Ok(())
        })
        .await?;

        cluster.change("/add-server", json!({ "count": 1 })).await?;
        cluster.wait_settled(3).await?;
        client.require("DEL 100", "1").await?;
        client.require("SELECT 5", "OK").await?;
        client.require("FLUSHDB", "OK").await?;
        wait::until("only one database is left", COUNT_TIMEOUT, async || {
            let status = status(&cluster).await?;
            let rows = &status["databases"];
            ensure!(rows[0]["keys"] == 199 && rows[0]["bytes"] == 199 * 4, "{rows}");
            ensure!(rows[1].is_null(), "{rows}");
            ensure!(status["servers"][0]["usage"]["storage"]["tables"].is_u64(), "{status}");
            Ok(())
        })
        .await?;
        cluster.stop().await
    })
}

async fn status(cluster: &LocalCluster) -> anyhow::Result<Value> {
    Ringkv::new(["status"]).url(cluster).json().await
}

async fn await_count(client: &mut Client, n_keys: u32) -> anyhow::Result<()> {
    let expected = format!("# Keyspace\r\ndb3:keys={n_keys},expires=1,avg_ttl=0");
    wait::until("INFO has the count", COUNT_TIMEOUT, async || {
        let info = client.words("INFO keyspace").await?;
        ensure!(info.trim_end() == expected, "{info}");
        Ok(())
    })
    .await?;
    client.require("DBSIZE", &n_keys.to_string()).await
}
