//! Shell. Scales from 3 to 5, 2 and 4 shards under load, while the operator, a router, a handoff
//! source and a handoff target are each killed once.

use anyhow::{Context, ensure};
use e2e::history::unix_ms;
use e2e::outage::Victim;
use serde_json::Value;

use super::slow;
use crate::harness::cluster::Cluster;
use crate::harness::load::{Load, Settings};
use crate::harness::namespace::exclusive_scenario;
use crate::harness::watch::{Event, Watch};
use crate::harness::{operator, pod};

const BYTES_PER_SECOND: u32 = 100_000;
const LOAD: Settings = Settings { keys: 12_000, value_bytes: 400, rate: 600 };

#[test]
fn three_five_two_four_under_load_and_kills() -> anyhow::Result<()> {
    exclusive_scenario("scaling", |namespace| {
        let cluster = Cluster::start(namespace, "demo", &slow(3, BYTES_PER_SECOND))?;
        let mut load = Load::start(&cluster, LOAD, None)?;
        let pods = Watch::storage_pods(&cluster)?;
        let resource = Watch::resource(&cluster)?;
        cluster.wait_status(3, 1)?;
        cluster.require_plan(3, 5)?;

        cluster.scale(5)?;
        cluster.wait_rebalancing()?;
        cluster.wait_response("/status?count=false", "a router reports handoffs", |status| {
            has_moved_keys(&status["rebalance"], 3, 5)
        })?;
        kill_storage_pod(&cluster, &mut load, 0).context("a source")?;
        operator::kill(cluster.settings)?;
        cluster.wait_settled(5)?;
        load.record_ring()?;
        cluster.wait_pvcs(0..5)?;
        let status = cluster.wait_status(5, 1)?;
        ensure!(has_moved_keys(&status["last_rebalance"], 3, 5), "{status}");

        cluster.scale(2)?;
        cluster.wait_rebalancing()?;
        kill_storage_pod(&cluster, &mut load, 1).context("a target")?;
        kill_router(&cluster, &mut load)?;
        cluster.wait_settled(2)?;
        load.record_ring()?;
        cluster.wait_pvcs(0..2)?;

        cluster.scale(4)?;
        cluster.wait_settled(4)?;
        load.record_ring()?;
        cluster.wait_pvcs(0..4)?;

        load.finish()?;
        require_scaling_events(&cluster)?;
        require_drained_before_deletion(&pods.stop()?, &resource.stop()?)
    })
}

/// Whether a rebalance in a router's status has this size, and has moved keys in some handoff.
fn has_moved_keys(rebalance: &Value, from: usize, to: usize) -> bool {
    let has_moved = |list: &str| {
        let mut entries = rebalance[list].as_array().into_iter().flatten();
        entries.any(|entry| entry["keys_moved"].as_u64() > Some(0))
    };
    rebalance["from"] == from
        && rebalance["to"] == to
        && has_moved("handoffs")
        && has_moved("pairs")
}

fn kill_storage_pod(cluster: &Cluster, load: &mut Load, ordinal: usize) -> anyhow::Result<()> {
    let name = cluster.shard(ordinal);
    let before = cluster.pod(&name)?;
    let started_at = unix_ms();
    pod::kill(cluster.settings, &cluster.kubectl, &before)?;
    cluster.wait_replaced(&before)?;
    load.record_outage(Victim::Shard(name), started_at);
    Ok(())
}

fn kill_router(cluster: &Cluster, load: &mut Load) -> anyhow::Result<()> {
    let routers = cluster.pods("router")?;
    let router = routers.values().next().context("there is no router")?;
    let started_at = unix_ms();
    pod::kill(cluster.settings, &cluster.kubectl, router)?;
    cluster.wait_routers()?;
    load.record_outage(Victim::Router, started_at);
    Ok(())
}

/// Checks that the events name the shards that joined and left.
fn require_scaling_events(cluster: &Cluster) -> anyhow::Result<()> {
    let events = cluster.events()?;
    for shard in ["demo-3", "demo-4"] {
        let is_named = events.iter().any(|event| event.contains(shard));
        ensure!(is_named, "no event names {shard}: {events:#?}");
    }
    Ok(())
}

/// Checks that no pod was deleted while its shard was still in the ring or owned any range.
fn require_drained_before_deletion(pods: &[Event], resource: &[Event]) -> anyhow::Result<()> {
    for name in ["demo-2", "demo-3", "demo-4"] {
        // The first deletion of this pod, which belongs to the scale-down from five shards.
        let deletion = pods.iter().find(|event| {
            pod::name(&event.object) == name
                && !event.object["metadata"]["deletionTimestamp"].is_null()
        });
        let deletion = deletion.with_context(|| format!("{name} never left"))?;
        let before = resource.iter().rfind(|event| event.version() < deletion.version());
        let status = &before.context("no earlier status")?.object["status"];
        ensure!(!is_member(status, name), "{name} was deleted while in the ring: {status:#}");
        let shard = shard(status, name);
        let share = shard.map(|shard| shard["share"].as_str().unwrap_or_default().to_owned());
        ensure!(
            share.as_deref().is_none_or(|share| share.starts_with("0.0")),
            "{name} was deleted while it owned {share:?}: {status:#}"
        );
    }
    Ok(())
}

fn is_member(status: &Value, name: &str) -> bool {
    let members = status["ring"]["members"].as_array();
    members.is_some_and(|members| members.iter().any(|member| member["name"] == name))
}

fn shard<'a>(status: &'a Value, name: &str) -> Option<&'a Value> {
    status["servers"].as_array()?.iter().find(|shard| shard["name"] == name)
}
