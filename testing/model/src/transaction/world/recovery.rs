//! Pure. The end of a run: once the faults stop, the retries must stop, and every request finish.

use std::time::Duration;

use handoff::invariants::Violation;
use transactions::{LockMode, Usage};

use super::{Event, MAX_CLIENTS, N_SHARDS, TICK, World};
use crate::transaction::router::Router;
use crate::transaction::shard::Shard;
use crate::transaction::task::Transaction;

/// As many as always fit into a shard's lock table.
const N_READERS: usize = 4;
/// Under load, each round of messages takes this long.
const ROUND_TIME: Duration = Duration::from_millis(10);
/// Reads may retry for this long after the last write, and are then observed for as long.
const GRACE_PERIOD: Duration = ROUND_TIME.saturating_mul(50);

impl World {
    /// Stops the faults.
    pub(in crate::transaction) fn heal(&mut self) {
        self.network.append(&mut self.delayed);
        self.shards.iter_mut().for_each(|shard| shard.is_full = false);
        self.routers.iter_mut().for_each(|router| router.is_frozen = false);
    }

    /// Keeps reading. The retries must stop within `limit`, and again after a burst of writes.
    pub(in crate::transaction) fn recover_under_load(
        &mut self,
        limit: Duration,
    ) -> Result<(), Violation> {
        self.read_for(limit)?;
        self.expect_no_retries("the faults")?;
        for _ in 0..MAX_CLIENTS {
            self.start_transaction();
        }
        let deadline = self.now + limit;
        while self.now < deadline && self.requests().any(|it| !it.written.is_empty()) {
            self.read_for(ROUND_TIME)?;
        }
        self.read_for(GRACE_PERIOD)?;
        self.expect_no_retries("a burst")
    }

    fn expect_no_retries(&mut self, disturbance: &str) -> Result<(), Violation> {
        let last_id = self.last_id;
        self.n_retries = 0;
        self.read_for(GRACE_PERIOD)?;
        if self.n_retries > 0 {
            let detail =
                format!("reads still cause {} retries after {disturbance}", self.n_retries);
            return Err(Violation { invariant: "RetriesStop", detail });
        }
        if self.requests().any(|it| it.request <= last_id) || !self.refused.is_empty() {
            let detail = format!("a request starves among the reads after {disturbance}");
            return Err(Violation { invariant: "EventuallyDone", detail });
        }
        Ok(())
    }

    fn read_for(&mut self, duration: Duration) -> Result<(), Violation> {
        let end = self.now + duration;
        while self.now < end {
            for _ in self.requests().filter(|it| it.written.is_empty()).count()..N_READERS {
                let any = self.random_transaction();
                self.submit(Transaction { mode: LockMode::Soft, written: Vec::new(), ..any });
            }
            self.run_round()?;
            self.now += ROUND_TIME;
        }
        Ok(())
    }

    /// Stops the clients. Within `limit`, every request must finish and leave nothing behind.
    pub(in crate::transaction) fn settle(&mut self, limit: Duration) -> Result<(), Violation> {
        let deadline = self.now + limit;
        while self.now < deadline {
            self.run_round()?;
            if self.is_settled() {
                return self.check_snapshot();
            }
            self.now += if self.network.is_empty() { TICK } else { Duration::from_millis(1) };
        }
        let detail = format!("requests, locks or records remain {limit:?} after the last fault");
        Err(Violation { invariant: "EventuallyDone", detail })
    }

    /// Delivers as many messages as are in flight, and syncs the logs.
    fn run_round(&mut self) -> Result<(), Violation> {
        self.poll();
        if self.recover_at <= self.now {
            (0..N_SHARDS).for_each(|shard| self.recover(shard, self.now));
            self.recover_at = self.now + 10 * TICK;
        }
        for _ in 0..self.network.len() {
            self.apply(Event::Deliver)?;
        }
        (0..N_SHARDS).for_each(|shard| self.sync(shard));
        Ok(())
    }

    fn is_settled(&self) -> bool {
        let is_clean = |Shard { participant, disk, .. }: &Shard| {
            participant.is_idle()
                && participant.usage() == Usage::default()
                && disk.records.is_empty()
        };
        self.network.is_empty()
            && self.tasks.is_empty()
            && self.refused.is_empty()
            && self.routers.iter().all(Router::is_idle)
            && self.shards.iter().all(is_clean)
    }
}
