//! Shell. The volumes move to another storage class and then grow, while clients write.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::pvcs::{self, Audit};
use super::{Volumes, healing_spec};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, condition, has_reason};
use crate::harness::load::{self, Load};
use crate::harness::namespace::exclusive_scenario;
use crate::harness::watch::{Watch, require_one_at_a_time};
use crate::harness::{operator, pod, wait};

const LOAD: load::Settings = load::Settings { keys: 3_000, value_bytes: 100, rate: 200 };
/// The number of values that are written between two looks at the volumes.
const BATCH: u32 = 32;

#[test]
fn volumes_change_their_class_and_then_grow_by_themselves() -> anyhow::Result<()> {
    exclusive_scenario("new-class", |namespace| {
        let Some(mut spec) = healing_spec(namespace, Volumes::Networked)? else { return Ok(()) };
        spec["storage"]["size"] = json!("1Gi");
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        cluster.wait_routers()?;
        let load = Load::start(&cluster, LOAD, None)?;
        change_class(&cluster)?;
        grow(&cluster)?;
        load.finish().map(drop)
    })
}

fn change_class(cluster: &Cluster) -> anyhow::Result<()> {
    let (audit, pods) = (Audit::start(cluster)?, Watch::storage_pods(cluster)?);
    cluster.patch_spec(&json!({ "storage": { "class": "sizde" } }))?;
    cluster.wait("the mistake is reported", SETTLE_TIMEOUT, |it| {
        let message = condition(it, "Degraded").map(|found| found["message"].to_string());
        message.is_some_and(|message| message.contains("it does not exist"))
    })?;
    pvcs::require_kept(cluster)?;

    let first = cluster.pvcs()?.remove("data-demo-0").context("no PVC")?;
    cluster.patch_spec(&json!({ "storage": { "class": "sized" } }))?;
    pvcs::wait_replaced(cluster, "data-demo-0", &first)?;
    operator::kill(cluster.settings)?;
    wait_all(cluster, "/spec/storageClassName", "sized")?;
    let settled = cluster.wait_settled(3)?;
    ensure!(settled["status"]["pendingStorageClass"].is_null(), "{}", settled["status"]);
    let deletions = audit.finish()?;
    let is_expected = deletions.iter().all(|it| it.reason == "ClassChanged");
    ensure!(is_expected && deletions.len() == 3, "{deletions:?}");
    require_one_at_a_time(&pods.stop()?)
}

fn grow(cluster: &Cluster) -> anyhow::Result<()> {
    let uids = || -> anyhow::Result<Vec<String>> {
        Ok(cluster.pods("node")?.values().map(|found| pod::uid(found).to_owned()).collect())
    };
    let pods = uids()?;
    cluster.patch_spec(&json!({ "storage": { "maxSize": "2Gi" } }))?;
    let spec = cluster.wait_condition("AutoGrowth", "True", SETTLE_TIMEOUT)?["spec"].take();
    let mut n_keys = 0;
    // A failed write ends the wait, so that it is not retried.
    wait::until("a volume is expanded", SETTLE_TIMEOUT, || {
        if cluster.disk_used_share()? < 0.78 {
            n_keys += BATCH;
            if let Err(error) = cluster.fill("filler:", n_keys - BATCH..n_keys) {
                return Ok(Err(error));
            }
        }
        let sizes = fields(cluster, "/spec/resources/requests/storage")?;
        ensure!(sizes.contains(&json!("2Gi")), "{sizes:?} after {n_keys} values");
        Ok(Ok(()))
    })??;
    operator::kill(cluster.settings)?;
    wait_all(cluster, "/status/capacity/storage", "2Gi")?;
    println!("    the volumes grew after {} MiB", n_keys / 4);
    // The old volumes would not have held twice the data.
    cluster.fill("filler:", n_keys..2 * n_keys)?;

    let is_reached = |it: &Value| has_reason(it, "AutoGrowth", "MaximumReached");
    cluster.wait("the maximum is reported", SETTLE_TIMEOUT, is_reached)?;
    wait::until("a new pod would get the new size", SETTLE_TIMEOUT, || {
        let set = cluster.kubectl.get(&["statefulset", "demo"])?;
        let template = &set["spec"]["volumeClaimTemplates"][0]["spec"];
        ensure!(template["resources"]["requests"]["storage"] == "2Gi", "{template}");
        Ok(())
    })?;
    ensure!(cluster.wait_settled(3)?["spec"] == spec, "the operator has changed the spec");
    ensure!(uids()? == pods, "a pod was restarted");
    Ok(())
}

/// The value of a field in each PVC.
fn fields(cluster: &Cluster, pointer: &str) -> anyhow::Result<Vec<Value>> {
    let pvcs = cluster.kubectl.list(&["persistentvolumeclaims"])?;
    Ok(pvcs.iter().filter_map(|pvc| pvc.pointer(pointer).cloned()).collect())
}

fn wait_all(cluster: &Cluster, pointer: &str, value: &str) -> anyhow::Result<()> {
    wait::until(&format!("{pointer} is {value} in every PVC"), SETTLE_TIMEOUT, || {
        let found = fields(cluster, pointer)?;
        ensure!(found == [value; 3], "{found:?}");
        Ok(())
    })
}
