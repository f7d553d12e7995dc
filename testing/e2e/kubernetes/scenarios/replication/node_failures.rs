//! Shell. Failover when a node dies, including while the control plane is down.

use std::time::{Duration, Instant};

use anyhow::Context;

use super::{Fixture, node_of, spec};
use crate::harness::cluster::SETTLE_TIMEOUT;
use crate::harness::namespace::exclusive_scenario;
use crate::harness::{nodes, operator};

pub(super) const FAILOVER_GOAL: Duration = Duration::from_secs(3);

fn with_node_failures(
    name: &str,
    body: impl FnOnce(&mut Fixture) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    exclusive_scenario(name, |namespace| {
        let settings = namespace.settings;
        if !settings.can_kill("a node dies") {
            return Ok(());
        }
        let mut fixture = Fixture::start(namespace, &spec(namespace))?;
        fixture.settle_spread()?;
        body(&mut fixture)?;
        fixture.finish()
    })
}

/// Returns a node that hosts a leader but no clients. Deletes leaders' pods until there is one.
pub(super) fn victim(fixture: &Fixture) -> anyhow::Result<String> {
    for _ in 0..fixture.shards {
        let (resource, pods) = (fixture.settle_spread()?, fixture.cluster.pods("node")?);
        let shards = resource["status"]["servers"].as_array().context("servers")?;
        let leaders: Vec<_> = shards.iter().filter_map(|it| it["leader"].as_str()).collect();
        if let Some(node) =
            leaders.iter().map(|it| node_of(&pods[*it])).find(|it| *it != fixture.client_node)
        {
            return Ok(node.to_owned());
        }
        fixture.cluster.kubectl.run(&["delete", "pod", leaders[0]])?;
        fixture.cluster.wait_replaced(&pods[leaders[0]])?;
    }
    anyhow::bail!("all leaders stay on {}", fixture.client_node)
}

pub(super) fn wait_replica_down(fixture: &Fixture) -> anyhow::Result<()> {
    let reported = fixture.cluster.wait("a replica is down", SETTLE_TIMEOUT, |resource| {
        resource["status"]["copies"] == "2/3"
    });
    reported.map(drop)
}

#[test]
fn nodes_die_with_and_without_the_control_plane() -> anyhow::Result<()> {
    with_node_failures("copies-deaths", |fixture| {
        let settings = fixture.cluster.settings;
        let (n_deaths, n_seconds) = if settings.is_long { (6, 300) } else { (1, 10) };
        for _ in 0..n_deaths {
            let node = victim(fixture)?;
            fixture.rescale()?;
            let dead = nodes::power_off(settings, &node)?;
            fixture.require_recovery("a node dies", FAILOVER_GOAL)?;
            wait_replica_down(fixture)?;
            drop(dead);
            fixture.settle()?;
        }
        fixture.require_event("LeaderChanged")?;

        let node = victim(fixture)?;
        let stopped = operator::stop(settings)?;
        let (control_plane, started_at) =
            (nodes::power_off(settings, "control-plane")?, Instant::now());
        let serve_until = |fixture: &mut Fixture, seconds| {
            while started_at.elapsed().as_secs() < seconds {
                fixture.applications.lap()?;
            }
            anyhow::Ok(())
        };
        serve_until(fixture, n_seconds / 2)?;
        let dead = nodes::power_off(settings, &node)?;
        fixture.require_recovery(
            "a node dies while the operator and API server are down",
            FAILOVER_GOAL,
        )?;
        serve_until(fixture, n_seconds)?;
        drop((control_plane, dead, stopped));
        // Scale, so that a status written before the outage cannot pass for settled.
        fixture.rescale()?;
        fixture.settle()?;
        fixture.require_recovery("everything recovers", FAILOVER_GOAL)
    })
}
