//! Shell. `ringkv copies`: changes the replication factor and follows the change.

use clap::Args;
use rebalance::Status;
use shard_api::Accepted;

use crate::cluster_api::ReplicationRequest;
use crate::cluster_client::{ClusterClient, block_on};
use crate::failure::Failure;
use crate::follow::follow;
use crate::local::copies;
use crate::options::ClusterOptions;
use crate::terminal::Terminal;

/// Change the replication factor of a local cluster
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CopiesArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Number of replicas per shard: 1 or 3
    #[arg(value_name = "N", value_parser = copies)]
    copies: u16,
    /// Return without waiting for the replicas to be in sync
    #[arg(long)]
    no_wait: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv copies 3
  ringkv copies 1 --no-wait && ringkv status

Clients stay connected; requests wait while their shard restarts. The change continues if you
interrupt this command. On Kubernetes, set spec.copies instead.

HTTP API:
  curl -X POST localhost:5000/copies -d '{\"copies\": 3}'";

pub(crate) fn run(args: &CopiesArgs) -> Result<(), Failure> {
    block_on(async {
        let client = ClusterClient::from_options(&args.cluster)?;
        let factor = args.copies;
        let Accepted {} =
            client.post("/copies", &ReplicationRequest { replication_factor: factor }).await?;
        if args.no_wait {
            Terminal::print("the change has started; `ringkv status` shows its progress\n");
            return Ok(());
        }
        let is_done = |status: &Status| {
            let mut shards = status.shards.iter();
            shards
                .all(|it| it.replication.as_ref().map_or(1, |it| it.desired) == usize::from(factor))
        };
        follow(&client, is_done, |_| {
            Some("the replication factor was changed concurrently".to_owned())
        })
        .await?;
        Terminal::print(&format!("replication factor: {factor}\n"));
        Ok(())
    })
}
