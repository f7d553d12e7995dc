//! Shell. A cluster that needs its owner's decision keeps its image when the operator is upgraded,
//! and is upgraded by the commands that its status gives.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use e2e::contents::every_type::Written;
use serde_json::{Value, json};

use super::maintenance::{LEADERSHIP_TRANSFER_GOAL, install_release, run, wait_held};
use super::{Fixture, LOW_RATE, spec};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, condition, has_reason};
use crate::harness::namespace::exclusive_scenario;
use crate::harness::watch::Watch;
use crate::harness::{operator, pod, secrets};
use crate::scenarios::image_roll::{image_of, wait_image};
use crate::scenarios::small;

#[test]
fn an_old_pin_is_held_until_its_owner_consents() -> anyhow::Result<()> {
    exclusive_scenario("held-pin", |namespace| {
        let settings = namespace.settings;
        let Some((previous, chart)) = &settings.previous_release else {
            stages::skips::record("RINGKV_PREVIOUS_IMAGE and its chart are not set");
            return Ok(());
        };
        let _restore = install_release(settings, previous, chart)?;
        let mut spec = spec(namespace);
        spec["clusterVersion"] = json!("0.4");
        let mut fixture = Fixture::with_rate(namespace, &spec, LOW_RATE)?;
        let cluster = fixture.cluster.clone();
        operator::upgrade(settings, "charts/ringkv", &settings.image)?;
        let consent = wait_held(&cluster, "OldClusterVersion")?;

        fixture.rescale()?;
        operator::kill(settings)?;
        fixture.settle_spread()?;
        let pod = cluster.pod("demo-1")?;
        cluster.kubectl.run(&["delete", "pvc", "data-demo-1", "--wait=false"])?;
        cluster.wait_replaced(&pod)?;
        let status = &fixture.settle_spread()?["status"];
        ensure!(status["version"]["current"] == "0.4", "{status}");
        require_image(&cluster, previous)?;
        fixture.require_no_errors("held, scaled and repaired", Duration::MAX)?;

        run(&cluster, &consent)?;
        wait_upgraded(&cluster)?;
        fixture.settle_spread()?;
        fixture.require_no_errors("finalized and upgraded", LEADERSHIP_TRANSFER_GOAL)?;
        fixture.finish()
    })
}

#[test]
fn older_pods_all_stop_before_the_migration() -> anyhow::Result<()> {
    exclusive_scenario("held-older", |namespace| {
        let settings = namespace.settings;
        let Some((older, chart)) = &settings.older_release else {
            stages::skips::record("RINGKV_OLDER_IMAGE and its chart are not set");
            return Ok(());
        };
        let _restore = install_release(settings, older, chart)?;
        let mut fixture = Fixture::with_rate(namespace, &spec(namespace), LOW_RATE)?;
        let (cluster, mut written) = (fixture.cluster.clone(), Written::default());
        e2e::scenario(written.add(&fixture.address, "installed"))?;
        operator::upgrade(settings, "charts/ringkv", &settings.image)?;
        let consent = wait_held(&cluster, "OldClusterVersion")?;
        fixture.rescale()?;
        fixture.settle_spread()?;
        require_image(&cluster, older)?;
        fixture.require_no_errors("held and scaled", Duration::MAX)?;

        let (pvcs, watch) = (cluster.pvcs()?, Watch::pods(&cluster)?);
        run(&cluster, &consent)?;
        wait_upgraded(&cluster)?;
        fixture.settle_spread()?;
        let mut old_pods = BTreeSet::new();
        for event in watch.stop()? {
            let (name, image) = (pod::name(&event.object).to_owned(), image_of(&event.object));
            let phase = event.object["status"]["phase"].as_str();
            if image != *older {
                ensure!(old_pods.is_empty(), "{name} was created beside {old_pods:?}");
            } else if event.is_deletion || matches!(phase, Some("Succeeded" | "Failed")) {
                old_pods.remove(&name);
            } else {
                old_pods.insert(name);
            }
        }
        ensure!(cluster.pvcs()? == pvcs, "a PVC was replaced");
        fixture.require_recovery("stopped and migrated", Duration::MAX)?;
        e2e::scenario(written.add(&fixture.address, "migrated"))?;
        fixture.finish()
    })
}

#[test]
fn a_users_file_that_has_become_invalid_stays_in_force() -> anyhow::Result<()> {
    const USERS: &str = "ops admin ops-secret\nshop write shop-secret ~shop:*\n";
    exclusive_scenario("held-users", |namespace| {
        let (settings, kubectl) = (namespace.settings, &namespace.kubectl);
        let Some((previous, chart)) = &settings.previous_release else {
            stages::skips::record("RINGKV_PREVIOUS_IMAGE and its chart are not set");
            return Ok(());
        };
        let _restore = install_release(settings, previous, chart)?;
        secrets::apply(kubectl, "users", [("users", USERS), ("other", "kept")])?;
        let mut spec = small(1);
        spec["auth"] = json!({ "usersSecret": "users" });
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        operator::upgrade(settings, "charts/ringkv", &settings.image)?;
        let remedy = wait_held(&cluster, "UnreadableSecret")?;

        cluster.patch_spec(&json!({ "hibernated": true }))?;
        cluster.wait_condition("Hibernated", "True", SETTLE_TIMEOUT)?;
        cluster.patch_spec(&json!({ "hibernated": false, "replicas": 2 }))?;
        cluster
            .wait("two shards serve", SETTLE_TIMEOUT, |it| it["status"]["readyReplicas"] == 2)?;
        cluster.wait_routers()?;
        require_image(&cluster, previous)?;
        ensure!(secrets::text(kubectl, "demo-router-users", "users")? == USERS, "the copy changed");
        secrets::text(kubectl, "demo-user-shop", "url")?;

        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), USERS.replace(" ~shop:*", ""))?;
        run(&cluster, &remedy.replace("FILE", &file.path().display().to_string()))?;
        wait_upgraded(&cluster)?;
        ensure!(secrets::text(kubectl, "users", "other")? == "kept", "another key changed");
        Ok(())
    })
}

#[test]
fn retained_volumes_of_an_old_version_wait_for_consent() -> anyhow::Result<()> {
    exclusive_scenario("held-retained", |namespace| {
        let settings = namespace.settings;
        let Some((older, chart)) = &settings.older_release else {
            stages::skips::record("RINGKV_OLDER_IMAGE and its chart are not set");
            return Ok(());
        };
        let _restore = install_release(settings, older, chart)?;
        let cluster = Cluster::start(namespace, "demo", &small(2))?;
        let owners = cluster.owners()?;
        cluster.kubectl.run(&["delete", "kvcluster", "demo", "--cascade=foreground"])?;
        operator::upgrade(settings, "charts/ringkv", &settings.image)?;

        let mut spec = small(2);
        spec["clusterVersion"] = json!("0.4");
        Cluster::apply(namespace, "demo", &spec)?;
        cluster.wait("the pin is refused", SETTLE_TIMEOUT, |it| {
            has_reason(it, "Stalled", "InvalidSpec")
        })?;
        ensure!(cluster.pods("node")?.is_empty(), "a pod was created");
        cluster.patch_spec(&json!({ "clusterVersion": null }))?;
        wait_held(&cluster, "OldClusterVersion")?;

        // The release that wrote the volumes still opens them.
        cluster.patch_spec(&json!({ "image": older }))?;
        wait_image(&cluster, older)?;
        cluster.wait_settled(2)?;
        cluster.patch_spec(&json!({ "image": null }))?;
        run(&cluster, &wait_held(&cluster, "OldClusterVersion")?)?;
        wait_upgraded(&cluster)?;
        ensure!(cluster.owners()? == owners, "the ring has changed");
        Ok(())
    })
}

/// Waits for a hold, and runs the command with which its message declines the new defaults, if it
/// has one. Returns the resource once the operator has seen that.
pub(in crate::scenarios) fn keep_behavior(cluster: &Cluster) -> anyhow::Result<Value> {
    let resource = cluster.wait_condition("UpgradeHeld", "True", SETTLE_TIMEOUT)?;
    let message = condition(&resource, "UpgradeHeld").and_then(|it| it["message"].as_str());
    let rest = message.and_then(|it| it.split_once("To keep the present behavior: `"));
    if let Some((command, _)) = rest.and_then(|(_, it)| it.split_once('`')) {
        run(cluster, command)?;
    }
    cluster.wait("the operator has seen the decision", SETTLE_TIMEOUT, |it| {
        it["status"]["observedGeneration"] == it["metadata"]["generation"]
    })
}

fn require_image(cluster: &Cluster, image: &str) -> anyhow::Result<()> {
    for (name, pod) in cluster.pods("node")?.into_iter().chain(cluster.pods("router")?) {
        ensure!(image_of(&pod) == image, "{name} runs {}", image_of(&pod));
    }
    Ok(())
}

fn wait_upgraded(cluster: &Cluster) -> anyhow::Result<()> {
    wait_image(cluster, &cluster.settings.image)?;
    let resource = cluster.wait_condition("Ready", "True", SETTLE_TIMEOUT)?;
    let is_done = resource["status"]["version"]["current"] == "0.5"
        && condition(&resource, "UpgradeHeld").is_none();
    ensure!(is_done, "{}", resource["status"]);
    Ok(())
}
