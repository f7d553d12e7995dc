//! Shell. Holds commands while a snapshot is taken; the `barrier` crate makes the decisions.
//!
//! Only clients' commands are held. Expiry removes keys that no client can see, and a handoff
//! writes only outside the claims, or changes the claims first.
//!
//! A hold needs a shard without decisions. If all shards are held, no intent is committed, so
//! snapshots that omit the intents contain only whole transactions.

use std::time::Duration;

use barrier::Refusal;
use shard_api::{Problem, SnapshotId};
use shell::clock::since_boot;

use super::requests::{BarrierRequest, BegunHold};
use crate::executor::Executor;
use crate::executor::range_table::Admission;

impl Executor {
    /// Handles one step of a barrier. Returns whether held commands should be retried.
    pub(super) fn barrier(&mut self, request: BarrierRequest) -> bool {
        match request {
            BarrierRequest::Prepare(id, max_pause, reply) => {
                drop(reply.send(self.prepare(id, max_pause)));
            }
            BarrierRequest::Hold(id, max_pause, reply) => {
                drop(reply.send(self.hold(id, max_pause)));
            }
            BarrierRequest::Release(id, reply) => {
                if self.locks.paused_for.take_if(|paused_for| *paused_for == id).is_some() {
                    self.locks.participant.resume();
                }
                drop(reply.send(self.gate.release(id.0, &self.range_table.claims(), since_boot())));
                return true;
            }
        }
        false
    }

    fn check_hold(&self) -> Result<(), Problem> {
        if let Admission::Waiting(reason) = &self.range_table.admission {
            return Err(Problem::new(503, "not serving", reason.clone()));
        }
        // A migrating key is stored twice for a while, and no handoff or lock reveals that.
        if let ring::HashTags::Migrating(_) = self.range_table.hash_tags {
            let detail = "keys are migrating to their hash tag slots; wait until `ringkv status` \
                          no longer reports the migration";
            return Err(Problem::new(409, "migrating hash tags", detail));
        }
        if !self.locks.unlisted.is_empty() {
            return Err(busy(Refusal::Committing));
        }
        self.gate.check(since_boot()).map_err(busy)
    }

    fn prepare(&mut self, id: SnapshotId, max_pause: Duration) -> Result<bool, Problem> {
        self.check_hold()?;
        let is_ready = self.locks.participant.allows_snapshot();
        // A decision whose router has died will not go soon enough to be worth a pause.
        let abandoned = &self.data.stats.abandoned_transactions;
        if !is_ready && abandoned.iter().any(|transaction| transaction.slots.is_empty()) {
            return Err(busy(Refusal::Committing));
        }
        if self.locks.paused_for.replace(id) != Some(id) {
            self.locks.participant.pause(since_boot().saturating_add(max_pause));
        }
        Ok(is_ready)
    }

    fn hold(&mut self, id: SnapshotId, max_pause: Duration) -> Result<BegunHold, Problem> {
        self.check_hold()?;
        if !self.locks.participant.allows_snapshot() {
            return Err(busy(Refusal::Committing));
        }
        // Reading the time may correct TTLs, and those writes must be part of the last batch.
        let now_ms = self.now_ms();
        let (claims, last_batch) = (self.range_table.claims(), self.data.writer.last_batch());
        let pending = self.gate.hold(id.0, claims, last_batch, since_boot(), max_pause);
        Ok(BegunHold { pending: pending.map_err(busy)?, now_ms })
    }
}

fn busy(refusal: Refusal) -> Problem {
    Problem::new(503, "busy", refusal.to_string())
}
