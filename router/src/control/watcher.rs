//! Shell. Long-polls one shard over a dedicated connection for changes to the ranges it serves.

use std::io;
use std::sync::Arc;

use resp::{Limits, Value};
use shard_api::ShardView;
use shard_api::router_protocol;
use shell::rng::OsRng;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::{BACKOFF, Update};
use crate::Config;
use crate::routing::table::ShardInfo;
use crate::shard_connection::{LoggedFailures, ShardConnection, unexpected_reply};

/// Forwards the shard's views until the channel closes, reconnecting as needed. The last view stays
/// in effect while the shard is unreachable.
pub(super) async fn watch(
    shard: ShardInfo,
    cluster: Arc<str>,
    updates: mpsc::Sender<Update>,
    config: Arc<Config>,
) {
    let mut backoff = BACKOFF;
    let mut logged = LoggedFailures::default();
    while !updates.is_closed() {
        let mut view = None;
        let end = follow(&shard, &cluster, &updates, &config, &mut view).await;
        if view.is_some() {
            backoff.reset();
            logged = LoggedFailures::default();
        }
        let Err(error) = end else { continue };
        let has_exited = error.kind() == io::ErrorKind::ConnectionRefused;
        // A closed channel ends the loop.
        let _ =
            updates.send(Update::Unreachable { name: Arc::clone(&shard.name), has_exited }).await;
        if logged.insert(&error) {
            tracing::warn!(shard = %shard, %error, "cannot watch a shard");
        }
        sleep(backoff.next_jittered(&OsRng)).await;
    }
}

/// Forwards views over one connection, until the channel closes or the shard asks for TLS.
async fn follow(
    shard: &ShardInfo,
    cluster: &str,
    updates: &mpsc::Sender<Update>,
    config: &Config,
    view: &mut Option<ShardView>,
) -> io::Result<()> {
    let connecting = ShardConnection::open(shard, cluster, &config.access, Limits::default());
    let mut connection = timeout(config.shard_timeout, connecting).await??;
    loop {
        let known = view.as_ref().map_or(0, |view| view.view);
        // The shard replies within a second even if nothing has changed.
        let request = router_protocol::watch(known);
        let reply = timeout(config.shard_timeout, connection.call(&request)).await??;
        if reply.starts_with(b">") {
            if connection.awaits_upgrade(&config.access.tls) {
                return Ok(());
            }
            return Err(io::Error::other("the shard is stopping"));
        }
        let value = Value::parse(&reply).map_err(io::Error::other)?;
        let Value::Bulk(Some(json)) = &value else { return Err(unexpected_reply(&reply)) };
        let new: ShardView = serde_json::from_slice(json).map_err(io::Error::other)?;
        if *new.shard.name != *shard.name || Some(new.shard.incarnation) != shard.incarnation {
            return Err(io::Error::other("a different shard is listening at its address"));
        }
        if view.as_ref() != Some(&new) {
            *view = Some(new.clone());
            let update = Update::View { address: Arc::clone(&shard.address), view: new };
            if updates.send(update).await.is_err() {
                return Ok(());
            }
        }
    }
}
