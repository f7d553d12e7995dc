//! Shell. `kubectl ringkv status`: what the operator reports, followed by what a router sees.

use clap::Args;
use rebalance::VersionStatus;
use serde_json::{Value, json};

use super::OutputOptions;
use super::cluster::{Cluster, Target};
use super::kubectl::KubectlOptions;
use super::login::LoginOptions;
use super::resource::{self, entries, text};
use super::routers::Routers;
use crate::cluster_api::StatusResponse;
use crate::failure::Failure;
use crate::output::humanize;

/// Show the cluster's conditions, problems, shards, hot keys, and any rebalance in progress
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputOptions,
    #[command(flatten)]
    login: LoginOptions,
}

const EXAMPLES: &str = "\
Examples:
  kubectl ringkv status
  kubectl ringkv status orders --namespace shop --user reports
  kubectl ringkv status -o json | jq '.servers[].keys, .kvcluster.status.phase'

If no router responds, the command prints what the operator last saw, and then fails.";

pub(super) async fn run(args: &StatusArgs, options: KubectlOptions) -> Result<(), Failure> {
    let cluster = args.target.find(options).await?;
    let live = ask_router(&cluster, &args.login).await;
    let (mut document, shards) = match &live {
        Ok(response) => (response.json.clone(), crate::commands::status::report(response)),
        Err(_) => (json!({}), last_seen(&cluster.resource["status"])),
    };
    let text = format!("{}\n{shards}", summary(&cluster.resource));
    if let Some(fields) = document.as_object_mut() {
        fields.insert("kvcluster".to_owned(), cluster.resource);
    }
    args.output.print(&document, text)?;
    live.map(drop)
}

async fn ask_router(cluster: &Cluster, login: &LoginOptions) -> Result<StatusResponse, Failure> {
    let json: Value = Routers::new(cluster, login).await?.get("/status").await?;
    let mut response = StatusResponse::try_from(json)
        .map_err(|error| Failure::other(format!("invalid response from /status: {error}")))?;
    // The summary shows it, because it matters most when no router is running.
    response.status.version = None;
    Ok(response)
}

/// Describes what only the KvCluster knows.
fn summary(cluster: &Value) -> String {
    let status = &cluster["status"];
    let (name, namespace) = (resource::name(cluster), resource::namespace(cluster));
    let phase = status["phase"].as_str().unwrap_or("no status yet");
    let mut lines = vec![format!("kvcluster/{name} in namespace {namespace}: {phase}")];
    let facts = [
        ("shards ready", &status["ready"]),
        ("replicas in sync", &status["copies"]),
        ("volume size", &status["volumeSize"]),
        ("last backup", &status["backup"]["lastSuccess"]["time"]),
        ("restorable up to", &status["backup"]["archive"]["restorableTime"]),
        ("certificate expiry", &status["tls"]["expiresAt"]),
    ];
    let fact = |(title, value): (&str, &Value)| Some(format!("  {title:20}{}", value.as_str()?));
    lines.extend(facts.into_iter().filter_map(fact));
    let version = serde_json::from_value::<VersionStatus>(status["version"].clone());
    lines.extend(version.iter().map(VersionStatus::to_string));
    if status["observedGeneration"] != cluster["metadata"]["generation"] {
        lines.push("the operator has not seen the latest spec; check that it is running".into());
    }
    lines.extend(entries(&status["conditions"]).filter(|it| is_notable(it)).map(|condition| {
        let [kind, status, reason, message] =
            ["type", "status", "reason", "message"].map(|field| text(&condition[field]));
        format!("{kind} is {status} ({reason}): {message}").trim_end_matches([':', ' ']).to_owned()
    }));
    lines.extend(entries(&status["volumeReplacements"]).map(|volume| {
        let [claim, time, reason] = ["claim", "time", "reason"].map(|field| text(&volume[field]));
        format!("PVC {claim} will be replaced after {time} ({reason})")
    }));
    lines.join("\n") + "\n"
}

/// Whether a condition differs from that of a healthy cluster at rest.
fn is_notable(condition: &Value) -> bool {
    match text(&condition["type"]) {
        // These repeat other conditions, or the progress below.
        "Ready" | "Reconciling" | "Stalled" | "Rebalancing" => false,
        "Degraded" | "Progressing" | "SettingsErased" | "UpgradeHeld" => {
            condition["status"] != "False" || condition["reason"] == crd::condition_reasons::PAUSED
        }
        _ => condition["status"] != "True",
    }
}

/// Describes the shards as the operator last saw them.
fn last_seen(status: &Value) -> String {
    let row = |shard: &Value| {
        let cell = |field: &str| shard[field].as_str().unwrap_or("-").to_owned();
        let ready = if shard["ready"] == true { "yes" } else { "no" };
        vec![cell("name"), cell("role").to_lowercase(), ready.into(), cell("share"), cell("leader")]
    };
    let rows: Vec<_> = entries(&status["servers"]).map(row).collect();
    if rows.is_empty() {
        return String::new();
    }
    let table = humanize::table(&["shard", "role", "ready", "ring share", "leader"], &rows);
    let errors = entries(&status["servers"]).filter_map(|shard| {
        Some(format!("{}: {}\n", text(&shard["name"]), shard["error"].as_str()?))
    });
    let rebalance = &status["rebalance"];
    let progress = rebalance["progress"].as_str().map(|progress| {
        format!("rebalance {} -> {} shards: {progress}\n", rebalance["from"], rebalance["to"])
    });
    format!("as the operator last saw it:\n{table}{}\n", errors.chain(progress).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resource_alone_explains_a_broken_cluster() {
        fn condition(kind: &str, status: &str, reason: &str, message: &str) -> Value {
            json!({ "type": kind, "status": status, "reason": reason, "message": message })
        }
        let cluster = json!({
            "metadata": { "name": "demo", "namespace": "shop", "generation": 4 },
            "status": {
                "observedGeneration": 3,
                "phase": "Unavailable",
                "ready": "1/2",
                "version": {
                    "current": "0.3", "oldestRelease": "0.3.0", "stage": "Open", "message": "2 d",
                },
                "backup": {
                    "lastSuccess": { "time": "2030-01-01T03:00:00Z" },
                    "archive": { "restorableTime": "2030-01-01T09:30:00Z" },
                },
                "conditions": [
                    condition("Ready", "False", "RoutersUnavailable", "no router is ready"),
                    condition("Available", "False", "RoutersUnavailable", "no router is ready"),
                    condition("Progressing", "False", "Paused", ""),
                    condition("Degraded", "False", "AsSpecified", ""),
                    condition("Tls", "True", "Required", ""),
                ],
                "volumeReplacements": [
                    { "claim": "data-demo-1", "reason": "NodeGone", "time": "T" },
                ],
                "rebalance": { "from": 1, "to": 2, "progress": "42 %" },
                "servers": [
                    { "name": "demo-0", "role": "Member", "ready": true, "share": "80.0 %" },
                    { "name": "demo-1", "role": "Joining", "share": "20.0 %", "error": "refused" },
                ],
            },
        });
        assert_eq!(
            summary(&cluster) + &last_seen(&cluster["status"]),
            "\
kvcluster/demo in namespace shop: Unavailable
  shards ready        1/2
  last backup         2030-01-01T03:00:00Z
  restorable up to    2030-01-01T09:30:00Z
cluster version 0.3: 2 d
the operator has not seen the latest spec; check that it is running
Available is False (RoutersUnavailable): no router is ready
Progressing is False (Paused)
PVC data-demo-1 will be replaced after T (NodeGone)
as the operator last saw it:
shard      role  ready  ring share  leader
demo-0   member    yes      80.0 %       -
demo-1  joining     no      20.0 %       -
demo-1: refused
rebalance 1 -> 2 shards: 42 %

"
        );
    }
}
