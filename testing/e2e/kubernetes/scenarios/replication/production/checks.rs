//! Shell. What must hold after each step of the production scenario.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use anyhow::{Context, ensure};
use e2e::scenario;
use serde_json::Value;

use super::{STEP_TIMEOUT, node_of};
use crate::harness::cluster::Cluster;
use crate::harness::pod::has_condition;
use crate::harness::watch::Watch;
use crate::harness::{kubectl, nodes, wait};

/// What a step may do to the clients and to the status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Impact {
    /// No request fails, and the cluster is never degraded.
    Routine,
    /// No request fails, but the cluster may be degraded for a while.
    Visible,
    /// Requests may fail, and the cluster must be reported as degraded.
    Outage,
}

/// Waits until the cluster is ready, and spread as well as its size allows. Returns that size.
pub(super) fn wait_layout(cluster: &Cluster) -> anyhow::Result<usize> {
    wait::until("the cluster is ready and evenly spread", STEP_TIMEOUT, || {
        let resource = cluster.get()?;
        let status = &resource["status"];
        let is_current = status["observedGeneration"] == resource["metadata"]["generation"];
        let is_ready = has_condition(&resource, "Ready", "True") && status["inSyncCopies"] == 3;
        ensure!(is_current && is_ready, "{}", status["conditions"]);
        require_even(cluster, &resource)
    })
}

/// Checks that each pod has a node of its own. With a multiple of three pods, each also has three
/// replicas, and each shard is in three zones. Returns the number of pods.
pub(super) fn require_even(cluster: &Cluster, resource: &Value) -> anyhow::Result<usize> {
    let pods = cluster.pods("node")?;
    let used = BTreeSet::from_iter(pods.values().map(node_of));
    ensure!(used.len() == pods.len(), "{} pods are on {used:?}", pods.len());
    if !pods.len().is_multiple_of(3) {
        return Ok(pods.len());
    }
    let zones = nodes::zones(cluster.settings)?;
    let mut n_replicas: BTreeMap<&String, usize> = BTreeMap::new();
    for shard in resource["status"]["servers"].as_array().context("no shards")? {
        let hosts = shard["copies"].as_object().context("no replicas")?;
        hosts.keys().for_each(|host| *n_replicas.entry(host).or_default() += 1);
        let own = hosts.keys().filter_map(|host| zones.get(node_of(pods.get(host)?)));
        ensure!(BTreeSet::from_iter(own).len() == 3, "{shard} is not in three zones");
    }
    ensure!(n_replicas.values().all(|count| *count == 3), "{n_replicas:?}");
    Ok(pods.len())
}

/// Checks the condition `Degraded` and Argo CD's verdict in every status since the watch began.
pub(super) fn require_health(
    cluster: &Cluster,
    statuses: Watch,
    impact: Impact,
) -> anyhow::Result<()> {
    let mut resources = Vec::from_iter(statuses.stop()?.into_iter().map(|event| event.object));
    resources.push(cluster.wait_condition("Ready", "True", STEP_TIMEOUT)?);
    let verdicts = cluster.argo_cd_health(&resources)?;
    ensure!(verdicts.last().is_some_and(|it| it == "Healthy"), "{verdicts:?}");
    let is_reported = verdicts.iter().any(|verdict| verdict == "Degraded");
    ensure!(is_reported || impact != Impact::Outage, "Argo CD saw no fault: {verdicts:?}");
    for (resource, verdict) in resources.iter().zip(verdicts) {
        let conditions = &resource["status"]["conditions"];
        let is_degraded = verdict == "Degraded" || has_condition(resource, "Degraded", "True");
        ensure!(!is_degraded || impact != Impact::Routine, "{verdict}: {conditions:#}");
        ensure!(!conditions.to_string().contains("accept-data-loss"), "{conditions:#}");
    }
    Ok(())
}

/// Sends each command through the Service, and checks its reply.
pub(super) fn require_replies(cluster: &Cluster, expected: &[(&str, &str)]) -> anyhow::Result<()> {
    wait::until("the cluster replies as expected", STEP_TIMEOUT, || {
        let (access, address) = (cluster.access()?, cluster.router_address()?);
        scenario(async {
            let mut client = access.connect(&address).await?;
            for (command, reply) in expected {
                client.require(command, reply).await?;
            }
            Ok(())
        })
    })
}

/// Runs a command of `ringkv` against the Service, and returns its JSON output.
pub(super) fn run_ringkv(cluster: &Cluster, arguments: &[&str]) -> anyhow::Result<Value> {
    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("ca.crt"), cluster.client_ca()?)?;
    fs::write(directory.path().join("password"), cluster.access()?.password.unwrap_or_default())?;
    let url = format!("--url=https://{}", cluster.router_address()?.replace(":6379", ":5000"));
    let mut command = Command::new(e2e::cluster::binary()?);
    command.env_clear().current_dir(directory.path()).args(arguments).args([&url, "--json"]);
    command.args(["--ca-file=ca.crt", "--password-file=password", "--server-name=localhost"]);
    let output = kubectl::run(&mut command, None)?;
    serde_json::from_str(&output.stdout).context(output.stderr)
}
