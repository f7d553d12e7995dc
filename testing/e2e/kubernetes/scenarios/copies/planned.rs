//! Shell. Planned maintenance: drains, rolling updates, replication factor changes and upgrades.

use std::time::{Duration, Instant};

use anyhow::ensure;
use e2e::random::Random;
use e2e::resp::Client;
use serde_json::json;

use super::{Stage, spec};
use crate::harness::cluster::SETTLED_WITHIN;
use crate::harness::namespace::{scenario, scenario_alone};
use crate::harness::settings::Settings;
use crate::harness::undo::Undo;
use crate::harness::{nodes, operator};
use crate::scenarios::image_roll::wait_image;

const HANDOVER: Duration = Duration::from_millis(500);
const COPIED_WITHIN: Duration = Duration::from_secs(900);
const BALLAST_VALUE_BYTES: usize = 250_000;
const UPGRADED_BYTES: usize = 10_000_000;

#[test]
fn drains_and_updates_fail_no_request() -> anyhow::Result<()> {
    scenario_alone("copies-drains", |namespace| {
        let (settings, nodes) = (namespace.settings, nodes::names(namespace.settings)?);
        if nodes.len() < 3 {
            println!("    skipped: spreading three replicas needs three nodes");
            return Ok(());
        }
        let mut stage = Stage::start(namespace, &spec(namespace))?;
        for (number, node) in nodes.iter().enumerate() {
            if number > 0 {
                stage.rescale()?;
            }
            // Uncordon immediately, because a pod with a node-bound volume waits for its node.
            drop(nodes::drain(settings, node)?);
            stage.notice_nothing("a drain", HANDOVER)?;
        }
        let node = json!({ "maxClients": 5_000, "resources": { "requests": { "cpu": "50m" } } });
        stage.cluster.patch_spec(&json!({ "image": settings.next_image, "node": node }))?;
        wait_image(&stage.cluster, &settings.next_image)?;
        stage.settle_apart()?;
        stage.notice_nothing("a rolling update", HANDOVER)?;
        let pod = stage.cluster.pod("demo-1")?;
        stage.cluster.kubectl.run(&["delete", "pod", "demo-1"])?;
        stage.cluster.wait_replaced(&pod)?;
        stage.notice_nothing("a deleted pod", HANDOVER)?;
        stage.finish()
    })
}

#[test]
fn the_replication_factor_changes_from_one_to_three_and_back() -> anyhow::Result<()> {
    scenario("copies-change", |namespace| {
        let mut spec = spec(namespace);
        spec["copies"] = json!(1);
        let mut stage = Stage::start(namespace, &spec)?;
        let n_bytes = if namespace.settings.is_long { 5_000_000_000 } else { 30_000_000 };
        ballast(&stage, n_bytes, true)?;
        stage.notice_nothing("data is written", Duration::MAX)?;
        let first = stage.cluster.pod("demo-0")?["metadata"]["uid"].clone();
        change_copies(&mut stage, 3)?;
        let refusal = format!("{:#}", stage.cluster.scale(2).expect_err("too few"));
        ensure!(refusal.contains("three copies need three servers"), "{refusal}");
        let path = format!("/api/v1/namespaces/{}/pods/demo-0:6401/proxy/metrics", namespace.name);
        // On other clusters, the NetworkPolicy blocks the API server's proxy.
        if namespace.settings.own_cluster {
            let metrics = namespace.kubectl.raw(&path)?;
            ensure!(metrics.contains("ringkv_copy_leads{server=\"demo-2\"} "), "{metrics}");
        }
        // Force a failover, so that the remaining replica has to take the leadership back.
        stage.cluster.kubectl.run(&["delete", "pod", "demo-1"])?;
        change_copies(&mut stage, 1)?;
        ensure!(stage.cluster.pod("demo-0")?["metadata"]["uid"] == first, "a pod was restarted");
        ballast(&stage, n_bytes, false)?;
        stage.finish()
    })
}

#[test]
fn the_first_release_is_upgraded_and_replicated() -> anyhow::Result<()> {
    scenario_alone("copies-upgrade", |namespace| {
        let settings = namespace.settings;
        let Some((image, chart)) = &settings.first_release else {
            println!("    skipped: `cargo xtask e2e --long` builds the first release");
            return Ok(());
        };
        let upgrade = move |image| operator::upgrade(settings, "charts/ringkv", image);
        let _back = install_release(settings, image, chart)?;
        let mut spec = spec(namespace);
        spec.as_object_mut().expect("a map").remove("copies");
        let mut stage = Stage::start(namespace, &spec)?;
        wait_image(&stage.cluster, image)?;
        upgrade(&settings.image)?;
        wait_image(&stage.cluster, &settings.image)?;
        stage.settle()?;
        stage.survive("an unreplicated upgrade", Duration::MAX)?;
        change_copies(&mut stage, 3)?;
        upgrade(&settings.next_image)?;
        wait_image(&stage.cluster, &settings.next_image)?;
        stage.settle()?;
        stage.notice_nothing("a replicated upgrade", HANDOVER)?;
        stage.finish()
    })
}

#[test]
fn the_previous_release_is_upgraded_with_three_replicas() -> anyhow::Result<()> {
    scenario_alone("copies-previous", |namespace| {
        let settings = namespace.settings;
        let Some((image, chart)) = &settings.previous_release else {
            println!("    skipped: RINGKV_PREVIOUS_IMAGE and RINGKV_PREVIOUS_CHART are not set");
            return Ok(());
        };
        let _back = install_release(settings, image, chart)?;
        let mut stage = Stage::start(namespace, &spec(namespace))?;
        wait_image(&stage.cluster, image)?;
        ballast(&stage, UPGRADED_BYTES, true)?;
        stage.notice_nothing("data is written", Duration::MAX)?;
        let claims = stage.cluster.claims()?;
        operator::upgrade(settings, "charts/ringkv", &settings.image)?;
        wait_image(&stage.cluster, &settings.image)?;
        stage.cluster.wait_condition("Ready", "True", SETTLED_WITHIN)?;
        let status = &stage.settle_apart()?["status"];
        ensure!(status["copies"] == "3/3", "{status}");
        ensure!(stage.cluster.claims()? == claims, "a PVC was replaced");
        stage.notice_nothing("a replicated upgrade", HANDOVER)?;
        ballast(&stage, UPGRADED_BYTES, false)?;
        stage.finish()
    })
}

/// Replaces the operator with an earlier release until the guard is dropped.
fn install_release(settings: &'static Settings, image: &str, chart: &str) -> anyhow::Result<Undo> {
    let back = move || operator::upgrade(settings, "charts/ringkv", &settings.image);
    let installed = Undo::new("cannot restore the operator", back);
    // Downgrades are not supported.
    operator::uninstall(settings)?;
    operator::upgrade(settings, chart, image).map(|()| installed)
}

fn change_copies(stage: &mut Stage, copies: u8) -> anyhow::Result<()> {
    let (began, all) = (Instant::now(), format!("{copies}/{copies}"));
    stage.cluster.patch_spec(&json!({ "copies": copies }))?;
    stage.cluster.wait(&all, COPIED_WITHIN, |resource| resource["status"]["copies"] == all)?;
    stage.settle()?;
    stage.notice_nothing(&format!("{all} replicas after {:.1?}", began.elapsed()), Duration::MAX)
}

/// Writes `n_bytes` of incompressible data if `writes` is set, and otherwise verifies that data.
fn ballast(stage: &Stage, n_bytes: usize, writes: bool) -> anyhow::Result<()> {
    e2e::scenario(async {
        let (mut client, mut random) = (Client::connect(&stage.address).await?, Random::new(1));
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
