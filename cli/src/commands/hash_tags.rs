//! Shell. `ringkv hash-tags`: enables hash tags in an older cluster and follows the migration.

use clap::Args;
use rebalance::Status;
use serde_json::json;
use shard_api::Accepted;

use crate::cluster_client::{ClusterClient, block_on};
use crate::commands::follow::follow;
use crate::failure::Failure;
use crate::options::ClusterOptions;
use crate::output::terminal::Terminal;

/// Enable hash tags in a cluster that was created without them
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct HashTagsArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Return without waiting for the migration to finish
    #[arg(long)]
    no_wait: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv hash-tags
  ringkv hash-tags --no-wait && ringkv status

New clusters already have hash tags. In an older cluster, keys with a {tag} move to their new shards
without downtime. The migration cannot be undone, and continues if you interrupt this command.

HTTP API:
  curl -X POST localhost:5000/hash-tags";

pub(crate) fn run(args: &HashTagsArgs) -> Result<(), Failure> {
    block_on(async {
        let client = ClusterClient::from_options(&args.cluster)?;
        let Accepted {} = client.post("/hash-tags", &json!({})).await?;
        let status = client.status("/status?count=false").await?.status;
        // `hash_tags` is the progress of the migration, from 0 to 1.
        if status.hash_tags < 1.0 {
            Terminal::new()
                .eprintln("migrating keys with hash tags; `ringkv status` shows the progress");
            if args.no_wait {
                return Ok(());
            }
            let mut reported = 0;
            let is_done = |status: &Status| {
                let tenths = (status.hash_tags * 10.0) as u8;
                if (reported + 1..10).contains(&tenths) {
                    Terminal::new().eprintln(&format!("hash tag migration is {tenths}0% done"));
                    reported = tenths;
                }
                status.hash_tags >= 1.0
            };
            let was_lost = |status: &Status| status.hash_tags == 0.0;
            let again = || "the request was not persisted; run this command again".to_owned();
            follow(&client, is_done, |status| was_lost(status).then(again)).await?;
        }
        Terminal::print("hash tags are enabled\n");
        Ok(())
    })
}
