//! Shell. Planned maintenance: drains, rolling updates, replication factor changes and upgrades.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::random::Random;
use e2e::resp::Client;
use serde_json::json;

use super::{Fixture, REPLACE_AFTER_SECONDS, spec};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, condition, has_reason};
use crate::harness::namespace::{exclusive_scenario, scenario};
use crate::harness::settings::Settings;
use crate::harness::undo::Undo;
use crate::harness::watch::Watch;
use crate::harness::{kubectl, nodes, operator};
use crate::scenarios::image_roll::wait_image;

pub(super) const LEADERSHIP_TRANSFER_GOAL: Duration = Duration::from_millis(500);
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(900);
const BALLAST_VALUE_BYTES: usize = 250_000;
const UPGRADED_BYTES: usize = 10_000_000;

#[test]
fn drains_and_updates_fail_no_request() -> anyhow::Result<()> {
    exclusive_scenario("copies-drains", |namespace| {
        let (settings, nodes) = (namespace.settings, nodes::names(namespace.settings)?);
        if nodes.len() < 3 {
            stages::skips::record("spreading three replicas needs three nodes");
            return Ok(());
        }
        let mut fixture = Fixture::start(namespace, &spec(namespace))?;
        let statuses = Watch::resource(&fixture.cluster)?;
        // Uncordon immediately, because a pod with a node-bound volume waits for its node.
        drop(nodes::drain(settings, &nodes[0])?);
        fixture.settle()?;
        fixture.cluster.require_never_degraded(&statuses.stop()?)?;
        fixture.require_no_errors("a drain", LEADERSHIP_TRANSFER_GOAL)?;
        for node in &nodes[1..] {
            fixture.rescale()?;
            drop(nodes::drain(settings, node)?);
            fixture.require_no_errors("a drain while scaling", LEADERSHIP_TRANSFER_GOAL)?;
        }
        if fixture.shards == 3 {
            fixture.rescale()?;
        }
        fixture.settle()?;
        let statuses = Watch::resource(&fixture.cluster)?;
        fixture.shards = 3;
        let node = json!({ "maxClients": 5_000, "resources": { "requests": { "cpu": "50m" } } });
        fixture
            .cluster
            .patch_spec(&json!({ "replicas": 3, "image": settings.next_image, "node": node }))?;
        wait_image(&fixture.cluster, &settings.next_image)?;
        fixture.settle_spread()?;
        fixture.cluster.wait_status(fixture.shards, 3)?;
        fixture.cluster.require_plan(fixture.shards, 5)?;
        fixture.require_no_errors("a rolling update", LEADERSHIP_TRANSFER_GOAL)?;
        let pod = fixture.cluster.pod("demo-1")?;
        fixture.cluster.kubectl.run(&["delete", "pod", "demo-1"])?;
        fixture.cluster.wait_replaced(&pod)?;
        fixture.settle()?;
        fixture.cluster.require_never_degraded(&statuses.stop()?)?;
        fixture.require_no_errors("a deleted pod", LEADERSHIP_TRANSFER_GOAL)?;
        fixture.finish()
    })
}

#[test]
fn the_replication_factor_changes_from_one_to_three_and_back() -> anyhow::Result<()> {
    scenario("copies-change", |namespace| {
        let mut spec = spec(namespace);
        spec["copies"] = json!(1);
        let mut fixture = Fixture::start(namespace, &spec)?;
        let n_bytes = if namespace.settings.is_long { 5_000_000_000 } else { 30_000_000 };
        ballast(&fixture, n_bytes, true)?;
        fixture.require_no_errors("data is written", Duration::MAX)?;
        let first = fixture.cluster.pod("demo-0")?["metadata"]["uid"].clone();
        change_replication_factor(&mut fixture, 3)?;
        let refusal = format!("{:#}", fixture.cluster.scale(2).expect_err("too few"));
        ensure!(refusal.contains("needs at least 3 storage pods"), "{refusal}");
        let path = format!("/api/v1/namespaces/{}/pods/demo-0:6401/proxy/metrics", namespace.name);
        // On other clusters, the NetworkPolicy blocks the API server's proxy.
        if namespace.settings.own_cluster {
            let metrics = namespace.kubectl.raw(&path)?;
            ensure!(metrics.contains("ringkv_copy_leads{server=\"demo-2\"} "), "{metrics}");
        }
        revert_lower_factor(&fixture)?;
        fixture.cluster.patch_spec(&json!({ "replaceAfterSeconds": REPLACE_AFTER_SECONDS }))?;
        // Force a failover, so that the replica that stays at factor 1 has to become leader again.
        fixture.cluster.kubectl.run(&["delete", "pod", "demo-1"])?;
        change_replication_factor(&mut fixture, 1)?;
        ensure!(fixture.cluster.pod("demo-0")?["metadata"]["uid"] == first, "a pod was restarted");
        ballast(&fixture, n_bytes, false)?;
        fixture.finish()
    })
}

/// The notice before replicas are deleted is longer than any wait here.
#[test]
fn the_size_and_the_replication_factor_change_in_one_update() -> anyhow::Result<()> {
    scenario("copies-resize", |namespace| {
        let mut spec = spec(namespace);
        (spec["replicas"], spec["replaceAfterSeconds"]) = (json!(5), json!(86_400));
        let mut fixture = Fixture::start(namespace, &spec)?;
        for (shards, factor, event) in
            [(2, 1, "ReplicationFactorLowered"), (3, 3, "ReplicationFactorRaised")]
        {
            fixture.shards = shards;
            fixture.cluster.patch_spec(&json!({ "replicas": shards, "copies": factor }))?;
            let status = &fixture.settle()?["status"];
            ensure!(status["copies"] == format!("{factor}/{factor}"), "{status}");
            fixture.require_recovery(event, Duration::MAX)?;
            fixture.require_event(event)?;
        }
        fixture.finish()
    })
}

#[test]
fn the_first_release_is_upgraded_and_replicated() -> anyhow::Result<()> {
    exclusive_scenario("copies-upgrade", |namespace| {
        let settings = namespace.settings;
        let Some((image, chart)) = &settings.first_release else {
            stages::skips::record("`cargo xtask kubernetes --long` builds the first release");
            return Ok(());
        };
        let upgrade = move |image| operator::upgrade(settings, "charts/ringkv", image);
        let _restore = install_release(settings, image, chart)?;
        let mut spec = spec(namespace);
        spec.as_object_mut().expect("a map").remove("copies");
        let mut fixture = Fixture::start(namespace, &spec)?;
        wait_image(&fixture.cluster, image)?;
        upgrade(&settings.image)?;
        run(&fixture.cluster, &wait_held(&fixture.cluster, "OldClusterVersion")?)?;
        wait_image(&fixture.cluster, &settings.image)?;
        fixture.settle()?;
        fixture.require_recovery("an unreplicated upgrade", Duration::MAX)?;
        change_replication_factor(&mut fixture, 3)?;
        upgrade(&settings.next_image)?;
        wait_image(&fixture.cluster, &settings.next_image)?;
        fixture.settle()?;
        fixture.require_no_errors("a replicated upgrade", LEADERSHIP_TRANSFER_GOAL)?;
        fixture.finish()
    })
}

#[test]
fn the_second_release_is_upgraded_with_three_replicas() -> anyhow::Result<()> {
    exclusive_scenario("copies-second", |namespace| {
        let settings = namespace.settings;
        let Some((image, chart)) = &settings.second_release else {
            stages::skips::record("`cargo xtask kubernetes --long` builds the second release");
            return Ok(());
        };
        let _restore = install_release(settings, image, chart)?;
        let mut fixture = Fixture::start(namespace, &spec(namespace))?;
        wait_image(&fixture.cluster, image)?;
        ballast(&fixture, UPGRADED_BYTES, true)?;
        fixture.require_no_errors("data is written", Duration::MAX)?;
        let pvcs = fixture.cluster.pvcs()?;
        operator::upgrade(settings, "charts/ringkv", &settings.image)?;
        run(&fixture.cluster, &wait_held(&fixture.cluster, "OldClusterVersion")?)?;
        wait_image(&fixture.cluster, &settings.image)?;
        fixture.cluster.wait_condition("Ready", "True", SETTLE_TIMEOUT)?;
        let status = &fixture.settle_spread()?["status"];
        ensure!(status["copies"] == "3/3", "{status}");
        ensure!(fixture.cluster.pvcs()? == pvcs, "a PVC was replaced");
        fixture.require_recovery("a migration", Duration::MAX)?;
        ballast(&fixture, UPGRADED_BYTES, false)?;
        fixture.finish()
    })
}

/// Replaces the operator with an earlier release until the guard is dropped.
pub(in crate::scenarios) fn install_release(
    settings: &'static Settings,
    image: &str,
    chart: &str,
) -> anyhow::Result<Undo> {
    let restore = move || operator::upgrade(settings, "charts/ringkv", &settings.image);
    let installed = Undo::new("cannot restore the operator", restore);
    // Start as a user of that release did, with a fresh installation.
    operator::uninstall(settings)?;
    operator::upgrade(settings, chart, image).map(|()| installed)
}

/// Waits for the condition and its event, declines any new defaults, and returns the command that
/// lets the upgrade go on.
pub(super) fn wait_held(cluster: &Cluster, reason: &str) -> anyhow::Result<String> {
    cluster
        .wait("the upgrade is held", SETTLE_TIMEOUT, |it| has_reason(it, "UpgradeHeld", reason))?;
    cluster.wait_warning(reason)?;
    let resource = super::keep_behavior(cluster)?;
    let message = condition(&resource, "UpgradeHeld").and_then(|it| it["message"].as_str());
    let command = message.and_then(|message| message.rsplit('`').nth(1));
    command.map(str::to_owned).context("the message has no command")
}

/// Runs a command from the status in a shell.
pub(super) fn run(cluster: &Cluster, command: &str) -> anyhow::Result<()> {
    let settings = cluster.settings;
    let script = command.replace("kubectl ", "\"$0\" ");
    let output =
        kubectl::run(settings.command("sh").args(["-c", &script]).arg(&settings.kubectl), None)?;
    ensure!(output.succeeded, "{command}: {output:?}");
    Ok(())
}

/// Checks that `copies: 1` is only announced at first, and can be taken back.
fn revert_lower_factor(fixture: &Fixture) -> anyhow::Result<()> {
    let (cluster, statuses) = (&fixture.cluster, Watch::resource(&fixture.cluster)?);
    cluster.patch_spec(&json!({ "copies": 1 }))?;
    cluster.wait_warning("ReplicaRemovalScheduled")?;
    let status = &cluster.get()?["status"];
    ensure!(status["replicaRemoval"]["time"].is_string(), "{status}");
    cluster.patch_spec(&json!({ "copies": 3 }))?;
    let status = &fixture.settle()?["status"];
    ensure!(status["replicaRemoval"].is_null(), "{status}");
    for event in statuses.stop()? {
        let status = &event.object["status"];
        ensure!(status["copies"].as_str().is_some_and(|it| it.ends_with("/3")), "{status}");
    }
    Ok(())
}

fn change_replication_factor(fixture: &mut Fixture, replication_factor: u8) -> anyhow::Result<()> {
    let (started_at, all) = (Instant::now(), format!("{replication_factor}/{replication_factor}"));
    fixture.cluster.patch_spec(&json!({ "copies": replication_factor }))?;
    fixture
        .cluster
        .wait(&all, REPLICATION_TIMEOUT, |resource| resource["status"]["copies"] == all)?;
    fixture.settle()?;
    fixture.require_no_errors(
        &format!("{all} replicas after {:.1?}", started_at.elapsed()),
        Duration::MAX,
    )
}

/// Writes `n_bytes` of incompressible data if `writes` is set, and otherwise verifies that data.
fn ballast(fixture: &Fixture, n_bytes: usize, writes: bool) -> anyhow::Result<()> {
    e2e::scenario(async {
        let (mut client, mut random) = (Client::connect(&fixture.address).await?, Random::new(1));
        let letters = (0..BALLAST_VALUE_BYTES).map(|_| char::from(b'0' + random.below(75) as u8));
        let noise: String = letters.collect();
        for number in 0..n_bytes / BALLAST_VALUE_BYTES {
            let value = format!("{number}{noise}");
            match writes {
                true => client.require(&format!("SET ballast:{number} {value}"), "OK").await?,
                false => ensure!(client.words(&format!("GET ballast:{number}")).await? == value),
            }
        }
        Ok(())
    })
}
