//! Shell. The end of the production scenario: its namespace is restored beside the original, which
//! is then lost, and recreated from the location that both have archived into.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use e2e::history::unix_ms;
use e2e::outage::Victim;
use serde_json::{Value, json};

use super::checks::{Impact, require_health, require_replies, wait_layout};
use super::{Life, STEP_TIMEOUT, message};
use crate::harness::cluster::{Cluster, has_reason};
use crate::harness::kubectl::{self, Kubectl};
use crate::harness::namespace::Namespace;
use crate::harness::undo::Undo;
use crate::harness::watch::Watch;
use crate::harness::{pod, wait};
use crate::scenarios::manifests::{back_up_objects, create_all, require_host};

const BALLAST: (&str, &str) = ("STRLEN ballast:31", "262144");

pub(super) fn restore_beside(mut life: Life<'_>, namespace: &Namespace) -> anyhow::Result<()> {
    let (original, example) = (life.cluster.clone(), life.example);
    require_replies(&original, &[("SET owner original", "OK")])?;
    let spec = original.get()?["spec"].take();
    let objects = back_up_objects(&original)?;
    let directory = tempfile::tempdir()?;
    let staging = Namespace::create(namespace.settings, "staging")?;

    // The test cluster has no volume snapshots, so the files are copied while nothing writes them.
    let since_ms = unix_ms();
    original.patch_spec(&json!({ "hibernated": true }))?;
    original.wait_condition("Hibernated", "True", STEP_TIMEOUT)?;
    let _volumes = copy_volumes(&original, &staging, directory.path())?;
    original.patch_spec(&json!({ "hibernated": null }))?;
    wait_layout(&original)?;

    let pods = pod_uids(&original)?;
    create_all(&staging, &objects)?;
    let copy = example.apply(&staging, &spec)?;
    copy.wait_condition("Ready", "True", STEP_TIMEOUT)?;
    require_host(&staging, &copy.name)?;
    require_host(namespace, &original.name)?;
    require_replies(&copy, &[BALLAST, ("GET owner", "original")])?;
    require_replies(&copy, &[("SET owner copy", "OK")])?;
    example.wait_restore_points(2)?;
    require_replies(&original, &[("GET owner", "original")])?;
    ensure!(pod_uids(&original)? == pods, "the copy has restarted the original's pods");
    // Two such clusters saturate a small machine, so requests may time out. None may be lost.
    life.load.record_outage(Victim::Everything, since_ms);
    life.load.finish()?;

    original.delete()?;
    original.kubectl.run(&["delete", "pvc", &original.selector(), "--timeout=3m"])?;
    wait::until("the original is gone", STEP_TIMEOUT, || {
        ensure!(original.kubectl.list(&["pods"])?.is_empty(), "some pods are left");
        Ok(())
    })?;
    require_replies(&copy, &[("SET newer copy", "OK")])?;
    example.wait_restore_points(1)?;
    staging.delete()?;

    let recreated = example.apply(namespace, &json!({ "storage": spec["storage"] }))?;
    let statuses = Watch::resource(&recreated)?;
    let restored = recreated.wait("the restore ends", STEP_TIMEOUT, |it| {
        ["RestoreSucceeded", "RestoreFailed"]
            .iter()
            .any(|reason| has_reason(it, "Restored", reason))
    })?;
    let outcome = message(&restored, "Restored");
    ensure!(outcome.contains("shared with other clusters"), "{outcome}");
    wait_layout(&recreated)?;
    require_replies(&recreated, &[BALLAST, ("GET owner", "original"), ("EXISTS newer", "0")])?;
    require_health(&recreated, statuses, Impact::Routine).context("the restore")
}

fn pod_uids(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    Ok(cluster.pods("node")?.values().map(|it| pod::uid(it).to_owned()).collect())
}

/// Copies each volume into `directory`, and reserves it for the PVC of the same name in `target`.
fn copy_volumes(cluster: &Cluster, target: &Namespace, directory: &Path) -> anyhow::Result<Undo> {
    let kubectl = Kubectl::cluster(cluster.settings);
    let selector = format!("--selector=copy={}", target.name);
    let cleaner = kubectl.clone();
    let delete = move || cleaner.run(&["delete", "pv", &selector, "--wait=false"]).map(drop);
    let undo = Undo::new("cannot delete the copied volumes", delete);
    for pvc in cluster.kubectl.list(&["pvc", &cluster.selector()])? {
        let name = pod::name(&pvc);
        let volume = pvc["spec"]["volumeName"].as_str().context("a PVC is not bound")?;
        let mut spec: Value = kubectl.get(&["pv", volume])?["spec"].take();
        let path = directory.join(name);
        let source = spec["hostPath"]["path"].as_str().context("a volume has no path")?;
        let copied = kubectl::run(Command::new("cp").args(["-a", source]).arg(&path), None)?;
        ensure!(copied.succeeded, "{}", copied.stderr);
        spec["hostPath"]["path"] = json!(path);
        spec["claimRef"] = json!({ "namespace": target.name, "name": name });
        spec["persistentVolumeReclaimPolicy"] = json!("Retain");
        kubectl.apply(&json!({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {
                "name": format!("{}-{name}", target.name),
                "labels": { "copy": target.name },
            },
            "spec": spec,
        }))?;
    }
    Ok(undo)
}
