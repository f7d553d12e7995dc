//! Pure. Combines the shards' states into one view of range ownership and open handoffs.
//!
//! The states are not a consistent snapshot. Between OWNED at a target and GIVEN at its source,
//! both shards claim the ranges, and the higher epoch wins. If the target was polled before the
//! handoff was decided and the source after it, neither claims them, and the target's open handoff
//! shows where they are.

use std::collections::BTreeMap;

use handoff::{Epoch, HandoffId, Shard};
use ring::{ClusterVersion, RangeMap, RangeSet, Ring, RingDocument};
use shard_api::{Phase, Role, ShardState};

use crate::action::Handoff;
use crate::status::ShardVersions;

/// The result of polling every shard once, keyed by shard name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observed {
    /// The state of each shard that responded.
    pub states: BTreeMap<String, ShardState>,
    /// The error for each shard that did not.
    pub unreachable: BTreeMap<String, String>,
}

impl Observed {
    /// The newest ring format that all reachable shards read; `None` if none is reachable.
    pub(crate) fn readable_format(&self) -> Option<u32> {
        self.states.values().map(|state| state.ring_format).min()
    }

    /// What those shards report about cluster versions.
    pub(crate) fn versions(&self) -> Option<ShardVersions> {
        Some(ShardVersions {
            recorded: self.states.values().map(|state| state.version).max()?,
            supported: ClusterVersion::newest_within(self.readable_format()?),
        })
    }
}

/// Whether a particular volume is available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// Its shard responds.
    Present,
    /// Its shard is unreachable, so the volume may still own any range.
    Unreachable,
    /// Its shard responds with a different volume.
    Replaced,
}

/// A handoff that at least one side has not finished, with the phase that each side reports.
#[derive(Clone, Debug)]
pub(crate) struct OpenHandoff {
    pub(crate) handoff: Handoff,
    /// `None` if the source did not report the handoff.
    pub(crate) at_source: Option<Phase>,
    /// `None` if the target did not report the handoff.
    pub(crate) at_target: Option<Phase>,
}

impl OpenHandoff {
    /// Whether the target is known to own the ranges.
    pub(crate) fn is_decided(&self) -> bool {
        self.at_target == Some(Phase::Owned) || self.at_source == Some(Phase::Given)
    }
}

/// The combined state of all reachable shards.
pub(crate) struct View<'a> {
    pub(crate) document: &'a RingDocument,
    /// Reachable shards that are not marked dead, sorted by name.
    pub(crate) shards: Vec<&'a ShardState>,
    /// The epoch and owner of each range. If two shards claim a range, the higher epoch wins.
    pub(crate) claims: RangeMap<(Epoch, &'a Shard)>,
    /// Handoffs that at least one side has not finished.
    pub(crate) open_handoffs: BTreeMap<HandoffId, OpenHandoff>,
}

impl<'a> View<'a> {
    pub(crate) fn new(document: &'a RingDocument, observed: &'a Observed) -> Self {
        let alive = observed.states.values().filter(|state| !state.shard.is_dead_in(document));
        let shards: Vec<&ShardState> = alive.collect();
        let claims = shards.iter().flat_map(|state| {
            state.owned.iter().map(|(range, epoch)| (range, (*epoch, &state.shard)))
        });
        let claims = RangeMap::of_greatest(claims.collect());
        let open_handoffs = open_handoffs(&shards);
        Self { document, shards, claims, open_handoffs }
    }

    /// Looks up a shard by name, regardless of its incarnation.
    pub(crate) fn shard(&self, name: &str) -> Option<&'a ShardState> {
        self.shards.iter().copied().find(|state| state.shard.name == name)
    }

    pub(crate) fn presence(&self, shard: &Shard) -> Presence {
        match self.shard(&shard.name) {
            None => Presence::Unreachable,
            Some(state) if state.shard == *shard => Presence::Present,
            Some(_) => Presence::Replaced,
        }
    }

    /// Whether there is an accepted loss whose ranges have not been reassigned yet.
    pub(crate) fn has_unsettled_dead(&self) -> bool {
        self.document.dead.iter().any(|dead| !dead.settled)
    }

    /// The name of each owned range's owner.
    pub(crate) fn ownership(&self) -> RangeMap<String> {
        self.claims.iter().map(|(range, (_, owner))| (range, owner.name.clone())).collect()
    }

    pub(crate) fn owned_by(&self, shard: &Shard) -> RangeSet {
        self.claims.ranges_where(|(_, owner)| *owner == shard)
    }

    /// Whether the source would still accept a GIVE for this handoff. A delayed RECEIVE may carry
    /// an epoch that the source has since used for another handoff of the same ranges.
    pub(crate) fn may_give(&self, handoff: &Handoff) -> bool {
        let Some(source) = self.shard(&handoff.source.name) else { return false };
        let mut later = source.handoffs.iter().filter(|one| one.epoch >= handoff.epoch);
        source.owned.greatest_in(&handoff.ranges).is_none_or(|epoch| epoch < handoff.epoch)
            && later.all(|one| !one.ranges.overlaps(&handoff.ranges))
    }

    /// The ranges that are part of an open handoff. A handoff that its source has dropped counts
    /// only while its target is still receiving the ranges or owns them.
    pub(crate) fn busy_ranges(&self) -> RangeSet {
        let blocking = self.open_handoffs.values().filter(|one| {
            one.at_source != Some(Phase::Dropped)
                || matches!(one.at_target, Some(Phase::Receiving | Phase::Owned))
        });
        blocking.flat_map(|one| one.handoff.ranges.iter()).collect()
    }

    /// The ranges that no reachable shard owns or is receiving.
    pub(crate) fn unowned(&self) -> RangeSet {
        let in_transit = self.open_handoffs.values().filter(|one| {
            self.presence(&one.handoff.source) != Presence::Replaced
                && self.presence(&one.handoff.target) == Presence::Present
                && one.at_target.is_some()
        });
        let covered = in_transit.flat_map(|one| one.handoff.ranges.iter()).collect();
        self.claims.ranges().union(&covered).complement()
    }

    /// The epoch and target of each range's latest handoff, according to the sources' records.
    pub(crate) fn last_given(&self, ranges: &RangeSet) -> RangeMap<(Epoch, &'a Shard)> {
        let given = self.shards.iter().flat_map(|state| state.given.iter());
        let given = given.map(|(range, given)| (range, (given.epoch, &given.target)));
        RangeMap::of_greatest(given.collect()).restrict(ranges)
    }

    /// An epoch above all reported ones. On overflow it saturates, and shards reject it.
    pub(crate) fn next_epoch(&self) -> Epoch {
        let highest = self.shards.iter().map(|state| state.highest_epoch).max().unwrap_or(0);
        highest.max(self.document.epoch).saturating_add(1)
    }
}

/// Returns an error message if a member's volume has been rolled back. Members record every ring
/// document before it is committed, so an older epoch proves a rollback. The volume's ranges may
/// have moved since, so it must not be sent the current document, which would make it appear up to
/// date.
pub(crate) fn rollback_error(document: &RingDocument, state: &ShardState) -> Option<String> {
    let is_rolled_back = document.phase == ring::Phase::Bootstrapped
        && state.ring_epoch < document.epoch
        && state.shard.is_member_of(document);
    is_rolled_back.then(|| {
        format!(
            "the volume of {} has been rolled back to before ring epoch {}; restore its latest \
             state, or start {} with an empty volume and accept the loss of volume {}",
            state.shard.name, document.epoch, state.shard.name, state.shard.incarnation
        )
    })
}

/// The owner that the document gives each range. It is empty without a valid document.
pub(crate) fn assignment_of(document: Option<&RingDocument>) -> RangeMap<String> {
    let ring = document.and_then(|document| Ring::from_document(document).ok());
    ring.map(|ring| ring.assignment()).unwrap_or_default()
}

fn open_handoffs(shards: &[&ShardState]) -> BTreeMap<HandoffId, OpenHandoff> {
    let reported = || {
        shards.iter().flat_map(|state| state.handoffs.iter().map(move |one| (&state.shard, one)))
    };
    let unfinished = reported().filter(|(_, status)| !status.finished).map(|(shard, status)| {
        let handoff = Handoff::reported_by(shard, status);
        (status.id, OpenHandoff { handoff, at_source: None, at_target: None })
    });
    let mut open: BTreeMap<HandoffId, OpenHandoff> = unfinished.collect();
    for (_, status) in reported() {
        let Some(one) = open.get_mut(&status.id) else { continue };
        match status.role {
            Role::Source => one.at_source = Some(status.phase),
            Role::Target => one.at_target = Some(status.phase),
        }
    }
    open
}
