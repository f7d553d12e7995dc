//! Shell. Checks what a router reports at `/status` and `/plan`.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;

use super::cluster::Cluster;
use super::{pod, wait};

/// Time for a router to notice what the KvCluster already reports.
const TIMEOUT: Duration = Duration::from_secs(30);

impl Cluster {
    /// Waits until a ready router's response to `GET path` satisfies `condition`.
    pub(crate) fn wait_response(
        &self,
        path: &str,
        what: &str,
        condition: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<Value> {
        wait::until(what, TIMEOUT, || {
            let ready = self.pods("router")?.into_iter().find(|(_, found)| pod::is_ready(found));
            let (name, pod) = ready.context("no router is ready")?;
            let namespace = pod["metadata"]["namespace"].as_str().unwrap_or_default();
            let proxy = format!("/api/v1/namespaces/{namespace}/pods/{name}:5000/proxy{path}");
            let response: Value = serde_json::from_str(&self.kubectl.raw(&proxy)?)?;
            ensure!(condition(&response), "{response}");
            Ok(response)
        })
    }

    /// Waits until `/status` shows this many converged shards, each with data and, if the
    /// replication factor is 3, a leader and all its replicas.
    pub(crate) fn wait_status(&self, n_shards: usize, factor: usize) -> anyhow::Result<Value> {
        let is_complete = |shard: &Value| {
            let (copies, has) = (&shard["copies"], |field: &str| shard[field].as_u64() > Some(0));
            let is_replicated = copies["complete"] == factor
                && copies["settled"] == true
                && copies["leader"].as_str().is_some_and(|host| copies["hosts"][host].is_object());
            has("keys")
                && has("bytes")
                && if factor == 1 { copies.is_null() } else { is_replicated }
        };
        // The API server's proxy hangs if its pod disappears, as old routers do during a rollout.
        self.wait_routers()?;
        self.wait_response("/status", "a router reports the whole status", |status| {
            let shards = status["servers"].as_array().map_or(&[][..], Vec::as_slice);
            status["state"] == "converged"
                && shards.len() == n_shards
                && shards.iter().all(is_complete)
        })
    }

    /// Checks that `/plan` previews scaling to this many shards.
    pub(crate) fn require_plan(&self, from: usize, to: usize) -> anyhow::Result<()> {
        let path = format!("/plan?shards={to}&estimate=true");
        let plan = self.wait_response(&path, "a router previews a change", |plan| {
            plan["refused"].as_array().is_some_and(Vec::is_empty) && plan["keys"].as_u64() > Some(0)
        })?;
        let command = plan["command"].as_str().unwrap_or_default();
        let has_command = command.starts_with(&format!("kubectl scale kvcluster/{} ", self.name))
            && command.ends_with(&format!("--replicas={to}"));
        ensure!(plan["from"] == from && plan["to"] == to && has_command, "{plan}");
        Ok(())
    }
}
