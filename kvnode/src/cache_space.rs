//! Shell. Keeps a shard that evicts within its volumes: updates its limit, and frees the index
//! entries of evicted and overwritten keys.

use std::sync::Arc;
use std::time::Duration;

use capacity::Volumes;
use shell::drain::DrainToken;
use store::{Pruner, Store};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use crate::config::{Config, RETAINED_WAL_FILES};
use crate::counting::SizeRequest;
use crate::eviction::{RecentRooms, limit_bytes};
use crate::executor::{ControlRequest, ControlSender, EvictionRequest};
use crate::maintenance::{prune, sleep_unless_draining};
use crate::metrics::Metrics;

/// Interval between updates of the limit.
const LIMIT_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks whether the expiry index is due for a pass.
const PRUNE_INTERVAL: Duration = Duration::from_millis(250);
/// A pass checks at most this many entries for each write since the last, unless space is short.
const MAX_CHECKS_PER_WRITE: u64 = 4;

/// The inputs and outputs of the tasks.
#[derive(Clone)]
pub(crate) struct CacheSpace {
    pub(crate) config: Config,
    pub(crate) store: Store,
    pub(crate) volumes: watch::Receiver<Volumes>,
    pub(crate) sizes: mpsc::Sender<SizeRequest>,
    pub(crate) requests: ControlSender,
    pub(crate) metrics: Arc<Metrics>,
}

impl CacheSpace {
    /// Keeps the data thread informed of the limit, until the drain signal.
    pub(crate) async fn update_limit(mut self, drain: DrainToken) -> Option<()> {
        let explicit = self.config.eviction_bytes;
        let mut published = None;
        let n_logs = if self.config.replication.is_some() { RETAINED_WAL_FILES } else { 0 };
        let mut rooms = RecentRooms::new(n_logs * self.config.store.memtable_bytes);
        loop {
            let room = rooms.observe(&self.config.name, &self.volumes.borrow_and_update());
            let limit = match room {
                None => explicit,
                Some(room) => {
                    let may_not_fit = Some(limit_bytes(explicit, room, 1.0)) < explicit;
                    // The counts can lag, so a derived limit relies on the tables alone.
                    let compression = match may_not_fit {
                        true => self.compression().await?,
                        false => self.store.table_statistics().compression(),
                    };
                    Some(limit_bytes(explicit, room, compression))
                }
            };
            if let Some(limit) = limit.filter(|limit| published.replace(*limit) != Some(*limit)) {
                self.requests
                    .send(ControlRequest::Eviction(EvictionRequest::SetLimit(limit)))
                    .ok()?;
            }
            tokio::select! {
                biased;
                () = drain.signaled() => return None,
                () = sleep(LIMIT_INTERVAL) => {}
                Ok(()) = self.volumes.changed(), if room.is_none() => {}
            }
        }
    }

    /// The factor by which the keys shrink on disk. Until they are counted, nothing is evicted on
    /// the assumption that they do not.
    async fn compression(&self) -> Option<f64> {
        let (reply, profile) = oneshot::channel();
        self.sizes.send(SizeRequest { is_fresh: false, reply }).await.ok()?;
        let profile = profile.await.ok()?;
        let stored_bytes = profile.stored?.total.max(1.0);
        Some(if profile.is_counted { profile.bytes.total / stored_bytes } else { f64::MAX })
    }

    /// Once the store has outgrown the limit, prunes the expiry index at the pace of the writes.
    pub(crate) async fn prune_index(self, drain: DrainToken) {
        let mut n_seen = None;
        let mut n_pruned = 0;
        let mut rested_at = Instant::now();
        while sleep_unless_draining(&drain, PRUNE_INTERVAL).await {
            let n_writes = self.store.write_counts().total();
            let started = Instant::now();
            let is_urgent =
                n_writes != n_pruned && started >= rested_at && self.store.is_short_of_space();
            if is_urgent
                || n_seen.replace(n_writes) != Some(n_writes)
                    && self.is_prune_due(n_writes - n_pruned)
            {
                n_pruned = n_writes;
                prune(Pruner::new(self.store.clone()), None, &drain).await;
                rested_at = Instant::now() + started.elapsed();
            }
        }
    }

    fn is_prune_due(&self, n_new_writes: u64) -> bool {
        let tables = self.store.table_statistics();
        self.metrics.eviction().is_some_and(|usage| tables.uncompressed_bytes > usage.limit_bytes)
            && n_new_writes * MAX_CHECKS_PER_WRITE >= tables.n_expiry_entries
    }
}
