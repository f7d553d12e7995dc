//! Reverting a scale-down midway keeps all shards and abandons the original plan.

use anyhow::ensure;
use e2e::clients::{Clients, Plan, finish, start_filled};
use e2e::cluster::{LocalCluster, Options};
use e2e::{http, scenario};
use serde_json::json;
use shard_api::{Phase, ShardState};

const PLAN: Plan = Plan::registers(12_000, 400);
const SLOW_BYTES_PER_SECOND: u64 = 150_000;

#[test]
fn a_scale_down_is_reverted_midway() -> anyhow::Result<()> {
    scenario(async {
        let options = Options::shards(4).bytes_per_second(SLOW_BYTES_PER_SECOND);
        let (mut cluster, mut history) = start_filled(options, PLAN).await?;
        let clients = Clients::start(PLAN, &cluster.resp, &history);

        cluster.change("/remove-server", json!({})).await?;
        let open = cluster.wait_handoff_in_progress().await?;
        cluster.change("/add-server", json!({})).await?;
        let settled = cluster.wait_settled(4).await?;
        require_dropped(&cluster, &open.id).await?;
        println!("    reverted during {open:?}; final shards: {:?}", settled.names());

        clients.stop(&mut history).await?;
        history.require_no_errors()?;
        finish(&mut cluster, &mut history).await
    })
}

/// Checks that every shard with a record of handoff `id` reports it as dropped or refused.
async fn require_dropped(cluster: &LocalCluster, id: &str) -> anyhow::Result<()> {
    let mut ends = Vec::new();
    for addresses in cluster.membership().await?.shards.values() {
        let state: ShardState = http::get(&addresses.http, "/admin/v1/state").await?;
        let handoffs = state.handoffs.iter();
        ends.extend(handoffs.filter(|handoff| handoff.id.to_string() == id).map(|h| h.phase));
    }
    ensure!(
        ends.iter().all(|phase| matches!(phase, Phase::Dropped | Phase::Refused)),
        "handoff {id} of the first plan ended as {ends:?}"
    );
    Ok(())
}
