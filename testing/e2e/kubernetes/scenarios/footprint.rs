//! Shell. The operator's footprint: it uses little memory. While nothing changes, it sends no API
//! requests other than watches and those for its Lease.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;

use super::small;
use crate::harness::cluster::Cluster;
use crate::harness::kubectl::Kubectl;
use crate::harness::namespace::exclusive_scenario;
use crate::harness::pod::name;
use crate::harness::settings::Settings;
use crate::harness::{operator, wait};

const MAX_MEMORY: u64 = 64 * 1024 * 1024;
/// The length of the idle period that the test observes.
const IDLE_FOR: Duration = Duration::from_secs(60);
const ALLOWANCE: Duration = Duration::from_secs(30);

#[test]
fn the_operator_is_small_and_idle_when_nothing_changes() -> anyhow::Result<()> {
    exclusive_scenario("footprint", |namespace| {
        let cluster = Cluster::start(namespace, "demo", &small(3))?;
        let other = Cluster::start(namespace, "other", &small(1))?;
        let before = operator::requests(cluster.settings)?;
        let version = |cluster: &Cluster| -> anyhow::Result<Value> {
            Ok(cluster.get()?["metadata"]["resourceVersion"].clone())
        };
        let versions = (version(&cluster)?, version(&other)?);
        std::thread::sleep(IDLE_FOR);
        let others = operator::requests_since(cluster.settings, &before, &["\"watch\""])?;
        ensure!(others.is_empty(), "requests other than watches: {others:?}");
        ensure!(versions == (version(&cluster)?, version(&other)?), "a status was written");

        let memory = memory(cluster.settings)?;
        println!("    {} KiB of memory", memory / 1024);
        ensure!(memory < MAX_MEMORY, "the operator uses {memory} bytes of memory");
        Ok(())
    })
}

/// The operator's resident memory, as the kubelet measures it.
fn memory(settings: &'static Settings) -> anyhow::Result<u64> {
    let kubectl = Kubectl::cluster(settings);
    wait::until("the kubelet reports the memory usage", ALLOWANCE, || {
        let pod = operator::wait_ready(settings)?;
        let node = pod["spec"]["nodeName"].as_str().context("the pod has no node")?;
        let path = format!("/api/v1/nodes/{node}/proxy/stats/summary");
        let summary: Value = serde_json::from_str(&kubectl.raw(&path)?)?;
        let pods = summary["pods"].as_array().context("no pods")?;
        let found = pods.iter().find(|found| found["podRef"]["name"] == name(&pod));
        let found = found.context("the pod is not in the summary")?;
        let memory = &found["containers"][0]["memory"];
        let bytes = memory["rssBytes"].as_u64().filter(|bytes| *bytes > 0);
        bytes.or(memory["workingSetBytes"].as_u64()).context("no memory statistics")
    })
}
