//! Shell. `helm upgrade` from the previous release, `helm rollback`, another upgrade, and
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
use super::{Fixture, LOW_RATE, keep_behavior, spec};
use crate::harness::applications::Applications;
use crate::harness::cluster::{SETTLE_TIMEOUT, has_reason};
use crate::harness::namespace::{Namespace, exclusive_scenario};
use crate::harness::{nodes, operator};
use crate::scenarios::image_roll::wait_image;

/// Leaves the machine enough CPU time for the rollouts.
const TRANSFER_PAUSE: Duration = Duration::from_millis(100);

const RELEASE: Release = Release::PREVIOUS;

#[test]
fn the_previous_release_is_upgraded_and_rolled_back() -> anyhow::Result<()> {
    exclusive_scenario("copies-previous", upgrade_and_roll_back)
}

fn upgrade_and_roll_back(namespace: &Namespace) -> anyhow::Result<()> {
    let settings = namespace.settings;
    let Some((previous, chart)) = &settings.previous_release else {
        stages::skips::record("RINGKV_PREVIOUS_IMAGE and its chart are not set");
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
    keep_behavior(&cluster)?;
    arrive(&mut fixture, &settings.image, "upgraded")?;
    ensure!(cluster.pvcs()? == pvcs, "a PVC was replaced");
    let backups = tempfile::tempdir()?;
    use_the_window(&mut fixture, backups.path())?;
    cluster.patch_spec(&json!({ "clusterVersion": RELEASE.version }))?;
    wait_version(&fixture, RELEASE.version, "Pinned")?;

    operator::roll_back(settings)?;
    arrive(&mut fixture, previous, "withdrawn")?;
    let verify = Ringkv::new(["backup", "verify"]).arg(backups.path());
    e2e::scenario(verify.program(RELEASE.program()?).json())?;
    fixture.rescale()?;
    fixture.settle()?;

    operator::upgrade(settings, "charts/ringkv", &settings.image)?;
    keep_behavior(&cluster)?;
    arrive(&mut fixture, &settings.image, "retried")?;
    wait_version(&fixture, RELEASE.version, "Pinned")?;
    cluster.patch_spec(&json!({ "clusterVersion": NEWEST_VERSION }))?;
    wait_version(&fixture, NEWEST_VERSION, "Finalized")?;
    require_refused_rollback(&fixture)?;
    operator::upgrade(settings, "charts/ringkv", &settings.image)?;
    keep_behavior(&cluster)?;
    arrive(&mut fixture, &settings.image, "finalized")?;
    wait_version(&fixture, NEWEST_VERSION, "Finalized")?;

    drop(progress_requests);
    transfers.join().map_err(|_| anyhow!("the transfers panicked"))??;
    jobs.finish()?;
    fixture.finish()
}

/// After finalization, the earlier operator must leave the pods alone.
fn require_refused_rollback(fixture: &Fixture) -> anyhow::Result<()> {
    let cluster = &fixture.cluster;
    let settings = cluster.settings;
    operator::roll_back(settings)?;
    cluster.wait("the previous operator refuses the cluster", SETTLE_TIMEOUT, |resource| {
        // It refuses `spec.clusterVersion` before it reads the ring.
        has_reason(resource, "Degraded", "InvalidSpec")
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
fn use_the_window(fixture: &mut Fixture, backups: &Path) -> anyhow::Result<()> {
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

    let [_, port] = cluster.publish()?;
    let url =
        format!("--url=http://{}", nodes::node_port(cluster.settings, &fixture.client_node, port)?);
    e2e::scenario(Ringkv::new(["backup", &url]).arg(backups).json())?;
    let reported = &wait_version(fixture, RELEASE.version, "Open")?["status"]["version"];
    let routed = &cluster.wait_status(fixture.shards, 3)?["version"];
    ensure!(routed["stage"] == reported["stage"], "{routed}");
    ensure!(routed["seconds_left"].is_u64(), "{routed}");
    fixture.require_event("RollbackWindowOpen")?;
    fixture.require_no_errors("the rollback window", Duration::MAX)
}

fn wait_version(fixture: &Fixture, current: &str, stage: &str) -> anyhow::Result<Value> {
    fixture.cluster.wait(&format!("version {current} is {stage}"), SETTLE_TIMEOUT, |resource| {
        let version = &resource["status"]["version"];
        version["current"] == current && version["stage"] == stage
    })
}
