//! Shell. An upgrade of the operator does not wait for its old pod on a dead node.

use anyhow::ensure;

use super::drain::node_of;
use super::small;
use crate::harness::cluster::{AVAILABLE_TIMEOUT, Cluster};
use crate::harness::kubectl::Kubectl;
use crate::harness::namespace::exclusive_scenario;
use crate::harness::undo::Undo;
use crate::harness::{nodes, operator, pod, wait};
use crate::scenarios::image_roll::wait_image;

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
