//! Shell. Work in the background on what is on disk: removing what has expired, counting, and
//! leaving a full disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use resp::redis::DATABASES;
use ring::RangeSet;
use shard_api::Count;
use shard_api::router_protocol::{Replication, Stored};
use shell::drain::{Drain, DrainToken};
use store::{Due, HybridClock, Store, StoreError, Sweeper};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::admin::CopyApi;
use crate::executor::{ControlRequest, ControlSender, INTENTS_EXPIRY_MS};
use crate::metrics::Metrics;

/// How many due records are looked at, and removed between two commands, at a time.
const SWEEP_RECORDS: usize = 256;
/// Between two looks when nothing more is due.
const SWEEP_PAUSE: Duration = Duration::from_millis(500);
/// Between two looks when more is due, so that clients are served in between.
const SWEEP_GAP: Duration = Duration::from_millis(2);
/// Between two reports of abandoned renames.
const RENAMES_PAUSE: Duration = Duration::from_millis(500);
/// Between two looks at the space on the disk.
const SPACE_PAUSE: Duration = Duration::from_secs(1);
/// Between two looks at the versions that are reserved.
const RESERVE_PAUSE: Duration = Duration::from_secs(1);
/// How many records are counted before it is looked whether it is time to drain.
const COUNTED_RECORDS: u64 = 16_384;
/// Between two counts at least.
const COUNT_PAUSE: Duration = Duration::from_secs(30);
/// How many times longer than a count the pause after it is.
const COUNT_PAUSE_FACTOR: u32 = 100;
/// How many times longer than a piece of pruning, which blocks commits, the pause after it is.
const PRUNE_PAUSE_FACTOR: u32 = 30;
/// Between two samples for INFO. Each one that differs has every router rebuild its table.
const SAMPLE_PAUSE: Duration = Duration::from_secs(5);

/// Begins with all of it, which ends when it is time to drain.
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

/// Refreshes the figures behind INFO and WAIT: periodically, and at once when followers change.
pub(crate) async fn sample(copy: Option<CopyApi>, requests: ControlSender, drain: DrainToken) {
    let mut watched = copy.as_ref().map(|copy| (copy.state.subscribe(), copy.roster.subscribe()));
    let mut replication = Replication::default();
    loop {
        replication = copy.as_ref().map_or(replication, |copy| copy.replication(replication));
        let _ = requests.send(ControlRequest::Sample(replication));
        let changed = async {
            match &mut watched {
                Some((state, roster)) => tokio::select! {
                    _ = state.changed() => {}
                    _ = roster.changed() => {}
                },
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = timeout(SAMPLE_PAUSE, changed) => {}
            () = drain.signaled() => return,
        }
    }
}

/// Whether there is time for more after the pause.
async fn goes_on(drain: &DrainToken, pause: Duration) -> bool {
    timeout(pause, drain.signaled()).await.is_err()
}

/// Apart from the disk's space, where a look may wait for commits.
async fn reserve_versions(clock: HybridClock, drain: DrainToken) {
    loop {
        let reserved = clock.clone();
        let reserved = shell::blocking::run(move || reserved.reserve_ahead()).await;
        if reserved.is_err() || !goes_on(&drain, RESERVE_PAUSE).await {
            return;
        }
    }
}

/// Has what was deleted leave a full disk.
async fn manage_space(store: Store, drain: DrainToken) {
    loop {
        let managed = store.clone();
        match shell::blocking::run(move || managed.manage_space()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => report(error, "cannot manage disk space"),
            Err(_) => return,
        }
        if !goes_on(&drain, SPACE_PAUSE).await {
            return;
        }
    }
}

/// Removes expired records.
async fn sweep(store: Store, clock: HybridClock, requests: ControlSender, drain: DrainToken) {
    let mut sweeper = Sweeper::new(store);
    loop {
        let now_ms = clock.expiry_now();
        let look = shell::blocking::run(move || {
            let due = sweeper.next(now_ms, SWEEP_RECORDS);
            (sweeper, due)
        });
        let Ok((back, due)) = look.await else { return };
        sweeper = back;
        let due = due.unwrap_or_else(|error| {
            report(error, "cannot look for expired records");
            Due::default()
        });
        if !due.keys.is_empty() {
            let (removed, answer) = oneshot::channel();
            let _ = requests.send(ControlRequest::Expire { keys: due.keys, removed });
            if answer.await.is_err() {
                return;
            }
        }
        if !goes_on(&drain, if due.has_more { SWEEP_GAP } else { SWEEP_PAUSE }).await {
            return;
        }
    }
}

/// Has abandoned renames reported to routers, and drops the index entries of finished ones.
async fn report_renames(store: Store, requests: ControlSender, drain: DrainToken) {
    let mut had_finished = false;
    while goes_on(&drain, RENAMES_PAUSE).await {
        let (reported, answer) = oneshot::channel();
        let _ = requests.send(ControlRequest::ReportRenames { reported });
        let Ok(has_finished) = answer.await else { return };
        // One round later, their removal has been committed.
        if std::mem::replace(&mut had_finished, has_finished) {
            let store = store.clone();
            match shell::blocking::run(move || store.prune_index_from(INTENTS_EXPIRY_MS)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => report(error, "cannot prune the index of renames"),
                Err(_) => return,
            }
        }
    }
}

/// Counts live keys now and then, for metrics and INFO.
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
        let count = shell::blocking::run(move || count_in_pieces(&counted, now_ms, &token)).await;
        let pause = COUNT_PAUSE.max(started.elapsed() * COUNT_PAUSE_FACTOR);
        match count {
            Ok(Ok(Some((count, stored)))) => {
                metrics.set_stored(count.keys, count.bytes);
                let n_expiring = stored.databases.values().map(|(_, expiring)| expiring).sum();
                let _ = requests.send(ControlRequest::Stored(stored));
                if pruning.as_ref().is_none_or(JoinHandle::is_finished) {
                    pruning = Some(tokio::spawn(prune(store.clone(), n_expiring, drain.clone())));
                }
            }
            Ok(Ok(None)) | Err(_) => return,
            Ok(Err(error)) => report(error, "cannot count keys"),
        }
        if !goes_on(&drain, pause).await {
            return;
        }
    }
}

/// Drops the index entries of deleted and overwritten records if they are the majority. With long
/// TTLs they would otherwise take space for as long.
async fn prune(store: Store, n_expiring: u64, drain: DrainToken) {
    let sweeper = Sweeper::new(store);
    let check = shell::blocking::run(move || (sweeper.is_mostly_stale(n_expiring), sweeper));
    let Ok((true, mut sweeper)) = check.await else { return };
    loop {
        let started = Instant::now();
        let piece = shell::blocking::run(move || (sweeper.prune(SWEEP_RECORDS), sweeper));
        sweeper = match piece.await {
            Ok((Ok(true), sweeper)) => sweeper,
            Ok((Ok(false), _)) | Err(_) => return,
            Ok((Err(error), _)) => return report(error, "cannot prune the index of expiries"),
        };
        if !goes_on(&drain, started.elapsed() * PRUNE_PAUSE_FACTOR).await {
            return;
        }
    }
}

/// `None` where it is time to drain.
fn count_in_pieces(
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
        let counted = store.count_some(&rest, now_ms, COUNTED_RECORDS, |key, head| {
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

/// The store has told what it could not read.
fn report(error: StoreError, what: &str) {
    let error = error.or_fatal();
    tracing::debug!(%error, "{what}");
}
