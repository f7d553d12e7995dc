//! Tests the harness itself: it must detect a lost write and a missing or unexpected key.

use std::collections::BTreeSet;

use anyhow::ensure;
use e2e::clients::{Plan, read_all, start_filled};
use e2e::cluster::Options;
use e2e::history::register_names;
use e2e::{inventory, scenario};

const PLAN: Plan = Plan::registers(300, 32);

#[test]
fn the_harness_detects_tampering() -> anyhow::Result<()> {
    scenario(async {
        let (mut cluster, mut history) = start_filled(Options::shards(2), PLAN).await?;
        let names: Vec<String> = register_names(PLAN.keys).collect();
        let mut client = cluster.client().await?;
        ensure!(client.words(&format!("DEL {}", names[7])).await? == "1");
        ensure!(client.words(&format!("RENAME {0} {0}", names[8])).await? == "OK");
        let old = client.words(&format!("GET {}", names[9])).await?;
        ensure!(client.words(&format!("SET {} {old}", names[10])).await? == "OK");
        read_all(&mut client, &mut history).await?;
        let (_, violations) = history.check();
        ensure!(violations.len() == 2, "{violations:?}");
        ensure!(history.require_nothing_lost().is_err());

        let mut keys: BTreeSet<String> = names.iter().cloned().collect();
        let missing = inventory::require_placement_now(&cluster, keys.clone()).await;
        ensure!(missing.is_err(), "a missing key was not detected");
        keys.remove(&names[7]);
        // The records of the transactions that have just ended are deleted in the background.
        inventory::require_exact_placement(&cluster, keys.clone()).await?;
        keys.remove(&names[8]);
        let extra = inventory::require_placement_now(&cluster, keys).await;
        ensure!(extra.is_err(), "an unexpected key was not detected");
        cluster.stop().await
    })
}

#[test]
#[should_panic(expected = "kv-0.log: invariant violated")]
fn a_violated_invariant_fails_a_test_that_never_stops_its_cluster() {
    let cluster = e2e::cluster::LocalCluster::prepare(Options::default()).unwrap();
    let logs = cluster.data.join("logs");
    std::fs::create_dir_all(&logs).unwrap();
    std::fs::write(logs.join("kv-0.log"), "invariant violated: a lock has one owner\n").unwrap();
}
