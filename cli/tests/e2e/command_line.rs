//! The subcommands that inspect and change the ring: `plan` predicts exactly what `scale` moves.

use std::collections::BTreeMap;
use std::process::{Command, Output};

use anyhow::{Context, ensure};
use e2e::clients::{Plan, start_filled};
use e2e::cluster::{Options, binary};
use e2e::{inventory, scenario};
use serde_json::Value;

const PLAN: Plan = Plan::registers(5_000, 50);

#[test]
fn plan_predicts_what_scale_moves() -> anyhow::Result<()> {
    scenario(async {
        let (mut cluster, _) = start_filled(Options::shards(2), PLAN).await?;
        let url = format!("http://{}", cluster.http);

        let plan = json(&["plan", "--shards", "3", "--json", "--url", &url])?;
        let mut predicted = BTreeMap::new();
        for pair in plan["moves"].as_array().context("moves")? {
            let name = |field: &str| pair[field].as_str().unwrap_or_default().to_owned();
            let keys = pair["keys"].as_u64().context("keys")?;
            predicted.insert((name("source"), name("target")), keys);
        }
        let scaled = run(&["scale", "3", "--url", &url])?;
        ensure!(scaled.status.success(), "{scaled:?}");
        let status = cluster.wait_settled(3).await?;
        let moved = inventory::keys_moved(&status);
        ensure!(moved == predicted, "moved {moved:?}, predicted {predicted:?}");

        let refused = run(&["scale", "65", "--url", &url])?;
        let error = String::from_utf8_lossy(&refused.stderr);
        ensure!(error.contains("at most 64 shards") && !error.contains("servers"), "{error}");

        let shown = run(&["status", "--url", &url])?;
        let text = String::from_utf8_lossy(&shown.stdout).into_owned();
        ensure!(shown.status.success() && text.contains("kv-2"), "{text}");
        let ring = json(&["ring", "--json", "--url", &url])?;
        ensure!(ring["servers"].as_array().is_some_and(|shards| shards.len() == 3), "{ring}");
        cluster.stop().await
    })
}

fn run(arguments: &[&str]) -> anyhow::Result<Output> {
    Ok(Command::new(binary()?).args(arguments).output()?)
}

fn json(arguments: &[&str]) -> anyhow::Result<Value> {
    let output = run(arguments)?;
    ensure!(output.status.success(), "{arguments:?}: {output:?}");
    Ok(serde_json::from_slice(&output.stdout)?)
}
