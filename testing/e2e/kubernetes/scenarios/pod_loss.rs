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
const NOTICED_WITHIN: Duration = Duration::from_secs(90);
const LOSER: &str = "demo-1";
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
            names.iter().cloned().partition(|name| owner(name).as_deref() == Some(LOSER));
        let lost = gone.first().context("the shard owns none of the keys")?;

        lose_volume(&cluster)?;
        let is_told = |resource: &Value| {
            condition(resource, "Degraded").is_some_and(|it| it["reason"] == "DataLost")
        };
        let resource = cluster.wait("the loss is reported", NOTICED_WITHIN, is_told)?;
        let told = condition(&resource, "Degraded").context("no condition")?["message"].to_string();
        println!("    {told}");
        ensure!(told.contains(LOSER), "the message does not name {LOSER}: {told}");
        ensure!(told.contains(ACCEPT), "the message does not say what to do: {told}");
        require_kept(&cluster, &kept)?;
        let refusal = cluster.redis(&[format!("GET {lost}")])?;
        ensure!(
            refusal.iter().all(|text| text.starts_with('-')),
            "a lost key was served: {refusal:?}"
        );

        accept(&cluster, &"0".repeat(32))?;
        cluster.wait("a wrong incarnation is ignored", NOTICED_WITHIN, is_told)?;
        accept(&cluster, &incarnation(&resource, &told)?)?;
        cluster.wait_settled(3)?;
        require_kept(&cluster, &kept)?;
        let (get, set) = (format!("GET {lost}"), format!("SET {lost} 2"));
        cluster.require_answers(&[(&get, "(nil)"), (&set, "OK"), (&get, "2")])
    })
}

/// Deletes the shard's PVC, and kills its pod so that the deletion completes.
fn lose_volume(cluster: &Cluster) -> anyhow::Result<()> {
    let before = cluster.pod(LOSER)?;
    let claim = format!("data-{LOSER}");
    cluster.kubectl.run(&["delete", "persistentvolumeclaim", &claim, "--wait=false"])?;
    pod::kill(cluster.settings, &cluster.kubectl, &before)
}

/// Returns the lost shard's incarnation from the ring, and checks that the message names it.
fn incarnation(resource: &Value, told: &str) -> anyhow::Result<String> {
    let members = resource["status"]["ring"]["members"].as_array().context("no ring members")?;
    let member = members.iter().find(|member| member["name"] == LOSER).context("not a member")?;
    let incarnation = member["incarnation"].as_str().context("no incarnation")?;
    ensure!(told.contains(incarnation), "the message does not name {incarnation}: {told}");
    Ok(incarnation.to_owned())
}

fn accept(cluster: &Cluster, incarnation: &str) -> anyhow::Result<()> {
    let annotation = format!("{ACCEPT}={LOSER}/{incarnation}");
    let resource = format!("kvcluster/{}", cluster.name);
    cluster.kubectl.run(&["annotate", &resource, &annotation, "--overwrite"]).map(drop)
}

/// Checks that the other shards still have all their keys.
fn require_kept(cluster: &Cluster, kept: &[String]) -> anyhow::Result<()> {
    let reads: Vec<String> = kept.iter().map(|name| format!("GET {name}")).collect();
    let answers = cluster.redis(&reads)?;
    let wrong: BTreeMap<_, _> =
        kept.iter().zip(&answers).filter(|(name, answer)| name != answer).collect();
    ensure!(wrong.is_empty(), "wrong values on the other shards: {wrong:?}");
    Ok(())
}
