//! The cluster grows and shrinks under load, and no client sees an error, a lost write or a stale
//! read.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::ensure;
use e2e::clients::{Clients, Plan, finish, start_filled};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::{http, inventory, wait};
use serde_json::{Value, json};

const PLAN: Plan = Plan { clients: 8, ..Plan::registers(200_000, 100) };
/// The longest time between freezing and deciding a handoff, measured at the source.
const PAUSE_METRIC: &str = "ringkv_handoff_pause_quantile_seconds{quantile=\"1\"}";
/// Interval between scrapes of that metric.
const SCRAPE_INTERVAL: Duration = Duration::from_millis(100);

#[test]
fn load_test_rescaling_loses_nothing() -> anyhow::Result<()> {
    e2e::load_test(async {
        let (mut cluster, mut history) = start_filled(Options::shards(3), PLAN).await?;
        let clients = Clients::start(PLAN, &cluster.resp, &history);
        change(&cluster, "/add-server", json!({ "count": 2 }), 5).await?;
        let moved = change(&cluster, "/remove-server", json!({ "name": "kv-1" }), 4).await?;
        // The keys of a leaving shard must spread over all other shards, not go to one neighbour.
        let (left, most) = (moved.values().sum::<u64>(), moved.values().max().copied());
        ensure!(moved.len() == 4 && most.is_some_and(|most| most * 2 < left), "{moved:?}");
        change(&cluster, "/add-server", json!({ "count": 3 }), 7).await?;
        change(&cluster, "/remove-server", json!({ "count": 4 }), 3).await?;
        clients.stop(&mut history).await?;
        history.require_no_errors()?;
        let pause = cluster.status().await?.router.write_pause;
        println!("    writes waited at the router: {pause:?}");
        ensure!(pause.count > 0, "no write overlapped a handoff");
        finish(&mut cluster, &mut history).await
    })
}

/// Runs one rebalance to completion and checks that it moved exactly the keys that changed owner.
/// Returns the number of keys moved, by source and target.
async fn change(
    cluster: &LocalCluster,
    path: &str,
    body: Value,
    shards: usize,
) -> anyhow::Result<BTreeMap<(String, String), u64>> {
    let (before, started) = (cluster.membership().await?, Instant::now());
    let shards_before = &before.shards;
    println!("    {path} {body}");
    cluster.change(path, body).await?;
    // A full SCAN during a rebalance must find every key that exists throughout.
    let found = inventory::scan(&cluster.resp).await?;
    ensure!(found.len() == PLAN.keys as usize, "SCAN found {} keys", found.len());
    let longest = &Cell::new(0.0_f64);
    let status = wait::until("the cluster settles", SETTLE_TIMEOUT, async || {
        tokio::time::sleep(SCRAPE_INTERVAL).await;
        for shard in shards_before.values() {
            // If the shard has exited, whatever it measured since the last scrape is lost.
            if let Ok(metrics) = http::request(&shard.http, "GET", "/metrics", "", b"").await {
                let text = metrics.text();
                let pause = text.lines().find_map(|line| line.strip_prefix(PAUSE_METRIC));
                let pause = pause.and_then(|pause| pause.trim().parse().ok());
                longest.set(longest.get().max(pause.unwrap_or(0.0)));
            }
        }
        let status = cluster.status().await?;
        ensure!(status.is_settled(shards), "{status:?}");
        anyhow::Ok(status)
    })
    .await?;
    let (took, pause) = (started.elapsed(), longest.get());
    let [before, after] =
        [&before.document, &cluster.membership().await?.document].map(inventory::assignment);
    let expected = inventory::keys_that_move(&before?, &after?, PLAN.keys);
    let moved = inventory::keys_moved(&status);
    ensure!(moved == expected, "moved {moved:?}, expected {expected:?}");
    let keys: u64 = moved.values().sum();
    println!("        {took:.1?}: {keys} keys moved, the minimum; writes waited {pause} s");
    Ok(moved)
}
