//! Shell. Follows the membership and the ranges that each shard claims, and publishes the resulting
//! routing table. Runs on the control thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use planted::Bug;
use shard_api::{Membership, NodeView};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_local;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::Config;
use crate::membership::MembershipSource;
use crate::table::{Node, Table};

mod watcher;

/// Initial and maximum delay before retrying the membership source or a shard watch.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// Capacity of the update queue.
const MAX_NEWS: usize = 256;

/// A change to one of the routing table's inputs.
pub(crate) enum News {
    Membership(Membership),
    View(NodeView),
}

/// Keeps the table up to date until the thread exits. Must be called inside a `LocalSet`.
pub(crate) async fn run(
    source: MembershipSource,
    tables: watch::Sender<Arc<Table>>,
    config: Arc<Config>,
) {
    let (sender, mut news) = mpsc::channel(MAX_NEWS);
    spawn_local(follow(source, sender.clone()));
    let mut known = Known::default();
    while let Some(one) = news.recv().await {
        known.learn(one);
        while let Ok(another) = news.try_recv() {
            known.learn(another);
        }
        let Some(membership) = &known.membership else { continue };
        let table = Table::build(membership, &known.views);
        known.watch(&table, &sender, &config);
        tables.send_if_modified(|published| {
            let changed = **published != table;
            if changed {
                let (ring_epoch, ranges) = (table.ring_epoch, table.owners.len());
                tracing::debug!(ring_epoch, ranges, "routing table changed");
                *published = Arc::new(table);
            }
            changed
        });
    }
}

/// Forwards each new membership. The last one stays in effect while the source is unavailable.
async fn follow(mut source: MembershipSource, news: mpsc::Sender<News>) {
    let mut known: Option<Membership> = None;
    let mut pause = BACKOFF.0;
    let mut reported = false;
    loop {
        match source.next(known.as_ref()).await {
            Ok(None) => (pause, reported) = (BACKOFF.0, false),
            Ok(Some(membership)) => {
                (pause, reported) = (BACKOFF.0, false);
                if is_older(&membership, known.as_ref()) {
                    tracing::warn!(
                        epoch = membership.document.epoch,
                        "ignoring a membership from another cluster or an older epoch"
                    );
                    sleep(BACKOFF.1).await;
                    continue;
                }
                known = Some(membership.clone());
                if news.send(News::Membership(membership)).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                if !std::mem::replace(&mut reported, true) {
                    match &known {
                        Some(_) => tracing::warn!(%error, "keeping the last known shards"),
                        None => tracing::warn!(%error, "no shards are known yet"),
                    }
                }
                if !source.backs_off() {
                    sleep(pause).await;
                    pause = (pause * 2).min(BACKOFF.1);
                }
            }
        }
    }
}

fn is_older(membership: &Membership, known: Option<&Membership>) -> bool {
    known.is_some_and(|known| {
        known.document.cluster != membership.document.cluster
            || known.document.epoch > membership.document.epoch
    })
}

#[derive(Default)]
struct Known {
    membership: Option<Membership>,
    views: BTreeMap<String, NodeView>,
    watchers: Vec<(Node, AbortOnDropHandle<()>)>,
}

impl Known {
    fn learn(&mut self, news: News) {
        match news {
            News::View(view) => {
                self.views.insert(view.server.name.clone(), view);
            }
            News::Membership(_)
                if self.membership.is_some() && planted::is(Bug::RouterKeepsOldRing) => {}
            News::Membership(membership) => {
                self.views.retain(|name, _| membership.servers.contains_key(name));
                self.membership = Some(membership);
            }
        }
    }

    /// Keeps one watcher running for each shard in the table whose incarnation is known.
    fn watch(&mut self, table: &Table, sender: &mpsc::Sender<News>, config: &Arc<Config>) {
        self.watchers.retain(|(node, _)| table.nodes.contains(node));
        for node in table.nodes.iter().filter(|node| node.incarnation.is_some()) {
            if !self.watchers.iter().any(|(known, _)| known == node) {
                let (cluster, config) = (Arc::clone(&table.cluster), Arc::clone(config));
                let task = watcher::watch(node.clone(), cluster, sender.clone(), config);
                self.watchers.push((node.clone(), AbortOnDropHandle::new(spawn_local(task))));
            }
        }
    }
}
