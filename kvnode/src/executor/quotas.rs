//! Shell. Applies the limits of databases: takes them from the routers' polls, paces the scan that
//! measures the databases, and evicts the keys that it selects.

use resp::Command;
use shard_api::quota::{self, DatabaseSize};
use shell::clock::since_boot;
use store::{BatchNo, RecordKey};

use super::Executor;
use super::eviction::{Outcome, ScanResult, ScanStep, evict};
use crate::eviction::{ScanScope, Sizes};

/// Asks the scan for a step in one database.
#[derive(Debug)]
pub(crate) struct QuotaStep {
    pub(crate) database: u8,
    pub(crate) step: ScanStep,
    /// The last record that the lap has passed.
    pub(crate) after: Option<RecordKey>,
    /// The step waits for this batch, because a lap must see all writes that precede it.
    pub(crate) batch: BatchNo,
}

/// The result of a [`QuotaStep`].
#[derive(Debug)]
pub(crate) struct QuotaScan {
    pub(crate) database: u8,
    pub(crate) scanned: ScanResult,
    /// The last record that the step has passed, unless it has ended the lap.
    pub(crate) after: Option<RecordKey>,
}

impl Executor {
    /// Takes the quotas from a router's long poll.
    pub(super) fn update_quotas(&mut self, watch: &Command) {
        if let Some(quotas) = quota::parse(watch) {
            let stats = &self.data.stats;
            let counted = |database: u8| {
                let n_bytes = stats.stored.database_bytes.get(&database).copied().unwrap_or(0);
                DatabaseSize::of(n_bytes, stats.eviction.policies.contains_key(&database))
            };
            self.data.quotas.update(&quotas, counted, since_boot());
            self.suspend_quotas();
            self.resume_quota_scan();
        }
    }

    /// Lifts the limits of the closed databases, because a source may hold more than its limit.
    pub(super) fn suspend_quotas(&mut self) {
        if !planted::is(planted::Bug::LimitRefusesRestore) {
            self.data.quotas.remove(self.limits.closed.to_writes);
        }
    }

    /// Lets the scan take its next step, if it is waiting and needed.
    #[inline]
    pub(super) fn resume_quota_scan(&mut self) {
        if !self.data.quotas.is_empty()
            && self.idle_quota_scan.is_some()
            && let Some((database, after)) = self.data.quotas.next_step(since_boot())
            && let Some(scan) = self.idle_quota_scan.take()
        {
            let batch = if after.is_none() { self.data.writer.last_batch() } else { 0 };
            let step = ScanStep {
                database: Some(database),
                ..ScanStep::new(ScanScope::Caches, &self.range_table, Sizes::default(), false)
            };
            let _ = scan.send(QuotaStep { database, step, after, batch });
        }
    }

    /// Counts the keys that a step has found, and evicts some. Returns whether any selected key
    /// could not be written.
    pub(super) fn end_quota_step(&mut self, scan: QuotaScan) -> bool {
        let QuotaScan { database, scanned, after } = scan;
        let n_bytes: u64 = scanned.found.iter().map(|it| it.n_bytes).sum();
        let Some(limited) = self.data.quotas.get_mut(database) else { return false };
        let keys = limited.whole_keys(scanned.found, after.is_none());
        let now_ms = self.now_ms();
        let mut context = self.task_context();
        let mut is_blocked = false;
        for found in &keys {
            let Some(limited) = context.data.quotas.get_mut(database) else { break };
            let candidate = found.candidate.as_ref();
            let selected = candidate.filter(|key| limited.selects(key, &context.data.evictor));
            let selects_any = limited.selects_any();
            let outcome = selected.map(|key| evict(&mut context, key, selects_any, now_ms));
            is_blocked |= outcome == Some(Outcome::Blocked);
            if let Some(limited) = context.data.quotas.get_mut(database) {
                let size = DatabaseSize::of(found.n_bytes, candidate.is_some());
                limited.advance(size, outcome == Some(Outcome::Removed));
            }
        }
        if let Some(limited) = self.data.quotas.get_mut(database) {
            limited.end_step(n_bytes, after, since_boot());
            if limited.differs_from(self.data.stats.database_sizes.get(&database)) {
                self.data.stats.database_sizes = self.data.quotas.sizes();
                self.publish_view();
            }
        }
        is_blocked
    }
}
