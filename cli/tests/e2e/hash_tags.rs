//! Keys with the same hash tag stay on the same shard through every ring change.

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::transfers::Transfers;
use e2e::{scenario, wait};
use serde_json::json;

/// Ensures that there are accounts to move, and that the clients are still working.
const TRANSFERS_BEFORE_CHANGE: u64 = 50;

#[test]
fn transfers_within_a_hash_tag_are_atomic_while_rescaling() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3).bytes_per_second(100_000)).await?;
        let transfers = Transfers::start(&cluster.resp);
        for (path, body, shards) in [
            ("/add-server", json!({ "count": 2 }), 5),
            ("/remove-server", json!({ "count": 3 }), 2),
        ] {
            let wanted = transfers.done() + TRANSFERS_BEFORE_CHANGE;
            wait::until("the clients make transfers", SETTLE_TIMEOUT, async || {
                ensure!(transfers.done() >= wanted, "only {} transfers", transfers.done());
                Ok(())
            })
            .await?;
            cluster.change(path, body).await?;
            cluster.wait_settled(shards).await?;
        }
        println!("    {} transfers", transfers.stop().await?);
        cluster.stop().await
    })
}
