//! Leadership leaves a leader that its followers reach, but the router does not.

use std::time::Duration;

use anyhow::Context as _;
use e2e::network::{Network, REACHED_AT};
use serde_json::Value;

use super::*;

#[test]
fn a_leader_that_the_router_cannot_reach_is_replaced() -> anyhow::Result<()> {
    scenario(async {
        let mut options = with_default_lease(3).apart();
        options.extra_args.push(format!("--reached-at={REACHED_AT}"));
        let mut cluster = LocalCluster::prepare(options)?;
        let (_, port) = cluster.coordinator.rsplit_once(':').context("no port")?;
        let network = Network::start(&cluster.data, port.parse()?, Duration::ZERO)?;
        cluster.launch()?;
        network.set_supervisor(cluster.process_of(&Party::Coordinator)?);
        cluster.wait_settled(3).await?;

        // The fault follows the leader, because a busy machine may cause other elections.
        wait::until("the status explains the move", SETTLE_TIMEOUT, async || {
            let status: Value = http::get(&cluster.http, "/status?count=false").await?;
            let group = &status["servers"][0]["copies"];
            if group["leader_change"]["cause"] == "Unreachable" {
                return Ok(());
            }
            let leader = group["leader"].as_str().context("no leader")?;
            network.hold(Party::Router, Party::Shard(replica_name("kv-0", leader)));
            anyhow::bail!("{group}")
        })
        .await?;
        wait::until("every shard serves clients", SETTLE_TIMEOUT, async || {
            cluster.client().await?.require("DBSIZE", "0").await
        })
        .await?;
        cluster.stop().await
    })
}
