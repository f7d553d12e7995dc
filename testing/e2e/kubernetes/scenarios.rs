//! Shell. The scenarios, grouped by topic, and the specs that most of them start from.

mod affinity;
mod autoscaler;
mod backup;
mod bad_specs;
mod balancing;
mod chaos;
mod charts;
mod defaults;
mod drain;
mod examples;
mod footprint;
mod guards;
mod helm_release;
mod image_roll;
mod isolation;
mod manifests;
mod monitoring;
mod operator_upgrade;
mod partition;
mod platform;
mod plugin;
mod recovery;
mod replication;
mod revert;
mod scaling;
mod standby;
mod tls;
mod unschedulable;
mod user_secrets;
mod volume_loss;
mod volumes;
mod walkthrough;

use serde_json::{Value, json};

/// Returns the spec of a small cluster with `replicas` storage pods.
fn small(replicas: usize) -> Value {
    json!({ "replicas": replicas, "storage": { "size": "256Mi" } })
}

/// Like [`small`], but throttles handoffs so that a scenario can interrupt a rebalance.
fn slow(replicas: usize, bytes_per_second: u32) -> Value {
    let mut spec = small(replicas);
    spec["rebalance"] = json!({ "maxBytesPerSecond": bytes_per_second });
    spec
}
