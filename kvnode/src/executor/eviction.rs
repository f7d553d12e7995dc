//! Shell. Drives the [`Evictor`]: gives it the limits, hands its steps to the scanners, evicts the
//! keys that it selects, and holds writes while it is behind.

use commands::Keyspace as _;
use resp::Command;
use resp::redis::{DATABASES, EventClasses};
use ring::{RangeSet, RingRange};
use shard_api::quota::{self, DatabaseSize};
use shell::clock::since_boot;
use shell::memory::{MemoryBudget, Reservation};
use store::{BatchNo, Scope, StoreError, Task};
use tokio::sync::oneshot;

use super::context::TaskContext;
use super::transaction::ShardData;
use super::{EvictionRequest, NotRun, RangeTable, ShardState};
use crate::eviction::{Candidate, Evictor, Found, Lane, Policies, ScanScope, Step};

/// The table of accesses takes the shared memory budget divided by this, up to a maximum.
const ACCESS_TABLE_DIVISOR: usize = 8;
const MAX_ACCESS_TABLE_BYTES: usize = 64 << 20;

/// Asks the eviction scan for a step.
#[derive(Debug)]
pub(crate) struct ScanStep {
    pub(crate) step: Step,
    /// The step waits for this batch, because a lap through a database must see all earlier writes.
    pub(crate) batch: BatchNo,
    pub(crate) owned: RangeSet,
    /// For each database, the part of the ring in which its keys lie.
    pub(crate) extents: Vec<RingRange>,
    /// Whether nothing waits for the step, so that it shares the rate of background reads.
    pub(crate) can_wait: bool,
}

/// The result of a [`ScanStep`].
#[derive(Debug)]
pub(crate) struct ScanResult {
    /// The step, with the position that it has reached.
    pub(crate) step: Step,
    /// In the order of the ring.
    pub(crate) found: Vec<Found>,
}

/// What has become of a key that was selected for eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// It has been evicted, or was gone already.
    Removed,
    /// It has been written since the scan.
    Changed,
    /// It cannot be written now.
    Blocked,
}

/// Paces the scans for the [`Evictor`], and holds its memory. The evictor itself is part of
/// [`ShardData`], because every command updates it.
#[derive(Default)]
pub(super) struct EvictionDriver {
    /// The scanner of each [`Lane`], while it waits until it is needed.
    idle_scanners: [Option<oneshot::Sender<ScanStep>>; 2],
    /// The memory in which the evictor remembers accesses.
    _access_table: Option<Reservation>,
}

impl EvictionDriver {
    /// Gives `data` an evictor, which applies the policies once there is a limit.
    pub(super) fn install(data: &mut ShardData, policies: Policies, budget: &MemoryBudget) -> Self {
        let table_bytes = (budget.capacity() / ACCESS_TABLE_DIVISOR).min(MAX_ACCESS_TABLE_BYTES);
        data.evictor = Evictor::new(policies, table_bytes);
        data.stats.eviction = data.evictor.shard.settings();
        let access_table = data.evictor.has_access_table().then(|| budget.charge(table_bytes));
        Self { _access_table: access_table, ..Self::default() }
    }

    /// Returns whether held commands should be retried.
    pub(super) fn handle(&mut self, state: &mut ShardState, request: EvictionRequest) -> bool {
        let was_delaying = state.data.evictor.shard.delays_write(None);
        let mut was_paced = false;
        match request {
            EvictionRequest::SetLimit(limit_bytes) => {
                state.data.evictor.shard.set_limit(limit_bytes);
                state.data.stats.eviction = state.data.evictor.shard.settings();
                state.metrics.set_eviction_limit(limit_bytes);
                state.publish_view();
            }
            EvictionRequest::NextStep(lane, scanner) => {
                self.idle_scanners[lane as usize] = Some(scanner);
            }
            EvictionRequest::Evict { scanned, is_blocked } => {
                let (scope, ends_lap) = (scanned.step.scope, scanned.step.after.is_none());
                let quotas = &state.data.evictor.quotas;
                was_paced = matches!(scope, ScanScope::Database(it) if quotas.delays_write(it));
                let now_ms = state.now_ms();
                let outcome = evict_selected(&mut state.task_context(), scanned, now_ms);
                let _ = is_blocked.send(outcome == Some(true));
                if let ScanScope::Database(database) = scope {
                    report_size(state, database, ends_lap);
                }
            }
        }
        self.resume_scans(&mut state.data, &state.range_table);
        state.metrics.set_eviction(state.data.evictor.shard.usage());
        was_paced || was_delaying && !state.data.evictor.shard.delays_write(None)
    }

    /// Lets each scanner take its next step, if it is waiting and needed.
    #[inline]
    pub(super) fn resume_scans(&mut self, data: &mut ShardData, range_table: &RangeTable) {
        if data.evictor.has_limits() {
            self.resume_scan(data, range_table, Lane::Shard);
            self.resume_scan(data, range_table, Lane::Databases);
        }
    }

    fn resume_scan(&mut self, data: &mut ShardData, range_table: &RangeTable, lane: Lane) {
        let ShardData { evictor, writer, .. } = data;
        let scanner = &mut self.idle_scanners[lane as usize];
        if scanner.as_ref().is_some_and(|scanner| !scanner.is_closed())
            && let Some(step) = evictor.next_step(lane, writer.pending_bytes() as u64, since_boot)
            && let Some(scanner) = scanner.take()
        {
            let starts_database = lane == Lane::Databases && step.after.is_none();
            let slots = (0..DATABASES).map(|it| range_table.slot_of(Scope::Database(it)));
            let _ = scanner.send(ScanStep {
                step,
                batch: if starts_database { writer.last_batch() } else { 0 },
                owned: range_table.ranges.ranges(),
                extents: slots.map(|slot| slot.unwrap_or(RingRange::FULL)).collect(),
                can_wait: lane == Lane::Shard && evictor.shard.can_wait(),
            });
        }
    }

    /// Takes the quotas from a router's long poll.
    pub(super) fn update_quotas(&mut self, state: &mut ShardState, watch: &Command) {
        if let Some(quotas) = quota::parse(watch) {
            let stats = &state.data.stats;
            let counted = |database: u8| {
                let n_bytes = stats.stored.database_bytes.get(&database).copied().unwrap_or(0);
                DatabaseSize::of(n_bytes, stats.eviction.policies.contains_key(&database))
            };
            state.data.evictor.quotas.update(&quotas, counted, since_boot());
            state.suspend_quotas();
            self.resume_scans(&mut state.data, &state.range_table);
        }
    }
}

/// Tells the routers the size of a database after a step, if they need it.
fn report_size(state: &mut ShardState, database: u8, ends_lap: bool) {
    let ShardData { evictor, writer, stats, .. } = &mut state.data;
    let Some(limited) = evictor.quotas.get_mut(database) else { return };
    if ends_lap {
        limited.rest(|time| writer.store().pacer().pause_after(Task::DatabaseSize, time));
    }
    if limited.differs_from(stats.database_sizes.get(&database)) {
        stats.database_sizes = evictor.quotas.sizes();
        state.publish_view();
    }
}

/// Stops a write that may add data while eviction, compaction or the measurement of its database is
/// behind. `database` is `None` if it may be any.
#[inline]
pub(super) fn check_room(data: &mut ShardData, database: Option<u8>) -> Result<(), NotRun> {
    let quotas = &data.evictor.quotas;
    if !quotas.is_empty() && database.is_some_and(|it| quotas.delays_write(it)) {
        return Err(NotRun::Paced);
    }
    if !data.evictor.shard.is_enabled() {
        return Ok(());
    }
    observe_disk(data);
    data.evictor.shard.limit_wait(since_boot());
    if data.evictor.shard.delays_write(database) { Err(NotRun::Eviction) } else { Ok(()) }
}

pub(super) fn observe_disk(data: &mut ShardData) {
    if data.evictor.shard.is_enabled() {
        data.evictor.shard.observe_disk(data.writer.store().is_short_of_space(), since_boot());
    }
}

/// Evicts some of the scanned keys. Returns whether any selected key could not be written, or
/// `None` if the scope no longer has a limit.
fn evict_selected(context: &mut TaskContext<'_>, scanned: ScanResult, now_ms: u64) -> Option<bool> {
    let ScanResult { step, found } = scanned;
    let n_bytes = found.iter().map(|it| it.n_bytes).sum();
    let mut is_blocked = false;
    for found in context.data.evictor.limit(step.scope)?.keys_to_judge(&step, found) {
        let mut outcome = None;
        if let Some(candidate) = &found.candidate {
            let rank = context.data.evictor.rank(candidate);
            let limit = context.data.evictor.limit(step.scope)?;
            if limit.selects(candidate.order, rank) {
                let selects_any = limit.selects_any();
                outcome =
                    Some(evict(context, candidate, selects_any, now_ms).unwrap_or_else(|error| {
                        error.log_or_exit("cannot read a record to evict it");
                        Outcome::Blocked
                    }));
            }
        }
        is_blocked |= outcome == Some(Outcome::Blocked);
        let is_evicted = outcome == Some(Outcome::Removed);
        context.data.evictor.limit(step.scope)?.advance(&step, &found, is_evicted);
    }
    context.data.evictor.limit(step.scope)?.end_step(step, n_bytes, since_boot());
    Some(is_blocked)
}

/// Removes a key if a client could do so now, and no write since the scan has saved it. With
/// `selects_any`, only the loss of its TTL does that.
fn evict(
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
