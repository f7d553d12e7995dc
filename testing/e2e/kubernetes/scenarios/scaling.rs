//! Shell. Scales from 3 to 5, 2 and 4 shards under load, while the operator, a router, a handoff
//! source and a handoff target are each killed once.

use anyhow::{Context, ensure};
use e2e::history::unix_ms;
use e2e::outage::Victim;
use serde_json::Value;

use super::slow;
use crate::harness::cluster::Cluster;
use crate::harness::load::{Load, Settings};
use crate::harness::namespace::scenario_alone;
use crate::harness::watch::{Event, Watch};
use crate::harness::{operator, pod};

const BYTES_PER_SECOND: u32 = 100_000;
const LOAD: Settings = Settings { keys: 12_000, value_bytes: 400, rate: 600 };

#[test]
fn three_five_two_four_under_load_and_kills() -> anyhow::Result<()> {
    scenario_alone("scaling", |namespace| {
        let cluster = Cluster::start(namespace, "demo", &slow(3, BYTES_PER_SECOND))?;
        let mut load = Load::start(&cluster, LOAD, None)?;
        let pods = Watch::servers(&cluster)?;
        let resource = Watch::resource(&cluster)?;

        cluster.scale(5)?;
        cluster.wait_moving()?;
        kill_server(&cluster, &mut load, 0).context("a source")?;
        operator::kill(cluster.settings)?;
        cluster.wait_settled(5)?;
        load.note_ring()?;
        cluster.wait_claims(0..5)?;

        cluster.scale(2)?;
        cluster.wait_moving()?;
        kill_server(&cluster, &mut load, 1).context("a target")?;
        kill_router(&cluster, &mut load)?;
        cluster.wait_settled(2)?;
        load.note_ring()?;
        cluster.wait_claims(0..2)?;

        cluster.scale(4)?;
        cluster.wait_settled(4)?;
        load.note_ring()?;
        cluster.wait_claims(0..4)?;

        load.finish()?;
        require_told(&cluster)?;
        require_left_with_nothing(&pods.stop()?, &resource.stop()?)
    })
}

fn kill_server(cluster: &Cluster, load: &mut Load, ordinal: usize) -> anyhow::Result<()> {
    let name = cluster.server(ordinal);
    let before = cluster.pod(&name)?;
    let began = unix_ms();
    pod::kill(cluster.settings, &cluster.kubectl, &before)?;
    cluster.wait_replaced(&before)?;
    load.note_outage(Victim::Server(name), began);
    Ok(())
}

fn kill_router(cluster: &Cluster, load: &mut Load) -> anyhow::Result<()> {
    let routers = cluster.pods("router")?;
    let router = routers.values().next().context("there is no router")?;
    let began = unix_ms();
    pod::kill(cluster.settings, &cluster.kubectl, router)?;
    cluster.wait_routers()?;
    load.note_outage(Victim::Router, began);
    Ok(())
}

/// Checks that the events name the shards that joined and left.
fn require_told(cluster: &Cluster) -> anyhow::Result<()> {
    let events = cluster.events()?;
    for server in ["demo-3", "demo-4"] {
        let told = events.iter().any(|event| event.contains(server));
        ensure!(told, "no event names {server}: {events:#?}");
    }
    Ok(())
}

/// Checks that no pod was deleted while its shard was still in the ring or owned any range.
fn require_left_with_nothing(pods: &[Event], resource: &[Event]) -> anyhow::Result<()> {
    for name in ["demo-2", "demo-3", "demo-4"] {
        // The first deletion of this pod, which belongs to the scale-down from five shards.
        let asked = pods.iter().find(|event| {
            pod::name(&event.object) == name
                && !event.object["metadata"]["deletionTimestamp"].is_null()
        });
        let asked = asked.with_context(|| format!("{name} never left"))?;
        let before = resource.iter().rfind(|event| event.version() < asked.version());
        let status = &before.context("no earlier status")?.object["status"];
        ensure!(!is_member(status, name), "{name} was deleted while in the ring: {status:#}");
        let server = server(status, name);
        let share = server.map(|server| server["share"].as_str().unwrap_or_default().to_owned());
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

fn server<'a>(status: &'a Value, name: &str) -> Option<&'a Value> {
    status["servers"].as_array()?.iter().find(|server| server["name"] == name)
}
