//! Shell. An annotation balances the shards once, and `rebalance.auto` whenever they need it.

use anyhow::ensure;
use serde_json::{Value, json};

use super::small;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::load::{self, Load};
use crate::harness::namespace::exclusive_scenario;
use crate::harness::{operator, wait};

const LOAD: load::Settings = load::Settings { keys: 1_000, value_bytes: 100, rate: 100 };

#[test]
fn shards_are_balanced_on_request_and_automatically() -> anyhow::Result<()> {
    exclusive_scenario("balance", |namespace| {
        let settings = namespace.settings;
        if !settings.can_break_nodes("the test connects to a Service") {
            return Ok(());
        }
        let cluster = Cluster::start(namespace, "demo", &small(3))?;
        cluster.wait_routers()?;
        let load = Load::start(&cluster, LOAD, None)?;
        overload_first_shard(&cluster, "a")?;
        cluster.kubectl.run(&["annotate", "kvcluster", "demo", "ringkv.dev/balance=first try"])?;
        operator::kill(settings)?;
        let is_done = |it: &Value| it["status"]["balance"]["completedRequest"] == "first try";
        cluster.wait("the request is completed", SETTLE_TIMEOUT, is_done)?;
        wait_balanced(&cluster)?;

        overload_first_shard(&cluster, "b")?;
        let owners = cluster.owners()?;
        operator::kill(settings)?;
        cluster.patch_spec(&json!({ "rebalance": { "parallelHandoffs": 4 } }))?;
        let settled = cluster.wait_settled(3)?;
        ensure!(is_done(&settled) && cluster.owners()? == owners, "the request was repeated");
        cluster.patch_spec(&json!({ "rebalance": { "auto": { "cooldownSeconds": 10 } } }))?;
        wait_balanced(&cluster)?;

        cluster.fill("{giant}", 0..600)?;
        cluster.wait("the status names the slot", SETTLE_TIMEOUT, |it| {
            it["status"]["balance"]["oversizedSlots"][0].is_string()
        })?;
        load.finish().map(drop)
    })
}

/// Adds twelve tenants of 4 MiB each, with hash tags that the first shard owns.
fn overload_first_shard(cluster: &Cluster, prefix: &str) -> anyhow::Result<()> {
    let owners = cluster.owners()?;
    let tags = (0..).map(|number| format!("{prefix}{number}"));
    let is_on_first = |tag: &String| {
        owners.get(ring::Point::of(tag.as_bytes())).is_some_and(|it| *it == cluster.shard(0))
    };
    tags.filter(is_on_first).take(12).try_for_each(|tag| cluster.fill(&format!("{{{tag}}}"), 0..16))
}

/// Waits until no shard has more than 1.15 times the mean size.
fn wait_balanced(cluster: &Cluster) -> anyhow::Result<()> {
    wait::until("the shards are balanced", SETTLE_TIMEOUT, || {
        let status = cluster.wait_status(3, 1)?;
        let shards = status["servers"].as_array().into_iter().flatten();
        let sizes: Vec<u64> = shards.filter_map(|shard| shard["bytes"].as_u64()).collect();
        let total: u64 = sizes.iter().sum();
        ensure!(sizes.iter().all(|size| size * 300 <= total * 115), "{sizes:?}");
        println!("    the shards have {sizes:?} bytes");
        Ok(())
    })
}
