//! Shell. Failover when a node dies, including while the control plane is down.

use std::time::{Duration, Instant};

use anyhow::Context;

use super::{Stage, node_of, spec};
use crate::harness::cluster::SETTLED_WITHIN;
use crate::harness::namespace::scenario_alone;
use crate::harness::{nodes, operator};

pub(super) const FAILOVER: Duration = Duration::from_secs(3);

fn with_mortal_machines(
    name: &str,
    body: impl FnOnce(&mut Stage) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    scenario_alone(name, |namespace| {
        let settings = namespace.settings;
        if !settings.can_kill("a node dies") {
            return Ok(());
        }
        let mut stage = Stage::start(namespace, &spec(namespace))?;
        stage.settle_apart()?;
        body(&mut stage)?;
        stage.finish()
    })
}

/// Returns a node that hosts a leader but no clients. Deletes leaders' pods until there is one.
pub(super) fn victim(stage: &Stage) -> anyhow::Result<String> {
    for _ in 0..stage.servers {
        let (resource, pods) = (stage.settle_apart()?, stage.cluster.pods("node")?);
        let servers = resource["status"]["servers"].as_array().context("servers")?;
        let leaders: Vec<_> = servers.iter().filter_map(|it| it["leader"].as_str()).collect();
        if let Some(node) =
            leaders.iter().map(|it| node_of(&pods[*it])).find(|it| *it != stage.quiet)
        {
            return Ok(node.to_owned());
        }
        stage.cluster.kubectl.run(&["delete", "pod", leaders[0]])?;
        stage.cluster.wait_replaced(&pods[leaders[0]])?;
    }
    anyhow::bail!("all leaders stay on {}", stage.quiet)
}

pub(super) fn wait_missed(stage: &Stage) -> anyhow::Result<()> {
    let missed = stage.cluster.wait("a replica is down", SETTLED_WITHIN, |resource| {
        resource["status"]["copies"] == "2/3"
    });
    missed.map(drop)
}

#[test]
fn nodes_die_with_and_without_the_control_plane() -> anyhow::Result<()> {
    with_mortal_machines("copies-deaths", |stage| {
        let settings = stage.cluster.settings;
        let (n_deaths, n_seconds) = if settings.is_long { (6, 300) } else { (1, 10) };
        for _ in 0..n_deaths {
            let node = victim(stage)?;
            stage.rescale()?;
            let dead = nodes::power_off(settings, &node)?;
            stage.survive("a node dies", FAILOVER)?;
            wait_missed(stage)?;
            drop(dead);
            stage.settle()?;
        }
        stage.require_event("LeaderChanged")?;

        let node = victim(stage)?;
        let stopped = operator::stop(settings)?;
        let (control_plane, began) = (nodes::power_off(settings, "control-plane")?, Instant::now());
        let serve_until = |stage: &mut Stage, seconds| {
            while began.elapsed().as_secs() < seconds {
                stage.applications.lap()?;
            }
            anyhow::Ok(())
        };
        serve_until(stage, n_seconds / 2)?;
        let dead = nodes::power_off(settings, &node)?;
        stage.survive("a node dies while the operator and API server are down", FAILOVER)?;
        serve_until(stage, n_seconds)?;
        drop((control_plane, dead, stopped));
        // Scaling also proves that the status is not stale.
        stage.rescale()?;
        stage.settle()?;
        stage.survive("everything recovers", FAILOVER)
    })
}
