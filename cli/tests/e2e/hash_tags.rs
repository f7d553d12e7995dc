//! Keys with the same hash tag stay on the same shard through every ring change.

use std::cell::Cell;
use std::rc::Rc;

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::resp::Client;
use e2e::transfers::Transfers;
use e2e::{scenario, wait};
use serde_json::json;

/// Ensures that there are accounts to move, and that the clients are still working.
const TRANSFERS_BEFORE_CHANGE: u64 = 50;
/// The load during the migration to hash tags. `KEYS` is per client.
const CLIENTS: u32 = 4;
const KEYS: u32 = 250;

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

#[test]
fn load_test_a_legacy_cluster_gets_hash_tags() -> anyhow::Result<()> {
    e2e::load_test(async {
        let mut options = Options::shards(3);
        options.extra_args.push("--without-hash-tags".to_owned());
        let mut cluster = LocalCluster::start(options).await?;
        let refused = cluster.client().await?.words("MSETNX {a}1 1 {a}2 2").await?;
        ensure!(refused.contains("hash-tags"), "{refused}");

        let stopped = Rc::new(Cell::new(false));
        let clients = (0..CLIENTS).map(|number| {
            let (address, stopped) = (cluster.resp.clone(), Rc::clone(&stopped));
            tokio::task::spawn_local(increment_own_keys(address, number, stopped))
        });
        let clients: Vec<_> = clients.collect();
        cluster.change("/hash-tags", json!({})).await?;
        let what = "hash tags are enabled";
        cluster.wait_status(what, SETTLE_TIMEOUT, |status| status.hash_tags >= 1.0).await?;
        cluster.wait_settled(3).await?;
        stopped.set(true);
        let mut counted = 0;
        for client in clients {
            counted += client.await??;
        }
        println!("    {counted} increments");

        let mut client = cluster.client().await?;
        for (command, expected) in [
            ("DBSIZE", &*(CLIENTS * KEYS).to_string()),
            ("MSETNX {a}1 1 {a}2 2", "1"),
            ("FLUSHALL", "OK"),
            ("DBSIZE", "0"),
        ] {
            client.require(command, expected).await?;
        }
        cluster.stop().await
    })
}

/// Increments keys that no other client uses and checks every reply. Returns the number of calls.
async fn increment_own_keys(
    address: String,
    number: u32,
    stopped: Rc<Cell<bool>>,
) -> anyhow::Result<u32> {
    let mut client = Client::connect(&address).await?;
    let mut turn = 0_u32;
    while !stopped.get() || !turn.is_multiple_of(KEYS) {
        let line = format!("INCR count:{{{number}-{}}}", turn % KEYS);
        let reply = client.words(&line).await?;
        ensure!(reply == (turn / KEYS + 1).to_string(), "{line}: {reply} in turn {turn}");
        turn += 1;
    }
    Ok(turn)
}
