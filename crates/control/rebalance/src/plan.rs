//! Pure. The planner, which derives the next actions from the shards' observed states.
//!
//! The planner is stateless, and a plan is valid for one round. Its actions are independent and
//! idempotent. A shard must record the current term, ring document and peer addresses before it
//! takes part in any handoff.

use std::collections::BTreeSet;

use handoff::{HandoffId, Shard};
use planted::Bug;
use ring::{MIGRATION_PARTS, Move, Phase, RangeMap, RingDocument, TagMigration};
use shard_api::{Change, Peers, Phase as Step, ShardState};

use crate::action::{Action, Handoff, PendingMoves, Plan};
use crate::cache_merge;
use crate::desired::DesiredState;
use crate::loss::{self, Losses};
use crate::status::ClusterState;
use crate::view::{Observed, OpenHandoff, Presence, View, rollback_error};

/// The input to one planning round.
#[derive(Clone, Copy, Debug)]
pub struct PlanInput<'a> {
    /// The committed ring document.
    pub document: &'a RingDocument,
    /// The owner that the document's ring assigns to each range.
    pub assignment: &'a RangeMap<String>,
    /// The coordinator's term.
    pub term: u64,
    /// The observed state of each shard.
    pub observed: &'a Observed,
    /// The desired state. A desired member is not retired while it waits to join the ring.
    pub desired: &'a DesiredState,
    /// The peer addresses and rate limit that every shard should have.
    pub peers: &'a Peers,
    /// The maximum number of concurrent handoffs.
    pub parallel_handoffs: usize,
}

/// Plans one round. The callback must return a new, unique handoff ID on each call.
pub fn plan(input: &PlanInput<'_>, new_id: &mut dyn FnMut() -> HandoffId) -> Plan {
    let view = View::new(input.document, input.observed);
    let highest_term = view.shards.iter().map(|state| state.term).max().unwrap_or(0);
    let plan = Plan { highest_term, ..Plan::default() };
    let mut planner =
        Planner { input, view, plan, unready: BTreeSet::new(), awaits_eviction: false };
    if highest_term > input.term {
        planner.plan.state = ClusterState::Superseded;
    } else {
        planner.run(new_id);
    }
    planner.plan
}

struct Planner<'a> {
    input: &'a PlanInput<'a>,
    view: View<'a>,
    plan: Plan,
    /// Shards that must record something before they can take part in handoffs.
    unready: BTreeSet<&'a str>,
    /// Whether a move waits for its shards to scan their caches.
    awaits_eviction: bool,
}

impl<'a> Planner<'a> {
    fn run(&mut self, new_id: &mut dyn FnMut() -> HandoffId) {
        let document = self.input.document;
        for name in document.listed().map(|member| &member.name) {
            if let Some(reason) = self.input.observed.unreachable.get(name) {
                self.plan.reasons.push(format!("{name} is unreachable: {reason}"));
            } else if !self.input.observed.states.contains_key(name) {
                self.plan.reasons.push(format!("{name} is not running"));
            }
        }
        self.prepare_shards();
        if document.phase == Phase::Bootstrapping {
            self.plan.state = ClusterState::Bootstrapping;
            return self.bootstrap();
        }
        let losses = loss::find(&self.view, self.input.assignment);
        self.settle_losses(&losses);
        self.reconcile_open_handoffs();
        self.start_handoffs(new_id);
        self.retire_leavers();
        self.plan.state = self.state(&losses);
        if self.plan.state == ClusterState::Converged {
            self.migrate_tags();
        }
        self.plan.reasons.extend(losses.reasons);
        self.plan.lost = losses.lost;
    }

    /// Plans a request, unless the shard must record something else first.
    fn send(&mut self, shard: &Shard, change: Change) {
        if !self.unready.contains(&*shard.name) {
            self.plan.actions.push(Action::Send(shard.clone(), change));
        }
    }

    /// Sends the current term, ring document and peer addresses to every shard that lacks them.
    fn prepare_shards(&mut self) {
        let (input, document) = (self.input, self.input.document);
        for state in self.view.shards.clone() {
            let mut missing = Vec::new();
            let (name, is_retired) = (&state.shard.name, state.retired.is_some());
            // A retired shard that is a member again is sent the ring document even if it has
            // already recorded that epoch, so that it leaves retirement.
            let is_relisted = is_retired && state.shard.is_member_of(document);
            // A retired shard that is no longer in the ring is about to be stopped.
            if is_retired && !self.is_listed(state) && !input.desired.members.contains(name) {
                continue;
            }
            if let Some(message) = rollback_error(document, state) {
                self.plan.reasons.push(message);
                self.unready.insert(name);
                continue;
            }
            if state.ring_epoch < document.epoch || is_relisted {
                missing.push(Change::Ring(document.clone()));
            } else if state.term < input.term {
                missing.push(Change::Term);
            }
            if state.peers != input.peers.addresses
                || state.max_bytes_per_second != input.peers.max_bytes_per_second
            {
                missing.push(Change::Peers(input.peers.clone()));
            }
            if state.ring_epoch > document.epoch {
                // The shard recorded a document that was never committed, so supersede it.
                let epoch = self.plan.commit.as_ref().map_or(0, |next| next.epoch);
                let epoch = epoch.max(state.ring_epoch.saturating_add(1));
                // A shard may already use the formats of the version that it has recorded.
                let recorded = self.view.shards.iter().map(|one| one.version).max();
                let next = document.upgraded_to(recorded.unwrap_or_default());
                let next = next.unwrap_or_else(|_| document.clone());
                self.plan.commit = Some(RingDocument { epoch, ..next });
            }
            if !missing.is_empty() || state.ring_epoch > document.epoch {
                missing.into_iter().for_each(|change| self.send(&state.shard, change));
                self.unready.insert(name);
            }
            if !state.admitted && document.phase == Phase::Bootstrapped && self.is_listed(state) {
                let reason = state.admission_error.as_deref().unwrap_or("admission is in progress");
                self.plan.reasons.push(format!("{name} is not serving yet: {reason}"));
            }
        }
    }

    /// Grants each member its initial ranges. A shard accepts only one bootstrap grant.
    fn bootstrap(&mut self) {
        let document = self.input.document;
        let mut n_granted = 0;
        for member in &document.members {
            let Some(state) = self.view.shard(&member.name) else { continue };
            if !state.shard.is_member_of(document) {
                self.plan.reasons.push(format!(
                    "the volume of {} was replaced during bootstrap; restore the original volume, \
                     or delete the ring document and all volumes to start over",
                    member.name
                ));
            } else if state.granted {
                n_granted += 1;
            } else {
                let ranges = self.input.assignment.ranges_where(|owner| *owner == member.name);
                let grant = Change::Grant { ranges, epoch: 1, ring_epoch: document.epoch };
                self.send(&state.shard, grant);
            }
        }
        if n_granted == document.members.len() && self.plan.commit.is_none() {
            self.plan.commit = Some(document.bootstrapped());
        }
    }

    /// Reassigns the ranges of accepted losses: fences them on every shard, then grants them to the
    /// owners that the ring assigns.
    fn settle_losses(&mut self, losses: &Losses) {
        if losses.accepted_ranges.is_empty() {
            if self.view.has_unsettled_dead() && losses.is_clean && self.plan.commit.is_none() {
                self.plan.commit = self.input.document.with_dead_settled().ok();
            }
            return;
        }
        let epoch = loss::fence_epoch(&self.view, &losses.accepted_ranges);
        let ring_epoch = self.input.document.epoch;
        let mut all_fenced = true;
        // `planted::is` injects a bug for testing, and is false in production builds.
        let n_fenced = if planted::is(Bug::FenceOnlyFirstShard) { 1 } else { usize::MAX };
        for state in self.view.shards.clone().into_iter().take(n_fenced) {
            let fenced = state.fences.ranges_where(|fence| *fence >= epoch);
            // A shard with a different ring epoch could still accept a delayed grant for that
            // epoch.
            all_fenced &= state.retired.is_some() || state.ring_epoch == ring_epoch;
            if !fenced.covers(&losses.accepted_ranges) {
                all_fenced = false;
                self.send(
                    &state.shard,
                    Change::Fence { ranges: losses.accepted_ranges.clone(), epoch },
                );
            }
        }
        if !all_fenced {
            return;
        }
        for member in &self.input.document.members {
            let ranges = self.input.assignment.ranges_where(|owner| *owner == member.name);
            let ranges = ranges.intersection(&losses.accepted_ranges);
            let shard = self.view.shard(&member.name).filter(|_| self.is_ready(&member.name));
            if let Some(state) = shard.filter(|_| !ranges.is_empty()) {
                self.send(&state.shard, Change::Grant { ranges, epoch, ring_epoch });
            }
        }
    }

    /// Cancels open handoffs that are no longer needed, and resumes the others.
    fn reconcile_open_handoffs(&mut self) {
        let mut actions = Vec::new();
        for one in self.view.open_handoffs.values().filter(|one| !one.is_decided()) {
            let handoff = &one.handoff;
            let source = self.view.presence(&handoff.source);
            let is_needed = self.is_needed(handoff);
            let cancel =
                |shard: &Shard| Action::Send(shard.clone(), Change::Cancel { id: handoff.id });
            match (one.at_source, one.at_target) {
                (Some(Step::Copying | Step::Frozen), target) if source == Presence::Present => {
                    let is_forgotten = target.is_none()
                        && self.view.presence(&handoff.target) == Presence::Present;
                    if (!is_needed || is_forgotten) && self.may_cancel(one) {
                        actions.push(cancel(&handoff.source));
                    }
                }
                // A handoff that is still needed waits while its source is unreachable.
                (None, Some(Step::Receiving)) if !is_needed || source == Presence::Present => {
                    let may_give = is_needed && self.view.may_give(handoff);
                    let give = may_give.then(|| Action::Give(handoff.clone()));
                    actions.push(give.unwrap_or_else(|| cancel(&handoff.target)));
                }
                (Some(Step::Dropped), Some(Step::Receiving)) => {
                    actions.push(cancel(&handoff.target));
                }
                _ => {}
            }
        }
        actions.retain(|action| match action {
            Action::Send(shard, _) => !self.unready.contains(&*shard.name),
            Action::Start(handoff) | Action::Give(handoff) => self.is_ready(&handoff.source.name),
        });
        self.plan.actions.extend(actions);
    }

    /// Whether the handoff may be cancelled. If the target's volume is lost while the source is
    /// frozen, the user must accept the loss first: the target may have acknowledged writes.
    fn may_cancel(&self, one: &OpenHandoff) -> bool {
        one.at_source != Some(Step::Frozen)
            || self.view.presence(&one.handoff.target) != Presence::Replaced
            || one.handoff.target.is_dead_in(self.input.document)
    }

    /// Whether all of the handoff's ranges still need to move from its source to its target.
    fn is_needed(&self, handoff: &Handoff) -> bool {
        let Handoff { source, target, ranges, .. } = handoff;
        let planned = self.input.assignment.restrict(ranges);
        let presence = self.view.presence(source);
        target.is_member_of(self.input.document)
            && presence != Presence::Replaced
            && !source.is_dead_in(self.input.document)
            && planned.iter().all(|(_, owner)| *owner == target.name)
            && (presence == Presence::Unreachable || self.view.owned_by(source).covers(ranges))
    }

    /// Starts handoffs for misplaced ranges that are not already moving, on the least busy shards.
    fn start_handoffs(&mut self, new_id: &mut dyn FnMut() -> HandoffId) {
        let epoch = self.view.next_epoch();
        let running = self.view.open_handoffs.values().filter(|one| !one.is_decided());
        let sides = running.flat_map(|one| [&one.handoff.source, &one.handoff.target]);
        let mut busy_shards: Vec<String> = sides.map(|shard| shard.name.clone()).collect();
        let idle_ranges = self.view.busy_ranges().complement();
        let ownership = self.view.ownership().restrict(&idle_ranges);
        let moves = ring::diff(&ownership, self.input.assignment);
        let (mut moves, mut waiting): (Vec<_>, Vec<_>) = moves
            .into_iter()
            .partition(|one| self.is_ready(&one.source) && self.is_ready_member(&one.target));
        // Each handoff adds two entries: its source and its target.
        while busy_shards.len() / 2 < self.input.parallel_handoffs && !moves.is_empty() {
            let load = |one: &Move| {
                busy_shards
                    .iter()
                    .filter(|name| **name == one.source || **name == one.target)
                    .count()
            };
            let lightest = (0..moves.len()).min_by_key(|index| load(&moves[*index]));
            let one = moves.remove(lightest.unwrap_or(0));
            let PlanInput { document, observed, .. } = *self.input;
            let is_busy = busy_shards.contains(&one.target);
            let Some(ranges) = cache_merge::next_step(document, observed, &one, is_busy) else {
                self.awaits_eviction = true;
                waiting.push(one);
                continue;
            };
            let shards = self.view.shard(&one.source).zip(self.view.shard(&one.target));
            busy_shards.extend([one.source.clone(), one.target.clone()]);
            if ranges != one.ranges {
                waiting.push(Move { ranges: one.ranges.subtract(&ranges), ..one });
            }
            if let Some((source, target)) = shards {
                let (source, target) = (source.shard.clone(), target.shard.clone());
                let handoff = Handoff { id: new_id(), source, target, ranges, epoch };
                self.plan.actions.push(Action::Start(handoff));
            }
        }
        waiting.extend(moves);
        let ring_share = waiting.iter().map(|one| one.ranges.share()).sum();
        self.plan.pending_moves = PendingMoves { handoffs: waiting.len(), ring_share };
    }

    /// Retires former members once they own nothing, then removes them from the document.
    fn retire_leavers(&mut self) {
        for state in self.view.shards.clone() {
            let (name, incarnation) = (&state.shard.name, state.shard.incarnation.to_string());
            let document = self.input.document;
            let is_leaving = document.leaving.iter().any(|left| left.is(name, &incarnation));
            if state.shard.is_member_of(document)
                || (!is_leaving && self.input.desired.members.contains(name))
                || self.unready.contains(&**name)
            {
                continue;
            }
            if state.retired.is_some() {
                if is_leaving && self.plan.commit.is_none() {
                    self.plan.commit = document.with_leaver_retired(name, &incarnation).ok();
                }
                continue;
            }
            let mut open = self.view.open_handoffs.values().map(|one| &one.handoff);
            let is_in_handoff =
                open.any(|one| one.source == state.shard || one.target == state.shard);
            if !state.owned.is_empty() || is_in_handoff {
                continue;
            }
            if state.has_open_snapshot {
                self.plan.reasons.push(format!("{name} stays until a backup has finished"));
            } else {
                self.send(&state.shard, Change::Retire { ring_epoch: document.epoch });
            }
        }
    }

    /// Advances the hash tag migration in a converged cluster, one part of the ring at a time.
    fn migrate_tags(&mut self) {
        let document = self.input.document;
        let Some(TagMigration { done, moving }) = document.tag_migration else { return };
        let next = document.with_tags_migrated().ok();
        if moving {
            self.plan.commit_after_migration = next;
        } else {
            self.plan.commit = next;
        }
        self.plan.state = ClusterState::Moving;
        self.plan.reasons.push(format!(
            "migrating keys to their hash tag slots: {done} of {MIGRATION_PARTS} parts done"
        ));
    }

    fn state(&self, losses: &Losses) -> ClusterState {
        if !losses.lost.is_empty() {
            return ClusterState::Lost;
        }
        let document = self.input.document;
        let awaits_backup = self.view.shards.iter().any(|state| {
            state.has_open_snapshot && state.owned.is_empty() && !state.shard.is_member_of(document)
        });
        if !self.plan.actions.is_empty()
            || self.plan.commit.is_some()
            || !self.view.open_handoffs.is_empty()
            || awaits_backup
            || self.awaits_eviction
        {
            return ClusterState::Moving;
        }
        let is_converged = document.members.iter().all(|member| self.is_ready(&member.name))
            && document.leaving.is_empty()
            && self.view.ownership() == *self.input.assignment;
        if is_converged { ClusterState::Converged } else { ClusterState::Blocked }
    }

    /// Whether the document lists the shard as a member or as leaving.
    fn is_listed(&self, state: &ShardState) -> bool {
        let mut listed = self.input.document.listed().filter_map(Shard::of);
        listed.any(|shard| shard == state.shard)
    }

    /// Whether the named shard can take part in a handoff.
    fn is_ready(&self, name: &str) -> bool {
        let shard = self.view.shard(name);
        !self.unready.contains(name)
            && shard.is_some_and(|state| state.admitted && self.is_listed(state))
    }

    /// Whether the named shard can be the target of a handoff.
    fn is_ready_member(&self, name: &str) -> bool {
        let shard = self.view.shard(name).filter(|_| self.is_ready(name));
        shard.is_some_and(|state| {
            state.retired.is_none() && state.shard.is_member_of(self.input.document)
        })
    }
}

#[cfg(test)]
mod tests;
