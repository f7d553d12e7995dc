//! Shell. `ringkv hash-tags`: gives hash tags to a cluster that was made without them, and shows
//! the change to its end.

use clap::Args;
use rebalance::Status;
use serde_json::json;
use shard_api::Accepted;

use crate::bars::Console;
use crate::cluster_client::{ClusterClient, block_on};
use crate::failure::Failure;
use crate::follow::follow;
use crate::options::ClusterOptions;

/// Turn on hash tags in a cluster of the first release
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct HashTagsArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Do not wait for the keys to move
    #[arg(long)]
    no_wait: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv hash-tags
  ringkv hash-tags --no-wait && ringkv status

Newer clusters have hash tags from the beginning. Keys with a {tag} move while they are used; it
cannot be undone. Stopping this command does not stop the change.

Over HTTP:
  curl -X POST localhost:5000/hash-tags";

pub(crate) fn run(args: &HashTagsArgs) -> Result<(), Failure> {
    block_on(async {
        let client = ClusterClient::of(&args.cluster)?;
        let Accepted {} = client.post("/hash-tags", &json!({})).await?;
        let status = client.status("/status?count=false").await?.status;
        if status.hash_tags < 1.0 {
            Console::new()
                .say("keys move to their hash tags; `ringkv status` tells how many parts");
            if args.no_wait {
                return Ok(());
            }
            let mut told = 0;
            let is_done = |status: &Status| {
                let tenths = (status.hash_tags * 10.0) as u8;
                if (told + 1..10).contains(&tenths) {
                    Console::new().say(&format!("{tenths}0 % of the keys have their place"));
                    told = tenths;
                }
                status.hash_tags >= 1.0
            };
            let was_lost = |status: &Status| status.hash_tags == 0.0;
            let again = || "the change was not kept: ask again".to_owned();
            follow(&client, is_done, |status| was_lost(status).then(again)).await?;
        }
        Console::print("hash tags are on\n");
        Ok(())
    })
}
