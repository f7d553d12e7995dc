//! Shell. One manifest starts a cluster and recovers it, no manifest starts it over its own
//! backups, and neither a quota nor a dead node keeps later backups from running.

use anyhow::ensure;
use serde_json::{Value, json};

use super::require_message;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, condition, has_reason};
use crate::harness::namespace::{Namespace, exclusive_scenario, scenario};
use crate::harness::{nodes, wait};
use crate::scenarios::small;

#[test]
fn a_cluster_starts_empty_at_first_and_later_comes_back_with_its_databases() -> anyhow::Result<()> {
    scenario("one-manifest", |namespace| {
        let mut spec = spec_with_backup_volume(namespace)?;
        spec["pvcRetentionPolicy"] = json!({ "whenDeleted": "Delete" });
        spec["restore"] = json!({
            "location": "/demo",
            "volumeClaim": "saved",
            "ifExists": true,
            "databases": [{ "source": 3, "target": 1 }],
        });
        let mut first = spec.clone();
        first["colocatedDatabases"] = json!([3]);
        let cluster = Cluster::apply(namespace, "demo", &first)?;
        wait_reason(&cluster, "Restored", "NoBackupFound")?;
        wait_replies(&cluster, &[("SET a zero", "OK"), ("SELECT 3", "OK"), ("SET a three", "OK")])?;
        start_backup(&cluster, "first")?;
        wait_reason(&cluster, "BackedUp", "BackupSucceeded")?;
        cluster.delete()?;
        cluster.wait_pvcs(0..0)?;

        let cluster = Cluster::apply(namespace, "demo", &spec)?;
        let resource = wait_reason(&cluster, "Restored", "RestoreSucceeded")?;
        let colocated = &resource["status"]["ring"]["colocated_databases"];
        ensure!(*colocated == json!([1]), "the colocated databases are {colocated}");
        wait_replies(&cluster, &[("GET a", "(nil)"), ("SELECT 1", "OK"), ("GET a", "three")])
    })
}

#[test]
fn a_new_cluster_does_not_start_over_its_own_backups() -> anyhow::Result<()> {
    scenario("own-backups", |namespace| {
        let mut spec = spec_with_backup_volume(namespace)?;
        spec["pvcRetentionPolicy"] = json!({ "whenDeleted": "Delete" });
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        wait_replies(&cluster, &[("SET a saved", "OK")])?;
        start_backup(&cluster, "first")?;
        wait_reason(&cluster, "BackedUp", "BackupSucceeded")?;
        let recreate = || {
            cluster.delete()?;
            cluster.wait_pvcs(0..0)?;
            Cluster::apply(namespace, "demo", &spec)?;
            wait_blocked(&cluster, "set spec.restore;")
        };

        recreate()?;
        let elsewhere = json!({ "location": "/old", "volumeClaim": "saved", "ifExists": true });
        cluster.patch_spec(&json!({ "restore": elsewhere }))?;
        wait_blocked(&cluster, "remove spec.restore.location")?;
        cluster.patch_spec(&json!({ "restore": { "location": null, "volumeClaim": null } }))?;
        wait_reason(&cluster, "Restored", "RestoreSucceeded")?;
        wait_replies(&cluster, &[("GET a", "saved")])?;

        recreate()?;
        cluster.patch_spec(&json!({ "backup": { "location": "/other" } }))?;
        let started = cluster.wait_settled(1)?;
        for kind in ["Restored", "StartedEmpty"] {
            ensure!(condition(&started, kind).is_none(), "{}", started["status"]["conditions"]);
        }
        wait_replies(&cluster, &[("GET a", "(nil)")])?;

        cluster.patch_spec(&json!({ "restore": elsewhere }))?;
        let warns = |it: &Value| require_message(it, "Degraded", "location differs").is_ok();
        cluster.wait("the status warns of the two locations", SETTLE_TIMEOUT, warns).map(drop)
    })
}

#[test]
fn a_job_that_a_quota_refuses_is_reported_and_gives_way() -> anyhow::Result<()> {
    scenario("backup-quota", |namespace| {
        let cluster = Cluster::start(namespace, "demo", &spec_with_backup_volume(namespace)?)?;
        cluster.kubectl.run(&["create", "quota", "cpu", "--hard=limits.cpu=8"])?;
        wait::until("the quota is enforced", SETTLE_TIMEOUT, || {
            let quota = cluster.kubectl.get(&["resourcequota", "cpu"])?;
            ensure!(quota["status"]["used"].is_object(), "{quota}");
            Ok(())
        })?;
        start_backup(&cluster, "refused")?;
        let blocked = wait_reason(&cluster, "BackedUp", "BackupBlocked")?;
        require_message(&blocked, "BackedUp", "limits.cpu")?;

        let resources = json!({ "requests": { "cpu": "10m" }, "limits": { "cpu": "1" } });
        cluster.patch_spec(&json!({ "backup": { "resources": resources } }))?;
        require_abandoned(&cluster, "refused", "settings have changed")?;
        start_backup(&cluster, "next")?;
        wait_reason(&cluster, "BackedUp", "BackupSucceeded").map(drop)
    })
}

#[test]
fn a_job_on_a_dead_node_is_reported_and_deleted() -> anyhow::Result<()> {
    exclusive_scenario("backup-dead-node", |namespace| {
        let settings = namespace.settings;
        if !settings.can_break_nodes("a spare node joins and loses power") {
            return Ok(());
        }
        let cluster = Cluster::start(namespace, "demo", &spec_with_backup_volume(namespace)?)?;
        let mut job = cron_job(&cluster)?["spec"]["jobTemplate"].take();
        let (spare, _added) = nodes::add_spare(settings)?;
        let dead = nodes::power_off(settings, &spare)?;
        job["apiVersion"] = json!("batch/v1");
        job["kind"] = json!("Job");
        job["metadata"]["name"] = json!("stranded");
        job["spec"]["template"]["spec"]["nodeName"] = json!(spare);
        cluster.kubectl.apply(&job)?;
        require_abandoned(&cluster, "stranded", &spare)?;
        drop(dead);
        nodes::wait_ready(settings, &spare, true)
    })
}

#[test]
fn a_sidecar_holds_up_neither_a_failed_nor_a_successful_backup() -> anyhow::Result<()> {
    scenario("backup-sidecar", |namespace| {
        let mut spec = spec_with_backup_volume(namespace)?;
        spec["router"]["service"] = json!({ "publishHttp": false });
        spec["networkPolicy"] = json!({ "clients": [] });
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        let mut job = cron_job(&cluster)?["spec"]["jobTemplate"].take();
        job["apiVersion"] = json!("batch/v1");
        job["kind"] = json!("Job");
        let containers = &mut job["spec"]["template"]["spec"]["containers"];
        let mut sidecar = containers[0].clone();
        sidecar["name"] = json!("proxy");
        sidecar["args"] = json!(["placeholder"]);
        *containers = json!([containers[0], sidecar]);

        let mut failing = job.clone();
        failing["metadata"]["name"] = json!("failing");
        failing["spec"]["backoffLimit"] = json!(0);
        failing["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["backup", "--typo"]);
        cluster.kubectl.apply(&failing)?;
        require_message(&wait_reason(&cluster, "BackedUp", "BackupFailed")?, "BackedUp", "--typo")?;

        job["metadata"]["name"] = json!("working");
        cluster.kubectl.apply(&job)?;
        wait::until("the Job makes way for the next run", SETTLE_TIMEOUT, || {
            ensure!(cluster.kubectl.find(&["job", "working"])?.is_none(), "it still exists");
            Ok(())
        })?;
        let backup = &wait_reason(&cluster, "BackedUp", "BackupSucceeded")?["status"]["backup"];
        ensure!(backup["lastSuccess"]["id"].is_string(), "{backup}");
        // It has no owner, so it would outlast the cluster.
        cluster.kubectl.run(&["delete", "job", "failing"]).map(drop)
    })
}

/// Creates the PVC `saved`, and returns the spec of a cluster that backs up to it on request.
pub(super) fn spec_with_backup_volume(namespace: &Namespace) -> anyhow::Result<Value> {
    let size = json!({ "requests": { "storage": "256Mi" } });
    namespace.kubectl.apply(&json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": { "name": "saved" },
        "spec": { "accessModes": ["ReadWriteOnce"], "resources": size },
    }))?;
    let mut spec = small(1);
    spec["router"] = json!({ "replicas": 1 });
    spec["backup"] = json!({
        "location": "/demo", "volumeClaim": "saved", "schedule": "@daily", "suspend": true,
    });
    Ok(spec)
}

fn cron_job(cluster: &Cluster) -> anyhow::Result<Value> {
    let get = || cluster.kubectl.get(&["cronjob", "demo-backup"]);
    wait::until("the CronJob exists", SETTLE_TIMEOUT, get)
}

pub(super) fn start_backup(cluster: &Cluster, job: &str) -> anyhow::Result<()> {
    cron_job(cluster)?;
    cluster.kubectl.run(&["create", "job", job, "--from=cronjob/demo-backup"]).map(drop)
}

pub(super) fn wait_reason(cluster: &Cluster, kind: &str, reason: &str) -> anyhow::Result<Value> {
    let what = format!("{kind} has the reason {reason}");
    cluster.wait(&what, SETTLE_TIMEOUT, |it| has_reason(it, kind, reason))
}

/// Waits until the check has failed, and the status names `remedy`. No client may be served.
fn wait_blocked(cluster: &Cluster, remedy: &str) -> anyhow::Result<()> {
    cluster.wait("the cluster is blocked", SETTLE_TIMEOUT, |it| {
        has_reason(it, "Available", "RestoreBlocked")
            && require_message(it, "Available", remedy).is_ok()
    })?;
    let replies = wait::until("a router replies", SETTLE_TIMEOUT, || cluster.redis(&["GET a"]))?;
    ensure!(replies[0].starts_with("-LOADING"), "{replies:?}");
    Ok(())
}

/// The router learns a little later than the status that the restore has ended.
pub(super) fn wait_replies(cluster: &Cluster, expected: &[(&str, &str)]) -> anyhow::Result<()> {
    wait::until("the router serves clients", SETTLE_TIMEOUT, || cluster.require_replies(expected))
}

fn require_abandoned(cluster: &Cluster, job: &str, cause: &str) -> anyhow::Result<()> {
    require_message(&wait_reason(cluster, "BackedUp", "BackupFailed")?, "BackedUp", cause)?;
    ensure!(cluster.kubectl.find(&["job", job])?.is_none(), "Job {job} still exists");
    Ok(())
}
