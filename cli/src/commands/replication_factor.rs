//! Shell. `ringkv replication-factor`: changes the replication factor and follows the change.

use clap::Args;
use rebalance::Status;
use shard_api::Accepted;

use crate::cluster_api::ReplicationRequest;
use crate::cluster_client::{ClusterClient, block_on};
use crate::commands::follow::follow;
use crate::commands::local::replication_factor;
use crate::failure::Failure;
use crate::options::ClusterOptions;
use crate::output::terminal::Terminal;

/// Change the replication factor of a local cluster
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ReplicationFactorArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Number of replicas per shard: 1 or 3
    #[arg(value_name = "N", value_parser = replication_factor)]
    factor: u16,
    /// Return without waiting for the replicas to be in sync
    #[arg(long)]
    no_wait: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv replication-factor 3
  ringkv replication-factor 1 --no-wait && ringkv status

Clients stay connected; requests wait while their shard restarts. The change continues if you
interrupt this command. On Kubernetes, set spec.copies instead.

HTTP API:
  curl -X POST localhost:5000/replication-factor -d '{\"replication_factor\": 3}'";

pub(crate) fn run(args: &ReplicationFactorArgs) -> Result<(), Failure> {
    block_on(async {
        let client = ClusterClient::from_options(&args.cluster)?;
        let factor = args.factor;
        let request = ReplicationRequest { replication_factor: factor };
        let Accepted {} = client.post("/replication-factor", &request).await?;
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
