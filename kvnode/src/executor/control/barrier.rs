//! Shell. Holds commands for a snapshot or a marker; the `barrier` crate makes the decisions.
//!
//! Only clients' commands are held. Expiry removes keys that no client can see, and a handoff
//! writes only outside the claims, or changes the claims first.

use std::time::Duration;

use barrier::{Gate, MIN_HOLD_INTERVAL, Refusal};
use engine::LogMarker;
use planted::Bug;
use shard_api::{Problem, SnapshotId};
use shell::clock::since_boot;
use store::TransactionRecordKind;

use super::requests::{BarrierRequest, BegunHold};
use crate::executor::locks::Locks;
use crate::executor::range_table::{Claims, RangeTable};
use crate::executor::rename_index::Renames;
use crate::executor::transaction::ShardData;

/// How long the preparation of a barrier waits for the shard's votes and committed renames.
pub(crate) const MAX_VOTE_WAIT: Duration = Duration::from_secs(2);
/// How long units and renames stay paused beyond that, if no hold follows.
const HOLD_MARGIN: Duration = Duration::from_millis(500);

/// A shard's part in the barriers of snapshots.
#[derive(Default)]
pub(in crate::executor) struct Barrier {
    pub(in crate::executor) gate: Gate<Claims>,
    /// Until when parts of units are declined, measured since system boot.
    pub(in crate::executor) units_paused_until: Duration,
    /// Until when no rename commits, likewise.
    pub(in crate::executor) renames_paused_until: Duration,
}

/// What a step of the barrier borrows from the executor.
pub(super) struct BarrierContext<'a> {
    pub(super) data: &'a mut ShardData,
    pub(super) range_table: &'a RangeTable,
    pub(super) locks: &'a Locks,
    pub(super) renames: &'a Renames,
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
            BarrierRequest::Prepare(reply) => {
                let checked = self.check_hold(context);
                if checked.is_ok() {
                    self.pause(context.started_at);
                }
                drop(reply.send(checked.map(|()| check_finished(context))));
            }
            BarrierRequest::Hold(id, max_pause, marker, reply) => {
                drop(reply.send(self.hold(context, id, max_pause, marker)));
            }
            BarrierRequest::Release(id, reply) => {
                (self.units_paused_until, self.renames_paused_until) = Default::default();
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

    /// Keeps what a hold must wait for from starting. Unlike units, renames have no other way to
    /// run, so they get a turn even if barriers keep failing.
    fn pause(&mut self, now: Duration) {
        self.units_paused_until = now + MAX_VOTE_WAIT + HOLD_MARGIN;
        if self.renames_paused_until + MIN_HOLD_INTERVAL <= now {
            self.renames_paused_until = self.units_paused_until;
        }
    }

    fn check_hold(&self, context: &BarrierContext<'_>) -> Result<(), Problem> {
        if let Some(reason) = context.range_table.admission.refusal() {
            return Err(Problem::new(503, "not serving", reason.to_owned()));
        }
        if !context.locks.unlisted.is_empty() {
            return Err(busy(Refusal::DamagedTransaction));
        }
        self.gate.check(context.started_at).map_err(busy)
    }

    fn hold(
        &mut self,
        context: &mut BarrierContext<'_>,
        id: SnapshotId,
        max_pause: Duration,
        marker: Option<LogMarker>,
    ) -> Result<BegunHold, Problem> {
        self.check_hold(context)?;
        check_finished(context).map_err(busy)?;
        let participant = &context.locks.participant;
        if let Some(marker) = marker {
            // For a snapshot, the release finds out whether a damaged record matters.
            if !participant.damaged().is_empty() {
                return Err(busy(Refusal::DamagedTransaction));
            }
            context.data.writer.seal_with(marker);
        }
        let claims = context.range_table.claims();
        let last_batch = context.data.writer.last_batch();
        let pending = self.gate.hold(id.0, claims, last_batch, since_boot(), max_pause);
        let pending = pending.map_err(busy)?;
        let intents = participant.records().filter(|it| it.kind == TransactionRecordKind::Intent);
        Ok(BegunHold {
            decisions: participant.decisions().collect(),
            intents: intents.collect(),
            pending,
            snapshot: marker
                .is_none()
                .then(|| context.data.writer.snapshot_after(pending.last_batch())),
            now_ms: context.now_ms,
        })
    }
}

/// If this passes on every shard during its hold, each unit is applied either everywhere or
/// nowhere, and each renamed key has one name.
fn check_finished(context: &BarrierContext<'_>) -> Result<(), Refusal> {
    if context.locks.participant.has_vote_in(|_| true) && !planted::is(Bug::BarrierIgnoresVotes) {
        return Err(Refusal::Voting);
    }
    if context.renames.has_commit() { Err(Refusal::Renaming) } else { Ok(()) }
}

fn busy(refusal: Refusal) -> Problem {
    Problem::new(503, "busy", refusal.to_string())
}
