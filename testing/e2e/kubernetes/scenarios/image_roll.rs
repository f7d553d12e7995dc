//! Shell. Rolling image updates replace one storage pod at a time. A broken image halts the rollout
//! until it is corrected.

use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::history::unix_ms;
use e2e::outage::Victim;
use serde_json::{Value, json};

use super::small;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::load::{Load, Settings};
use crate::harness::namespace::scenario;
use crate::harness::pod::is_ready;
use crate::harness::wait;
use crate::harness::watch::{Watch, require_one_at_a_time};

const DETECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// An image that does not exist.
pub(super) const BROKEN_IMAGE: &str = "localhost/ringkv-that-is-nowhere:1";

#[test]
fn an_image_rolls_one_pod_at_a_time() -> anyhow::Result<()> {
    scenario("image-roll", |namespace| {
        let cluster = Cluster::start(namespace, "demo", &small(3))?;
        let mut load = Load::start(&cluster, Settings::default(), None)?;
        let watch = Watch::storage_pods(&cluster)?;
        let started_at = unix_ms();
        cluster.patch_spec(&json!({ "image": namespace.settings.next_image }))?;
        wait_image(&cluster, &namespace.settings.next_image)?;
        cluster.wait_settled(3)?;
        cluster.wait_routers()?;
        for ordinal in 0..3 {
            load.record_outage(Victim::Shard(cluster.shard(ordinal)), started_at);
        }
        load.record_outage(Victim::Router, started_at);
        let events = watch.stop()?;
        load.finish()?;
        require_one_at_a_time(&events)
    })
}

#[test]
fn a_broken_image_restarts_no_storage_pod_and_can_be_corrected() -> anyhow::Result<()> {
    scenario("broken-image", |namespace| {
        let cluster = Cluster::start(namespace, "demo", &small(3))?;
        let image = namespace.settings.image.clone();
        let watch = Watch::storage_pods(&cluster)?;
        set_broken_image(&cluster)?;
        wait_image(&cluster, &image)?;
        cluster.kubectl.run(&["delete", "pod", "demo-2"])?;
        let broken = wait::until("a storage pod has the broken image", DETECTION_TIMEOUT, || {
            let pods = cluster.pods("node")?;
            let broken =
                pods.iter().find(|(_, pod)| image_of(pod) == BROKEN_IMAGE && !is_ready(pod));
            broken.map(|(name, _)| name.clone()).context("no such pod")
        })?;
        cluster.wait("a condition names the pod", DETECTION_TIMEOUT, |resource| {
            resource["status"]["conditions"].to_string().contains(&broken)
        })?;
        cluster.patch_spec(&json!({ "image": image }))?;
        wait_image(&cluster, &image)?;
        cluster.wait_settled(3)?;
        cluster.wait_routers()?;
        require_one_at_a_time(&watch.stop()?)
    })
}

/// Sets an image that does not exist, and waits until the operator holds back the rollout.
pub(super) fn set_broken_image(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.patch_spec(&json!({ "image": BROKEN_IMAGE }))?;
    let held = cluster.wait("the rollout waits for a router", DETECTION_TIMEOUT, |resource| {
        let conditions = resource["status"]["conditions"].to_string();
        conditions.contains(&format!("once a router is ready with image {BROKEN_IMAGE}"))
    });
    held.map(drop)
}

/// Waits until every storage pod is ready and runs `image`.
pub(super) fn wait_image(cluster: &Cluster, image: &str) -> anyhow::Result<()> {
    wait::until("every storage pod runs the image", SETTLE_TIMEOUT, || {
        let pods = cluster.pods("node")?;
        let images: Vec<_> = pods.values().map(|pod| (image_of(pod), is_ready(pod))).collect();
        let all = images.iter().all(|(of, is_ready)| of == image && *is_ready);
        ensure!(all && !images.is_empty(), "{images:?}");
        Ok(())
    })
}

pub(super) fn image_of(pod: &Value) -> String {
    pod["spec"]["containers"][0]["image"].as_str().unwrap_or_default().to_owned()
}
