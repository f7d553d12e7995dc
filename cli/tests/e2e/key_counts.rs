//! The key counts in INFO catch up with writes, and count a key that has moved only once.

use std::time::Duration;

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options};
use e2e::resp::Client;
use e2e::{scenario, wait};
use serde_json::json;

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
