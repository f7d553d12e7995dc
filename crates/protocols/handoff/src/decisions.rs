//! Pure. A shard's durable ownership state, and queries on it.
//!
//! Only the rules in this crate modify the state. Each modification sets the `changed` flag, and
//! the caller must then persist the whole state before it performs an effect or responds.

use std::collections::BTreeMap;

use planted::Bug;
use ring::{RangeMap, RangeSet, RingDocument};
use serde::{Deserialize, Serialize};

use crate::record::{Given, Handoff, HandoffTerms, Moved, Side, Trim};
use crate::source::SourceState;
use crate::target::TargetState;
use crate::{ClusterId, Epoch, HandoffId, Shard, Version};

/// The number of finished handoffs to retain. Dropping one is safe: the epoch floor of its ranges
/// rejects its epoch, so it cannot restart on this shard in either role.
pub const MAX_FINISHED_HANDOFFS: usize = 64;

/// The durable record of the ranges that a shard owns, has handed off or is handing off.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Decisions {
    pub(crate) cluster: ClusterId,
    #[serde(rename = "server")]
    pub(crate) shard: Shard,
    pub(crate) term: u64,
    pub(crate) ring: Option<RingDocument>,
    pub(crate) owned: RangeMap<Epoch>,
    pub(crate) given: RangeMap<Given>,
    pub(crate) fences: RangeMap<Epoch>,
    /// The epoch floor: the highest epoch that each point has ever had on this volume, in any role.
    pub(crate) floors: RangeMap<Epoch>,
    pub(crate) handoffs: BTreeMap<HandoffId, Handoff>,
    pub(crate) next_order: u64,
    pub(crate) trims: Vec<Trim>,
    pub(crate) granted: Option<RangeSet>,
    pub(crate) retired: Option<Epoch>,
    /// The highest version received through a handoff.
    pub(crate) version_floor: Version,
    /// Always 0. Earlier releases require this field and use it as a floor for their expiry clock.
    #[serde(skip_deserializing)]
    expiry_floor_ms: u64,
    #[serde(skip)]
    changed: bool,
}

impl Decisions {
    /// Creates the state of a new volume.
    #[must_use]
    pub fn new(cluster: ClusterId, shard: Shard) -> Self {
        Self {
            cluster,
            shard,
            term: 0,
            ring: None,
            owned: RangeMap::default(),
            given: RangeMap::default(),
            fences: RangeMap::default(),
            floors: RangeMap::default(),
            handoffs: BTreeMap::new(),
            next_order: 0,
            trims: Vec::new(),
            granted: None,
            retired: None,
            version_floor: 0,
            expiry_floor_ms: 0,
            changed: true,
        }
    }

    /// Returns whether the state changed since the last call. If so, the caller must persist it.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    pub(crate) const fn mark_changed(&mut self) {
        self.changed = true;
    }

    /// The cluster that this volume belongs to.
    #[must_use]
    pub const fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// This shard's name and incarnation.
    #[must_use]
    pub const fn shard(&self) -> &Shard {
        &self.shard
    }

    /// The highest coordinator term seen.
    #[must_use]
    pub const fn term(&self) -> u64 {
        self.term
    }

    /// The recorded ring document.
    #[must_use]
    pub const fn ring(&self) -> Option<&RingDocument> {
        self.ring.as_ref()
    }

    /// The epoch of the recorded ring document, or 0 if there is none.
    #[must_use]
    pub fn ring_epoch(&self) -> Epoch {
        self.ring.as_ref().map_or(0, |document| document.epoch)
    }

    /// The owned ranges, including frozen ones, each with the epoch of its ownership.
    #[must_use]
    pub const fn owned(&self) -> &RangeMap<Epoch> {
        &self.owned
    }

    /// The ranges that this shard has handed off and not received back.
    #[must_use]
    pub const fn given(&self) -> &RangeMap<Given> {
        &self.given
    }

    /// The fenced ranges, each with the epoch below which claims are refused.
    #[must_use]
    pub const fn fences(&self) -> &RangeMap<Epoch> {
        &self.fences
    }

    /// The highest epoch that each point has ever had on this volume.
    #[must_use]
    pub const fn floors(&self) -> &RangeMap<Epoch> {
        &self.floors
    }

    /// All unfinished handoffs and the most recent finished ones.
    #[must_use]
    pub const fn handoffs(&self) -> &BTreeMap<HandoffId, Handoff> {
        &self.handoffs
    }

    /// The pending background deletions.
    #[must_use]
    pub fn trims(&self) -> &[Trim] {
        &self.trims
    }

    /// Whether this volume has accepted its one bootstrap grant.
    #[must_use]
    pub const fn granted(&self) -> bool {
        self.granted.is_some()
    }

    /// The ring epoch at which this shard retired, if it has.
    #[must_use]
    pub const fn retired(&self) -> Option<Epoch> {
        self.retired
    }

    /// The highest version received through a handoff. The version clock must stay above it.
    #[must_use]
    pub const fn version_floor(&self) -> Version {
        self.version_floor
    }

    /// The highest epoch of any range or fence on this volume.
    #[must_use]
    pub fn highest_epoch(&self) -> Epoch {
        let all = RangeSet::full();
        highest_in(&self.floors, &all).max(highest_in(&self.fences, &all))
    }

    /// The owned ranges whose commands are held until a handoff is decided.
    #[must_use]
    pub fn frozen(&self) -> RangeSet {
        self.ranges_of(|side| matches!(side, Side::Source(SourceState::Frozen)))
    }

    /// The ranges that this shard is handing off. Every deletion in them must leave a tombstone,
    /// and no tombstone may be purged: a resumed stream resends the unacknowledged ones.
    #[must_use]
    pub fn captured(&self) -> RangeSet {
        self.ranges_of(|side| matches!(side, Side::Source(state) if state.is_open()))
    }

    /// The ranges that this shard serves once admitted: those that are owned and not frozen.
    #[must_use]
    pub fn serving(&self) -> RangeSet {
        self.owned.ranges().subtract(&self.frozen())
    }

    /// Whether the recorded ring document lists this shard's incarnation as a member.
    #[must_use]
    pub fn is_listed(&self) -> bool {
        self.ring.as_ref().is_some_and(|document| self.shard.is_member_of(document))
    }

    /// Whether the recorded ring document declares the given shard dead.
    #[must_use]
    pub fn is_declared_dead(&self, shard: &Shard) -> bool {
        self.ring.as_ref().is_some_and(|document| shard.is_dead_in(document))
    }

    fn ranges_of(&self, predicate: impl Fn(Side) -> bool) -> RangeSet {
        let matching = self.handoffs.values().filter(|handoff| predicate(handoff.side));
        matching.flat_map(|handoff| handoff.ranges.iter()).collect()
    }

    /// Returns an open handoff that overlaps `ranges`, if any.
    pub(crate) fn open_handoff_in(&self, ranges: &RangeSet) -> Option<HandoffId> {
        // `planted::is` injects a bug for testing, and is false in production builds.
        let blocks = |handoff: &Handoff| match handoff.side {
            Side::Target(TargetState::Owned) => !planted::is(Bug::HandOffBeforeSettled),
            side => side.is_open() && !planted::is(Bug::OverlappingHandoffs),
        };
        let mut open = self.handoffs.iter().filter(|(_, handoff)| blocks(handoff));
        open.find(|(_, handoff)| handoff.ranges.overlaps(ranges)).map(|(id, _)| *id)
    }

    pub(crate) fn take_ownership(&mut self, ranges: &RangeSet, epoch: Epoch) {
        raise(&mut self.floors, ranges, epoch);
        self.given.remove(ranges);
        self.owned.insert(ranges.clone(), epoch);
        self.mark_changed();
    }

    pub(crate) fn add_handoff(&mut self, id: HandoffId, side: Side, terms: &HandoffTerms) {
        raise(&mut self.floors, &terms.ranges, terms.epoch);
        let (HandoffTerms { peer, ranges, epoch }, order) = (terms.clone(), self.next_order);
        let handoff = Handoff { side, peer, ranges, epoch, order, moved: Moved::default() };
        self.next_order += 1;
        self.handoffs.insert(id, handoff);
        self.forget_finished();
        self.mark_changed();
    }

    /// Drops the oldest finished handoffs beyond the limit. Unfinished handoffs are never dropped.
    pub(crate) fn forget_finished(&mut self) {
        let finished = self.handoffs.iter().filter(|(_, handoff)| handoff.side.is_finished());
        let mut finished: Vec<(u64, HandoffId)> =
            finished.map(|(id, handoff)| (handoff.order, *id)).collect();
        finished.sort_unstable();
        let n_excess = finished.len().saturating_sub(MAX_FINISHED_HANDOFFS);
        for (_, id) in finished.into_iter().take(n_excess) {
            self.handoffs.remove(&id);
        }
    }

    /// Removes `ranges` from the selected trims (pending background deletions).
    pub(crate) fn shorten_trims(&mut self, ranges: &RangeSet, is_selected: impl Fn(&Trim) -> bool) {
        for trim in self.trims.iter_mut().filter(|trim| is_selected(trim)) {
            trim.ranges = trim.ranges.subtract(ranges);
        }
        self.trims.retain(|trim| !trim.ranges.is_empty());
        self.mark_changed();
    }
}

pub(crate) fn highest_in(map: &RangeMap<Epoch>, ranges: &RangeSet) -> Epoch {
    map.greatest_in(ranges).unwrap_or(0)
}

/// Raises every point in `ranges` to at least `epoch`. Floors and fences never decrease.
pub(crate) fn raise(map: &mut RangeMap<Epoch>, ranges: &RangeSet, epoch: Epoch) {
    let higher = map.restrict(ranges).ranges_where(|at| *at >= epoch);
    map.insert(ranges.subtract(&higher), epoch);
}
