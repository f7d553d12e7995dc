//! Shell. Follows the membership and the ranges that each shard claims, and publishes the resulting
//! routing table. Runs on the control thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use planted::Bug;
use shard_api::{RingMembership, ShardView};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_local;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::Config;
use crate::membership::MembershipSource;
use crate::table::{ShardInfo, Table};

mod watcher;

/// Initial and maximum delay before retrying the membership source or a shard watch.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
const MAX_UPDATES: usize = 256;

/// A change to one of the routing table's inputs.
pub(crate) enum Update {
    Membership(RingMembership),
    View(ShardView),
}

/// Keeps the table up to date until the thread exits. Must be called inside a `LocalSet`.
pub(crate) async fn run(
    source: MembershipSource,
    tables: watch::Sender<Arc<Table>>,
    config: Arc<Config>,
) {
    let (sender, mut updates) = mpsc::channel(MAX_UPDATES);
    spawn_local(follow(source, sender.clone()));
    let mut inputs = TableInputs::default();
    while let Some(update) = updates.recv().await {
        inputs.apply(update);
        while let Ok(another) = updates.try_recv() {
            inputs.apply(another);
        }
        let Some(membership) = &inputs.membership else { continue };
        let table = Table::build(membership, &inputs.views);
        inputs.watch(&table, &sender, &config);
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
async fn follow(mut source: MembershipSource, updates: mpsc::Sender<Update>) {
    let mut known: Option<RingMembership> = None;
    let mut backoff = BACKOFF.0;
    let mut has_logged_error = false;
    loop {
        match source.next(known.as_ref()).await {
            Ok(None) => (backoff, has_logged_error) = (BACKOFF.0, false),
            Ok(Some(membership)) => {
                (backoff, has_logged_error) = (BACKOFF.0, false);
                if is_stale_or_foreign(&membership, known.as_ref()) {
                    tracing::warn!(
                        epoch = membership.document.epoch,
                        "ignoring a membership from another cluster or an older epoch"
                    );
                    sleep(BACKOFF.1).await;
                    continue;
                }
                known = Some(membership.clone());
                if updates.send(Update::Membership(membership)).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                if !std::mem::replace(&mut has_logged_error, true) {
                    match &known {
                        Some(_) => tracing::warn!(%error, "keeping the last known shards"),
                        None => tracing::warn!(%error, "no shards are known yet"),
                    }
                }
                if !source.backs_off() {
                    sleep(backoff).await;
                    backoff = (backoff * 2).min(BACKOFF.1);
                }
            }
        }
    }
}

fn is_stale_or_foreign(membership: &RingMembership, known: Option<&RingMembership>) -> bool {
    known.is_some_and(|known| {
        known.document.cluster != membership.document.cluster
            || known.document.epoch > membership.document.epoch
    })
}

#[derive(Default)]
struct TableInputs {
    membership: Option<RingMembership>,
    views: BTreeMap<String, ShardView>,
    watchers: Vec<(ShardInfo, AbortOnDropHandle<()>)>,
}

impl TableInputs {
    fn apply(&mut self, update: Update) {
        match update {
            Update::View(view) => {
                self.views.insert(view.shard.name.clone(), view);
            }
            // A deliberately planted bug, which checks that the tests detect it.
            Update::Membership(_)
                if self.membership.is_some() && planted::is(Bug::RouterKeepsOldRing) => {}
            Update::Membership(membership) => {
                self.views.retain(|name, _| membership.shards.contains_key(name));
                self.membership = Some(membership);
            }
        }
    }

    /// Keeps one watcher running for each shard in the table whose incarnation is known.
    fn watch(&mut self, table: &Table, sender: &mpsc::Sender<Update>, config: &Arc<Config>) {
        self.watchers.retain(|(shard, _)| table.shards.contains(shard));
        for shard in table.shards.iter().filter(|shard| shard.incarnation.is_some()) {
            if !self.watchers.iter().any(|(known, _)| known == shard) {
                let (cluster, config) = (Arc::clone(&table.cluster_id), Arc::clone(config));
                let task = watcher::watch(shard.clone(), cluster, sender.clone(), config);
                self.watchers.push((shard.clone(), AbortOnDropHandle::new(spawn_local(task))));
            }
        }
    }
}
