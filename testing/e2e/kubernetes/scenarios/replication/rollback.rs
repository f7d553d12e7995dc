//! Shell. `helm upgrade` from an earlier release, `helm rollback`, another upgrade, and
//! finalization, while transfers and a job queue run beside the usual clients.

use std::path::Path;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use e2e::cli::Ringkv;
use e2e::contents::every_type::Written;
use e2e::releases::{NEWEST_VERSION, Release};
use e2e::transfers::Transfers;
use serde_json::{Value, json};
use tokio::sync::mpsc::{Sender, channel};
use tokio::sync::oneshot;

use super::maintenance::{LEADERSHIP_TRANSFER_GOAL, install_release};
use super::{Fixture, LOW_RATE, spec};
use crate::harness::applications::Applications;
use crate::harness::cluster::{SETTLE_TIMEOUT, condition, has_reason};
use crate::harness::namespace::{Namespace, exclusive_scenario};
use crate::harness::{nodes, operator};
use crate::scenarios::image_roll::wait_image;

/// Leaves the machine enough CPU time for the rollouts.
const TRANSFER_PAUSE: Duration = Duration::from_millis(100);

/// An earlier release, and what a rollback to it must report.
#[derive(Clone, Copy)]
struct Rollback {
    release: Release,
    /// The settings that its CRD lacks, as the condition `SettingsErased` lists them.
    erased: &'static str,
    /// The reason with which its operator refuses a finalized cluster.
    refusal: &'static str,
}

#[test]
fn the_previous_release_is_upgraded_and_rolled_back() -> anyhow::Result<()> {
    let rollback = Rollback {
        release: Release::PREVIOUS,
        erased: "spec.router.slowlogLogSlowerThan: 5000",
        // This operator refuses `spec.clusterVersion` before it reads the ring.
        refusal: "InvalidSpec",
    };
    exclusive_scenario("copies-previous", |namespace| {
        upgrade_and_roll_back(namespace, rollback, namespace.settings.previous_release.as_ref())
    })
}

#[test]
fn a_pinned_cluster_returns_to_the_baseline_release() -> anyhow::Result<()> {
    let rollback = Rollback {
        release: Release::BASELINE,
        erased: r#"spec.clusterVersion: "0.3", spec.router.slowlogLogSlowerThan: 5000"#,
        refusal: "ReconcileFailed",
    };
    exclusive_scenario("copies-baseline", |namespace| {
        upgrade_and_roll_back(namespace, rollback, namespace.settings.baseline_release.as_ref())
    })
}

fn upgrade_and_roll_back(
    namespace: &Namespace,
    rollback: Rollback,
    image_and_chart: Option<&(String, String)>,
) -> anyhow::Result<()> {
    let release = rollback.release;
    let settings = namespace.settings;
    let Some((previous, chart)) = image_and_chart else {
        stages::skips::record(format!("RINGKV_{}_IMAGE and its chart are not set", release.name));
        return Ok(());
    };
    let _restore = install_release(settings, previous, chart)?;
    let mut fixture = Fixture::with_rate(namespace, &spec(namespace), LOW_RATE)?;
    let cluster = fixture.cluster.clone();
    let mut jobs = Applications::start_job_queue(settings, fixture.address.parse()?)?;
    let (progress_requests, transfers) = start_transfers(fixture.address.clone());
    let mut written = Written::default();
    let mut arrive = |fixture: &mut Fixture, image: &str, round: &'static str| {
        wait_image(&cluster, image)?;
        cluster.wait_condition("Ready", "True", SETTLE_TIMEOUT)?;
        fixture.settle_spread()?;
        fixture.require_no_errors(round, LEADERSHIP_TRANSFER_GOAL)?;
        jobs.lap()?;
        let (progressed, progress) = oneshot::channel();
        progress_requests.blocking_send(progressed)?;
        progress.blocking_recv().context("the transfers have stopped")?;
        e2e::scenario(written.add(&fixture.address, round))
    };
    arrive(&mut fixture, previous, "installed")?;

    let pvcs = cluster.pvcs()?;
    operator::upgrade(settings, "charts/ringkv", &settings.image)?;
    arrive(&mut fixture, &settings.image, "upgraded")?;
    ensure!(cluster.pvcs()? == pvcs, "a PVC was replaced");
    cluster.patch_spec(&new_setting())?;
    let backups = tempfile::tempdir()?;
    use_the_window(&mut fixture, release, backups.path())?;
    if release.needs_finalization() {
        cluster.patch_spec(&json!({ "clusterVersion": release.version }))?;
        wait_version(&fixture, release.version, "Pinned")?;
    }

    operator::roll_back(settings)?;
    arrive(&mut fixture, previous, "withdrawn")?;
    let verify = Ringkv::new(["backup", "verify"]).arg(backups.path());
    e2e::scenario(verify.program(release.program()?).json())?;
    // A new generation must not hide what the earlier CRD has erased.
    fixture.rescale()?;
    fixture.settle()?;

    operator::upgrade(settings, "charts/ringkv", &settings.image)?;
    arrive(&mut fixture, &settings.image, "retried")?;
    if release.needs_finalization() {
        finalize(&fixture, rollback)?;
        require_refused_rollback(&fixture, rollback.refusal)?;
        operator::upgrade(settings, "charts/ringkv", &settings.image)?;
        arrive(&mut fixture, &settings.image, "finalized")?;
    }
    wait_version(&fixture, NEWEST_VERSION, "Finalized")?;

    drop(progress_requests);
    transfers.join().map_err(|_| anyhow!("the transfers panicked"))??;
    jobs.finish()?;
    fixture.finish()
}

/// A setting that neither earlier CRD has.
fn new_setting() -> Value {
    json!({ "router": { "slowlogLogSlowerThan": 5_000 } })
}

/// After finalization, the earlier operator must leave the pods alone.
fn require_refused_rollback(fixture: &Fixture, reason: &str) -> anyhow::Result<()> {
    let cluster = &fixture.cluster;
    let settings = cluster.settings;
    operator::roll_back(settings)?;
    cluster.wait("the previous operator refuses the cluster", SETTLE_TIMEOUT, |resource| {
        has_reason(resource, "Degraded", reason)
    })?;
    let set = cluster.kubectl.get(&["statefulset", "demo"])?;
    ensure!(set["spec"]["template"]["spec"]["containers"][0]["image"] == settings.image);
    Ok(())
}

/// Runs transfers, and waits for more of them to succeed whenever the sender asks. Once that is
/// dropped, the thread checks the balances.
fn start_transfers(
    address: String,
) -> (Sender<oneshot::Sender<()>>, JoinHandle<anyhow::Result<u64>>) {
    let (requests, mut requested) = channel::<oneshot::Sender<()>>(1);
    let mut run = async move || {
        let transfers = Transfers::paced(&address, TRANSFER_PAUSE);
        while let Some(progressed) = requested.recv().await {
            transfers.wait_progress().await?;
            let _ = progressed.send(());
        }
        transfers.stop().await
    };
    (requests, thread::spawn(move || e2e::scenario(run())))
}

/// Kills the operator during a rescale, rebuilds the replicas of a pod, and makes a backup.
fn use_the_window(fixture: &mut Fixture, release: Release, backups: &Path) -> anyhow::Result<()> {
    let cluster = fixture.cluster.clone();
    cluster.patch_spec(&json!({ "rebalance": { "maxBytesPerSecond": 100_000 } }))?;
    fixture.rescale()?;
    cluster.wait_rebalancing()?;
    operator::kill(cluster.settings)?;
    cluster.patch_spec(&json!({ "rebalance": { "maxBytesPerSecond": null } }))?;
    fixture.settle_spread()?;

    let pod = cluster.pod("demo-1")?;
    cluster.kubectl.run(&["delete", "pvc", "data-demo-1", "--wait=false"])?;
    cluster.wait_replaced(&pod)?;
    fixture.settle_spread()?;

    let service = cluster.kubectl.get(&["service", "demo"])?;
    let port = service["spec"]["ports"][1]["nodePort"].to_string().parse()?;
    let url =
        format!("--url=http://{}", nodes::node_port(cluster.settings, &fixture.client_node, port)?);
    e2e::scenario(Ringkv::new(["backup", &url]).arg(backups).json())?;
    let reported = &wait_version(fixture, release.version, release.stage_after_upgrade())?["status"]
        ["version"];
    let routed = &cluster.wait_status(fixture.shards, 3)?["version"];
    ensure!(routed["stage"] == reported["stage"], "{routed}");
    if release.needs_finalization() {
        ensure!(routed["seconds_left"].is_u64(), "{routed}");
        fixture.require_event("RollbackWindowOpen")?;
    }
    fixture.require_no_errors("the rollback window", Duration::MAX)
}

/// The pin must have outlasted the rollback, even though the baseline's CRD lacks the field.
fn finalize(fixture: &Fixture, rollback: Rollback) -> anyhow::Result<()> {
    let resource = wait_version(fixture, rollback.release.version, "Pinned")?;
    let erased = condition(&resource, "SettingsErased").context("nothing is reported as erased")?;
    let message = erased["message"].as_str().unwrap_or_default();
    ensure!(message.contains(&format!("installed: {}. Set", rollback.erased)), "{message}");
    fixture.cluster.patch_spec(&new_setting())?;
    fixture.cluster.patch_spec(&json!({ "clusterVersion": NEWEST_VERSION }))?;
    let resource = wait_version(fixture, NEWEST_VERSION, "Finalized")?;
    ensure!(condition(&resource, "SettingsErased").is_none(), "{}", resource["status"]);
    Ok(())
}

fn wait_version(fixture: &Fixture, current: &str, stage: &str) -> anyhow::Result<Value> {
    fixture.cluster.wait(&format!("version {current} is {stage}"), SETTLE_TIMEOUT, |resource| {
        let version = &resource["status"]["version"];
        version["current"] == current && version["stage"] == stage
    })
}
