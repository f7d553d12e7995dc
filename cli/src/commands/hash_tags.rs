//! Shell. `ringkv hash-tags`: waits until an older cluster has been migrated to hash tags.

use clap::Args;
use rebalance::Status;

use crate::cluster_client::{ClusterClient, block_on};
use crate::commands::follow::follow;
use crate::failure::Failure;
use crate::options::ClusterOptions;
use crate::output::terminal::Terminal;

/// Wait until hash tags are enabled, which an upgrade does by itself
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

A cluster that was created without hash tags gets them in an upgrade, before it serves clients.";

pub(crate) fn run(args: &HashTagsArgs) -> Result<(), Failure> {
    block_on(async {
        let client = ClusterClient::from_options(&args.cluster)?;
        let is_done = |status: &Status| status.hash_tags >= 1.0;
        if !is_done(&client.status("/status?count=false").await?.status) {
            Terminal::new().eprintln("hash tags are not enabled yet; `ringkv status` shows why");
            if args.no_wait {
                return Ok(());
            }
            follow(&client, is_done, |_| None).await?;
        }
        Terminal::print("hash tags are enabled\n");
        Ok(())
    })
}
