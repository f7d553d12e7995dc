//! Shell. `ringkv balance`: evens out the shards' sizes and loads, and follows the rebalance.

use std::time::Duration;

use clap::Args;
use rebalance::{CANCEL_BALANCE, ClusterState, Status, skew_warning};
use serde_json::json;

use crate::cluster_api::BalanceResponse;
use crate::cluster_client::{ClusterClient, block_on};
use crate::commands::follow::follow;
use crate::commands::status::oversized_slots;
use crate::failure::Failure;
use crate::options::ClusterOptions;
use crate::output::terminal::Terminal;

/// Move data between the shards until their sizes and loads are even
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct BalanceArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Stop the balance in progress. The data that has moved stays where it is
    #[arg(long)]
    cancel: bool,
    /// Return without waiting for the rebalance to finish
    #[arg(long)]
    no_wait: bool,
    /// Print JSON with the fields request and, unless --no-wait is given, moved, cancelled,
    /// oversized_slots and warning; --cancel does not wait while the cluster is blocked
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv plan --balance                      show what would move
  ringkv balance
  ringkv balance --no-wait && ringkv status
  ringkv balance --cancel

The number of shards stays the same, and a balanced cluster moves nothing. The rebalance continues
if you interrupt this command. Unlike scaling, it may give some shards much more of the hash ring
than others, and then says so.

HTTP API:
  curl -X POST localhost:5000/balance
  curl -X POST localhost:5000/cancel-balance";

const BLOCKED_POLL_INTERVAL: Duration = Duration::from_secs(1);
const STATUS_PATH: &str = "/status?count=false";

pub(crate) fn run(args: &BalanceArgs) -> Result<(), Failure> {
    block_on(balance(args))
}

async fn balance(args: &BalanceArgs) -> Result<(), Failure> {
    let client = ClusterClient::from_options(&args.cluster)?;
    let before = client.status(STATUS_PATH).await?.status;
    let (path, accepted) = match args.cancel {
        true => ("/cancel-balance", "requested that balancing stops\n"),
        false => ("/balance", "requested a balance\n"),
    };
    let response: BalanceResponse = client.post(path, &json!({})).await?;
    let print_accepted = || Terminal::print_document(args.json, &response, |_| accepted.to_owned());
    if args.no_wait {
        print_accepted();
        return Ok(());
    }
    // Another client's request may replace this one, or follow it between two polls. Either does
    // the same work, and the cluster does not settle while a request is waiting.
    let is_done = |status: &Status| {
        let completed = &status.balance.completed_request;
        completed.is_some() && *completed != before.balance.completed_request
    };
    let again = "the cluster was restarted; run this command again to make sure it is balanced";
    tokio::select! {
        settled = Box::pin(follow(&client, is_done, |_| Some(again.to_owned()))) => settled?,
        // A blocked cluster moves nothing, and would not settle.
        () = Box::pin(until_blocked(&client)), if args.cancel => {
            print_accepted();
            return Ok(());
        }
    }

    let after = client.status(STATUS_PATH).await?.status;
    let moved = after.epoch != before.epoch;
    let slots = &after.balance.oversized_slots;
    let completed = after.balance.completed_request.as_ref();
    let cancelled = completed.is_some_and(|id| id.starts_with(CANCEL_BALANCE));
    let warning = skew_warning(after.shards.iter().map(|shard| (&shard.name, shard.ring_share)));
    let warning = warning.filter(|_| moved);
    let result = json!({
        "request": response.request,
        "moved": moved,
        "cancelled": cancelled,
        "oversized_slots": slots,
        "warning": warning,
    });
    let warning = warning.map(|text| format!("warning: {text}\n")).unwrap_or_default();
    let outcome = match moved {
        true if cancelled => "the balance was cancelled\n",
        false if cancelled => "no balance was moving data\n",
        true => "the shards are as even as their slots and disks allow\n",
        false => "nothing moved; the shards are as even as their slots and disks allow\n",
    };
    Terminal::print_document(args.json, &result, |_| {
        outcome.to_owned() + &oversized_slots(slots) + &warning
    });
    Ok(())
}

/// Returns once two polls in a row have found the cluster blocked.
async fn until_blocked(client: &ClusterClient) {
    let mut was_blocked = false;
    loop {
        let response = client.status(STATUS_PATH).await;
        let is_blocked = response.is_ok_and(|it| it.status.state == ClusterState::Blocked);
        if was_blocked && is_blocked {
            return;
        }
        was_blocked = is_blocked;
        tokio::time::sleep(BLOCKED_POLL_INTERVAL).await;
    }
}
