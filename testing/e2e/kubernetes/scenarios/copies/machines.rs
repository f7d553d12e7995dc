//! Shell. Machines that die: for a moment, while the control plane is away, and for good.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::json;

use super::{Stage, node_of, spec};
use crate::harness::cluster::{SETTLED_WITHIN, condition};
use crate::harness::namespace::scenario_alone;
use crate::harness::{nodes, operator};

const FAILOVER: Duration = Duration::from_secs(3);

fn with_mortal_machines(
    name: &str,
    body: impl FnOnce(&mut Stage) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    scenario_alone(name, |namespace| {
        let settings = namespace.settings;
        if settings.kind_cluster.is_none() && !settings.can_break_nodes("a machine dies") {
            return Ok(());
        }
        let mut stage = Stage::start(namespace, &spec(namespace))?;
        stage.settle_apart()?;
        body(&mut stage)?;
        stage.finish()
    })
}

/// A machine without clients on which a copy leads. Where there is none, leaders are sent there.
fn victim(stage: &Stage) -> anyhow::Result<String> {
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

fn wait_missed(stage: &Stage) -> anyhow::Result<()> {
    let missed = stage
        .cluster
        .wait("a copy is missed", SETTLED_WITHIN, |resource| resource["status"]["copies"] == "2/3");
    missed.map(drop)
}

#[test]
fn machines_die_with_and_without_the_control_plane() -> anyhow::Result<()> {
    with_mortal_machines("copies-deaths", |stage| {
        let settings = stage.cluster.settings;
        let (n_deaths, n_seconds) = if settings.is_long { (6, 300) } else { (1, 10) };
        for _ in 0..n_deaths {
            let node = victim(stage)?;
            stage.rescale()?;
            let dead = nodes::power_off(settings, &node)?;
            stage.survive("a machine dies", FAILOVER)?;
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
        stage.survive("a machine dies without operator and API server", FAILOVER)?;
        serve_until(stage, n_seconds)?;
        drop((control_plane, dead, stopped));
        // Which also shows that the status is no old one.
        stage.rescale()?;
        stage.settle()?;
        stage.survive("all come back", FAILOVER)
    })
}

#[test]
fn a_machine_that_stays_dead_is_healed_and_a_new_one_is_used() -> anyhow::Result<()> {
    with_mortal_machines("copies-healing", |stage| {
        let (cluster, node) = (stage.cluster.clone(), victim(stage)?);
        let dead = nodes::power_off(cluster.settings, &node)?;
        stage.survive("a machine dies", FAILOVER)?;
        wait_missed(stage)?;
        let pods = cluster.pods("node")?;
        let (needed, _) = pods.iter().find(|(_, pod)| node_of(pod) != node).context("a pod")?;
        let namespace = pods[needed]["metadata"]["namespace"].as_str().unwrap_or_default();
        let path = format!("/api/v1/namespaces/{namespace}/pods/{needed}/eviction");
        let name = json!({ "name": needed });
        let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": name });
        let evict = ["create", "--raw", &path, "--filename=-"];
        let refusal = cluster.kubectl.output(&evict, Some(&eviction.to_string()))?.stderr;
        ensure!(refusal.contains("disruption budget"), "{refusal}");

        cluster.patch_spec(&json!({ "replaceAfterSeconds": 10 }))?;
        let healed = cluster.wait_settled(3)?;
        let spread = condition(&healed, "Spread").context("Spread")?;
        ensure!(healed["status"]["copies"] == "3/3" && spread["reason"] == "SharedMachine");
        stage.require_event("VolumeGivenUp")?;
        drop(dead);
        stage.settle_apart()?;
        stage.survive("it is healed", Duration::from_secs(1))
    })
}
