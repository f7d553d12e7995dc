//! Shell. Grants the locks on whole databases, and keeps the snapshots in which routers list keys
//! once they have given up such a lock (ADR 82).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use commands::ShardSession;
use ring::{Feature, RingRange};
use router_protocol::RangeRefusal;
use router_protocol::listing::ListRequest;
use shell::clock::since_boot;
use store::{Scope, Snapshot, StoreError};
use transactions::{DatabaseLock, List, Listed, Response, Ticket, TransactionId};

use super::counts::{Counter, KnownCounts};
use super::listing::{kind_of, listed};
use super::scanned::ScanJob;
use super::transact::Prefetch;
use crate::executor::keys::check_served;
use crate::executor::{Listings, NotRun, RangeTable, ShardState};

/// The most snapshots for listings. The engine's others are for backups.
const MAX_SNAPSHOTS: usize = 2;
/// A snapshot is dropped if its router has not used it for this long.
const MAX_IDLE_TIME: Duration = Duration::from_secs(30);

const NEEDS_VERSION: &str = "TRYAGAIN the shard does not know the cluster's version yet";

/// The snapshots of the attempts that are listing keys.
#[derive(Default)]
pub(in crate::executor) struct Snapshots {
    pinned: BTreeMap<TransactionId, Pinned>,
    counts: KnownCounts,
}

struct Pinned {
    snapshot: Arc<Snapshot>,
    counter: Arc<Counter>,
    at_ms: u64,
    connection: u64,
    used_at: Duration,
    /// A request that another thread has run, and its result.
    done: Option<(List, Listed)>,
}

/// A request for some keys of a snapshot, which any thread can run.
pub(crate) struct SnapshotJob {
    id: TransactionId,
    list: List,
    scan: ScanJob,
    snapshot: Arc<Snapshot>,
    counter: Arc<Counter>,
}

/// What a [`SnapshotJob`] has found.
pub(crate) struct SnapshotResult(TransactionId, List, Listed);

impl SnapshotJob {
    /// Waits for the disk. A failure is left to the data thread, which reports the error.
    pub(crate) fn run(self) -> Option<SnapshotResult> {
        let listed = self.try_run().ok()?;
        Some(SnapshotResult(self.id, self.list, listed))
    }

    fn try_run(&self) -> Result<Listed, NotRun> {
        Ok(listed(self.scan.hash, self.scan.run_on(&self.snapshot, &self.counter)?))
    }
}

impl Listings {
    /// Runs the step SNAPSHOT. The grant of the lock has waited until all earlier writes were
    /// released, so the snapshot contains them.
    pub(super) fn take_snapshot(
        &mut self,
        state: &mut ShardState,
        session: &ShardSession,
        id: TransactionId,
        ticket: Ticket,
        at_ms: u64,
    ) -> Result<Response, NotRun> {
        if state.locks.participant.take_database_lock(id, ticket).is_none() {
            return Ok(Response::Revoked);
        }
        if self.snapshots.pinned.len() >= MAX_SNAPSHOTS {
            return Ok(Response::NoSnapshot);
        }
        let counter =
            Counter::new(self.snapshots.counts.clone(), state.store().write_counts()).into();
        let snapshot = match state.store().snapshot() {
            Err(StoreError::TooManySnapshots) => return Ok(Response::NoSnapshot),
            snapshot => Arc::new(snapshot?),
        };
        // A clock that is ahead must not make keys expire early on this shard.
        let at_ms = at_ms.min(state.now_ms());
        let connection = session.client.id();
        let pinned =
            Pinned { snapshot, counter, at_ms, connection, used_at: since_boot(), done: None };
        self.snapshots.pinned.insert(id, pinned);
        Ok(Response::Done)
    }

    /// Runs the step LIST on an attempt's snapshot.
    pub(super) fn list_snapshot(
        &mut self,
        range_table: &RangeTable,
        prefetch: Prefetch,
        id: TransactionId,
        list: List,
    ) -> Result<Response, NotRun> {
        let pinned = self.snapshots.pinned.get_mut(&id).filter(|it| it.snapshot.check().is_ok());
        let Some(pinned) = pinned else { return Ok(Response::Revoked) };
        pinned.used_at = since_boot();
        if let Some((_, listed)) = pinned.done.take().filter(|(known, _)| *known == list) {
            return Ok(Response::Listed(listed));
        }
        if prefetch == Prefetch::NotStarted && self.scans_elsewhere() {
            return Err(NotRun::Cold(Vec::new()));
        }
        kind_of(&list.filter)?;
        let Some(job) = self.snapshot_job(range_table, id, list) else {
            return Ok(Response::Revoked);
        };
        job.try_run().map(Response::Listed)
    }

    pub(super) fn snapshot_job(
        &self,
        range_table: &RangeTable,
        id: TransactionId,
        list: List,
    ) -> Option<SnapshotJob> {
        let Pinned { snapshot, counter, at_ms, .. } = self.snapshots.pinned.get(&id)?;
        let (database, ranges) = (list.filter.database, list.ranges.clone());
        let scan = ScanJob {
            request: ListRequest { ranges, max_examined: list.max_keys, max_found: usize::MAX },
            kind: kind_of(&list.filter).ok()?,
            hash: range_table.key_hash(database),
            slot: range_table.slot_of(Scope::Database(database)),
            now_ms: *at_ms,
        };
        Some(SnapshotJob {
            id,
            list,
            scan,
            snapshot: Arc::clone(snapshot),
            counter: Arc::clone(counter),
        })
    }

    /// Keeps the result of a job for its step, which should run next.
    pub(crate) fn add_listed(&mut self, SnapshotResult(id, list, listed): SnapshotResult) {
        self.snapshots.pinned.entry(id).and_modify(|pinned| pinned.done = Some((list, listed)));
    }

    /// Drops the snapshot of an attempt that has ended.
    pub(super) fn drop_snapshot(&mut self, ended: TransactionId) {
        self.drop_snapshots(|id, _| id == ended);
    }

    /// Drops the snapshots that have been idle for long, or whose connection is `closed`.
    pub(in crate::executor) fn drop_unused_snapshots(
        &mut self,
        closed: Option<u64>,
        now: Duration,
    ) {
        self.drop_snapshots(|_, pinned| {
            Some(pinned.connection) == closed || pinned.used_at + MAX_IDLE_TIME <= now
        });
    }

    pub(in crate::executor) fn drop_all_snapshots(&mut self) {
        self.drop_snapshots(|_, _| true);
    }

    fn drop_snapshots(&mut self, is_dropped: impl Fn(TransactionId, &Pinned) -> bool) {
        let dropped =
            Vec::from_iter(self.snapshots.pinned.extract_if(.., |id, it| is_dropped(*id, it)));
        // The last user of a replaced table deletes its file.
        if !dropped.is_empty() && self.scans_elsewhere() {
            shell::blocking::start(move || drop(dropped));
        }
    }
}

/// Checks that this shard can vouch for all keys that some databases have in `ranges`.
pub(super) fn check_database_lock(
    state: &ShardState,
    lock: DatabaseLock,
    ranges: &[RingRange],
) -> Result<(), NotRun> {
    if !state.range_table.version.allows(Feature::DatabaseLocks) {
        return Err(NEEDS_VERSION.into());
    }
    check_served(&state.range_table, &ranges.iter().copied().collect())?;
    ranges.iter().try_for_each(|range| state.locks.check_readable(*range))?;
    // For a moment, a key that is being renamed exists under both names.
    match state.renames.locked_in(lock.databases).filter(|_| !lock.is_exclusive) {
        Some(point) => Err(NotRun::Refused(RangeRefusal::Frozen(point.slot()))),
        None => Ok(()),
    }
}
