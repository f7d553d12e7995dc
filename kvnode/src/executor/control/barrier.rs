//! Shell. Holds commands while a snapshot is taken; the `barrier` crate makes the decisions.
//!
//! Only clients' commands are held. Expiry removes keys that no client can see, and a handoff
//! writes only outside the claims, or changes the claims first.
//!
//! A hold needs a shard without decisions. If all shards are held, no intent is committed, so
//! snapshots that omit the intents contain only whole transactions.

use std::time::Duration;

use barrier::{Gate, Refusal};
use shard_api::{Problem, SnapshotId};
use shell::clock::since_boot;

use super::requests::{BarrierRequest, BegunHold};
use crate::executor::locks::Locks;
use crate::executor::range_table::{Admission, Claims, RangeTable};
use crate::executor::transaction::ShardData;

/// A shard's part in the barriers of snapshots.
#[derive(Default)]
pub(in crate::executor) struct Barrier {
    pub(in crate::executor) gate: Gate<Claims>,
    /// The snapshot for which transactions across shards were last paused.
    paused_for: Option<SnapshotId>,
}

/// What a step of the barrier borrows from the executor. It cannot write records.
pub(super) struct BarrierContext<'a> {
    pub(super) data: &'a ShardData,
    pub(super) range_table: &'a RangeTable,
    pub(super) locks: &'a mut Locks,
    /// When the step started, as the time since boot.
    pub(super) started_at: Duration,
    /// The time against which TTLs are checked, in Unix milliseconds.
    pub(super) now_ms: u64,
}

impl Barrier {
    /// Handles one step of a barrier. Returns whether held commands should be retried.
    pub(super) fn handle(
        &mut self,
        context: &mut BarrierContext<'_>,
        request: BarrierRequest,
    ) -> bool {
        match request {
            BarrierRequest::Prepare(id, max_pause, reply) => {
                drop(reply.send(self.prepare(context, id, max_pause)));
            }
            BarrierRequest::Hold(id, max_pause, reply) => {
                drop(reply.send(self.hold(context, id, max_pause)));
            }
            BarrierRequest::Release(id, reply) => {
                if self.paused_for.take_if(|paused_for| *paused_for == id).is_some() {
                    context.locks.participant.resume();
                }
                drop(reply.send(self.gate.release(
                    id.0,
                    &context.range_table.claims(),
                    since_boot(),
                )));
                return true;
            }
        }
        false
    }

    fn check_hold(&self, context: &BarrierContext<'_>) -> Result<(), Problem> {
        if let Admission::Waiting(reason) = &context.range_table.admission {
            return Err(Problem::new(503, "not serving", reason.clone()));
        }
        // A migrating key is stored twice for a while, and no handoff or lock reveals that.
        if let ring::HashTags::Migrating(_) = context.range_table.hash_tags {
            let detail = "keys are migrating to their hash tag slots; wait until `ringkv status` \
                          no longer reports the migration";
            return Err(Problem::new(409, "migrating hash tags", detail));
        }
        if !context.locks.unlisted.is_empty() {
            return Err(busy(Refusal::Committing));
        }
        self.gate.check(context.started_at).map_err(busy)
    }

    fn prepare(
        &mut self,
        context: &mut BarrierContext<'_>,
        id: SnapshotId,
        max_pause: Duration,
    ) -> Result<bool, Problem> {
        self.check_hold(context)?;
        let is_ready = context.locks.participant.allows_snapshot();
        // A decision whose router has died will not go soon enough to be worth a pause.
        let abandoned = &context.data.stats.abandoned_transactions;
        if !is_ready && abandoned.iter().any(|transaction| transaction.slots.is_empty()) {
            return Err(busy(Refusal::Committing));
        }
        if self.paused_for.replace(id) != Some(id) {
            context.locks.participant.pause(since_boot().saturating_add(max_pause));
        }
        Ok(is_ready)
    }

    fn hold(
        &mut self,
        context: &BarrierContext<'_>,
        id: SnapshotId,
        max_pause: Duration,
    ) -> Result<BegunHold, Problem> {
        self.check_hold(context)?;
        if !context.locks.participant.allows_snapshot() {
            return Err(busy(Refusal::Committing));
        }
        let claims = context.range_table.claims();
        let last_batch = context.data.writer.last_batch();
        let pending = self.gate.hold(id.0, claims, last_batch, since_boot(), max_pause);
        Ok(BegunHold { pending: pending.map_err(busy)?, now_ms: context.now_ms })
    }
}

fn busy(refusal: Refusal) -> Problem {
    Problem::new(503, "busy", refusal.to_string())
}
