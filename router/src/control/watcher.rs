//! Shell. Long-polls one shard over a dedicated connection for changes to the ranges it serves.

use std::io;
use std::sync::Arc;

use resp::{Limits, Value};
use shard_api::NodeView;
use shard_api::router_protocol;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::{BACKOFF, News};
use crate::Config;
use crate::server_connection::{ServerConnection, not_understood};
use crate::table::Node;

/// Forwards the shard's views until the channel closes, reconnecting as needed. The last view stays
/// in effect while the shard is unreachable.
pub(super) async fn watch(
    node: Node,
    cluster: Arc<str>,
    news: mpsc::Sender<News>,
    config: Arc<Config>,
) {
    let mut pause = BACKOFF.0;
    let mut reported = false;
    while !news.is_closed() {
        let mut view = None;
        if let Err(error) = follow(&node, &cluster, &news, &config, &mut view).await {
            if view.is_some() {
                (pause, reported) = (BACKOFF.0, false);
            }
            if !std::mem::replace(&mut reported, true) {
                tracing::warn!(shard = %node, %error, "cannot watch a shard");
            }
        }
        sleep(pause).await;
        pause = (pause * 2).min(BACKOFF.1);
    }
}

async fn follow(
    node: &Node,
    cluster: &str,
    news: &mpsc::Sender<News>,
    config: &Config,
    view: &mut Option<NodeView>,
) -> io::Result<()> {
    let token = config.access.token.as_ref();
    let connecting = ServerConnection::open(node, cluster, token, Limits::default());
    let mut connection = timeout(config.server_wait, connecting).await??;
    loop {
        let known = view.as_ref().map_or(0, |view| view.view);
        // The shard replies within a second even if nothing has changed.
        let question = router_protocol::watch(known);
        let reply = timeout(config.server_wait, connection.ask(&question)).await??;
        if reply.starts_with(b">") {
            return Err(io::Error::other("the shard is stopping"));
        }
        let value = Value::parse(&reply).map_err(io::Error::other)?;
        let Value::Bulk(Some(json)) = &value else { return Err(not_understood(&reply)) };
        let new: NodeView = serde_json::from_slice(json).map_err(io::Error::other)?;
        if *new.server.name != *node.name || Some(new.server.incarnation) != node.incarnation {
            return Err(io::Error::other("a different shard is listening at its address"));
        }
        if view.as_ref() != Some(&new) {
            *view = Some(new.clone());
            if news.send(News::View(new)).await.is_err() {
                return Ok(());
            }
        }
    }
}
