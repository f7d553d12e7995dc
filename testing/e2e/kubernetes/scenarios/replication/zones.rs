//! Shell. A cluster as it runs in a cloud: each zone has two nodes, and each volume has a fixed
//! size and is bound to its zone.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::json;

use super::node_failures::{FAILOVER_GOAL, wait_replica_down};
use super::pvcs::Audit;
use super::{Fixture, node_of, spec};
use crate::harness::cluster::SETTLE_TIMEOUT;
use crate::harness::namespace::exclusive_scenario;
use crate::harness::undo::Undo;
use crate::harness::{nodes, wait};

/// How full the volumes are during the faults.
const USED_SHARE: f64 = 0.6;
/// The number of values that are written between two measurements of the volumes.
const FILL_STEP: u32 = 16;

#[test]
fn a_volume_stays_in_its_zone_and_the_cluster_survives_the_zone() -> anyhow::Result<()> {
    exclusive_scenario("zones", |namespace| {
        let settings = namespace.settings;
        if !settings.can_break_nodes("zones of several nodes") {
            return Ok(());
        }
        let mut spec = spec(namespace);
        spec["storage"] = json!({ "class": "zonal", "size": "1Gi" });
        let mut fixture = Fixture::start(namespace, &spec)?;
        let cluster = fixture.cluster.clone();
        fixture.settle_spread()?;
        let mut written = 0;
        wait::until("the volumes are filled", SETTLE_TIMEOUT, || {
            cluster.fill("ballast:", written..written + FILL_STEP)?;
            written += FILL_STEP;
            let used = cluster.disk_used_share()?;
            ensure!(used >= USED_SHARE, "{used:.2} is used");
            Ok(())
        })?;

        let zones = nodes::zones(settings)?;
        let pods = cluster.pods("node")?;
        let used: BTreeSet<&String> = pods.values().map(|pod| &zones[node_of(pod)]).collect();
        ensure!(used.len() == 3, "the storage pods are in {used:?}");
        let pod = pods.values().find(|pod| zones[node_of(pod)] != zones[&fixture.client_node]);
        let pod = pod.context("all pods are in the zone of the clients")?;
        let zone = &zones[node_of(pod)];
        let audit = Audit::start(&cluster)?;

        let drained = nodes::drain(settings, node_of(pod))?;
        let moved = cluster.wait_replaced(pod)?;
        ensure!(zones[node_of(&moved)] == *zone, "it moved to {}", node_of(&moved));
        drop(drained);
        fixture.settle_spread()?;
        fixture.require_no_errors("a pod moves within its zone", Duration::MAX)?;

        // The drain has moved the leaders out of that zone, so the third one fails.
        let spared = [zone, &zones[&fixture.client_node]];
        let zone = zones.values().find(|zone| !spared.contains(zone)).context("too few zones")?;
        let in_zone = zones.keys().filter(|node| zones[*node] == *zone);
        let dead = in_zone.map(|node| nodes::power_off(settings, node));
        let dead = dead.collect::<anyhow::Result<Vec<Undo>>>()?;
        ensure!(dead.len() == 2, "the zones are {zones:?}");
        fixture.require_recovery("a zone fails", FAILOVER_GOAL)?;
        wait_replica_down(&fixture)?;
        drop(dead);
        fixture.settle_spread()?;
        fixture.require_recovery("the zone returns", Duration::MAX)?;
        audit.require_none()?;
        fixture.finish()
    })
}
