//! Shell. Runs the load generator in a pod and checks its report.

use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::history::unix_ms;
use e2e::load::{Report, WORKING};
use e2e::outage::{Outage, Victim, unexplained};
use ring::RangeMap;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::wait;

/// Time for the pod to start and write every key.
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// Time for the load generator to read every key and check the history.
const REPORT_TIMEOUT: Duration = Duration::from_secs(120);
/// The load generator stops by itself after this time, which limits a scenario's duration.
const MAX_SECONDS: u32 = 3_600;
/// How long after an outage errors are still attributed to it. Busy nodes keep routing connections
/// to a deleted pod for a while, and routers wait for its replacement.
const ALLOWANCE_MS: u64 = 10_000;
const PASSWORD_OPTION: &str = "--password-file=/auth/password";

/// Parameters of the load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) keys: u32,
    pub(crate) value_bytes: u32,
    /// Operations per second.
    pub(crate) rate: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self { keys: 10_000, value_bytes: 100, rate: 600 }
    }
}

/// A running load generator.
pub(crate) struct Load {
    cluster: Cluster,
    pod: String,
    outages: Vec<Outage>,
    rings: Vec<RangeMap<String>>,
}

impl Load {
    /// Starts the load and waits until every key is written and the clients are running. `node`
    /// pins the pod to a node.
    pub(crate) fn start(
        cluster: &Cluster,
        settings: Settings,
        node: Option<&str>,
    ) -> anyhow::Result<Self> {
        Self::run(cluster, "load".to_owned(), &arguments(cluster, settings)?, node)
    }

    /// Like [`Self::start`], but can run beside loads of other rounds. If `trust` holds CA
    /// certificates, the clients use TLS.
    pub(crate) fn start_round(
        cluster: &Cluster,
        settings: Settings,
        round: u32,
        trust: Option<&str>,
    ) -> anyhow::Result<Self> {
        let mut arguments = arguments(cluster, settings)?;
        arguments.push(format!("--round={round}"));
        arguments.extend(trust.map(|ca| format!("--trust={ca}")));
        Self::run(cluster, format!("load-{round}"), &arguments, None)
    }

    /// Like [`Self::start`], for a cluster with a generated password.
    pub(crate) fn start_with_password(
        cluster: &Cluster,
        settings: Settings,
    ) -> anyhow::Result<Self> {
        let mut arguments = arguments(cluster, settings)?;
        arguments.push(PASSWORD_OPTION.to_owned());
        Self::run(cluster, "load".to_owned(), &arguments, None)
    }

    /// Like [`Self::start`], for a cluster with TLS and a generated password.
    pub(crate) fn start_secured(
        cluster: &Cluster,
        settings: Settings,
        node: &str,
    ) -> anyhow::Result<Self> {
        let mut arguments = arguments(cluster, settings)?;
        arguments.push(format!("--trust={}", cluster.client_ca()?));
        arguments.push(PASSWORD_OPTION.to_owned());
        Self::run(cluster, "load".to_owned(), &arguments, Some(node))
    }

    fn run(
        cluster: &Cluster,
        pod: String,
        arguments: &[String],
        node: Option<&str>,
    ) -> anyhow::Result<Self> {
        cluster.kubectl.apply(&manifest(cluster, &pod, arguments, node))?;
        let rings = vec![cluster.owners()?];
        let load = Self { cluster: cluster.clone(), pod, outages: Vec::new(), rings };
        wait::until("the load is running", START_TIMEOUT, || {
            let text = load.log()?;
            ensure!(text.contains(WORKING), "{text}");
            Ok(())
        })?;
        Ok(load)
    }

    /// Records the current ring. A shard's outage explains errors on the keys that it owned in any
    /// recorded ring.
    pub(crate) fn record_ring(&mut self) -> anyhow::Result<()> {
        self.rings.push(self.cluster.owners()?);
        Ok(())
    }

    /// Records an outage that lasted from `from_ms` until now.
    pub(crate) fn record_outage(&mut self, victim: Victim, from_ms: u64) {
        self.outages.push(Outage { victim, from_ms, until_ms: unix_ms() + ALLOWANCE_MS });
    }

    /// Stops the load and returns its report. Fails on any lost write or stale read, and on any
    /// error that no recorded outage explains. A shard's outage explains errors on its own ranges,
    /// and a router's outage explains connection errors.
    pub(crate) fn finish(self) -> anyhow::Result<Report> {
        let (kubectl, pod) = (&self.cluster.kubectl, self.pod.as_str());
        // The load may have stopped already.
        kubectl.output(&["exec", pod, "--", "/ringkv-load", "--stop"], None)?;
        wait::until("the load has checked its history", REPORT_TIMEOUT, || {
            let phase = kubectl.get(&["pod", pod])?["status"]["phase"].clone();
            ensure!(phase == "Succeeded" || phase == "Failed", "{phase}");
            Ok(())
        })?;
        let log = self.log()?;
        let line = log.lines().rfind(|line| line.starts_with('{'));
        let line = line.with_context(|| format!("the load exited without a report:\n{log}"))?;
        let report: Report = serde_json::from_str(line).context("invalid load report")?;
        kubectl.run(&["delete", "pod", pod, "--grace-period=1"])?;
        let Report { operations, acknowledged_writes, violations, slowest_ms, errors, .. } =
            &report;
        println!(
            "    {operations} operations, {acknowledged_writes} writes acknowledged, {} errors; \
             slowest {slowest_ms} ms",
            errors.len()
        );
        ensure!(violations.is_empty(), "{violations:#?}");
        ensure!(*acknowledged_writes > 100, "too few writes were acknowledged");
        let not_listed = report.errors_not_listed;
        ensure!(not_listed == 0, "{not_listed} errors did not fit into the report");
        let unexplained_errors = unexplained(errors, &self.outages, &self.rings);
        let (count, outages) = (unexplained_errors.len(), &self.outages);
        let first: Vec<_> = unexplained_errors.into_iter().take(10).collect();
        ensure!(count == 0, "{count} errors are not explained by {outages:#?}; first: {first:#?}");
        Ok(report)
    }

    fn log(&self) -> anyhow::Result<String> {
        self.cluster.kubectl.run(&["logs", &self.pod])
    }
}

fn arguments(cluster: &Cluster, settings: Settings) -> anyhow::Result<Vec<String>> {
    Ok(vec![
        format!("--target={}", cluster.router_address()?),
        format!("--seconds={MAX_SECONDS}"),
        format!("--rate={}", settings.rate),
        format!("--keys={}", settings.keys),
        format!("--value-bytes={}", settings.value_bytes),
    ])
}

fn manifest(cluster: &Cluster, name: &str, arguments: &[String], node: Option<&str>) -> Value {
    let secret = json!({ "secretName": format!("{}-auth", cluster.name), "optional": true });
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": name, "labels": { "app": "load" } },
        "spec": {
            "restartPolicy": "Never",
            "nodeSelector": node.map(|node| json!({ "kubernetes.io/hostname": node })),
            "securityContext": {
                "runAsNonRoot": true,
                "runAsUser": 65_532,
                "seccompProfile": { "type": "RuntimeDefault" },
            },
            "volumes": [{ "name": "auth", "secret": secret }],
            "containers": [{
                "name": "load",
                "image": cluster.settings.load_image,
                "imagePullPolicy": "IfNotPresent",
                "args": arguments,
                "volumeMounts": [{ "name": "auth", "mountPath": "/auth" }],
                "securityContext": {
                    "allowPrivilegeEscalation": false,
                    "capabilities": { "drop": ["ALL"] },
                },
            }],
        },
    })
}
