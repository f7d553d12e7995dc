//! Shell. A load in a pod of its own: starts it, ends it, and takes its report.

use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::history::unix_ms;
use e2e::load::{Report, WORKING};
use e2e::outage::{Outage, Victim, unexplained};
use ring::RangeMap;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::wait;

/// How long the pod may take to start and to write every key.
const WORKING_WITHIN: Duration = Duration::from_secs(90);
/// How long it may take to read every key and to judge.
const JUDGED_WITHIN: Duration = Duration::from_secs(120);
/// The longest that a scenario may take; the load ends by itself then.
const MAX_SECONDS: u32 = 1_800;
/// How long after a fault operations may still meet it: nodes that are busy go on sending
/// connections to a pod that is gone, and routers wait for its successor.
const ALLOWANCE_MS: u64 = 10_000;

/// What the clients do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) keys: u32,
    pub(crate) value_bytes: u32,
    /// Operations in a second.
    pub(crate) rate: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self { keys: 10_000, value_bytes: 100, rate: 600 }
    }
}

/// A load that is running.
pub(crate) struct Load {
    cluster: Cluster,
    outages: Vec<Outage>,
    rings: Vec<RangeMap<String>>,
}

impl Load {
    /// Starts it, and waits until every key is written and the clients work. `node` says where it
    /// has to run, if anywhere.
    pub(crate) fn start(
        cluster: &Cluster,
        settings: Settings,
        node: Option<&str>,
    ) -> anyhow::Result<Self> {
        cluster.kubectl.apply(&manifest(cluster, settings, node)?)?;
        let rings = vec![cluster.owners()?];
        let load = Self { cluster: cluster.clone(), outages: Vec::new(), rings };
        wait::until("the load works", WORKING_WITHIN, || {
            let text = load.log()?;
            ensure!(text.contains(WORKING), "{text}");
            Ok(())
        })?;
        Ok(load)
    }

    /// Remembers the ring as it is: errors are looked up in every ring that was remembered.
    pub(crate) fn note_ring(&mut self) -> anyhow::Result<()> {
        self.rings.push(self.cluster.owners()?);
        Ok(())
    }

    /// Remembers that something was taken away at that time and is back now.
    pub(crate) fn note_outage(&mut self, victim: Victim, from_ms: u64) {
        self.outages.push(Outage { victim, from_ms, until_ms: unix_ms() + ALLOWANCE_MS });
    }

    /// Asks it to end, and takes its report. Requires that nothing was lost or stale, and that each
    /// error was of a server that was away, on a range of that server, or of a connection through a
    /// router that was away: where nothing was, there is none.
    pub(crate) fn finish(self) -> anyhow::Result<Report> {
        let kubectl = &self.cluster.kubectl;
        // It may have come to its end by itself.
        kubectl.output(&["exec", "load", "--", "/ringkv-load", "--stop"], None)?;
        wait::until("the load has judged", JUDGED_WITHIN, || {
            let phase = kubectl.get(&["pod", "load"])?["status"]["phase"].clone();
            ensure!(phase == "Succeeded" || phase == "Failed", "{phase}");
            Ok(())
        })?;
        let log = self.log()?;
        let line = log.lines().rfind(|line| line.starts_with('{'));
        let line = line.with_context(|| format!("it ended without a report:\n{log}"))?;
        let report: Report = serde_json::from_str(line).context("the report of the load")?;
        kubectl.run(&["delete", "pod", "load", "--grace-period=1"])?;
        let Report { operations, acknowledged_writes, violations, slowest_ms, errors, .. } =
            &report;
        println!(
            "    {operations} operations, {acknowledged_writes} writes acknowledged, {} errors; \
             slowest {slowest_ms} ms",
            errors.len()
        );
        ensure!(violations.is_empty(), "{violations:#?}");
        ensure!(*acknowledged_writes > 100, "it hardly wrote");
        let not_listed = report.errors_not_listed;
        ensure!(not_listed == 0, "{not_listed} errors more than could be listed");
        let strange = unexplained(errors, &self.outages, &self.rings);
        let (count, outages) = (strange.len(), &self.outages);
        let first: Vec<_> = strange.into_iter().take(10).collect();
        ensure!(count == 0, "{count} errors are not explained by {outages:#?}; such as {first:#?}");
        Ok(report)
    }

    fn log(&self) -> anyhow::Result<String> {
        self.cluster.kubectl.run(&["logs", "load"])
    }
}

fn manifest(cluster: &Cluster, settings: Settings, node: Option<&str>) -> anyhow::Result<Value> {
    let arguments = [
        format!("--target={}", cluster.router_address()?),
        format!("--seconds={MAX_SECONDS}"),
        format!("--rate={}", settings.rate),
        format!("--keys={}", settings.keys),
        format!("--value-bytes={}", settings.value_bytes),
    ];
    Ok(json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": "load", "labels": { "app": "load" } },
        "spec": {
            "restartPolicy": "Never",
            "nodeSelector": node.map(|node| json!({ "kubernetes.io/hostname": node })),
            "securityContext": {
                "runAsNonRoot": true,
                "runAsUser": 65_532,
                "seccompProfile": { "type": "RuntimeDefault" },
            },
            "containers": [{
                "name": "load",
                "image": cluster.settings.load_image,
                "imagePullPolicy": "IfNotPresent",
                "args": arguments,
                "securityContext": {
                    "allowPrivilegeEscalation": false,
                    "capabilities": { "drop": ["ALL"] },
                },
            }],
        },
    }))
}
