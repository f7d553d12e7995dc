//! Rescales and kills processes back to back, without waiting for the cluster to settle.

use std::time::Duration;

use e2e::clients::{Clients, Plan, finish, start_filled};
use e2e::cluster::Options;
use e2e::{scenario, torture, wait};
use serde_json::json;

#[test]
fn load_test_back_to_back_rescaling_and_kills() -> anyhow::Result<()> {
    // With the default seed, these two clusters use different durability modes.
    for first_cluster in [1, 2] {
        let failures = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/torture");
        let arguments = format!(
            "--nemesis kill --always-inject --rounds 2 --first-cluster {first_cluster} \
             --failures {failures}"
        );
        let arguments: Vec<String> = arguments.split(' ').map(ToOwned::to_owned).collect();
        e2e::load_test(torture::run(&arguments))?;
    }
    Ok(())
}

#[test]
fn a_single_process_cluster_survives_rescaling_and_kills() -> anyhow::Result<()> {
    scenario(async {
        let plan = Plan::registers(6_000, 300);
        let options = Options { durability: "always", ..Options::shards(3) };
        let filled = start_filled(options.bytes_per_second(300_000), plan);
        let (mut cluster, mut history) = filled.await?;
        let clients = Clients::start(plan, &cluster.resp, &history);
        for path in ["/add-server", "/add-server", "/remove-server", "/remove-server"] {
            let change = async || cluster.change(path, json!({})).await;
            wait::until("the change is accepted", Duration::from_secs(60), change).await?;
            cluster.kill_supervisor().await?;
            cluster.launch()?;
        }
        cluster.wait_settled(3).await?;
        clients.stop(&mut history).await?;
        finish(&mut cluster, &mut history).await
    })
}
