//! Pure. The rules for accepting the coordinator's requests. Requests are idempotent, and a refused
//! request changes nothing. The caller must call [`Decisions::accept_header`] before each of them.
//! `planted::is` injects bugs for testing, and is false in production builds.

use std::cmp::Ordering;

use planted::Bug;
use ring::{Phase, RangeSet, RingDocument};

use crate::decisions::{Decisions, highest_in, raise};
use crate::error::{MAX_OPEN_HANDOFFS, OwnershipError};
use crate::header::check_epoch_limit;
use crate::record::{HandoffTerms, Side};
use crate::source::SourceState;
use crate::target::TargetState;
use crate::{Epoch, HandoffId};

/// How a request was accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acceptance {
    /// The request is new. It has been recorded or, if it was only checked, can be.
    New,
    /// The request was already recorded, and has no further effect.
    Repeat,
}

/// Accepts a duplicate of a recorded request, and refuses one that conflicts with it.
fn accept_if_repeat(
    is_same: bool,
    otherwise: OwnershipError,
) -> Result<Acceptance, OwnershipError> {
    if is_same { Ok(Acceptance::Repeat) } else { Err(otherwise) }
}

/// Whether one document may replace another of the same epoch. A delayed proposal must not change
/// the members or what a shard may store, because the coordinator would not notice.
fn are_interchangeable(one: &RingDocument, other: &RingDocument) -> bool {
    one.members == other.members
        && one.version() == other.version()
        && one.colocated_databases == other.colocated_databases
        && one.closed_databases == other.closed_databases
}

impl Decisions {
    /// Records a ring document.
    ///
    /// # Errors
    /// Fails if the document is for another cluster, is older than the recorded one, conflicts with
    /// it at the same epoch, lowers the cluster version, or omits a dead incarnation.
    pub fn record_ring(&mut self, document: RingDocument) -> Result<Acceptance, OwnershipError> {
        let own = self.cluster.to_string();
        if document.cluster != own {
            return Err(OwnershipError::OtherCluster { requested: document.cluster, own });
        }
        if let Some(recorded) = &self.ring {
            if document == *recorded {
                return Ok(Acceptance::Repeat);
            }
            if document.epoch < recorded.epoch {
                return Err(OwnershipError::StaleRing {
                    requested: document.epoch,
                    recorded: recorded.epoch,
                });
            }
            if document.epoch == recorded.epoch && !are_interchangeable(&document, recorded) {
                return Err(OwnershipError::OtherRing { epoch: recorded.epoch });
            }
            if document.version() < recorded.version() {
                return Err(OwnershipError::VersionLowered { recorded: recorded.version() });
            }
            let mut dead = recorded.dead.iter();
            if let Some(dead) = dead.find(|dead| !document.is_dead(&dead.name, &dead.incarnation)) {
                return Err(OwnershipError::DeadForgotten {
                    incarnation: dead.incarnation.clone(),
                });
            }
        }
        self.ring = Some(document);
        self.mark_changed();
        Ok(Acceptance::New)
    }

    /// Brings this shard out of retirement if a newer committed ring document lists it again.
    pub fn observe_committed(&mut self, committed: &RingDocument) {
        let relisted = self.retired.is_some_and(|retired| committed.epoch > retired);
        if relisted && self.shard.is_member_of(committed) {
            self.retired = None;
            self.mark_changed();
        }
    }

    /// Checks whether this shard can be the target of a handoff. The caller then deletes any old
    /// records in the ranges before it calls [`Self::accept_receive`].
    ///
    /// # Errors
    /// Fails if the terms are invalid or conflict with another handoff, the epoch is too low, or
    /// this shard is retired, already owns some of the ranges or has too many open handoffs.
    pub fn check_receive(
        &self,
        id: HandoffId,
        terms: &HandoffTerms,
    ) -> Result<Acceptance, OwnershipError> {
        check_epoch_limit(terms.epoch)?;
        if let Some(known) = self.handoffs.get(&id) {
            let is_same = known.target_state().is_some() && known.has_terms(terms);
            return accept_if_repeat(is_same, OwnershipError::OtherHandoff { id });
        }
        self.check_terms(terms)?;
        self.check_not_retired()?;
        self.check_owns_none(&terms.ranges)?;
        self.check_epoch(&terms.ranges, terms.epoch)?;
        let fence = highest_in(&self.fences, &terms.ranges);
        if terms.epoch < fence {
            return Err(OwnershipError::Fenced { requested: terms.epoch, fence });
        }
        Ok(Acceptance::New)
    }

    /// Records RECEIVING. The caller must have deleted all records in the ranges.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::check_receive`].
    pub fn accept_receive(
        &mut self,
        id: HandoffId,
        terms: &HandoffTerms,
    ) -> Result<Acceptance, OwnershipError> {
        let acceptance = self.check_receive(id, terms)?;
        if acceptance == Acceptance::New {
            // A pending trim must not delete the incoming records.
            self.shorten_trims(&terms.ranges, |_| true);
            self.add_handoff(id, Side::Target(TargetState::Receiving), terms);
        }
        Ok(acceptance)
    }

    /// Records COPYING, which makes this shard the source of a handoff.
    ///
    /// # Errors
    /// Fails if the terms are invalid or conflict with another handoff, the epoch is too low, or
    /// this shard does not own all of the ranges or has too many open handoffs.
    pub fn accept_give(
        &mut self,
        id: HandoffId,
        terms: &HandoffTerms,
    ) -> Result<Acceptance, OwnershipError> {
        check_epoch_limit(terms.epoch)?;
        if let Some(known) = self.handoffs.get(&id) {
            let is_same = known.source_state().is_some() && known.has_terms(terms);
            return accept_if_repeat(is_same, OwnershipError::OtherHandoff { id });
        }
        self.check_terms(terms)?;
        if let Some(range) = terms.ranges.subtract(&self.owned.ranges()).iter().next() {
            return Err(OwnershipError::NotOwned { range });
        }
        self.check_epoch(&terms.ranges, terms.epoch)?;
        self.add_handoff(id, Side::Source(SourceState::Copying), terms);
        Ok(Acceptance::New)
    }

    /// Checks whether this shard can be granted `ranges` without data. The caller then deletes any
    /// old records in them before it calls [`Self::accept_grant`].
    ///
    /// # Errors
    /// Fails unless this is the bootstrap grant or the ranges are fenced at exactly `epoch`. Also
    /// fails if `ring_epoch` is not the epoch of the recorded ring document.
    pub fn check_grant(
        &self,
        ranges: &RangeSet,
        epoch: Epoch,
        ring_epoch: Epoch,
    ) -> Result<Acceptance, OwnershipError> {
        check_epoch_limit(epoch.max(ring_epoch))?;
        if ranges.is_empty() {
            return Err(OwnershipError::NoRanges);
        }
        // Epoch 1 is the bootstrap grant. Later grants reassign the ranges of a lost volume.
        let acceptance = if epoch <= 1 {
            self.check_bootstrap(ranges)
        } else {
            self.check_regrant(ranges, epoch)
        }?;
        // A late grant from an older ring may cover ranges that another shard has since received.
        if acceptance == Acceptance::New && !planted::is(Bug::GrantOfOtherRing) {
            let recorded = self.ring_epoch();
            match ring_epoch.cmp(&recorded) {
                Ordering::Less => {
                    return Err(OwnershipError::StaleRing { requested: ring_epoch, recorded });
                }
                Ordering::Greater => {
                    return Err(OwnershipError::RingNotRecorded {
                        requested: ring_epoch,
                        recorded,
                    });
                }
                Ordering::Equal => {}
            }
        }
        Ok(acceptance)
    }

    /// Records a grant. The caller must have deleted all records in the ranges.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::check_grant`].
    pub fn accept_grant(
        &mut self,
        ranges: &RangeSet,
        epoch: Epoch,
        ring_epoch: Epoch,
    ) -> Result<Acceptance, OwnershipError> {
        let acceptance = self.check_grant(ranges, epoch, ring_epoch)?;
        if acceptance == Acceptance::New {
            if epoch <= 1 {
                self.granted = Some(ranges.clone());
            }
            self.shorten_trims(ranges, |_| true);
            self.take_ownership(ranges, epoch);
        }
        Ok(acceptance)
    }

    /// Records a fence, which refuses any later claim to `ranges` below `epoch`.
    ///
    /// # Errors
    /// Fails if this shard owns some of the ranges, or an open handoff overlaps them.
    pub fn fence(&mut self, ranges: &RangeSet, epoch: Epoch) -> Result<Acceptance, OwnershipError> {
        check_epoch_limit(epoch)?;
        if ranges.is_empty() {
            return Err(OwnershipError::NoRanges);
        }
        // Check for a duplicate first: the grant that followed this fence may already be recorded.
        let fenced = self.fences.ranges_where(|fence| *fence >= epoch);
        if fenced.covers(ranges) {
            return Ok(Acceptance::Repeat);
        }
        self.check_owns_none(ranges)?;
        raise(&mut self.fences, ranges, epoch);
        self.mark_changed();
        Ok(Acceptance::New)
    }

    /// Records RETIRED. Pending trims do not prevent this, because a shard always deletes old
    /// records before it receives ranges.
    ///
    /// # Errors
    /// Fails if this shard owns a range, has an unfinished handoff, is listed in its recorded ring
    /// document, or has not yet recorded `ring_epoch`.
    pub fn retire(&mut self, ring_epoch: Epoch) -> Result<Acceptance, OwnershipError> {
        check_epoch_limit(ring_epoch)?;
        if self.retired.is_some_and(|retired| retired >= ring_epoch) {
            return Ok(Acceptance::Repeat);
        }
        if self.ring_epoch() < ring_epoch {
            let recorded = self.ring_epoch();
            return Err(OwnershipError::RingNotRecorded { requested: ring_epoch, recorded });
        }
        if self.is_listed() {
            return Err(OwnershipError::StillListed { epoch: self.ring_epoch() });
        }
        if let Some(range) = self.owned.ranges().iter().next() {
            return Err(OwnershipError::AlreadyOwned { range });
        }
        let mut handoffs = self.handoffs.iter();
        if let Some((id, _)) = handoffs.find(|(_, handoff)| !handoff.side.is_finished()) {
            return Err(OwnershipError::UnfinishedHandoff { id: *id });
        }
        self.retired = Some(ring_epoch);
        self.mark_changed();
        Ok(Acceptance::New)
    }

    /// Checks whether a handoff can still be cancelled. The cancellation itself is an event: a
    /// source drops the handoff or requests a decision, and a target refuses it.
    ///
    /// # Errors
    /// Fails if the handoff is unknown or the target already owns the ranges.
    pub fn check_cancel(&self, id: HandoffId) -> Result<(), OwnershipError> {
        let handoff = self.handoffs.get(&id).ok_or(OwnershipError::UnknownHandoff { id })?;
        match handoff.side {
            Side::Source(SourceState::Given | SourceState::GivenSettled)
            | Side::Target(TargetState::Owned | TargetState::OwnedSettled) => {
                Err(OwnershipError::Decided { id })
            }
            Side::Source(_) | Side::Target(_) => Ok(()),
        }
    }

    fn check_terms(&self, terms: &HandoffTerms) -> Result<(), OwnershipError> {
        if terms.ranges.is_empty() {
            return Err(OwnershipError::NoRanges);
        }
        if terms.peer.name == self.shard.name {
            return Err(OwnershipError::PeerIsSelf);
        }
        if self.is_declared_dead(&terms.peer) {
            return Err(OwnershipError::PeerDead { shard: terms.peer.clone() });
        }
        if let Some(id) = self.open_handoff_in(&terms.ranges) {
            return Err(OwnershipError::OpenHandoff { id });
        }
        let open = self.handoffs.values().filter(|handoff| handoff.side.is_open());
        if open.count() >= MAX_OPEN_HANDOFFS {
            return Err(OwnershipError::TooManyHandoffs);
        }
        Ok(())
    }

    /// Requires an epoch above the floor, so that a stale request cannot override a later owner.
    fn check_epoch(&self, ranges: &RangeSet, requested: Epoch) -> Result<(), OwnershipError> {
        let highest = highest_in(&self.floors, ranges);
        let is_later = requested > highest || planted::is(Bug::SkipEpochCheckOnShard);
        if is_later { Ok(()) } else { Err(OwnershipError::EpochTooLow { requested, highest }) }
    }

    fn check_not_retired(&self) -> Result<(), OwnershipError> {
        let retired = self.retired.filter(|_| !planted::is(Bug::RetiredDiskRejoins));
        retired.map_or(Ok(()), |epoch| Err(OwnershipError::Retired { epoch }))
    }

    fn check_owns_none(&self, ranges: &RangeSet) -> Result<(), OwnershipError> {
        if let Some(range) = self.owned.ranges().intersection(ranges).iter().next() {
            return Err(OwnershipError::AlreadyOwned { range });
        }
        self.open_handoff_in(ranges).map_or(Ok(()), |id| Err(OwnershipError::OpenHandoff { id }))
    }

    fn check_bootstrap(&self, ranges: &RangeSet) -> Result<Acceptance, OwnershipError> {
        if let Some(granted) = &self.granted {
            return accept_if_repeat(granted == ranges, OwnershipError::AlreadyGranted);
        }
        self.check_not_retired()?;
        let bootstrapping =
            self.ring.as_ref().is_some_and(|document| document.phase == Phase::Bootstrapping);
        if !bootstrapping || !self.is_listed() {
            return Err(OwnershipError::NotListed { incarnation: self.shard.incarnation });
        }
        if self.highest_epoch() > 0 {
            return Err(OwnershipError::AlreadyGranted);
        }
        Ok(Acceptance::New)
    }

    fn check_regrant(&self, ranges: &RangeSet, epoch: Epoch) -> Result<Acceptance, OwnershipError> {
        if self.owned.ranges_where(|at| *at == epoch).covers(ranges) {
            return Ok(Acceptance::Repeat);
        }
        self.check_not_retired()?;
        self.check_owns_none(ranges)?;
        let is_fenced = self.fences.ranges_where(|fence| *fence == epoch).covers(ranges);
        if !is_fenced {
            return Err(OwnershipError::NotFenced { requested: epoch });
        }
        self.check_epoch(ranges, epoch)?;
        Ok(Acceptance::New)
    }
}
