//! Shell. Background maintenance of the store: expiring records, counting keys, pruning indexes,
//! reserving versions and reclaiming disk space.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use resp::redis::DATABASES;
use ring::RangeSet;
use shard_api::Count;
use shard_api::router_protocol::{Replication, Stored};
use shell::drain::{Drain, DrainToken};
use store::{ExpiredKeys, HybridClock, Store, StoreError, Sweeper};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::admin::ReplicaApi;
use crate::executor::{ControlRequest, ControlSender, INTENTS_EXPIRY_MS, ReplicaSample};
use crate::metrics::Metrics;

/// Maximum number of records per sweep. The data thread removes them all between two commands.
const SWEEP_RECORDS: usize = 256;
/// Delay between sweeps when no more records have expired.
const SWEEP_IDLE_DELAY: Duration = Duration::from_millis(500);
/// Delay between sweeps when there is a backlog, so that clients are served in between.
const SWEEP_BUSY_DELAY: Duration = Duration::from_millis(2);
const RENAMES_INTERVAL: Duration = Duration::from_millis(500);
const SPACE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks of the version reservation.
const RESERVE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of records counted between checks for shutdown.
const COUNT_CHUNK_RECORDS: u64 = 16_384;
/// Minimum delay between key counts.
const MIN_COUNT_PAUSE: Duration = Duration::from_secs(30);
/// Ratio of the pause after a count to the count's duration.
const COUNT_PAUSE_FACTOR: u32 = 100;
/// Pruning blocks commits, so each chunk is followed by a pause this many times as long.
const PRUNE_PAUSE_FACTOR: u32 = 30;
/// Interval between samples of the statistics. Each changed sample is sent to every router.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// Spawns the maintenance tasks, which run until the drain signal.
pub(crate) fn start(
    store: &Store,
    clock: &HybridClock,
    requests: &ControlSender,
    metrics: &Arc<Metrics>,
    drain: &Drain,
) {
    let (requests, metrics) = (requests.clone(), Arc::clone(metrics));
    tokio::spawn(count(store.clone(), clock.clone(), requests.clone(), metrics, drain.token()));
    tokio::spawn(report_renames(store.clone(), requests.clone(), drain.token()));
    tokio::spawn(sweep(store.clone(), clock.clone(), requests, drain.token()));
    tokio::spawn(manage_space(store.clone(), drain.token()));
    tokio::spawn(reserve_versions(clock.clone(), drain.token()));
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
async fn sleep_unless_draining(drain: &DrainToken, pause: Duration) -> bool {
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
            if reply.await.is_err() {
                return;
            }
        }
        if !sleep_unless_draining(
            &drain,
            if expired.has_more { SWEEP_BUSY_DELAY } else { SWEEP_IDLE_DELAY },
        )
        .await
        {
            return;
        }
    }
}

/// Triggers reports of abandoned renames to routers, and prunes index entries of finished ones.
async fn report_renames(store: Store, requests: ControlSender, drain: DrainToken) {
    let mut had_finished = false;
    while sleep_unless_draining(&drain, RENAMES_INTERVAL).await {
        let (reported, reply) = oneshot::channel();
        let _ = requests.send(ControlRequest::ReportRenames { reported });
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

/// Periodically counts live keys for metrics and INFO.
async fn count(
    store: Store,
    clock: HybridClock,
    requests: ControlSender,
    metrics: Arc<Metrics>,
    drain: DrainToken,
) {
    let mut pruning = None;
    loop {
        let started = Instant::now();
        let (counted, now_ms, token) = (store.clone(), clock.expiry_now(), drain.clone());
        let count = shell::blocking::run(move || count_in_chunks(&counted, now_ms, &token)).await;
        let pause = MIN_COUNT_PAUSE.max(started.elapsed() * COUNT_PAUSE_FACTOR);
        match count {
            Ok(Ok(Some((count, stored)))) => {
                metrics.set_stored(count.keys, count.bytes);
                let n_expiring = stored.databases.values().map(|(_, expiring)| expiring).sum();
                let _ = requests.send(ControlRequest::Stored { stored, large_keys: Vec::new() });
                if pruning.as_ref().is_none_or(JoinHandle::is_finished) {
                    pruning = Some(tokio::spawn(prune(store.clone(), n_expiring, drain.clone())));
                }
            }
            Ok(Ok(None)) | Err(_) => return,
            Ok(Err(error)) => log_or_exit(error, "cannot count keys"),
        }
        if !sleep_unless_draining(&drain, pause).await {
            return;
        }
    }
}

/// Drops the index entries of deleted and overwritten records if they are the majority. They would
/// otherwise take up space until their TTLs elapse.
async fn prune(store: Store, n_expiring: u64, drain: DrainToken) {
    let sweeper = Sweeper::new(store);
    let check = shell::blocking::run(move || (sweeper.is_mostly_stale(n_expiring), sweeper));
    let Ok((true, mut sweeper)) = check.await else { return };
    loop {
        let started = Instant::now();
        let chunk = shell::blocking::run(move || (sweeper.prune(SWEEP_RECORDS), sweeper));
        sweeper = match chunk.await {
            Ok((Ok(true), sweeper)) => sweeper,
            Ok((Ok(false), _)) | Err(_) => return,
            Ok((Err(error), _)) => return log_or_exit(error, "cannot prune the expiry index"),
        };
        if !sleep_unless_draining(&drain, started.elapsed() * PRUNE_PAUSE_FACTOR).await {
            return;
        }
    }
}

/// Counts all keys in chunks. Returns `None` if shutdown interrupts the count.
fn count_in_chunks(
    store: &Store,
    now_ms: u64,
    drain: &DrainToken,
) -> Result<Option<(Count, Stored)>, StoreError> {
    let (mut total, mut rest) = (Count::default(), RangeSet::full());
    let mut databases: BTreeMap<u8, (u64, u64)> = BTreeMap::new();
    while !rest.is_empty() {
        if drain.is_draining() {
            return Ok(None);
        }
        let counted = store.count_chunk(&rest, now_ms, COUNT_CHUNK_RECORDS, |key, head| {
            if let Some(database) = key.database().filter(|database| *database < DATABASES) {
                let (keys, expiring) = databases.entry(database).or_default();
                *keys += 1;
                *expiring += u64::from(head.expiry_ms.is_some());
            }
        })?;
        total += counted.count;
        rest = counted.rest;
    }
    Ok(Some((total, Stored { databases, bytes: total.bytes })))
}

/// Exits on a fatal error. Logs any other at debug level, since the store has already reported it.
fn log_or_exit(error: StoreError, what: &str) {
    let error = error.or_fatal();
    tracing::debug!(%error, "{what}");
}
