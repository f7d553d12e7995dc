//! Shell. Records every change to a set of objects with `kubectl get --watch`, including
//! short-lived states that polling would miss.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;
use tempfile::NamedTempFile;

use super::cluster::Cluster;
use super::pod::{is_ready, name};
use super::wait;

/// Time for a watch to report the existing objects.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A running watch. Its first events describe the objects that already exist.
pub(crate) struct Watch {
    child: Child,
    /// The output of kubectl.
    output: NamedTempFile,
}

impl Watch {
    /// Watches a cluster's storage pods.
    pub(crate) fn storage_pods(cluster: &Cluster) -> anyhow::Result<Self> {
        let selector =
            format!("ringkv.dev/cluster={},app.kubernetes.io/component=node", cluster.name);
        Self::start(cluster, &["pods", "--selector", &selector])
    }

    /// Watches all pods of the cluster.
    pub(crate) fn pods(cluster: &Cluster) -> anyhow::Result<Self> {
        Self::start(cluster, &["pods", &cluster.selector()])
    }

    /// Watches the KvCluster resource.
    pub(crate) fn resource(cluster: &Cluster) -> anyhow::Result<Self> {
        Self::start(cluster, &["kvcluster", &cluster.name])
    }

    /// Watches a cluster's PVCs.
    pub(crate) fn pvcs(cluster: &Cluster) -> anyhow::Result<Self> {
        Self::start(cluster, &["persistentvolumeclaims", &cluster.selector()])
    }

    fn start(cluster: &Cluster, what: &[&str]) -> anyhow::Result<Self> {
        let flags = ["--watch", "--output-watch-events", "--output=json"];
        let output = NamedTempFile::new()?;
        let mut command = cluster.kubectl.command(&[&["get"], what, &flags].concat());
        command.stdin(Stdio::null()).stdout(output.reopen()?).stderr(Stdio::null());
        let watch = Self { child: command.spawn().context("cannot start kubectl")?, output };
        wait::until("the watch starts", START_TIMEOUT, || {
            ensure!(watch.output.as_file().metadata()?.len() > 0, "no events yet");
            Ok(())
        })?;
        Ok(watch)
    }

    /// Stops the watch and returns its events in order.
    pub(crate) fn stop(mut self) -> anyhow::Result<Vec<Event>> {
        self.child.kill()?;
        self.child.wait()?;
        let text = fs::read(self.output.path())?;
        let events = serde_json::Deserializer::from_slice(&text).into_iter::<Value>();
        // The last event may be truncated.
        let events = events.map_while(Result::ok);
        Ok(events
            .map(|event| Event {
                is_deletion: event["type"] == "DELETED",
                object: event["object"].clone(),
            })
            .collect())
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // The watch may have been stopped already.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// A change to an object.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    pub(crate) is_deletion: bool,
    /// The object after the change.
    pub(crate) object: Value,
}

impl Event {
    /// The object's `resourceVersion`. With etcd, it orders changes across all objects.
    pub(crate) fn version(&self) -> u64 {
        let version = self.object["metadata"]["resourceVersion"].as_str().unwrap_or_default();
        version.parse().unwrap_or_default()
    }
}

/// Checks that some ready pod became unready, and that no two were unready at the same time.
pub(crate) fn require_one_at_a_time(events: &[Event]) -> anyhow::Result<()> {
    let mut ready: BTreeMap<String, bool> = BTreeMap::new();
    let mut was_unready = false;
    for event in events {
        let is_ready = !event.is_deletion && is_ready(&event.object);
        let name = name(&event.object).to_owned();
        if is_ready || ready.contains_key(&name) {
            ready.insert(name, is_ready);
        }
        let unready: Vec<&String> =
            ready.iter().filter(|(_, is_ready)| !**is_ready).map(|(name, _)| name).collect();
        ensure!(unready.len() <= 1, "several pods were unready at once: {unready:?}");
        was_unready |= !unready.is_empty();
    }
    ensure!(was_unready, "no pod became unready");
    Ok(())
}
