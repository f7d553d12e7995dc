//! Shell. The loss of an unreplicated shard's volume is reported and does not affect other shards.
//! The shard stays unavailable until a user accepts the loss.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use ring::Point;
use serde_json::Value;

use super::small;
use crate::harness::cluster::{Cluster, condition};
use crate::harness::namespace::scenario;
use crate::harness::pod;

const KEYS: u32 = 200;
const DETECTION_TIMEOUT: Duration = Duration::from_secs(90);
const LOST_SHARD: &str = "demo-1";
const ACCEPT: &str = "ringkv.dev/accept-data-loss";

#[test]
fn a_lost_volume_waits_until_a_user_accepts_the_loss() -> anyhow::Result<()> {
    scenario("data-loss", |namespace| {
        let cluster = Cluster::start(namespace, "demo", &small(3))?;
        let names: Vec<String> = (0..KEYS).map(|number| format!("k{number}")).collect();
        let writes: Vec<String> = names.iter().map(|name| format!("SET {name} {name}")).collect();
        cluster.redis(&writes)?;
        let owners = cluster.owners()?;
        let owner = |name: &String| owners.get(Point::of(name.as_bytes())).cloned();
        let (gone, kept): (Vec<String>, Vec<String>) =
            names.iter().cloned().partition(|name| owner(name).as_deref() == Some(LOST_SHARD));
        let lost = gone.first().context("the shard owns none of the keys")?;

        lose_volume(&cluster)?;
        let is_reported = |resource: &Value| {
            condition(resource, "Degraded").is_some_and(|it| it["reason"] == "DataLost")
        };
        let resource = cluster.wait("the loss is reported", DETECTION_TIMEOUT, is_reported)?;
        let message =
            condition(&resource, "Degraded").context("no condition")?["message"].to_string();
        println!("    {message}");
        ensure!(message.contains(LOST_SHARD), "the message does not name {LOST_SHARD}: {message}");
        ensure!(message.contains(ACCEPT), "the message does not say what to do: {message}");
        require_kept(&cluster, &kept)?;
        let refusal = cluster.redis(&[format!("GET {lost}")])?;
        ensure!(
            refusal.iter().all(|text| text.starts_with('-')),
            "a lost key was served: {refusal:?}"
        );

        accept(&cluster, &"0".repeat(32))?;
        cluster.wait("a wrong incarnation is ignored", DETECTION_TIMEOUT, is_reported)?;
        accept(&cluster, &incarnation(&resource, &message)?)?;
        cluster.wait_settled(3)?;
        require_kept(&cluster, &kept)?;
        let (get, set) = (format!("GET {lost}"), format!("SET {lost} 2"));
        cluster.require_replies(&[(&get, "(nil)"), (&set, "OK"), (&get, "2")])
    })
}

/// Deletes the shard's PVC, and kills its pod so that the deletion completes.
fn lose_volume(cluster: &Cluster) -> anyhow::Result<()> {
    let before = cluster.pod(LOST_SHARD)?;
    let pvc = format!("data-{LOST_SHARD}");
    cluster.kubectl.run(&["delete", "persistentvolumeclaim", &pvc, "--wait=false"])?;
    pod::kill(cluster.settings, &cluster.kubectl, &before)
}

/// Returns the lost shard's incarnation from the ring, and checks that the message names it.
fn incarnation(resource: &Value, message: &str) -> anyhow::Result<String> {
    let members = resource["status"]["ring"]["members"].as_array().context("no ring members")?;
    let member =
        members.iter().find(|member| member["name"] == LOST_SHARD).context("not a member")?;
    let incarnation = member["incarnation"].as_str().context("no incarnation")?;
    ensure!(message.contains(incarnation), "the message does not name {incarnation}: {message}");
    Ok(incarnation.to_owned())
}

fn accept(cluster: &Cluster, incarnation: &str) -> anyhow::Result<()> {
    let annotation = format!("{ACCEPT}={LOST_SHARD}/{incarnation}");
    let resource = format!("kvcluster/{}", cluster.name);
    cluster.kubectl.run(&["annotate", &resource, &annotation, "--overwrite"]).map(drop)
}

/// Checks that the other shards still have all their keys.
fn require_kept(cluster: &Cluster, kept: &[String]) -> anyhow::Result<()> {
    let reads: Vec<String> = kept.iter().map(|name| format!("GET {name}")).collect();
    let replies = cluster.redis(&reads)?;
    let wrong: BTreeMap<_, _> =
        kept.iter().zip(&replies).filter(|(name, reply)| name != reply).collect();
    ensure!(wrong.is_empty(), "wrong values on the other shards: {wrong:?}");
    Ok(())
}
