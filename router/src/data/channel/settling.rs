//! Shell. Fetches the receipts of a connection that has been lost (ADR 62).

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use receipts::{Fate, Settle, Settlement};
use resp::Value;
use shell::backoff::Backoff;
use tokio::time::{Instant, sleep};

use super::Channel;
use crate::data::stall_clock::TICK_INTERVAL;
use crate::data::thread::Thread;
use crate::routing::table::ShardInfo;
use crate::shard_connection::{Dialer, ShardConnection, unexpected_reply};

/// The delay between attempts to settle.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));

impl<T> Channel<T> {
    /// Asks the shard, wherever it is by now, for the receipts of a closed connection. It gives up
    /// once the shard has been silent for the retry timeout, but tries for half of that.
    pub(crate) fn settle(
        &self,
        request: Settle,
        silent_since: Instant,
        deliver: impl FnOnce(&Settlement) + 'static,
    ) {
        let (thread, shard) = (Rc::clone(&self.thread), self.shard.clone());
        let (cluster, started) = (Arc::clone(&self.cluster_id), thread.now());
        tokio::task::spawn_local(async move {
            let timed_out = async {
                // The timeout shrinks when the router starts to drain.
                while thread.now() < silent_since + thread.retry_timeout()
                    || thread.now() < started + thread.retry_timeout() / 2
                {
                    sleep(TICK_INTERVAL).await;
                }
                tracing::warn!(
                    %shard,
                    "the shard has not reported the outcome of lost writes in time"
                );
            };
            let settlement = tokio::select! {
                biased;
                settlement = follow_shard(&thread, shard.clone(), &cluster, request) => settlement,
                () = timed_out => return deliver(&Settlement::UNKNOWN),
            };
            if settlement.fate(request.from) == Fate::Unknown {
                tracing::warn!(%shard, "the shard no longer has the receipts of lost writes");
            }
            deliver(&settlement);
        });
    }
}

/// Keeps asking, and starts over whenever the shard has a new address.
async fn follow_shard(
    thread: &Thread,
    mut shard: ShardInfo,
    cluster: &str,
    request: Settle,
) -> Settlement {
    let mut shards = thread.shards.subscribe();
    loop {
        let moved = |shards: &Vec<ShardInfo>| {
            let is_same =
                |it: &&ShardInfo| it.name == shard.name && it.incarnation == shard.incarnation;
            shards.iter().find(is_same).filter(|it| it.address != shard.address).cloned()
        };
        let keep_asking = async {
            let mut dialer =
                Dialer::new(&thread.config, &thread.router.terms, thread.reply_limits(), BACKOFF);
            let log = |error: &io::Error| tracing::debug!(%shard, %error, "no receipts yet");
            loop {
                match ask(dialer.connect(&shard, cluster, |it, _| log(it)).await, request).await {
                    Ok(settlement) => return settlement,
                    Err(error) => log(&error),
                }
            }
        };
        let newer = tokio::select! {
            biased;
            Ok(shards) = shards.wait_for(|shards| moved(shards).is_some()) => moved(&shards),
            settlement = keep_asking => return settlement,
        };
        shard = newer.unwrap_or(shard);
    }
}

async fn ask(mut connection: ShardConnection, request: Settle) -> io::Result<Settlement> {
    let reply = connection.call(&request.command()).await?;
    let Ok(Value::Bulk(Some(encoded))) = Value::parse(&reply) else {
        return Err(unexpected_reply(&reply));
    };
    Settlement::decode(&encoded).ok_or_else(|| io::Error::other("the receipts are malformed"))
}
