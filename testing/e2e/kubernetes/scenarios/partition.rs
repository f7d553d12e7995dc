//! Shell. A disconnected node makes only its own ranges unavailable. Clients get clear errors after
//! a bounded wait, and the ranges recover when the node is reconnected.

use anyhow::{Context, ensure};
use e2e::client_error::ErrorKind;
use e2e::history::unix_ms;
use e2e::outage::Victim;

use super::drain::node_of;
use super::small;
use crate::harness::cluster::Cluster;
use crate::harness::load::{Load, Settings};
use crate::harness::namespace::exclusive_scenario;
use crate::harness::nodes;

/// The longest that a client may wait for an error from an unreachable shard, in a long run.
const MAX_REFUSAL_DELAY_MS: u64 = 20_000;

#[test]
fn a_disconnected_node_affects_only_its_own_ranges() -> anyhow::Result<()> {
    exclusive_scenario("partition", |namespace| {
        if !namespace.settings.can_break_nodes("a node is disconnected") {
            return Ok(());
        }
        let nodes = nodes::names(namespace.settings)?;
        let cluster = Cluster::start(namespace, "demo", &small(3))?;
        let storage_pods = cluster.pods("node")?;
        let routers = cluster.pods("router")?;
        // Pick a node with a storage pod and, if possible, no router. The load runs elsewhere.
        let has_router = |node: &str| routers.values().any(|pod| node_of(pod) == node);
        // Avoid the operator's node, or the status could not be updated.
        let operator = crate::harness::operator::wait_ready(namespace.settings)?;
        let others = || storage_pods.values().filter(|pod| node_of(pod) != node_of(&operator));
        let victim = others()
            .find(|pod| !has_router(node_of(pod)))
            .or_else(|| others().next())
            .context("every storage pod is on the operator's node")?;
        let (victim, node) = (crate::harness::pod::name(victim).to_owned(), node_of(victim));
        let client_node =
            nodes.iter().find(|other| *other != node).context("there is only one node")?;
        let mut load = Load::start(&cluster, Settings::default(), Some(client_node))?;

        let started_at = unix_ms();
        let cut = nodes::disconnect(node)?;
        let isolated_ms = unix_ms();
        nodes::wait_ready(namespace.settings, node, false)?;
        cluster.wait_condition("Available", "False", nodes::DETECTION_TIMEOUT)?;
        drop(cut);
        nodes::wait_ready(namespace.settings, node, true)?;
        cluster.wait_settled(3)?;
        load.record_outage(Victim::Shard(victim.clone()), started_at);
        if has_router(node) {
            load.record_outage(Victim::IsolatedRouter { isolated_ms }, started_at);
        }
        let errors = load.finish()?.errors;
        let refusals: Vec<_> = errors.iter().filter(|it| it.kind == ErrorKind::TryAgain).collect();
        ensure!(!refusals.is_empty(), "no key was refused: was the node disconnected?");
        // If a router was on the disconnected node, skip the requests sent before the cut: that
        // router could not reply to them until the node was reconnected.
        let bounded = refusals.iter().filter(|e| !has_router(node) || e.called_ms > isolated_ms);
        let waits = bounded.map(|error| error.replied_ms.saturating_sub(error.called_ms));
        let slowest = waits.max().unwrap_or_default();
        if namespace.settings.is_long {
            ensure!(slowest <= MAX_REFUSAL_DELAY_MS, "an error for {victim} took {slowest} ms");
        }
        println!("    errors for {victim} arrived within {slowest} ms");
        Ok(())
    })
}
