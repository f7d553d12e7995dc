//! Shell. A hibernated cluster keeps its data, and the nodes that hold it.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use e2e::history::unix_ms;
use e2e::outage::Victim;
use serde_json::json;

use super::pvcs::{self, Audit};
use super::{Volumes, healing_spec, node_of};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, has_reason};
use crate::harness::load::{self, Load};
use crate::harness::namespace::exclusive_scenario;
use crate::harness::{nodes, operator, wait};

/// The rate keeps the errors during hibernation within what the load's report can hold.
const LOAD: load::Settings = load::Settings { keys: 2_000, value_bytes: 500, rate: 30 };

#[test]
fn a_cluster_hibernates_during_a_rebalance_and_wakes_with_its_data() -> anyhow::Result<()> {
    exclusive_scenario("hibernation", |namespace| {
        let Some(mut spec) = healing_spec(namespace, Volumes::Networked)? else { return Ok(()) };
        spec["tls"] = json!({});
        spec["rebalance"] = json!({ "maxBytesPerSecond": 4_096 });
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        // The volume does not exist, and the Job that waits for it must not delay hibernation.
        let backup = json!({ "location": "/", "volumeClaim": "none", "schedule": "@yearly" });
        cluster.patch_spec(&json!({ "backup": backup }))?;
        cluster.wait_routers()?;
        let before = cluster.wait_tls("Required")?;
        let mut load = Load::start_round(&cluster, LOAD, 1, Some(&cluster.client_ca()?))?;
        let audit = Audit::start(&cluster)?;
        cluster.scale(4)?;
        cluster.wait_rebalancing()?;

        let since_ms = unix_ms();
        cluster.patch_spec(&json!({ "hibernated": true }))?;
        operator::kill(namespace.settings)?;
        let asleep = cluster.wait_condition("Hibernated", "True", SETTLE_TIMEOUT)?;
        ensure!(asleep["status"]["rebalance"].is_object(), "the rebalance had finished");
        // The object of a pod outlives its processes for a moment.
        let not_ended = "--field-selector=status.phase!=Succeeded,status.phase!=Failed";
        let pods = cluster.kubectl.list(&["pods", &cluster.selector(), not_ended])?;
        ensure!(pods.is_empty(), "{} pods are left", pods.len());
        wait_suspended(&cluster, true)?;
        cluster.kubectl.run(&["annotate", "kvc", "demo", "ringkv.dev/renew-certificates=1"])?;
        pvcs::require_kept(&cluster)?;
        ensure!(cluster.mounted()? != before, "no certificate is renewed during hibernation");

        cluster.patch_spec(&json!({ "hibernated": null, "rebalance": null }))?;
        cluster.wait_condition("Hibernated", "False", SETTLE_TIMEOUT)?;
        operator::kill(namespace.settings)?;
        cluster.wait_condition("Available", "True", SETTLE_TIMEOUT)?;
        load.record_outage(Victim::Everything, since_ms);
        cluster.wait_settled(4)?;
        wait_suspended(&cluster, false)?;
        audit.require_none()?;
        // The clients still trust only the CA from before.
        load.finish().map(drop)
    })
}

#[test]
fn the_nodes_of_local_volumes_cannot_be_drained_and_their_loss_is_reported() -> anyhow::Result<()> {
    exclusive_scenario("idle-nodes", |namespace| {
        let settings = namespace.settings;
        let spec = healing_spec(namespace, Volumes::NodeBound)?;
        let Some(spec) = spec.filter(|_| settings.can_break_nodes("a lost node")) else {
            return Ok(());
        };
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        let nodes_of = |component| -> anyhow::Result<BTreeSet<String>> {
            let pods = cluster.pods(component)?;
            let running = pods.values().filter(|pod| pod["status"]["phase"] == "Running");
            Ok(running.map(|pod| node_of(pod).to_owned()).collect())
        };
        let wait_held = |expected: &BTreeSet<String>| {
            wait::until(&format!("the placeholders are on {expected:?}"), SETTLE_TIMEOUT, || {
                let held = nodes_of("placeholder")?;
                ensure!(held == *expected, "{held:?}");
                Ok(())
            })
        };
        let used = nodes_of("node")?;
        cluster.patch_spec(&json!({ "hibernated": true }))?;
        operator::kill(settings)?;
        cluster.wait_condition("Hibernated", "True", SETTLE_TIMEOUT)?;
        wait_held(&used)?;

        let operator = operator::wait_ready(settings)?;
        let node = used.iter().find(|node| *node != node_of(&operator)).context("too few nodes")?;
        let drain = ["drain", node, "--dry-run=server", "--ignore-daemonsets", "--timeout=3s"];
        let refusal = cluster.kubectl.run(&drain).err().context("the node was drained")?;
        ensure!(format!("{refusal:#}").contains("disruption budget"), "{refusal:#}");

        let _lost = nodes::lose(node)?;
        cluster.wait("the loss is reported", SETTLE_TIMEOUT, |it| {
            has_reason(it, "Degraded", "VolumeUnreachable")
        })?;
        cluster.patch_spec(&json!({ "hibernated": null }))?;
        operator::kill(settings)?;
        cluster.wait_settled(3)?;
        wait_held(&BTreeSet::new())
    })
}

fn wait_suspended(cluster: &Cluster, expected: bool) -> anyhow::Result<()> {
    wait::until(&format!("suspend is {expected} in the CronJob"), SETTLE_TIMEOUT, || {
        let spec = &cluster.kubectl.get(&["cronjob", "demo-backup"])?["spec"];
        ensure!(spec["suspend"] == expected, "{}", spec["suspend"]);
        Ok(())
    })
}
