//! Shell. Background maintenance of the store: expiring records, counting keys, pruning indexes,
//! collecting garbage, reserving versions and reclaiming disk space.

mod expiry;

use std::sync::Arc;
use std::time::Duration;

use ring::RangeSet;
use shard_api::view::Replication;
use shell::clock::{Clock as _, SystemClock};
use shell::drain::{Drain, DrainToken};
use store::{HybridClock, Pacer, Pruner, Store, Task};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};

use crate::admin::ReplicaApi;
use crate::counting::{Counting, MAX_SIZE_REQUESTS, SizeRequest};
use crate::databases::Upkeep;
use crate::executor::{ControlRequest, ControlSender, INTENTS_EXPIRY_MS, ReplicaSample};
use crate::garbage::{Collector, Source};
use crate::metrics::Metrics;
use expiry::Expiry;

/// The number of index entries that one step of pruning checks.
const PRUNED_ENTRIES: usize = 256;
const ABANDONED_INTERVAL: Duration = Duration::from_millis(500);
const SPACE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks of the version reservation.
const RESERVE_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum delay between checks for stale entries in the expiry index.
const MIN_STALE_CHECK_PAUSE: Duration = Duration::from_secs(30);
/// A check waits for one write for this many keys with a TTL, beyond the first [`FEW_KEYS`].
const KEYS_PER_WRITE: u64 = 8;
const FEW_KEYS: u64 = 100_000;
/// The longest time between two checks whether the periodic pruning is due.
const MAX_PRUNE_CHECK_PAUSE: Duration = Duration::from_secs(60);
/// Interval between samples of the statistics. Each changed sample is sent to every router.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// Spawns the maintenance tasks, which run until the drain signal. Returns the way to ask them for
/// the sizes of the slots.
pub(crate) fn start(
    store: &Store,
    clock: &HybridClock,
    owned: &watch::Receiver<RangeSet>,
    requests: &ControlSender,
    metrics: &Arc<Metrics>,
    drain: &Drain,
) -> mpsc::Sender<SizeRequest> {
    let (sizes, size_requests) = mpsc::channel(MAX_SIZE_REQUESTS);
    let (requests, (n_expiring, counted)) = (requests.clone(), watch::channel(None));
    let counting = Counting {
        store: store.clone(),
        clock: clock.clone(),
        owned: owned.clone(),
        requests: requests.clone(),
        size_requests,
        metrics: Arc::clone(metrics),
        n_expiring,
    };
    shell::task::spawn(counting.run(drain.token()));
    shell::task::spawn(prune_when_stale(store.clone(), counted, drain.token()));
    shell::task::spawn(prune_periodically(store.clone(), drain.token()));
    shell::task::spawn(report_abandoned(store.clone(), requests.clone(), drain.token()));
    for source in [Source::GarbageLists, Source::AllCollections] {
        let collector = Collector {
            source,
            store: store.clone(),
            owned: owned.clone(),
            requests: requests.clone(),
            drain: drain.token(),
        };
        shell::task::spawn(collector.run());
    }
    let upkeep =
        || Upkeep { store: store.clone(), requests: requests.clone(), drain: drain.token() };
    shell::task::spawn(upkeep().purge_flushed());
    shell::task::spawn(upkeep().maintain_indexes());
    let expiry = Expiry {
        store: store.clone(),
        clock: clock.clone(),
        requests,
        metrics: Arc::clone(metrics),
        drain: drain.token(),
    };
    shell::task::spawn(expiry.run());
    shell::task::spawn(manage_space(store.clone(), drain.token()));
    shell::task::spawn(reserve_versions(clock.clone(), drain.token()));
    sizes
}

/// Refreshes the shard's statistics periodically, and whenever followers change. `host` is where
/// this replica runs.
pub(crate) async fn sample(
    replica: Option<ReplicaApi>,
    host: Option<String>,
    requests: ControlSender,
    drain: DrainToken,
) {
    let mut watched =
        replica.as_ref().map(|replica| (replica.state.subscribe(), replica.membership.subscribe()));
    let mut replication = Replication::default();
    loop {
        replication =
            replica.as_ref().map_or(replication, |replica| replica.replication(replication));
        let lag = replica.as_ref().map(|replica| replica.lag.borrow().clone()).unwrap_or_default();
        let sample = ReplicaSample { replication, leader: host.clone(), lag };
        let _ = requests.send(ControlRequest::Sample(sample));
        let changed = async {
            match &mut watched {
                Some((state, membership)) => tokio::select! {
                    _ = state.changed() => {}
                    _ = membership.changed() => {}
                },
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = timeout(SAMPLE_INTERVAL, changed) => {}
            () = drain.signaled() => return,
        }
    }
}

/// Sleeps for `pause`. Returns `false` if shutdown starts first.
pub(crate) async fn sleep_unless_draining(drain: &DrainToken, pause: Duration) -> bool {
    timeout(pause, drain.signaled()).await.is_err()
}

/// Persists an upper limit for record versions before writes reach it. This is a separate task from
/// [`manage_space`], which may block.
async fn reserve_versions(clock: HybridClock, drain: DrainToken) {
    loop {
        let reserved = clock.clone();
        let reserved = shell::blocking::run(move || reserved.reserve_ahead()).await;
        if reserved.is_err() || !sleep_unless_draining(&drain, RESERVE_INTERVAL).await {
            return;
        }
    }
}

/// Reclaims the space of deleted records when the disk is full.
async fn manage_space(store: Store, drain: DrainToken) {
    loop {
        let managed = store.clone();
        match shell::blocking::run(move || managed.manage_space()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => error.log_or_exit("cannot manage disk space"),
            Err(_) => return,
        }
        if !sleep_unless_draining(&drain, SPACE_INTERVAL).await {
            return;
        }
    }
}

/// Triggers reports of abandoned renames and transactions to routers, and prunes the index entries
/// of finished renames.
async fn report_abandoned(store: Store, requests: ControlSender, drain: DrainToken) {
    let mut had_finished = false;
    while sleep_unless_draining(&drain, ABANDONED_INTERVAL).await {
        let (reported, reply) = oneshot::channel();
        let _ = requests.send(ControlRequest::ReportAbandoned { reported });
        let Ok(has_finished) = reply.await else { return };
        // Prune one round later, so that the removal of the intent records has been committed.
        if std::mem::replace(&mut had_finished, has_finished) {
            let store = store.clone();
            match shell::blocking::run(move || store.prune_index_from(INTENTS_EXPIRY_MS)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => error.log_or_exit("cannot prune the rename index"),
                Err(_) => return,
            }
        }
    }
}

/// Drops the index entries of deleted and overwritten records if they are the majority. They would
/// otherwise take up space until their TTLs elapse. The checks cost in proportion to the writes.
async fn prune_when_stale(
    store: Store,
    mut counted: watch::Receiver<Option<u64>>,
    drain: DrainToken,
) {
    let mut n_checked_writes = 0;
    // The sender is dropped at shutdown.
    while counted.changed().await.is_ok() {
        let Some(n_expiring) = *counted.borrow_and_update() else { continue };
        let n_writes = store.write_counts().total();
        if n_expiring > FEW_KEYS + (n_writes - n_checked_writes) * KEYS_PER_WRITE {
            continue;
        }
        n_checked_writes = n_writes;
        let pruner = Pruner::new(store.clone());
        let started = Instant::now();
        let check = shell::blocking::run(move || (pruner.is_mostly_stale(n_expiring), pruner));
        let Ok((is_stale, pruner)) = check.await else { return };
        let pause = store.pacer().pause_after(Task::PruningCheck, started.elapsed());
        if is_stale {
            prune(pruner, Some(store.pacer()), &drain).await;
        }
        if !sleep_unless_draining(&drain, pause.max(MIN_STALE_CHECK_PAUSE)).await {
            return;
        }
    }
}

/// Drops the stale index entries that are not due soon, however few they are. They hold the names
/// of deleted keys. Without writes, there are no new ones.
async fn prune_periodically(store: Store, drain: DrainToken) {
    let mut n_pruned_writes = None;
    let pause = MAX_PRUNE_CHECK_PAUSE.min(store.leftover_interval() / 2);
    while sleep_unless_draining(&drain, pause).await {
        let n_writes = Some(store.write_counts().total());
        if n_writes == n_pruned_writes {
            continue;
        }
        let (pruned, now_ms) = (store.clone(), SystemClock::new().unix_ms());
        match shell::blocking::run(move || Pruner::periodic(pruned, now_ms)).await {
            Ok(Ok(Some(pruner))) => {
                // A pass that an earlier process has started may have missed the latest writes.
                n_pruned_writes = n_writes.filter(|_| pruner.started_ms() == Some(now_ms));
                prune(pruner, Some(store.pacer()), &drain).await;
            }
            Ok(Ok(None)) => {}
            Ok(Err(error)) => error.log_or_exit("cannot prune the expiry index"),
            Err(_) => return,
        }
    }
}

/// Makes one pass over the expiry index. Without a pacer, it never pauses.
pub(crate) async fn prune(mut pruner: Pruner, pacer: Option<&Pacer>, drain: &DrainToken) {
    loop {
        let started = Instant::now();
        let chunk = shell::blocking::run(move || (pruner.prune(PRUNED_ENTRIES), pruner));
        pruner = match chunk.await {
            Ok((Ok(true), pruner)) => pruner,
            Ok((Ok(false), _)) | Err(_) => return,
            Ok((Err(error), _)) => return error.log_or_exit("cannot prune the expiry index"),
        };
        let pause = pacer.map(|pacer| pacer.pause_after(Task::Pruning, started.elapsed()));
        if !sleep_unless_draining(drain, pause.unwrap_or_default()).await {
            return;
        }
    }
}
