//! Shell. A cluster is backed up on a schedule, lost with its namespace, and restored from a
//! manifest. Until its restore has finished, a cluster serves no client and is not backed up.

mod continuous;
mod jobs;
mod storage;

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use e2e::contents::{self, Contents};
use serde_json::{Value, json};
use testkit::garage::Garage;

use super::small;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, condition, has_reason};
use crate::harness::namespace::{Namespace, scenario};
use crate::harness::pod::has_condition;
use crate::harness::{nodes, secrets, wait};

const PASSWORD: &str = "the-password-of-the-test";
pub(super) const ENCRYPTION_KEY: &str =
    "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// Garage's port in the network namespace of a node.
pub(super) const S3_PORT: u16 = 3900;

#[test]
fn a_lost_namespace_is_restored_from_its_scheduled_backup() -> anyhow::Result<()> {
    scenario("restore", |namespace| {
        if !namespace.settings.can_break_nodes("an S3 server runs on a node") {
            return Ok(());
        }
        let Some(garage) = start_garage(namespace, S3_PORT)? else { return Ok(()) };
        let storage = json!({
            "location": garage.location("demo"),
            "credentialsSecret": "s3",
            "encryptionKeySecret": "backup-key",
        });
        let (lost, expected) =
            (Namespace::create(namespace.settings, "backup")?, contents::sample());
        let backup = back_up(&lost, &garage, &storage, &expected)?;
        lost.delete()?;

        // Without its key the restore cannot start, which leaves time to look at the cluster.
        secrets::apply(&namespace.kubectl, "password", [("password", PASSWORD)])?;
        secrets::apply(&namespace.kubectl, "s3", garage.environment())?;
        let spec = json!({
            "replicas": 3,
            "copies": 3,
            "storage": { "size": "1Gi", "class": "memory" },
            "router": { "replicas": 1 },
            "auth": { "existingSecret": "password" },
            "restore": storage,
            "backup": every_minute(&storage),
        });
        let cluster = Cluster::apply(namespace, "demo", &spec)?;
        require_held_back(&cluster, "RestoreBlocked", "Secret backup-key")?;
        secrets::apply(&namespace.kubectl, "backup-key", [("key", ENCRYPTION_KEY)])?;

        cluster.wait_condition("Restored", "True", SETTLE_TIMEOUT)?;
        let restore = &cluster.wait_settled(3)?["status"]["restore"];
        ensure!(restore["id"] == backup["id"], "backed up {backup}, but restored {restore}");
        let found = wait::until("the router serves clients", SETTLE_TIMEOUT, || {
            cluster.with_client(async |client| {
                client.require(&format!("AUTH {PASSWORD}"), "OK").await?;
                contents::read(client).await
            })
        })?;
        contents::require_equal(&found, &expected)?;

        // The replicated cluster backs up to the same location.
        wait_backed_up(&cluster, &expected)?;
        cluster.patch_spec(&json!({ "backup": null }))?;
        wait::until("the CronJob and all Jobs are deleted", SETTLE_TIMEOUT, || {
            let left = namespace.kubectl.run(&["get", "cronjobs,jobs", "--output=name"])?;
            ensure!(left.trim().is_empty(), "{left}");
            Ok(())
        })
    })
}

#[test]
fn an_unfinished_restore_outlives_its_kvcluster() -> anyhow::Result<()> {
    scenario("half-restored", |namespace| {
        secrets::apply(&namespace.kubectl, "password", [("password", PASSWORD)])?;
        let mut plain = small(1);
        plain["router"] = json!({ "replicas": 1 });
        plain["auth"] = json!({ "existingSecret": "password" });
        let mut spec = plain.clone();
        // The Secret never exists, so no Job is created and no storage is contacted.
        spec["restore"] = json!({ "location": "s3://nowhere", "credentialsSecret": "missing" });
        let cluster = Cluster::apply(namespace, "demo", &spec)?;
        require_held_back(&cluster, "RestoreBlocked", "Secret missing")?;
        cluster.delete()?;
        wait::until("the old pods are gone", SETTLE_TIMEOUT, || {
            ensure!(namespace.kubectl.list(&["pods"])?.is_empty(), "some are left");
            Ok(())
        })?;
        // A check of this location must not take the place of the restore.
        plain["backup"] = every_minute(&spec["restore"]);
        let cluster = Cluster::apply(namespace, "demo", &plain)?;
        require_held_back(&cluster, "RestoreFailed", "spec.restore is not set")
    })
}

/// Fills a new cluster and backs it up, first by hand with a wrong password for the storage, and
/// then on a schedule. Returns the status of the backup.
fn back_up(
    namespace: &Namespace,
    garage: &Garage,
    storage: &Value,
    data: &Contents,
) -> anyhow::Result<Value> {
    let mut wrong = BTreeMap::from_iter(garage.environment());
    wrong.insert("AWS_SECRET_ACCESS_KEY", "0".repeat(64));
    secrets::apply(&namespace.kubectl, "s3", wrong)?;
    secrets::apply(&namespace.kubectl, "password", [("password", PASSWORD)])?;
    secrets::apply(&namespace.kubectl, "backup-key", [("key", ENCRYPTION_KEY)])?;
    let mut spec = small(2);
    spec["auth"] = json!({ "existingSecret": "password" });
    // A new cluster would not start with storage that it cannot read.
    let cluster = Cluster::start(namespace, "demo", &spec)?;
    let mut backup = every_minute(storage);
    backup["suspend"] = json!(true);
    cluster.patch_spec(&json!({ "backup": backup }))?;
    cluster.with_client(async |client| {
        client.require(&format!("AUTH {PASSWORD}"), "OK").await?;
        contents::write(client, data).await
    })?;

    jobs::start_backup(&cluster, "by-hand")?;
    let has_failed = |it: &Value| has_reason(it, "BackedUp", "BackupFailed");
    let failed = cluster.wait("the backup fails", SETTLE_TIMEOUT, has_failed)?;
    require_message(&failed, "BackedUp", "credentials")?;
    ensure!(has_condition(&failed, "Ready", "True"), "{}", failed["status"]["conditions"]);
    cluster.wait_warning("BackupFailed")?;

    secrets::apply(&namespace.kubectl, "s3", garage.environment())?;
    cluster.patch_spec(&json!({ "backup": { "suspend": false } }))?;
    wait_backed_up(&cluster, data)?;
    let table = namespace.kubectl.run(&["get", "kvc", "--output=wide"])?;
    ensure!(table.contains("LAST BACKUP"), "{table}");

    // Another backup may already be running, and would be the latest.
    cluster.patch_spec(&json!({ "backup": { "suspend": true } }))?;
    wait::until("the status has the last backup", SETTLE_TIMEOUT, || {
        let cron_job = namespace.kubectl.get(&["cronjob", "demo-backup"])?;
        let (state, last) =
            (&cron_job["status"], &cluster.get()?["status"]["backup"]["lastSuccess"]);
        ensure!(cron_job["spec"]["suspend"] == true && state["active"].is_null(), "{state}");
        ensure!(last["time"].as_str() >= state["lastSuccessfulTime"].as_str(), "{last}, {state}");
        Ok(last.clone())
    })
}

fn start_garage(namespace: &Namespace, port: u16) -> anyhow::Result<Option<Garage>> {
    let nodes = nodes::names(namespace.settings)?;
    start_garage_on(namespace, nodes.first().context("there is no node")?, port)
}

/// Starts Garage in the network namespace of a node, where every pod can reach it.
pub(super) fn start_garage_on(
    namespace: &Namespace,
    node: &str,
    port: u16,
) -> anyhow::Result<Option<Garage>> {
    let address = nodes::address(namespace.settings, node)?;
    let network = format!("--net=/run/netns/ringkv-{node}");
    Garage::start_at(&format!("{address}:{port}"), &["nsenter", &network])
}

fn every_minute(storage: &Value) -> Value {
    let mut backup = storage.clone();
    backup["schedule"] = json!("* * * * *");
    backup["keepLast"] = json!(2);
    backup
}

fn wait_backed_up(cluster: &Cluster, data: &Contents) -> anyhow::Result<()> {
    let is_done = |it: &Value| {
        has_condition(it, "BackedUp", "True")
            && it["status"]["backup"]["lastSuccess"]["keys"] == data.len()
    };
    cluster.wait("all keys are backed up", SETTLE_TIMEOUT, is_done).map(drop)
}

/// Waits until the restore is all that keeps the cluster from being available, and checks that the
/// cluster is not ready, not backed up, and closed to clients.
fn require_held_back(cluster: &Cluster, reason: &str, message: &str) -> anyhow::Result<()> {
    let is_held = |it: &Value| has_reason(it, "Available", reason);
    let resource = cluster.wait(&format!("the reason is {reason}"), SETTLE_TIMEOUT, is_held)?;
    require_message(&resource, "Restored", message)?;
    ensure!(has_condition(&resource, "Ready", "False"), "{}", resource["status"]["conditions"]);
    ensure!(cluster.kubectl.list(&["cronjobs"])?.is_empty(), "backups are scheduled");
    let replies = cluster.redis(&[&*format!("AUTH {PASSWORD}"), "GET a", "SET a 1", "DBSIZE"])?;
    ensure!(replies[1..].iter().all(|it| it.starts_with("-LOADING")), "{replies:?}");
    Ok(())
}

fn require_message(resource: &Value, kind: &str, part: &str) -> anyhow::Result<()> {
    let found = condition(resource, kind).with_context(|| format!("no condition {kind}"))?;
    ensure!(found["message"].as_str().is_some_and(|it| it.contains(part)), "{part}? {found}");
    Ok(())
}
