//! Shell. Replicas that start on only two nodes are reported, and spread out when a third appears.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::pvcs::{Audit, require_kept};
use super::{Fixture, LOW_RATE, Volumes, healing_spec, node_of};
use crate::harness::cluster::{AVAILABLE_TIMEOUT, has_reason};
use crate::harness::namespace::{Namespace, scenario};
use crate::harness::nodes;
use crate::harness::pod::{self, has_condition};
use crate::harness::pool::Pool;
use crate::harness::watch::{Event, Watch};

#[test]
fn colocated_pods_move_with_their_networked_volumes() -> anyhow::Result<()> {
    scenario("colocated-networked", |namespace| separate(namespace, Volumes::Networked, 3))
}

#[test]
fn colocated_pods_get_a_new_node_bound_volume_unless_it_is_retained() -> anyhow::Result<()> {
    scenario("colocated-bound", |namespace| separate(namespace, Volumes::NodeBound, 3))
}

#[test]
fn four_colocated_pods_keep_three_replicas_while_one_moves() -> anyhow::Result<()> {
    scenario("colocated-four", |namespace| separate(namespace, Volumes::NodeBound, 4))
}

fn separate(namespace: &Namespace, volumes: Volumes, shards: usize) -> anyhow::Result<()> {
    let Some(mut spec) = healing_spec(namespace, volumes)? else { return Ok(()) };
    let nodes = nodes::names(namespace.settings)?;
    let third = nodes.get(2).context("three nodes")?;
    let pool = Pool::of(namespace, &nodes[..2])?;
    spec["replicas"] = json!(shards);
    spec["node"] = json!({ "nodeSelector": pool.selector() });
    // `Retain` blocks only the moves that need a new volume.
    spec["pvcRetentionPolicy"] = json!({ "whenReplaced": "Retain" });
    let mut fixture = Fixture::with_rate(namespace, &spec, LOW_RATE)?;
    let cluster = fixture.cluster.clone();
    cluster.wait("the shared node is reported", AVAILABLE_TIMEOUT, is_colocated)?;

    let (pods, statuses) = (Watch::storage_pods(&cluster)?, Watch::resource(&cluster)?);
    let audit = Audit::start(&cluster)?;
    pool.add(third)?;
    if volumes == Volumes::NodeBound {
        require_kept(&cluster)?;
        cluster.patch_spec(&json!({ "pvcRetentionPolicy": { "whenReplaced": "Delete" } }))?;
    }
    let resource = fixture.settle_spread()?;
    ensure!(has_condition(&resource, "Degraded", "False"), "{}", resource["status"]);
    fixture.require_no_errors("the replicas are spread", Duration::MAX)?;

    let statuses = statuses.stop()?;
    cluster.require_never_degraded(&statuses)?;
    let moved = require_one_move(&pods.stop()?, &statuses, shards, third)?;
    match volumes {
        Volumes::NodeBound => audit.require_only(&format!("data-{moved}"), "SharedMachine")?,
        Volumes::Networked => audit.require_none()?,
    }
    if shards > 3 {
        require_three_replicas(&statuses)?;
    }
    fixture.finish()
}

/// Checks that every leader had three in-sync replicas. One of them may be a former leader that is
/// restarting as a follower, which keeps its data.
fn require_three_replicas(statuses: &[Event]) -> anyhow::Result<()> {
    let mut leaders = BTreeSet::new();
    let mut restarting = BTreeSet::new();
    for status in statuses.iter().map(|event| &event.object["status"]) {
        for shard in status["servers"].as_array().context("the status lists no shards")? {
            let name = shard["name"].as_str();
            // Only a leader knows which replicas are in sync.
            let Some(leader) = shard["leader"].as_str() else { continue };
            leaders.insert((name, leader));
            let replicas = shard["copies"].as_object().context("a shard lists no replicas")?;
            let n_in_sync = replicas.values().filter(|state| *state == "Complete").count();
            // A former leader is excused only until it is in sync again.
            for (pod, state) in replicas {
                let replica = (name, pod.as_str());
                if state == "Complete" {
                    restarting.remove(&replica);
                } else if leaders.remove(&replica) {
                    restarting.insert(replica);
                }
            }
            let is_restarting =
                replicas.keys().any(|pod| restarting.contains(&(name, pod.as_str())));
            ensure!(n_in_sync + usize::from(is_restarting) >= 3, "{status}");
        }
    }
    ensure!(!leaders.is_empty(), "no status names a leader");
    Ok(())
}

fn is_colocated(resource: &Value) -> bool {
    resource["status"]["phase"] == "SharedMachine"
        && has_condition(resource, "Ready", "True")
        && [("Degraded", "True"), ("Spread", "False")].into_iter().all(|(kind, status)| {
            has_condition(resource, kind, status) && has_reason(resource, kind, "SharedMachine")
        })
}

/// Checks that exactly one pod restarted, once, and that `Spread` was not true before it reached
/// the new node. Returns the pod's name.
fn require_one_move(
    pods: &[Event],
    statuses: &[Event],
    shards: usize,
    node: &str,
) -> anyhow::Result<String> {
    let scheduled = pods.iter().map(|event| &event.object).filter(|it| !node_of(it).is_empty());
    let started: BTreeSet<_> =
        scheduled.map(|it| (pod::name(it), node_of(it), pod::uid(it))).collect();
    ensure!(started.len() == shards + 1, "expected exactly one pod restart: {started:#?}");
    let arrival = pods.iter().find(|event| node_of(&event.object) == node);
    let arrival = arrival.with_context(|| format!("no pod has moved to {node}"))?;
    for event in statuses.iter().filter(|event| event.version() < arrival.version()) {
        let resource = &event.object;
        ensure!(!has_condition(resource, "Spread", "True"), "too early: {}", resource["status"]);
    }
    Ok(pod::name(&arrival.object).to_owned())
}
