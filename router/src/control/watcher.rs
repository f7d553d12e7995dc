//! Shell. Long-polls one shard over a dedicated connection for changes to the ranges it serves.

use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use resp::{Limits, Value};
use shard_api::delta::Revision;
use shard_api::{ShardClient, ShardView, quota};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::{BACKOFF, Update};
use crate::metrics::Metrics;
use crate::routing::table::ShardInfo;
use crate::shard_connection::{Dialer, unexpected_reply};
use crate::state::RouterState;
use crate::{Config, quotas};

/// How often a silent shard is asked whether it is busy. Longer than the pause between two views.
const PROBE_INTERVAL: Duration = Duration::from_millis(1_500);
/// How long even a busy shard may stay silent, since the connection may be broken all the same.
const MAX_BUSY_TIME: Duration = Duration::from_secs(300);

/// Not a receiver, because a stopping router waits until none of those is left.
type Tables = tokio::sync::watch::Sender<Arc<crate::routing::table::Table>>;

/// A timeout that does not run while the shard is working on a long command. The shard's data
/// thread cannot say so, but its admin API can.
struct ShardTimeout<'a> {
    shard: &'a ShardInfo,
    admin_address: &'a str,
    updates: &'a mpsc::Sender<Update>,
    config: &'a Config,
    /// Whether the shard's workload has been reported since its last view.
    has_reported_workload: Cell<bool>,
}

impl ShardTimeout<'_> {
    async fn run<T>(&self, request: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        tokio::select! {
            biased;
            result = request => result,
            () = self.expired() => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    async fn expired(&self) {
        let started = Instant::now();
        while started.elapsed() < MAX_BUSY_TIME
            && timeout(self.config.shard_timeout, self.until_busy()).await.is_ok()
        {
            let address = Arc::clone(&self.shard.address);
            let _ = self.updates.send(Update::Busy { address, at: Instant::now() }).await;
            if let Ok(workload) = self.client(PROBE_INTERVAL / 4).workload(self.admin_address).await
            {
                self.has_reported_workload.set(true);
                let name = Arc::clone(&self.shard.name);
                let _ = self.updates.send(Update::Workload { name, workload }).await;
            }
        }
    }

    async fn until_busy(&self) {
        loop {
            sleep(PROBE_INTERVAL).await;
            let client = self.client(self.config.shard_timeout);
            if client.is_busy(self.admin_address).await.unwrap_or(false) {
                return;
            }
        }
    }

    fn client(&self, timeout: Duration) -> ShardClient {
        let access = &self.config.access;
        ShardClient::new(timeout).with_token(access.token.as_ref()).with_tls(access.tls.clone())
    }
}

/// Forwards the shard's views until the channel closes, reconnecting as needed. The last view stays
/// in effect while the shard is unreachable.
pub(super) async fn watch(
    shard: ShardInfo,
    admin_address: String,
    cluster: Arc<str>,
    updates: mpsc::Sender<Update>,
    config: Arc<Config>,
    router: Arc<RouterState>,
    tables: Tables,
) {
    let mut dialer = Dialer::new(&config, &router.terms, Limits::default(), BACKOFF);
    let shard_timeout = ShardTimeout {
        shard: &shard,
        admin_address: &admin_address,
        updates: &updates,
        config: &config,
        has_reported_workload: Cell::new(false),
    };
    let metrics = &router.metrics;
    while !updates.is_closed() {
        let mut has_view = false;
        let end = follow(&dialer, &shard_timeout, &cluster, metrics, &tables, &mut has_view).await;
        if has_view {
            dialer.reset();
        }
        let Err(error) = end else { continue };
        let has_exited = error.kind() == io::ErrorKind::ConnectionRefused;
        // A closed channel ends the loop.
        let _ =
            updates.send(Update::Unreachable { name: Arc::clone(&shard.name), has_exited }).await;
        if dialer.should_log(&error) {
            tracing::warn!(shard = %shard, %error, "cannot watch a shard");
        }
        sleep(dialer.next_delay()).await;
    }
}

/// Forwards views over one connection, until the channel closes or the shard asks for TLS.
async fn follow(
    dialer: &Dialer<'_>,
    shard_timeout: &ShardTimeout<'_>,
    cluster: &str,
    metrics: &Metrics,
    tables: &Tables,
    has_view: &mut bool,
) -> io::Result<()> {
    let ShardTimeout { shard, updates, config, .. } = *shard_timeout;
    let connecting = dialer.dial_without_timeout(shard, cluster);
    let mut connection = shard_timeout.run(Box::pin(connecting)).await?;
    let mut known = Revision::default();
    let mut request = shard_api::view::watch(0);
    loop {
        let mut quotas = quotas::for_shard(
            &shard.name,
            &config.options.max_database_bytes,
            &metrics.statistics(),
        );
        // A backup may hold more than the limits allow.
        quotas.retain(|_| !tables.borrow().is_restoring);
        let poll = quota::attach(&request, &quotas);
        // The shard replies within a second even if nothing has changed.
        let reply = shard_timeout.run(connection.call(&poll)).await?;
        if reply.starts_with(b">") {
            if connection.awaits_upgrade(&config.access.tls) {
                return Ok(());
            }
            return Err(io::Error::other("the shard is stopping"));
        }
        let value = Value::parse(&reply).map_err(io::Error::other)?;
        let Value::Bulk(Some(json)) = &value else { return Err(unexpected_reply(&reply)) };
        let has_changed = known.update::<ShardView>(json).map_err(io::Error::other)?;
        // Even an unchanged view supersedes a workload that was reported during a silence.
        if !shard_timeout.has_reported_workload.take() && !has_changed {
            continue;
        }
        let new: ShardView = serde_json::from_slice(known.json()).map_err(io::Error::other)?;
        if *new.shard.name != *shard.name || Some(new.shard.incarnation) != shard.incarnation {
            return Err(io::Error::other("a different shard is listening at its address"));
        }
        *has_view = true;
        request = shard_api::view::watch_changes(new.view, known.tag());
        let update = Update::View { address: Arc::clone(&shard.address), view: Box::new(new) };
        if updates.send(update).await.is_err() {
            return Ok(());
        }
    }
}
