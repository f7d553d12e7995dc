//! Shell. Reports the units that routers have abandoned, and tells handoffs and the shard's
//! retirement when no unit is in their way (ADR 81).

use std::time::Duration;

use handoff::{HandoffId, Incarnation};
use planted::Bug;
use receipts::SessionId;
use shard_api::view::AbandonedUnit;
use store::BatchNo;
use transactions::units::Report;

use crate::executor::locks::Locks;
use crate::executor::transaction::{Capture, ShardData};

/// Does the periodic work on votes and markers, and returns the units for routers to recover. `now`
/// is measured since system boot.
pub(super) fn abandoned(
    data: &mut ShardData,
    locks: &mut Locks,
    now: Duration,
) -> Vec<AbandonedUnit> {
    if locks.has_damaged_votes {
        return Vec::new();
    }
    let (log, sessions) = data.writer.votes_and_receipts();
    let participant = &mut locks.participant;
    participant.neglected_sessions(now).for_each(|session| sessions.close(SessionId(session)));
    let reports = participant.abandoned_units(log, now, |it| sessions.knows(SessionId(it)));
    log.sweep();
    let unit = |Report { id, roster }| AbandonedUnit {
        id: id.0,
        ring_epoch: roster.ring_epoch,
        members: Vec::from_iter(
            roster.members.iter().map(|it| (Incarnation(it.incarnation), it.session)),
        ),
    };
    reports.into_iter().map(unit).collect()
}

/// Declines further parts in the ranges of a handoff. Once those have no vote, returns the batch
/// that must be durable before they may freeze.
pub(super) fn drain(captures: &mut [Capture], locks: &Locks, id: HandoffId) -> Option<BatchNo> {
    let capture = captures.iter_mut().find(|capture| capture.id == id)?;
    if planted::is(Bug::FreezeIgnoresVotes) {
        return Some(0);
    }
    capture.declines_parts = true;
    let has_vote = locks.participant.has_vote_in(|point| capture.ranges.contains(point));
    (!has_vote && !locks.has_damaged_votes).then_some(locks.last_finish)
}

/// Whether another shard or a router may still need to ask this shard about a unit.
pub(super) fn are_unfinished(locks: &Locks) -> bool {
    let usage = locks.usage();
    usage.votes + usage.markers > 0 && !planted::is(Bug::RetiresWithMarkers)
}
