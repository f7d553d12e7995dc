//! Shell. `ringkv scale`: changes the number of shards and follows the rebalance.

use clap::Args;
use rebalance::{MemberChange, Status};

use crate::cluster_api::ScaleRequest;
use crate::cluster_client::{ClusterClient, block_on};
use crate::commands::follow::follow;
use crate::failure::Failure;
use crate::options::{ClusterOptions, DesiredShards};
use crate::output::humanize;
use crate::output::terminal::Terminal;

/// Change the number of shards
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ScaleArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    #[command(flatten)]
    shards: DesiredShards,
    /// Scale in even if that leaves a volume more than 85% full
    #[arg(long)]
    force: bool,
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
  curl -X POST localhost:5000/scale -d '{\"shards\": 5}'
  curl -X POST localhost:5000/add-shard
  curl -X POST localhost:5000/remove-shard -d '{\"name\": \"kv-1\"}'";

pub(crate) fn run(args: &ScaleArgs) -> Result<(), Failure> {
    block_on(scale(args))
}

async fn scale(args: &ScaleArgs) -> Result<(), Failure> {
    let client = ClusterClient::from_options(&args.cluster)?;
    let request = ScaleRequest { shards: args.shards.get(), force: args.force };
    let change: MemberChange = client.post("/scale", &request).await?;
    Terminal::print_document(args.json, &change, text);
    if args.no_wait {
        return Ok(());
    }
    let desired = usize::from(args.shards.get());
    let diagnose = |status: &Status| {
        let shards = humanize::plural(status.shards.len() as u64, "shard");
        Some(format!(
            "the cluster settled at {shards} instead of {desired} because of a concurrent change"
        ))
    };
    follow(&client, |status| status.shards.len() == desired, diagnose).await
}

fn text(change: &MemberChange) -> String {
    if change.joining.is_empty() && change.leaving.is_empty() {
        let shards = humanize::plural(change.to.len() as u64, "shard");
        return format!("the cluster already has, or is scaling to, {shards}\n");
    }
    let names = [("adding", &change.joining), ("removing", &change.leaving)];
    humanize::shard_change(change.from.len(), change.to.len(), names)
}
