//! Shell. Background maintenance of the store: expiring records, counting keys, pruning indexes,
//! collecting garbage, reserving versions and reclaiming disk space.

use std::sync::Arc;
use std::time::Duration;

use ring::RangeSet;
use shard_api::view::Replication;
use shell::drain::{Drain, DrainToken};
use store::{ExpiredKeys, HybridClock, Store, StoreError, Sweeper};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};

use crate::admin::ReplicaApi;
use crate::counting::{Counting, MAX_SIZE_REQUESTS, SizeRequest};
use crate::databases::Upkeep;
use crate::executor::{ControlRequest, ControlSender, INTENTS_EXPIRY_MS, ReplicaSample};
use crate::garbage::{Collector, Source};
use crate::metrics::Metrics;

/// Maximum number of records per sweep. The data thread removes them all between two commands.
const SWEEP_RECORDS: usize = 256;
/// Delay between sweeps when no more records have expired.
const SWEEP_IDLE_DELAY: Duration = Duration::from_millis(500);
/// Delay between sweeps when there is a backlog, so that clients are served in between.
const SWEEP_BUSY_DELAY: Duration = Duration::from_millis(2);
/// For how long sweeps stay busy after one has left expired fields behind.
const BACKLOG_TIME: Duration = Duration::from_millis(50);
const ABANDONED_INTERVAL: Duration = Duration::from_millis(500);
const SPACE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks of the version reservation.
const RESERVE_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum delay between checks for stale entries in the expiry index.
const MIN_STALE_CHECK_PAUSE: Duration = Duration::from_secs(30);
/// Ratio of the pause after such a check to the check's duration.
const STALE_CHECK_PAUSE_FACTOR: u32 = 500;
/// Pruning blocks commits, so each chunk is followed by a pause this many times as long.
const PRUNE_PAUSE_FACTOR: u32 = 30;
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
    shell::task::spawn(sweep(store.clone(), clock.clone(), requests, drain.token()));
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
            Ok(Err(error)) => log_or_exit(error, "cannot manage disk space"),
            Err(_) => return,
        }
        if !sleep_unless_draining(&drain, SPACE_INTERVAL).await {
            return;
        }
    }
}

/// Removes expired records.
async fn sweep(store: Store, clock: HybridClock, requests: ControlSender, drain: DrainToken) {
    let mut sweeper = Sweeper::new(store);
    // When expired fields were last left over. Their hash may take a few sweeps to come up again.
    let mut backlog_at = None;
    loop {
        let now_ms = clock.expiry_now();
        let batch = shell::blocking::run(move || {
            let expired = sweeper.next(now_ms, SWEEP_RECORDS);
            (sweeper, expired)
        });
        let Ok((returned_sweeper, expired)) = batch.await else { return };
        sweeper = returned_sweeper;
        let expired = expired.unwrap_or_else(|error| {
            log_or_exit(error, "cannot scan for expired records");
            ExpiredKeys::default()
        });
        if !expired.keys.is_empty() {
            let (removed, reply) = oneshot::channel();
            let _ = requests.send(ControlRequest::Expire { keys: expired.keys, removed });
            let Ok(has_backlog) = reply.await else { return };
            backlog_at = has_backlog.then(Instant::now).or(backlog_at);
        }
        let is_busy = expired.has_more || backlog_at.is_some_and(|at| at.elapsed() < BACKLOG_TIME);
        let delay = if is_busy { SWEEP_BUSY_DELAY } else { SWEEP_IDLE_DELAY };
        if !sleep_unless_draining(&drain, delay).await {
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
                Ok(Err(error)) => log_or_exit(error, "cannot prune the rename index"),
                Err(_) => return,
            }
        }
    }
}

/// Drops the index entries of deleted and overwritten records if they are the majority. They would
/// otherwise take up space until their TTLs elapse. Checks only if there have been writes.
async fn prune_when_stale(
    store: Store,
    mut counted: watch::Receiver<Option<u64>>,
    drain: DrainToken,
) {
    // The sender is dropped at shutdown.
    while counted.changed().await.is_ok() {
        let Some(n_expiring) = *counted.borrow_and_update() else { continue };
        let (sweeper, started) = (Sweeper::new(store.clone()), Instant::now());
        let check = shell::blocking::run(move || (sweeper.is_mostly_stale(n_expiring), sweeper));
        let Ok((is_stale, sweeper)) = check.await else { return };
        let pause = MIN_STALE_CHECK_PAUSE.max(started.elapsed() * STALE_CHECK_PAUSE_FACTOR);
        if is_stale {
            prune(sweeper, PRUNE_PAUSE_FACTOR, &drain).await;
        }
        if !sleep_unless_draining(&drain, pause).await {
            return;
        }
    }
}

/// Makes one pass over the expiry index, and pauses so many times as long as it works.
pub(crate) async fn prune(mut sweeper: Sweeper, pause_factor: u32, drain: &DrainToken) {
    loop {
        let started = Instant::now();
        let chunk = shell::blocking::run(move || (sweeper.prune(SWEEP_RECORDS), sweeper));
        sweeper = match chunk.await {
            Ok((Ok(true), sweeper)) => sweeper,
            Ok((Ok(false), _)) | Err(_) => return,
            Ok((Err(error), _)) => return log_or_exit(error, "cannot prune the expiry index"),
        };
        if !sleep_unless_draining(drain, started.elapsed() * pause_factor).await {
            return;
        }
    }
}

/// Exits on a fatal error. Logs any other at debug level, since the store has already reported it.
fn log_or_exit(error: StoreError, what: &str) {
    let error = error.or_fatal();
    tracing::debug!(%error, "{what}");
}
