//! Shell. Follows the membership and the ranges that each shard claims, and publishes the resulting
//! routing table and statistics. Runs on the control thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use planted::Bug;
use router_protocol::workload::Workload;
use shard_api::{RingMembership, ShardView};
use shell::backoff::Backoff;
use shell::clock::{Clock as _, SystemClock};
use shell::rng::OsRng;
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use self::membership::MembershipSource;
use crate::Config;
use crate::console::history::{History, SAMPLE_INTERVAL, Sample};
use crate::console::statistics::{self, Reports};
use crate::metrics::Metrics;
use crate::metrics::transactions::TransactionSampler;
use crate::routing::table::{ShardInfo, Table};
use crate::state::RouterState;
use crate::terms::Terms;

pub(crate) mod membership;
mod watcher;

/// The delay before retrying the membership source or a shard watch.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
const MAX_UPDATES: usize = 256;

/// News from the membership source or from a shard.
pub(crate) enum Update {
    Membership(RingMembership),
    View {
        address: Arc<str>,
        view: Box<ShardView>,
    },
    /// The shard at this RESP address is silent because it is working on a long command.
    Busy {
        address: Arc<str>,
        at: Instant,
    },
    /// What such a shard is working on.
    Workload {
        name: Arc<str>,
        workload: Workload,
    },
    Unreachable {
        name: Arc<str>,
        /// Whether the connection was refused, as opposed to lost or timed out.
        has_exited: bool,
    },
}

/// Keeps the table, the statistics and the history up to date until the thread exits. Must be
/// called inside a `LocalSet`.
pub(crate) async fn run(
    source: MembershipSource,
    tables: watch::Sender<Arc<Table>>,
    router: Arc<RouterState>,
    config: Arc<Config>,
) {
    let (sender, mut updates) = mpsc::channel(MAX_UPDATES);
    let metrics = &router.metrics;
    spawn_local(follow(source, sender.clone(), Arc::clone(&router.terms)));
    spawn_local(sample(Arc::clone(metrics)));
    let mut inputs = Inputs::default();
    while let Some(update) = updates.recv().await {
        let (mut history, now_ms) = (metrics.history.lock(), SystemClock::new().unix_ms());
        let mut is_outdated = inputs.apply(update, &mut history, now_ms);
        while let Ok(another) = updates.try_recv() {
            is_outdated |= inputs.apply(another, &mut history, now_ms);
        }
        if is_outdated && let Some(membership) = &inputs.membership {
            let mut table = Table::build(membership, &inputs.views);
            inputs
                .busy_at
                .retain(|address, _| table.shards.iter().any(|it| it.address == *address));
            table.busy_at.clone_from(&inputs.busy_at);
            inputs.watch(&table, &sender, &config, &router, &tables);
            if **tables.borrow() != table {
                let (ring_epoch, ranges) = (table.ring_epoch, table.owners.len());
                tracing::debug!(ring_epoch, ranges, "routing table changed");
                history.observe_table(&table, now_ms);
                tables.send_replace(Arc::new(table));
            }
        }
        metrics.set_statistics(inputs.reports.current(&tables.borrow()));
    }
}

/// Adds samples to the history, whether or not a console is open.
async fn sample(metrics: Arc<Metrics>) {
    let mut earlier = metrics.latency();
    let mut earlier_errors = 0;
    let mut earlier_faults = 0;
    let mut transactions = TransactionSampler::default();
    loop {
        sleep(SAMPLE_INTERVAL).await;
        let (total, shards) = (metrics.latency(), metrics.statistics());
        let latency = total.since(&earlier);
        let errors = metrics.total_errors();
        let faults = metrics.sum(|of| &of.errors.unavailable);
        metrics.history.lock().record(Sample {
            at_ms: SystemClock::new().unix_ms(),
            commands_per_second: statistics::sum(&shards, |it| it.activity.commands_per_second),
            errors_per_second: (errors - earlier_errors) as f64 / SAMPLE_INTERVAL.as_secs_f64(),
            has_faults: faults > earlier_faults,
            p50_ms: latency.quantile_ms(0.5),
            p99_ms: latency.quantile_ms(0.99),
            exceeded_ms: latency.exceeded_ms(),
        });
        let threads = metrics.threads.iter().map(|thread| &thread.transactions);
        *metrics.transactions.lock() = transactions.sample(threads, SAMPLE_INTERVAL);
        earlier = total;
        earlier_errors = errors;
        earlier_faults = faults;
    }
}

/// Forwards each new membership. The last one stays in effect while the source is unavailable.
async fn follow(mut source: MembershipSource, updates: mpsc::Sender<Update>, terms: Arc<Terms>) {
    let mut known: Option<RingMembership> = None;
    let mut backoff = BACKOFF;
    let mut has_logged_error = false;
    loop {
        match source.next(known.as_ref()).await {
            Ok(None) => {
                backoff.reset();
                has_logged_error = false;
            }
            Ok(Some(membership)) => {
                backoff.reset();
                has_logged_error = false;
                if is_stale_or_foreign(&membership, known.as_ref()) {
                    tracing::warn!(
                        epoch = membership.document.epoch,
                        "ignoring a membership from another cluster or an older epoch"
                    );
                    sleep(BACKOFF.max()).await;
                    continue;
                }
                // An unchanged term may be one that a quorum has disproved since.
                for (shard, term) in &membership.terms {
                    if known.as_ref().and_then(|it| it.terms.get(shard)) != Some(term) {
                        terms.of(shard).raise(*term);
                    }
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
                    sleep(backoff.next_jittered(&OsRng)).await;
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
struct Inputs {
    membership: Option<RingMembership>,
    /// The views without their statistics, which are in `reports`.
    views: BTreeMap<String, ShardView>,
    reports: Reports,
    busy_at: BTreeMap<Arc<str>, Instant>,
    watchers: Vec<(ShardInfo, AbortOnDropHandle<()>)>,
}

impl Inputs {
    /// Returns whether the routing table must be rebuilt.
    fn apply(&mut self, update: Update, history: &mut History, now_ms: u64) -> bool {
        match update {
            Update::View { address, mut view } => {
                history.observe_view(address, &view, now_ms);
                self.reports.extract(&mut view);
                let has_changed = self.views.get(&view.shard.name) != Some(&*view);
                self.views.insert(view.shard.name.clone(), *view);
                has_changed
            }
            Update::Busy { address, at } => {
                self.busy_at.insert(address, at);
                true
            }
            Update::Workload { name, workload } => {
                self.reports.set_workload(&name, workload);
                false
            }
            Update::Unreachable { name, has_exited } => {
                self.reports.lapse(&name);
                if has_exited {
                    history.observe_exit(&name);
                }
                false
            }
            // A deliberately planted bug, which checks that the tests detect it.
            Update::Membership(_)
                if self.membership.is_some() && planted::is(Bug::RouterKeepsOldRing) =>
            {
                false
            }
            Update::Membership(membership) => {
                self.views.retain(|name, _| membership.shards.contains_key(name));
                self.membership = Some(membership);
                true
            }
        }
    }

    /// Keeps one watcher running for each shard in the table whose incarnation is known.
    #[inline]
    fn watch(
        &mut self,
        table: &Table,
        sender: &mpsc::Sender<Update>,
        config: &Arc<Config>,
        router: &Arc<RouterState>,
        tables: &watch::Sender<Arc<Table>>,
    ) {
        self.watchers.retain(|(shard, _)| table.shards.contains(shard));
        for shard in table.shards.iter().filter(|shard| shard.incarnation.is_some()) {
            if !self.watchers.iter().any(|(known, _)| known == shard) {
                let (cluster, config) = (Arc::clone(&table.cluster_id), Arc::clone(config));
                let admin = table.admin_addresses.get(&*shard.name).cloned().unwrap_or_default();
                let task = watcher::watch(
                    shard.clone(),
                    admin,
                    cluster,
                    sender.clone(),
                    config,
                    Arc::clone(router),
                    tables.clone(),
                );
                self.watchers.push((shard.clone(), AbortOnDropHandle::new(spawn_local(task))));
            }
        }
    }
}

#[cfg(test)]
mod tests;
