//! Shell. examples/production.yaml through its whole life, on six nodes in three zones.

mod checks;
mod copy;
mod example;
mod full_database;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use e2e::history::unix_ms;
use e2e::outage::Victim;
use serde_json::{Value, json};

use self::checks::{Impact, require_health, require_replies, run_ringkv, wait_layout};
use self::example::Example;
use super::node_of;
use super::pvcs::require_kept;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, condition, has_reason};
use crate::harness::load::{self, Load};
use crate::harness::namespace::{Namespace, exclusive_scenario_within};
use crate::harness::undo::Undo;
use crate::harness::watch::Watch;
use crate::harness::{nodes, operator, wait};
use crate::scenarios::image_roll::{set_broken_image, wait_image};

/// The rate keeps the errors of two zone outages within what the load's report can hold.
const LOAD: load::Settings = load::Settings { keys: 2_000, value_bytes: 100, rate: 50 };
/// How full the volumes are.
const USED_SHARE: f64 = 0.6;
/// How full a scale-in would leave one of them, which is more than the operator accepts.
const ALMOST_FULL_SHARE: f64 = 0.89;
/// The number of values that are written between two measurements of the volumes.
const FILL_STEP: u32 = 32;
/// Time for the replicas to move, or for a restore.
const STEP_TIMEOUT: Duration = Duration::from_mins(10);

/// The cluster of the example, under checked writes.
struct Life<'a> {
    example: &'a Example,
    cluster: Cluster,
    load: Load,
    /// The node of the operator, the load and the object storage. Its zone never fails.
    client_node: &'a str,
}

#[test]
fn the_production_example_lives_through_upgrades_outages_and_restores() -> anyhow::Result<()> {
    exclusive_scenario_within("production", Duration::from_hours(1), |namespace| {
        if !namespace.settings.can_break_nodes("zones of several nodes") {
            return Ok(());
        }
        let operator = operator::wait_ready(namespace.settings)?;
        let Some(example) = Example::read(namespace, node_of(&operator))? else { return Ok(()) };
        let mut life = Life::create(namespace, &example, node_of(&operator))?;
        life.upgrade()?;
        life.drain()?;
        life.lose_zones()?;
        life.scale()?;
        copy::restore_beside(life, namespace)
    })
}

impl<'a> Life<'a> {
    fn create(
        namespace: &Namespace,
        example: &'a Example,
        client_node: &'a str,
    ) -> anyhow::Result<Self> {
        let cluster = example.apply(namespace, &json!({}))?;
        let statuses = Watch::resource(&cluster)?;
        wait_layout(&cluster)?;
        ensure!(has_reason(&cluster.get()?, "Restored", "NoBackupFound"), "something was restored");
        require_health(&cluster, statuses, Impact::Routine).context("the creation")?;
        let load = Load::start_secured(&cluster, LOAD, client_node)?;
        let mut life = Self { example, cluster, load, client_node };
        life.step("the volumes are filled", Impact::Routine, |Life { cluster, .. }| {
            fill(cluster, "ballast:", USED_SHARE, used_share)
        })?;
        Ok(life)
    }

    /// Runs `action`, and checks that the cluster then returns to an even layout, with all the PVCs
    /// that it still needs and a new restore point.
    fn step(
        &mut self,
        what: &str,
        impact: Impact,
        action: impl FnOnce(&Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (started_at, since_ms) = (Instant::now(), unix_ms());
        let before = self.cluster.pvcs()?;
        let statuses = Watch::resource(&self.cluster)?;
        let checked = action(self).and_then(|()| {
            let n_pods = wait_layout(&self.cluster)?;
            self.cluster.wait_pvcs(0..n_pods)?;
            let after = self.cluster.pvcs()?;
            let is_kept = |(name, uid)| before.get(name).is_none_or(|earlier| earlier == uid);
            ensure!(after.iter().all(is_kept), "PVCs were replaced: {before:?}, {after:?}");
            self.example.wait_restore_points(1)?;
            require_health(&self.cluster, statuses, impact)
        });
        checked.with_context(|| what.to_owned())?;
        // The load does not retry when a router stops, as real clients do.
        let victim = if impact == Impact::Outage { Victim::Everything } else { Victim::Router };
        self.load.record_outage(victim, since_ms);
        println!("    {what}: {:.0?}", started_at.elapsed());
        Ok(())
    }

    fn upgrade(&mut self) -> anyhow::Result<()> {
        self.step(
            "the image is mistyped",
            Impact::Visible,
            |Life { cluster, example, .. }| {
                set_broken_image(cluster)?;
                let is_blocked = |it: &Value| has_reason(it, "Degraded", "Blocked");
                cluster.wait("the update is blocked", SETTLE_TIMEOUT, is_blocked)?;
                example.wait_restore_points(1)?;
                cluster.patch_spec(&json!({ "image": null }))
            },
        )?;
        self.step("the image is updated", Impact::Routine, |Life { cluster, .. }| {
            cluster.patch_spec(&json!({ "image": cluster.settings.next_image }))?;
            wait::until("the update ends", STEP_TIMEOUT, || {
                wait_image(cluster, &cluster.settings.next_image)
            })
        })
    }

    /// The evicted pod can only share the other node of its zone, and has to be moved back.
    fn drain(&mut self) -> anyhow::Result<()> {
        self.step("a node is drained", Impact::Routine, |Life { cluster, client_node, .. }| {
            let pods = cluster.pods("node")?;
            let pod = pods.values().find(|pod| node_of(pod) != *client_node).context("no pod")?;
            let _drained = nodes::drain(cluster.settings, node_of(pod))?;
            cluster.wait_replaced(pod).map(drop)
        })
    }

    fn lose_zones(&mut self) -> anyhow::Result<()> {
        let settings = self.cluster.settings;
        let zones = nodes::zones(settings)?;
        let spared = &zones[self.client_node];
        for zone in BTreeSet::from_iter(zones.values().filter(|zone| *zone != spared)) {
            self.step("a zone fails", Impact::Outage, |Life { cluster, example, .. }| {
                let in_zone = zones.keys().filter(|node| zones[*node] == *zone);
                let dead = in_zone.map(|node| nodes::power_off(settings, node));
                let _dead = dead.collect::<anyhow::Result<Vec<Undo>>>()?;
                cluster.wait("the zone's volumes are kept", STEP_TIMEOUT, |it| {
                    message(it, "Degraded").contains("no spare zone")
                })?;
                require_kept(cluster)?;
                require_replies(cluster, &[(&format!("SET zone {zone}"), "OK")])?;
                example.wait_restore_points(1)
            })?;
        }
        Ok(())
    }

    fn scale(&mut self) -> anyhow::Result<()> {
        self.step("a scale-in is held", Impact::Visible, |Life { cluster, .. }| {
            fill(cluster, "more:", ALMOST_FULL_SHARE, share_after_scale_in)?;
            wait::until("the plan names both risks", SETTLE_TIMEOUT, || {
                let plan = run_ringkv(cluster, &["plan", "--shards=5"])?;
                let says = |field: &str, text: &str| plan[field].to_string().contains(text);
                ensure!(says("refused", "% full") && says("warnings", "in one zone"), "{plan}");
                Ok(())
            })?;
            cluster.scale(5)?;
            let held = cluster.wait("the status names both risks", SETTLE_TIMEOUT, |it| {
                ["force-scale-in=5", "in one zone"]
                    .iter()
                    .all(|text| message(it, "Degraded").contains(text))
            })?;
            checks::require_even(cluster, &held)?;
            cluster.scale(6)
        })?;
        self.step("a scale-in is forced", Impact::Routine, |Life { cluster, .. }| {
            cluster.kubectl.run(&[
                "annotate",
                "kvc",
                &cluster.name,
                "ringkv.dev/force-scale-in=5",
            ])?;
            cluster.scale(5)?;
            cluster.wait_rebalancing()?;
            cluster.patch_spec(&json!({ "storage": { "size": "2Gi" } }))
        })?;
        self.step("the cluster scales out", Impact::Routine, |life| life.cluster.scale(6))
    }
}

fn message<'a>(resource: &'a Value, kind: &str) -> &'a str {
    condition(resource, kind).and_then(|it| it["message"].as_str()).unwrap_or_default()
}

/// Writes keys until the fullest volume has reached `share`, according to `measure`.
fn fill(
    cluster: &Cluster,
    prefix: &str,
    share: f64,
    measure: fn(&Cluster) -> anyhow::Result<f64>,
) -> anyhow::Result<()> {
    let mut written = 0;
    wait::until("the volumes are filled", STEP_TIMEOUT, || {
        let used = measure(cluster)?;
        if used >= share {
            return Ok(Ok(()));
        }
        if let Err(refusal) = cluster.fill(prefix, written..written + FILL_STEP) {
            return Ok(Err(refusal));
        }
        written += FILL_STEP;
        bail!("{used:.2} is used")
    })?
}

fn used_share(cluster: &Cluster) -> anyhow::Result<f64> {
    Ok(fullest(&run_ringkv(cluster, &["status"])?, |volume| {
        let usage = &volume["usage"];
        Some(1.0 - usage["disk_free_bytes"].as_f64()? / usage["disk_bytes"].as_f64()?)
    }))
}

fn share_after_scale_in(cluster: &Cluster) -> anyhow::Result<f64> {
    Ok(fullest(&run_ringkv(cluster, &["plan", "--shards=5"])?, |volume| {
        Some(volume["used_bytes_after"].as_f64()? / volume["usable_bytes"].as_f64()?)
    }))
}

fn fullest(report: &Value, share: impl Fn(&Value) -> Option<f64>) -> f64 {
    report["volumes"].as_array().into_iter().flatten().filter_map(share).fold(0.0, f64::max)
}
