//! Shell. Evicts the keys that the [`Evictor`] selects, and holds writes while it is behind.

use commands::Keyspace as _;
use resp::redis::{DATABASES, EventClasses};
use ring::{RangeSet, RingRange};
use shell::clock::since_boot;
use shell::memory::{MemoryBudget, Reservation};
use store::{Scope, StoreError};
use tokio::sync::oneshot;

use super::context::TaskContext;
use super::transaction::ShardData;
use super::{NotRun, RangeTable};
use crate::eviction::{Candidate, Evictor, Found, Policies, ScanScope, Sizes};

/// The table of accesses takes the shared memory budget divided by this, up to a maximum.
const ACCESS_TABLE_DIVISOR: usize = 8;
const MAX_ACCESS_TABLE_BYTES: usize = 64 << 20;

/// Asks the eviction scan for a step.
#[derive(Debug)]
pub(crate) struct ScanStep {
    pub(crate) scope: ScanScope,
    /// The only database that the step covers. It replaces those of the scope.
    pub(crate) database: Option<u8>,
    pub(crate) owned: RangeSet,
    /// For each database, the part of the ring in which its keys lie.
    pub(crate) extents: Vec<RingRange>,
    /// The running total of the writes that the step will see.
    pub(crate) written: Sizes,
    /// See [`Evictor::can_wait`].
    pub(crate) can_wait: bool,
}

impl ScanStep {
    pub(super) fn new(
        scope: ScanScope,
        table: &RangeTable,
        written: Sizes,
        can_wait: bool,
    ) -> Self {
        let slots = (0..DATABASES).map(|database| table.slot_of(Scope::Database(database)));
        let extents = slots.map(|slot| slot.unwrap_or(RingRange::FULL)).collect();
        Self { scope, database: None, owned: table.ranges.ranges(), extents, written, can_wait }
    }
}

/// The result of a [`ScanStep`].
#[derive(Debug)]
pub(crate) struct ScanResult {
    pub(crate) scope: ScanScope,
    /// In the order of the ring.
    pub(crate) found: Vec<Found>,
    pub(crate) written: Sizes,
    /// Whether the step has reached the end of the ring.
    pub(crate) ends_lap: bool,
}

/// What has become of a key that was selected for eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It has been evicted, or was gone already.
    Removed,
    /// It has been written since the scan.
    Changed,
    /// It cannot be written now.
    Blocked,
}

/// Paces the scan for the [`Evictor`], and holds its memory. The evictor itself is part of
/// [`ShardData`], because every command updates it.
#[derive(Default)]
pub(super) struct EvictionDriver {
    /// The scan, while it waits until it is needed.
    idle_scan: Option<oneshot::Sender<ScanStep>>,
    /// The memory in which the evictor remembers accesses.
    _access_table: Option<Reservation>,
}

impl EvictionDriver {
    /// Gives `data` an evictor, which applies the policies once there is a limit.
    pub(super) fn install(data: &mut ShardData, policies: Policies, budget: &MemoryBudget) -> Self {
        let table_bytes = (budget.capacity() / ACCESS_TABLE_DIVISOR).min(MAX_ACCESS_TABLE_BYTES);
        data.evictor = Evictor::new(policies, table_bytes);
        data.stats.eviction = data.evictor.settings();
        let access_table = data.evictor.has_access_table().then(|| budget.charge(table_bytes));
        Self { idle_scan: None, _access_table: access_table }
    }

    /// Makes the scan wait for [`Self::resume_scan`].
    pub(super) fn park_scan(&mut self, step: oneshot::Sender<ScanStep>) {
        self.idle_scan = Some(step);
    }

    /// Lets the scan take its next step, if it is waiting and needed.
    #[inline]
    pub(super) fn resume_scan(&mut self, data: &mut ShardData, table: &RangeTable) {
        if self.idle_scan.is_some()
            && let Some(scope) = data.evictor.next_step()
            && let Some(step) = self.idle_scan.take()
        {
            let written = data.evictor.visible_writes(data.writer.pending_bytes() as u64);
            let _ = step.send(ScanStep::new(scope, table, written, data.evictor.can_wait()));
        }
    }
}

/// Stops a write that may add data while eviction, compaction or the measurement of its database is
/// behind. `database` is `None` if it may be any.
#[inline]
pub(super) fn check_room(data: &mut ShardData, database: Option<u8>) -> Result<(), NotRun> {
    if !data.quotas.is_empty() && database.is_some_and(|it| data.quotas.delays_write(it)) {
        return Err(NotRun::Paced);
    }
    if !data.evictor.is_enabled() {
        return Ok(());
    }
    observe_disk(data);
    data.evictor.limit_wait(since_boot());
    if data.evictor.delays_write(database) { Err(NotRun::Eviction) } else { Ok(()) }
}

pub(super) fn observe_disk(data: &mut ShardData) {
    if data.evictor.is_enabled() {
        data.evictor.observe_disk(data.writer.store().is_short_of_space(), since_boot());
    }
}

/// Evicts some of the scanned keys. Returns whether any selected key could not be written.
pub(super) fn evict_selected(
    context: &mut TaskContext<'_>,
    scanned: &ScanResult,
    now_ms: u64,
) -> bool {
    let mut is_blocked = false;
    for found in &scanned.found {
        let selected = found.candidate.as_ref().filter(|key| context.data.evictor.selects(key));
        let selects_any = context.data.evictor.selects_any();
        let outcome = selected.map(|candidate| evict(context, candidate, selects_any, now_ms));
        is_blocked |= outcome == Some(Outcome::Blocked);
        let is_evicted = outcome == Some(Outcome::Removed);
        context.data.evictor.advance(scanned.scope, found, is_evicted, scanned.written);
    }
    if scanned.ends_lap {
        context.data.evictor.end_lap(scanned.scope, scanned.written);
    }
    is_blocked
}

/// Removes a key if a client could do so now, and no write since the scan has saved it. With
/// `selects_any`, only the loss of its TTL does that.
pub(super) fn evict(
    context: &mut TaskContext<'_>,
    candidate: &Candidate,
    selects_any: bool,
    now_ms: u64,
) -> Outcome {
    try_evict(context, candidate, selects_any, now_ms).unwrap_or_else(|error| {
        error.log_or_exit("cannot read a record to evict it");
        Outcome::Blocked
    })
}

fn try_evict(
    context: &mut TaskContext<'_>,
    candidate: &Candidate,
    selects_any: bool,
    now_ms: u64,
) -> Result<Outcome, StoreError> {
    let key = &candidate.key;
    if !context.may_write(key) || context.is_at_barrier() {
        return Ok(Outcome::Blocked);
    }
    let mut transaction = context.transaction(now_ms);
    // This also looks up a collection's pages, so that the removal frees them.
    let Some(header) = transaction.load_header(key)? else { return Ok(Outcome::Removed) };
    // Only the loss of its TTL can take a key out of its database's policy.
    let has_lost_ttl = candidate.header.expiry_ms.is_some() && header.expiry_ms.is_none();
    if header.version != candidate.header.version && (!selects_any || has_lost_ttl) {
        return Ok(Outcome::Changed);
    }
    transaction.remove(key);
    commands::notify(&mut transaction, (EventClasses::EVICTED, "evicted"), key);
    context.data.stats.lookups.evicted += 1;
    if let Some(database) = key.database() {
        context.data.stats.databases.count_eviction(database);
    }
    Ok(Outcome::Removed)
}
