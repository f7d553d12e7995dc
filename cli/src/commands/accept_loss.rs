//! Shell. `ringkv accept-loss`: lets a shard continue after it has lost its quorum or all its data.

use std::time::Duration;

use backup::archive::format_time;
use clap::Args;
use rebalance::{LostVolume, SurvivingReplica};
use shard_api::Accepted;
use shell::clock::{Clock as _, SystemClock};

use crate::cluster_api::AcceptLostReplicasRequest;
use crate::cluster_client::{ClusterClient, block_on};
use crate::failure::Failure;
use crate::options::ClusterOptions;
use crate::output::humanize;
use crate::output::terminal::Terminal;

/// How long to wait for the router's clock, before this machine's is used instead.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Recover a shard that has lost two of its three replicas, or all of its data
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct AcceptLossArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Shard whose replicas or volume are permanently lost
    server: String,
    /// Accept the loss; without this flag, only show what could be lost
    #[arg(long)]
    yes: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv accept-loss kv-1
  ringkv accept-loss kv-1 --yes

HTTP API:
  curl -X POST localhost:5000/accept-lost-replicas -d '{\"name\": \"kv-1\", \"host\": \"kv-2\"}'";

pub(crate) fn run(args: &AcceptLossArgs) -> Result<(), Failure> {
    block_on(async {
        let (client, name) = (ClusterClient::from_options(&args.cluster)?, &args.server);
        let status = client.status("/status?count=false").await?.status;
        let shard = status.shards.into_iter().find(|shard| shard.name == *name);
        let lost = status.lost.into_iter().find(|lost| lost.shard.name == *name);
        if shard.is_none() && lost.is_none() {
            return Err(Failure::usage(format!("there is no shard {name}; see `ringkv status`")));
        }
        let confirm = |warning: String| {
            Terminal::print(&warning);
            let unconfirmed =
                || Failure::usage("nothing was changed; add --yes to accept the loss");
            args.yes.then_some(()).ok_or_else(unconfirmed)
        };
        let survivor = shard
            .and_then(|shard| shard.replication?.survivor)
            .filter(|survivor| survivor.has_data);
        let mut advice = String::new();
        let Accepted {} = if let Some(survivor) = survivor {
            confirm(quorum_loss_warning(name, &survivor, SystemClock::new().unix_ms()))?;
            let request = AcceptLostReplicasRequest { name: name.clone(), host: survivor.host };
            client.post("/accept-lost-replicas", &request).await?
        } else if let Some(lost) = lost {
            confirm(volume_loss_warning(&lost))?;
            // Points are dated by the routers, and any before this time still has the shard's keys.
            let cluster = client.bulk();
            let time = tokio::time::timeout(CLOCK_TIMEOUT, cluster.now_ms()).await;
            let now_ms = time.ok().and_then(Result::ok);
            advice = restore_advice(name, now_ms.unwrap_or_else(|| SystemClock::new().unix_ms()));
            client.post("/accept-data-loss", &lost.shard).await?
        } else {
            return Err(Failure::other(format!(
                "{name} has no loss to accept; see `ringkv status`"
            )));
        };
        Terminal::print(&format!("loss accepted; `ringkv status` shows the recovery of {name}\n"));
        Terminal::print(&advice);
        Ok(())
    })
}

fn restore_advice(shard: &str, now_ms: u64) -> String {
    format!(
        "Once it serves again, restore its keys from a continuous backup with:\n  \
         ringkv restore LOCATION --shard {shard} --at {}\n\
         For an ordinary backup, replace --at with the --id of the last one before the loss.\n",
        format_time(now_ms)
    )
}

fn volume_loss_warning(lost: &LostVolume) -> String {
    format!(
        "All data of {} is missing ({} of the keys). Are its disks mounted?\n\
         If you continue, these keys are lost, and its old volumes cannot be used again.\n",
        lost.shard.name,
        humanize::percent(lost.share)
    )
}

fn quorum_loss_warning(shard: &str, survivor: &SurvivingReplica, now_ms: u64) -> String {
    let last_leader = match survivor.leaderless_since_ms {
        Some(since) => {
            let ago = humanize::duration(Duration::from_millis(now_ms.saturating_sub(since)));
            format!("It lost its leader {ago} ago")
        }
        None => "Its log shows when it last had a leader".to_owned(),
    };
    format!(
        "The surviving replica of {shard} is on {}. {last_leader}.\n\
         If you continue, acknowledged writes that reached only the other two replicas are lost:\n\
         all writes since then, and any that this replica had not yet received.\n\
         Deleted keys may reappear, and keys that were being moved may be missing.\n\
         Nothing is lost if you can restore one of the other replicas instead.\n",
        survivor.host
    )
}
