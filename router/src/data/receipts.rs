//! Shell. Opens the session of a connection that carries writes, and fetches its receipts once the
//! connection is lost (ADR 62).

use std::io;
use std::time::Duration;

use receipts::{Acknowledgement, Fate, Session, SessionId, Settle, Settlement};
use resp::Value;
use shell::backoff::Backoff;
use shell::rng::{OsRng, Rng as _};
use tokio::time::{Instant, sleep, timeout};

use crate::data::stall_clock::TICK_INTERVAL;
use crate::data::thread::Thread;
use crate::routing::table::ShardInfo;
use crate::shard_connection::{DialError, Dialer, ShardConnection, unexpected_reply};

/// The delay between attempts to settle.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));

/// Connects to a shard, and opens a session if the cluster version allows it. Otherwise the first
/// acknowledgement will.
pub(crate) async fn dial(
    dialer: &Dialer<'_>,
    thread: &Thread,
    shard: &ShardInfo,
    cluster: &str,
) -> Result<(ShardConnection, Session), DialError> {
    let new_session = || Session::new(SessionId(OsRng.next_u64()));
    let mut connection = dialer.dial(shard, cluster).await?;
    let mut session = new_session();
    let next = connection.n_calls;
    let Some(opening) = session.acknowledge(next, next) else { return Ok((connection, session)) };
    let opening = Acknowledgement { awaits_commit: true, ..opening }.command();
    let Ok(reply) = timeout(thread.config.shard_timeout, connection.call(&opening)).await else {
        // A shard whose disk hangs can still serve reads, so do not wait for it again.
        return Ok((dialer.dial(shard, cluster).await?, new_session()));
    };
    let reply = reply.map_err(DialError::Failed)?;
    if !reply.starts_with(b"+") {
        return Err(DialError::Failed(unexpected_reply(&reply)));
    }
    Ok((connection, session))
}

/// Asks a shard, wherever it is by now, for the receipts of a connection that has been closed. It
/// gives up once the shard has been silent for the retry timeout, but tries for half of that.
pub(crate) async fn settle(
    thread: &Thread,
    shard: &ShardInfo,
    cluster: &str,
    request: Settle,
    silent_since: Instant,
) -> Settlement {
    let started = thread.now();
    let timed_out = async {
        // The timeout shrinks when the router starts to drain.
        while thread.now() < silent_since + thread.retry_timeout()
            || thread.now() < started + thread.retry_timeout() / 2
        {
            sleep(TICK_INTERVAL).await;
        }
    };
    let settlement = tokio::select! {
        biased;
        settlement = follow_shard(thread, shard.clone(), cluster, request) => settlement,
        () = timed_out => {
            tracing::warn!(%shard, "the shard has not reported the outcome of lost writes in time");
            return Settlement::UNKNOWN;
        }
    };
    if settlement.fate(request.from) == Fate::Unknown {
        tracing::warn!(%shard, "the shard no longer has the receipts of lost writes");
    }
    settlement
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
        let newer = tokio::select! {
            biased;
            Ok(shards) = shards.wait_for(|shards| moved(shards).is_some()) => moved(&shards),
            settlement = keep_asking(thread, &shard, cluster, request) => return settlement,
        };
        shard = newer.unwrap_or(shard);
    }
}

async fn keep_asking(
    thread: &Thread,
    shard: &ShardInfo,
    cluster: &str,
    request: Settle,
) -> Settlement {
    let mut dialer = Dialer::new(&thread.config, thread.reply_limits(), BACKOFF);
    loop {
        match ask(&dialer, shard, cluster, request).await {
            Ok(settlement) => return settlement,
            Err(error) => tracing::debug!(%shard, %error, "cannot fetch receipts yet"),
        }
        sleep(dialer.next_delay()).await;
    }
}

async fn ask(
    dialer: &Dialer<'_>,
    shard: &ShardInfo,
    cluster: &str,
    request: Settle,
) -> io::Result<Settlement> {
    let reply = dialer.dial(shard, cluster).await?.call(&request.command()).await?;
    let Ok(Value::Bulk(Some(encoded))) = Value::parse(&reply) else {
        return Err(unexpected_reply(&reply));
    };
    Settlement::decode(&encoded).ok_or_else(|| io::Error::other("the receipts are malformed"))
}
