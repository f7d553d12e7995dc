//! Shell. `ringkv accept-loss`: a server that has lost two of three copies goes on with the last.

use std::time::Duration;

use clap::Args;
use rebalance::LastCopy;
use shard_api::Accepted;
use shell::clock::{Clock as _, SystemClock};

use crate::bars::Console;
use crate::cluster_api::GoOnWith;
use crate::cluster_client::{ClusterClient, block_on};
use crate::failure::Failure;
use crate::figures;
use crate::options::ClusterOptions;

/// Go on with the last copy of a server
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct AcceptLossArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Server that has lost its other copies for good
    server: String,
    /// Do it; without this it only tells what that may cost
    #[arg(long)]
    yes: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv accept-loss kv-1
  ringkv accept-loss kv-1 --yes

Over HTTP:
  curl -X POST localhost:5000/accept-lost-copies -d '{\"name\": \"kv-1\", \"host\": \"kv-2\"}'";

pub(crate) fn run(args: &AcceptLossArgs) -> Result<(), Failure> {
    block_on(async {
        let (client, name) = (ClusterClient::of(&args.cluster)?, &args.server);
        let servers = client.status("/status?count=false").await?.status.servers;
        let server = servers.into_iter().find(|server| server.name == *name);
        let server = server.ok_or_else(|| {
            Failure::usage(format!("there is no server {name}; see `ringkv status`"))
        })?;
        let last = server.copies.and_then(|copies| copies.last).ok_or_else(|| {
            Failure::other(format!("{name} has no loss of copies to accept; see `ringkv status`"))
        })?;
        Console::print(&cost(name, &last, SystemClock::new().unix_ms()));
        if !args.yes {
            return Err(Failure::usage("nothing was changed; add --yes to accept this"));
        }
        let request = GoOnWith { name: name.clone(), host: last.host };
        let Accepted {} = client.post("/accept-lost-copies", &request).await?;
        Console::print(&format!("{name} goes on; `ringkv status` shows its new copies\n"));
        Ok(())
    })
}

fn cost(server: &str, last: &LastCopy, now_ms: u64) -> String {
    if !last.has_data {
        return format!(
            "All copies of {server} are empty: are their disks mounted? To go on makes it a new\n\
             server, and former copies useless. `ringkv status` then tells what is next.\n"
        );
    }
    let heard = match last.leaderless_since_ms {
        Some(since) => {
            let ago = figures::duration(Duration::from_millis(now_ms.saturating_sub(since)));
            format!("It lost its leader {ago} ago")
        }
        None => "Its log file says when it last had a leader".to_owned(),
    };
    format!(
        "The last copy of {server} is on {}. {heard}.\n\
         Acknowledged writes that only the other two had are lost: all since then, and those that \
         it\nlagged behind. Deleted keys may come back, and keys that were moving may be missing.\n\
         Nothing is lost if you can bring another copy back instead.\n",
        last.host
    )
}
