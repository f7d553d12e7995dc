//! Shell. TLS and users: live changes, real clients, what the network sees, and certificates that
//! expire or come from elsewhere.

mod certificates;
mod clients;
mod credentials;
mod eavesdropping;
mod switching;

use anyhow::{Context, ensure};
use e2e::history::unix_ms;
use serde_json::{Value, json};
use tls::Validity;

use super::replication;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, condition};
use crate::harness::load;
use crate::harness::namespace::Namespace;
use crate::harness::wait;

const LOAD: load::Settings = load::Settings { keys: 500, value_bytes: 100, rate: 200 };
const DAY_SECONDS: i64 = 86_400;

/// Returns the spec of three shards with three replicas each and two routers, without TLS.
fn replicated(namespace: &Namespace) -> Value {
    let mut spec = replication::spec(namespace);
    spec["router"] = json!({ "replicas": 2 });
    spec
}

/// Creates a cluster, and waits until it has settled and all its routers are ready.
fn start(namespace: &Namespace, name: &str, spec: &Value) -> anyhow::Result<Cluster> {
    let cluster = Cluster::start(namespace, name, spec)?;
    cluster.wait_routers()?;
    Ok(cluster)
}

/// A period from a day ago until `seconds` from now.
pub(super) fn valid_for(seconds: i64) -> anyhow::Result<Validity> {
    let now = i64::try_from(unix_ms() / 1_000)?;
    Ok(Validity { not_before: now - DAY_SECONDS, not_after: now + seconds })
}

/// Sets one of the annotations that request a change, such as `renew-certificates`.
fn request(cluster: &Cluster, what: &str) -> anyhow::Result<()> {
    let annotation = format!("ringkv.dev/{what}=first");
    cluster.kubectl.run(&["annotate", "kvcluster", &cluster.name, &annotation]).map(drop)
}

/// Waits until a condition reports an invalid Secret, with a message that has all these parts.
fn wait_invalid_secret(cluster: &Cluster, kind: &str, parts: &[&str]) -> anyhow::Result<()> {
    wait::until(&format!("the condition {kind} mentions {parts:?}"), SETTLE_TIMEOUT, || {
        let resource = cluster.get()?;
        let found = condition(&resource, kind).context("there is no such condition")?;
        let message = found["message"].as_str().unwrap_or_default();
        let is_explained = parts.iter().all(|part| message.contains(part));
        let is_invalid = found["status"] == "False" && found["reason"] == "InvalidSecret";
        ensure!(is_invalid && is_explained, "{found}");
        Ok(())
    })
}

/// Checks that the routers answer a plaintext command with an error that mentions TLS.
fn require_plaintext_refused(cluster: &Cluster) -> anyhow::Result<()> {
    let reply = cluster.redis(&["PING"])?.concat();
    ensure!(reply.starts_with('-') && reply.contains("TLS"), "a plaintext PING returned {reply}");
    Ok(())
}

/// Runs a backup Job that writes to a new volume, and waits until it has saved `keys` keys.
fn back_up(cluster: &Cluster, keys: usize) -> anyhow::Result<()> {
    let (kubectl, name) = (&cluster.kubectl, format!("{}-backup", cluster.name));
    kubectl.apply(&json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": { "name": name },
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "resources": { "requests": { "storage": "256Mi" } },
        },
    }))?;
    let backup =
        json!({ "location": "/all", "volumeClaim": name, "schedule": "@daily", "suspend": true });
    cluster.patch_spec(&json!({ "backup": backup }))?;
    wait::until("the CronJob exists", SETTLE_TIMEOUT, || kubectl.get(&["cronjob", &name]))?;
    kubectl.run(&["create", "job", &format!("{name}-now"), &format!("--from=cronjob/{name}")])?;
    let is_done = |it: &Value| it["status"]["backup"]["lastSuccess"]["keys"] == keys;
    cluster.wait(&format!("{keys} keys are backed up"), SETTLE_TIMEOUT, is_done).map(drop)
}
