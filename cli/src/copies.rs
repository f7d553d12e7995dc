//! Shell. `ringkv copies`: changes how many copies each server has, and shows that to its end.

use clap::Args;
use rebalance::Status;
use shard_api::Accepted;

use crate::bars::Console;
use crate::cluster_api::CopiesOfEach;
use crate::cluster_client::{ClusterClient, block_on};
use crate::failure::Failure;
use crate::follow::follow;
use crate::local::copies;
use crate::options::ClusterOptions;

/// Change how many copies each server has
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CopiesArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Copies of each server: 1 or 3
    #[arg(value_name = "N", value_parser = copies)]
    copies: u16,
    /// Do not wait until all copies are complete
    #[arg(long)]
    no_wait: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv copies 3
  ringkv copies 1 --no-wait && ringkv status

Clients go on; commands for a server wait while it begins anew. Stopping this command does not stop
the change. For clusters of `ringkv local`.

Over HTTP:
  curl -X POST localhost:5000/copies -d '{\"copies\": 3}'";

pub(crate) fn run(args: &CopiesArgs) -> Result<(), Failure> {
    block_on(async {
        let client = ClusterClient::of(&args.cluster)?;
        let copies = args.copies;
        let Accepted {} = client.post("/copies", &CopiesOfEach { copies }).await?;
        if args.no_wait {
            Console::print("the change has begun; `ringkv status` shows it\n");
            return Ok(());
        }
        let is_done = |status: &Status| {
            let mut servers = status.servers.iter();
            servers.all(|it| it.copies.as_ref().map_or(1, |it| it.wanted) == usize::from(copies))
        };
        follow(&client, is_done, |_| Some("something else has changed the copies too".to_owned()))
            .await?;
        Console::print(&format!("copies of each server: {copies}\n"));
        Ok(())
    })
}
