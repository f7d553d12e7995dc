//! Shell. Runs the chart's Argo CD health check. It runs as a script in a cluster, since ringkv and
//! Argo CD both embed Lua 5.1.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::settings::root;
use super::watch::Event;

impl Cluster {
    /// Checks that Argo CD would have reported none of these states of the KvCluster as degraded.
    pub(crate) fn require_never_degraded(&self, statuses: &[Event]) -> anyhow::Result<()> {
        let verdicts = self.argo_cd_health(statuses.iter().map(|event| &event.object))?;
        for (event, verdict) in statuses.iter().zip(verdicts) {
            let Value::Object(status) = &event.object["status"] else { continue };
            let is_routine = ["Healthy", "Progressing"].contains(&&*verdict);
            ensure!(
                is_routine,
                "{verdict}: {:#}",
                json!([status.get("operation"), status.get("conditions")])
            );
        }
        Ok(())
    }

    /// Returns the health that Argo CD would report for each of these KvClusters.
    pub(crate) fn argo_cd_health<'a>(
        &self,
        resources: impl IntoIterator<Item = &'a Value>,
    ) -> anyhow::Result<Vec<String>> {
        let patch = std::fs::read_to_string(root().join("charts/ringkv/argocd-health.yaml"))?;
        let (_, check) = patch.split_once("ringkv.dev_KvCluster: |").context("no health check")?;
        let script = format!(
            "local function check(obj) {check} end return check(cjson.decode(ARGV[1])).status"
        );
        let access = self.access()?;
        let ca = access.tls.map(|_| self.client_ca()).transpose()?;
        self.with_client_trusting(ca.as_deref(), async |client| {
            if let Some(password) = access.password {
                client.require(&format!("AUTH {password}"), "OK").await?;
            }
            let mut verdicts = Vec::new();
            for resource in resources {
                let parts =
                    json!({ "metadata": resource["metadata"], "status": resource["status"] });
                let argument = parts.to_string();
                let command = [b"EVAL", script.as_bytes(), b"0", argument.as_bytes()];
                verdicts.push(client.call(&command).await?.text());
            }
            Ok(verdicts)
        })
    }
}
