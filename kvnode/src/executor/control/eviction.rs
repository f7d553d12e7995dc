//! Shell. Evicts the keys that the [`Evictor`] selects, and holds writes while it is behind.

use commands::Keyspace as _;
use resp::redis::EventClasses;
use shell::clock::since_boot;
use store::StoreError;

use super::requests::{EvictionRequest, ScanResult, ScanStep};
use crate::eviction::{Candidate, Evictor, Policies};
use crate::executor::keys::Guards;
use crate::executor::{Executor, NotRun};

/// The table of accesses takes the shared memory budget divided by this, up to a maximum.
const ACCESS_TABLE_DIVISOR: usize = 8;
const MAX_ACCESS_TABLE_BYTES: usize = 64 << 20;

/// What has become of a key that was selected for eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Eviction {
    /// It has been evicted, or was gone already.
    Removed,
    /// It has been written since the scan.
    Changed,
    /// It cannot be written now.
    Blocked,
}

impl Executor {
    /// Applies the policies once there is a limit. Call it after [`Self::with_memory`].
    pub(crate) fn with_eviction(mut self, policies: Policies) -> Self {
        let budget = &self.memory.shared;
        let table_bytes = (budget.capacity() / ACCESS_TABLE_DIVISOR).min(MAX_ACCESS_TABLE_BYTES);
        self.data.evictor = Evictor::new(policies, table_bytes);
        self.data.stats.eviction = self.data.evictor.settings();
        self._access_table =
            self.data.evictor.has_access_table().then(|| budget.charge(table_bytes));
        self
    }

    /// Returns whether held commands should be retried.
    pub(super) fn control_eviction(&mut self, request: EvictionRequest) -> bool {
        let was_delaying = self.data.evictor.delays_write(None);
        match request {
            EvictionRequest::SetLimit(limit_bytes) => {
                self.data.evictor.set_limit(limit_bytes);
                self.data.stats.eviction = self.data.evictor.settings();
                self.metrics.set_eviction_limit(limit_bytes);
                self.publish_view();
            }
            EvictionRequest::NextStep(step) => self.idle_scan = Some(step),
            EvictionRequest::Evict { scanned, is_blocked } => {
                let _ = is_blocked.send(self.evict_selected(&scanned));
            }
        }
        self.resume_scan();
        was_delaying && !self.data.evictor.delays_write(None)
    }

    /// Lets the scan take its next step, if it is waiting and needed.
    #[inline]
    pub(in crate::executor) fn resume_scan(&mut self) {
        if let Some(step) = self.idle_scan.take_if(|_| self.data.evictor.needs_scan()) {
            let pending_bytes = self.pending_bytes() as u64;
            let written = self.data.evictor.visible_writes(pending_bytes);
            let _ = step.send(ScanStep { owned: self.range_table.ranges.ranges(), written });
        }
    }

    /// Holds a write that may add data while eviction or compaction is behind. `database` is `None`
    /// if it may be any.
    #[inline]
    pub(in crate::executor) fn check_room(&mut self, database: Option<u8>) -> Result<(), NotRun> {
        if !self.data.evictor.is_enabled() {
            return Ok(());
        }
        self.observe_disk();
        self.data.evictor.limit_wait(since_boot());
        if self.data.evictor.delays_write(database) { Err(NotRun::Eviction) } else { Ok(()) }
    }

    pub(super) fn observe_disk(&mut self) {
        if self.data.evictor.is_enabled() {
            let is_short = self.data.writer.store().is_short_of_space();
            self.data.evictor.observe_disk(is_short, since_boot());
        }
    }

    /// Returns whether any selected key could not be written.
    fn evict_selected(&mut self, scanned: &ScanResult) -> bool {
        let now_ms = self.now_ms();
        let mut is_blocked = false;
        for found in &scanned.found {
            let selected = found.candidate.as_ref().filter(|it| self.data.evictor.selects(it));
            let eviction = selected.map(|candidate| {
                self.evict(candidate, now_ms).unwrap_or_else(|error| {
                    let error = error.or_fatal();
                    tracing::debug!(%error, "cannot read a record to evict it");
                    Eviction::Blocked
                })
            });
            is_blocked |= eviction == Some(Eviction::Blocked);
            self.data.evictor.advance(found, eviction == Some(Eviction::Removed), scanned.written);
        }
        if scanned.ends_lap {
            self.data.evictor.end_lap(scanned.written);
        }
        is_blocked
    }

    /// Removes a key if a client could do so now, and no write since the scan has saved it.
    fn evict(&mut self, candidate: &Candidate, now_ms: u64) -> Result<Eviction, StoreError> {
        let key = &candidate.key;
        let Self { range_table, captures, renames, locks, .. } = &*self;
        let hash = range_table.key_hash(key.database().unwrap_or_default());
        let guards = Guards { hash, range_table, captures, renames, locks, blocked_ranges: None };
        if guards.check(key, true).is_err() || self.gate.held_until(since_boot).is_some() {
            return Ok(Eviction::Blocked);
        }
        let selects_any = self.data.evictor.selects_any();
        let mut transaction = self.transaction(now_ms);
        // This also looks up a collection's pages, so that the removal frees them.
        let Some(header) = transaction.load_header(key)? else { return Ok(Eviction::Removed) };
        // Only the loss of its TTL can take a key out of its database's policy.
        let has_lost_ttl = candidate.header.expiry_ms.is_some() && header.expiry_ms.is_none();
        if header.version != candidate.header.version && (!selects_any || has_lost_ttl) {
            return Ok(Eviction::Changed);
        }
        transaction.remove(key);
        commands::notify(&mut transaction, (EventClasses::EVICTED, "evicted"), key);
        self.data.stats.lookups.evicted += 1;
        Ok(Eviction::Removed)
    }
}
