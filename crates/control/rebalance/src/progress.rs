//! Pure. Tracks the handoffs of a rebalance and summarizes its progress for the status.

use std::collections::BTreeMap;

use handoff::{Epoch, HandoffId};
use ring::RingDocument;
use shard_api::{HandoffStatus, Phase, Role, ShardState};

use crate::action::{Action, Handoff, PendingMoves, Plan};
use crate::status::{ClusterState, HandoffProgress, HandoffState, PairProgress, Rebalance};

/// The maximum number of handoffs listed for a rebalance. Older ones only count towards the totals.
pub(crate) const MAX_LISTED_HANDOFFS: usize = 10_000;

/// Tracks the current rebalance and remembers the previous one.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    current: Option<RunningRebalance>,
    last: Option<Rebalance>,
    /// The number of members when the cluster was last converged.
    settled_members: Option<usize>,
    /// The highest epoch of any shard at that time. Every later handoff has a higher one.
    settled_epoch: Option<Epoch>,
}

#[derive(Debug, Default)]
struct RunningRebalance {
    started_ms: u64,
    from: usize,
    to: usize,
    epoch: u64,
    /// Each handoff with its sequence number, which records the start order.
    handoffs: BTreeMap<HandoffId, (usize, HandoffProgress)>,
    /// The last sequence number assigned.
    last_sequence: usize,
    pending_moves: PendingMoves,
}

impl Progress {
    /// Whether the ring is known to have had another number of members when it last converged.
    pub(crate) fn has_settled_with_other_than(&self, n_members: usize) -> bool {
        self.settled_members.is_some_and(|settled| settled != n_members)
    }

    /// Updates the progress from one round's observations and plan.
    pub(crate) fn observe(
        &mut self,
        now_ms: u64,
        document: &RingDocument,
        states: &BTreeMap<String, ShardState>,
        plan: &Plan,
    ) {
        let (members, epoch) = (document.members.len(), document.epoch);
        let statuses = || {
            states
                .values()
                .flat_map(|state| state.handoffs.iter().map(|status| (&state.shard, status)))
        };
        let started = plan.actions.iter().filter_map(|action| match action {
            Action::Start(handoff) | Action::Give(handoff) => Some(handoff),
            _ => None,
        });
        // An observer can miss a whole handoff between two polls.
        let is_current = |status: &HandoffStatus| {
            !status.finished || self.settled_epoch.is_some_and(|settled| status.epoch > settled)
        };
        let is_active =
            started.clone().next().is_some() || statuses().any(|(_, one)| is_current(one));
        if self.current.is_none() && is_active {
            let from = self.settled_members.unwrap_or(members);
            self.current =
                Some(RunningRebalance { started_ms: now_ms, from, ..RunningRebalance::default() });
        }
        if let Some(running) = &mut self.current {
            (running.to, running.epoch, running.pending_moves) =
                (members, epoch, plan.pending_moves);
            running.forget_refused(states);
            started.for_each(|handoff| running.track(handoff));
            for (shard, status) in statuses() {
                if is_current(status) && !running.handoffs.contains_key(&status.id) {
                    running.track(&Handoff::reported_by(shard, status));
                }
                running.update(status);
            }
        }
        // The hash tag migration uses no handoffs, so it does not count as a rebalance.
        if plan.state == ClusterState::Converged || plan.commit_after_migration.is_some() {
            self.settled_members = Some(members);
            let highest = states.values().map(|state| state.highest_epoch).max();
            self.settled_epoch = self.settled_epoch.max(highest);
            if let Some(running) = self.current.take() {
                self.last = Some(running.summary(now_ms));
            }
        }
    }

    /// Sets the number of members before the current rebalance, unless it has been observed.
    pub(crate) fn assume_previous_members(&mut self, n_members: Option<usize>) {
        self.settled_members = self.settled_members.or(n_members);
    }

    /// The rebalance in progress.
    pub(crate) fn current(&self, now_ms: u64) -> Option<Rebalance> {
        self.current.as_ref().map(|running| running.summary(now_ms))
    }

    /// The most recently completed rebalance.
    pub(crate) fn last(&self) -> Option<&Rebalance> {
        self.last.as_ref()
    }
}

impl RunningRebalance {
    fn track(&mut self, handoff: &Handoff) {
        self.handoffs.entry(handoff.id).or_insert_with(|| {
            self.last_sequence += 1;
            (self.last_sequence, initial_progress(handoff))
        });
    }

    /// Drops handoffs that their target did not accept. The planner retries them under new IDs.
    fn forget_refused(&mut self, states: &BTreeMap<String, ShardState>) {
        self.handoffs.retain(|id, (_, one)| {
            one.state != HandoffState::Starting
                || states
                    .get(&one.target)
                    .is_none_or(|state| state.handoffs.iter().any(|known| known.id == *id))
        });
    }

    /// Applies one side's status, if the handoff is being tracked.
    fn update(&mut self, status: &HandoffStatus) {
        let Some((_, progress)) = self.handoffs.get_mut(&status.id) else { return };
        progress.state = progress.state.max(state_of(status.phase));
        match status.role {
            // A source that has restarted has no estimate at first.
            Role::Source if status.keys_total == 0 => {}
            Role::Source => {
                progress.keys_total = status.keys_total;
                progress.bytes_total = status.bytes_total;
            }
            Role::Target => {
                progress.keys_moved = progress.keys_moved.max(status.keys_moved);
                progress.bytes_moved = progress.bytes_moved.max(status.bytes_moved);
            }
        }
        if status.error.is_some() || status.finished {
            progress.error.clone_from(&status.error);
        }
        if progress.state == HandoffState::Done {
            progress.keys_total = progress.keys_moved;
            progress.bytes_total = progress.bytes_moved;
        }
    }

    fn summary(&self, now_ms: u64) -> Rebalance {
        let mut numbered: Vec<&(usize, HandoffProgress)> = self.handoffs.values().collect();
        numbered.sort_unstable_by_key(|(number, _)| *number);
        let handoffs: Vec<&HandoffProgress> = numbered.into_iter().map(|(_, one)| one).collect();
        let mut summary = Rebalance {
            from: self.from,
            to: self.to,
            epoch: self.epoch,
            duration_ms: now_ms.saturating_sub(self.started_ms),
            handoffs_waiting: self.pending_moves.handoffs,
            ..Rebalance::default()
        };
        let (mut counted_share, mut uncounted_share) = (0.0, self.pending_moves.ring_share);
        let mut pairs: BTreeMap<(&str, &str), PairProgress> = BTreeMap::new();
        for one in handoffs.iter().filter(|one| one.state != HandoffState::Cancelled) {
            let pair = pairs.entry((&one.source, &one.target)).or_insert_with(|| {
                let (source, target) = (one.source.clone(), one.target.clone());
                PairProgress { source, target, ..PairProgress::default() }
            });
            pair.keys_moved += one.keys_moved;
            pair.keys_total += one.keys_total;
            pair.bytes_moved += one.bytes_moved;
            pair.bytes_total += one.bytes_total;
            summary.keys_moved += one.keys_moved;
            summary.keys_total += one.keys_total;
            summary.bytes_moved += one.bytes_moved;
            summary.bytes_total += one.bytes_total;
            let is_counted = one.keys_total > 0 || one.state.is_finished();
            *if is_counted { &mut counted_share } else { &mut uncounted_share } += one.ring_share;
        }
        // Keys are distributed uniformly, so extrapolate to the ranges that are not counted yet.
        if counted_share > 0.0 {
            let factor = 1.0 + uncounted_share / counted_share;
            summary.keys_total = scale(summary.keys_total, factor);
            summary.bytes_total = scale(summary.bytes_total, factor);
        }
        summary.pairs = pairs.into_values().collect();
        let first = handoffs.len().saturating_sub(MAX_LISTED_HANDOFFS);
        summary.handoffs = handoffs.into_iter().skip(first).cloned().collect();
        summary
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    reason = "the result is a non-negative estimate"
)]
fn scale(number: u64, factor: f64) -> u64 {
    (number as f64 * factor).round() as u64
}

fn initial_progress(handoff: &Handoff) -> HandoffProgress {
    HandoffProgress {
        id: handoff.id,
        source: handoff.source.name.clone(),
        target: handoff.target.name.clone(),
        state: HandoffState::Starting,
        ring_share: handoff.ranges.share(),
        keys_moved: 0,
        keys_total: 0,
        bytes_moved: 0,
        bytes_total: 0,
        error: None,
    }
}

fn state_of(phase: Phase) -> HandoffState {
    match phase {
        Phase::Receiving | Phase::Copying => HandoffState::Copying,
        Phase::Frozen => HandoffState::Frozen,
        Phase::Owned | Phase::Given => HandoffState::Done,
        Phase::Dropped | Phase::Refused => HandoffState::Cancelled,
    }
}

#[cfg(test)]
mod tests;
