//! `kill -9` during a handoff: of the source, the target, the router, the supervisor, or a
//! single-process cluster. No acknowledged write is lost, and the rebalance then completes.

use e2e::clients::{Clients, Plan, finish, start_filled};
use e2e::cluster::Options;
use e2e::network::Party;
use e2e::process::{Signal, send};
use e2e::scenario;
use e2e::status::Handoff;
use serde_json::json;

const PLAN: Plan = Plan::registers(12_000, 400);
/// At this rate, a source needs several seconds to send its data.
const SLOW_BYTES_PER_SECOND: u64 = 200_000;
const FAST_BYTES_PER_SECOND: u64 = 1_000_000_000;

#[test]
fn the_source_is_killed_in_mid_handoff() -> anyhow::Result<()> {
    let source = |handoff: &Handoff| Party::Shard(handoff.source.clone());
    scenario(kill(source, Options::shards(3).apart()))
}

#[test]
fn the_target_is_killed_in_mid_handoff() -> anyhow::Result<()> {
    let target = |handoff: &Handoff| Party::Shard(handoff.target.clone());
    scenario(kill(target, Options { durability: "always", ..Options::shards(3) }.apart()))
}

#[test]
fn the_router_is_killed_in_mid_handoff() -> anyhow::Result<()> {
    scenario(kill(|_| Party::Router, Options::shards(3).apart()))
}

#[test]
fn the_supervisor_is_killed_in_mid_handoff() -> anyhow::Result<()> {
    let options = Options { durability: "always", ..Options::shards(3) };
    scenario(kill(|_| Party::Coordinator, options.apart()))
}

#[test]
fn everything_is_killed_in_mid_handoff() -> anyhow::Result<()> {
    scenario(kill(|_| Party::Coordinator, Options::shards(3)))
}

async fn kill(victim: impl Fn(&Handoff) -> Party, options: Options) -> anyhow::Result<()> {
    let slow = options.clone().bytes_per_second(SLOW_BYTES_PER_SECOND);
    let (mut cluster, mut history) = start_filled(slow, PLAN).await?;
    let clients = Clients::start(PLAN, &cluster.resp, &history);

    cluster.change("/add-server", json!({})).await?;
    let handoff = cluster.wait_handoff_in_progress().await?;
    match victim(&handoff) {
        Party::Coordinator => {
            cluster.kill_supervisor().await?;
            cluster.options = options.bytes_per_second(FAST_BYTES_PER_SECOND);
            cluster.launch()?;
        }
        party => send(cluster.process_of(&party)?, Signal::KILL)?,
    }
    cluster.wait_settled(4).await?;

    clients.stop(&mut history).await?;
    println!("    killed at {handoff:?}");
    finish(&mut cluster, &mut history).await
}
