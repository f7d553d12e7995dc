//! Shell. `ringkv scale`: changes the number of shards and follows the rebalance.

use clap::Args;
use rebalance::{Change, Status};

use crate::bars::Console;
use crate::cluster_api::{self, Scale};
use crate::cluster_client::{ClusterClient, block_on};
use crate::failure::Failure;
use crate::figures;
use crate::follow::follow;
use crate::options::{ClusterOptions, server_count};

/// Change the number of shards
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ScaleArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Desired number of shards; the newest are removed first
    #[arg(value_name = "N", value_parser = server_count())]
    servers: u16,
    /// Return without waiting for the rebalance to finish
    #[arg(long)]
    no_wait: bool,
    /// Print JSON with the fields from, to, joining and leaving
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv scale 5
  ringkv scale 3 --no-wait && ringkv status

The rebalance continues if you interrupt this command.

HTTP API:
  curl -X POST localhost:5000/scale -d '{\"servers\": 5}'
  curl -X POST localhost:5000/add-server
  curl -X POST localhost:5000/remove-server -d '{\"name\": \"kv-1\"}'";

pub(crate) fn run(args: &ScaleArgs) -> Result<(), Failure> {
    block_on(scale(args))
}

async fn scale(args: &ScaleArgs) -> Result<(), Failure> {
    let client = ClusterClient::of(&args.cluster)?;
    let change: Change = client.post("/scale", &Scale { servers: args.servers }).await?;
    Console::answer(args.json, &change, text);
    if args.no_wait {
        return Ok(());
    }
    let wanted = usize::from(args.servers);
    let other = |status: &Status| {
        let servers = figures::of(status.servers.len() as u64, "shard");
        Some(format!(
            "the cluster settled at {servers} instead of {wanted} because of a concurrent change"
        ))
    };
    follow(&client, |status| status.servers.len() == wanted, other).await
}

fn text(change: &Change) -> String {
    if change.joining.is_empty() && change.leaving.is_empty() {
        let servers = figures::of(change.to.len() as u64, "shard");
        return format!("the cluster already has, or is scaling to, {servers}\n");
    }
    let names = [("adding", &change.joining), ("removing", &change.leaving)];
    cluster_api::change_text(change.from.len(), change.to.len(), names)
}
