//! The keys of a lost volume return errors instead of appearing empty, until a user accepts the
//! loss. All other keys stay available.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::clients::{Plan, start_filled};
use e2e::cluster::Options;
use e2e::history::register_names;
use e2e::{http, inventory, scenario};
use ring::Point;
use serde_json::json;

const PLAN: Plan = Plan::registers(2_000, 32);
const LOST_SHARD: &str = "kv-1";
const DETECTION_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn a_lost_volume_is_reported_until_the_loss_is_accepted() -> anyhow::Result<()> {
    scenario(async {
        let (mut cluster, _) = start_filled(Options::shards(3), PLAN).await?;
        let document = cluster.membership().await?.document;
        let owners = inventory::assignment(&document)?;
        cluster.stop().await?;
        fs::remove_dir_all(cluster.data.join(LOST_SHARD))?;
        cluster.launch()?;

        let status = cluster
            .wait_status("the loss is reported", DETECTION_TIMEOUT, |status| {
                !status.lost.is_empty()
            })
            .await?;
        let [lost] = status.lost.as_slice() else { anyhow::bail!("{:?}", status.lost) };
        let member = document.member(LOST_SHARD).context("not a member")?;
        ensure!(lost.shard.name == LOST_SHARD && lost.shard.incarnation == member.incarnation);
        ensure!((0.2..0.5).contains(&lost.share), "a share of {}", lost.share);

        let is_lost =
            |key: &String| owners.get(Point::of(key.as_bytes())).is_some_and(|it| it == LOST_SHARD);
        let (lost_keys, mut kept): (BTreeSet<String>, BTreeSet<String>) =
            register_names(PLAN.keys).partition(is_lost);
        let gone = lost_keys.first().context("no lost key")?;
        let mut client = cluster.client().await?;
        let error = client.words(&format!("GET {gone}")).await?;
        ensure!(error.starts_with('-'), "a lost key reads as {error}");
        println!("    {error}");
        for key in kept.iter().take(100) {
            let reply = client.words(&format!("GET {key}")).await?;
            ensure!(reply.len() == PLAN.value_bytes, "{key}: {reply}");
        }

        let wrong = json!({ "name": LOST_SHARD, "incarnation": "0".repeat(32) });
        let refused = http::post(&cluster.http, "/accept-data-loss", &wrong).await?;
        ensure!(refused.status >= 400, "another volume was accepted as lost: {}", refused.text());
        let accepted = http::post(&cluster.http, "/accept-data-loss", &lost.shard).await?;
        ensure!(accepted.status == 202, "{} {}", accepted.status, accepted.text());
        cluster.wait_settled(3).await?;
        ensure!(client.words(&format!("GET {gone}")).await? == "(nil)");
        ensure!(client.words(&format!("SET {gone} again")).await? == "OK");
        kept.insert(gone.clone());
        inventory::require_exact_placement(&cluster, kept).await?;
        cluster.stop().await
    })
}
