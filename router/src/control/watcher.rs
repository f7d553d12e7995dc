//! Shell. Long-polls one shard over a dedicated connection for changes to the ranges it serves.

use std::io;
use std::sync::Arc;

use resp::{Limits, Value};
use shard_api::ShardView;
use shard_api::router_protocol;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::{BACKOFF, Update};
use crate::Config;
use crate::shard_connection::{ShardConnection, unexpected_reply};
use crate::table::ShardInfo;

/// Forwards the shard's views until the channel closes, reconnecting as needed. The last view stays
/// in effect while the shard is unreachable.
pub(super) async fn watch(
    shard: ShardInfo,
    cluster: Arc<str>,
    updates: mpsc::Sender<Update>,
    config: Arc<Config>,
) {
    let mut backoff = BACKOFF.0;
    let mut has_logged_error = false;
    while !updates.is_closed() {
        let mut view = None;
        if let Err(error) = follow(&shard, &cluster, &updates, &config, &mut view).await {
            if view.is_some() {
                (backoff, has_logged_error) = (BACKOFF.0, false);
            }
            if !std::mem::replace(&mut has_logged_error, true) {
                tracing::warn!(shard = %shard, %error, "cannot watch a shard");
            }
        }
        sleep(backoff).await;
        backoff = (backoff * 2).min(BACKOFF.1);
    }
}

async fn follow(
    shard: &ShardInfo,
    cluster: &str,
    updates: &mpsc::Sender<Update>,
    config: &Config,
    view: &mut Option<ShardView>,
) -> io::Result<()> {
    let token = config.access.token.as_ref();
    let connecting = ShardConnection::open(shard, cluster, token, Limits::default());
    let mut connection = timeout(config.shard_timeout, connecting).await??;
    loop {
        let known = view.as_ref().map_or(0, |view| view.view);
        // The shard replies within a second even if nothing has changed.
        let request = router_protocol::watch(known);
        let reply = timeout(config.shard_timeout, connection.call(&request)).await??;
        if reply.starts_with(b">") {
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
            if updates.send(Update::View(new)).await.is_err() {
                return Ok(());
            }
        }
    }
}
