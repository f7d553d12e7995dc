//! Shell. An upgrade of the operator rolls one cluster at a time, and does not wait for its old pod
//! on a dead node.

use anyhow::ensure;
use serde_json::json;

use super::drain::node_of;
use super::small;
use crate::harness::cluster::{AVAILABLE_TIMEOUT, Cluster, SETTLE_TIMEOUT, has_reason};
use crate::harness::kubectl::Kubectl;
use crate::harness::namespace::exclusive_scenario;
use crate::harness::undo::Undo;
use crate::harness::watch::{Event, Watch};
use crate::harness::{nodes, operator, pod, wait};
use crate::scenarios::image_roll::{image_of, wait_image};

#[test]
fn an_upgrade_rolls_one_cluster_at_a_time_even_if_the_operator_restarts() -> anyhow::Result<()> {
    exclusive_scenario("operator-queue", |namespace| {
        let settings = namespace.settings;
        let start = |name| Cluster::start(namespace, name, &small(2));
        let (paused, clusters) = (start("paused")?, [start("first")?, start("second")?]);
        paused.patch_spec(&json!({ "paused": true }))?;
        let watches = clusters.iter().map(Watch::storage_pods);
        let watches = watches.collect::<anyhow::Result<Vec<_>>>()?;
        let statuses = clusters.iter().map(Watch::resource).collect::<anyhow::Result<Vec<_>>>()?;

        let upgrade = move |image| operator::upgrade(settings, "charts/ringkv", image);
        let _restore = Undo::new("cannot restore the operator", move || upgrade(&settings.image));
        upgrade(&settings.next_image)?;
        wait::until("a storage pod has the new image", SETTLE_TIMEOUT, || {
            let selector = "--selector=app.kubernetes.io/component=node";
            let pods = namespace.kubectl.list(&["pods", selector])?;
            ensure!(pods.iter().any(|it| image_of(it) == settings.next_image), "none has");
            Ok(())
        })?;
        drop(operator::stop(settings)?);

        let mut spans = Vec::new();
        for (cluster, watch) in clusters.iter().zip(watches) {
            wait_image(cluster, &settings.next_image)?;
            cluster.wait_settled(2)?;
            // From the first old pod that ends to the last new one that is not ready.
            let mut events = watch.stop()?;
            events.retain(|it| {
                it.is_deletion
                    || image_of(&it.object) == settings.next_image && !pod::is_ready(&it.object)
            });
            let versions = Vec::from_iter(events.iter().map(Event::version));
            ensure!(!versions.is_empty(), "no pod of {} was replaced", cluster.name);
            spans.push((versions.iter().min().copied(), versions.iter().max().copied()));
        }
        spans.sort_unstable();
        ensure!(spans[0].1 < spans[1].0, "the rollouts overlap: {spans:?}");
        let statuses = statuses.into_iter().map(Watch::stop).collect::<anyhow::Result<Vec<_>>>()?;
        let is_queued = |it: &Event| has_reason(&it.object, "Progressing", "UpgradeQueued");
        ensure!(statuses.iter().flatten().any(is_queued), "no cluster has said that it waits");
        wait_image(&paused, &settings.image)?;
        clusters.iter().chain([&paused]).try_for_each(Cluster::delete)
    })
}

#[test]
fn the_operator_is_upgraded_while_its_node_is_dead() -> anyhow::Result<()> {
    exclusive_scenario("operator-upgrade", |namespace| {
        let settings = namespace.settings;
        if !settings.can_kill("the operator's node dies") {
            return Ok(());
        }
        let upgrade = move |image| operator::upgrade(settings, "charts/ringkv", image);
        let _restore = Undo::new("cannot restore the operator", move || upgrade(&settings.image));
        let old = operator::wait_ready(settings)?;
        // Mimic the eviction after five minutes: the pod is replaced, but stays terminating.
        let _cordoned = nodes::cordon(settings, node_of(&old))?;
        let _dead = nodes::power_off(settings, node_of(&old))?;
        let kubectl = Kubectl::of(settings, operator::NAMESPACE);
        kubectl.run(&["delete", "pod", pod::name(&old), "--wait=false"])?;
        wait::until("the operator is replaced", AVAILABLE_TIMEOUT, || {
            ensure!(operator::pods(settings)?.iter().any(pod::is_ready), "no pod is ready");
            Ok(())
        })?;

        upgrade(&settings.next_image)?;
        let cluster = Cluster::start(namespace, "demo", &small(1))?;
        wait_image(&cluster, &settings.next_image)?;
        cluster.delete()
    })
}
