//! Pure. Detects lost ranges, which have no owner because the volume that owned them is gone.
//!
//! Nothing is declared lost while a volume that may own ranges is merely unreachable. A range is
//! not lost either if a source has recorded handing it off to a shard that is still present.

use std::collections::BTreeMap;

use handoff::{Epoch, Shard};
use ring::{RangeMap, RangeSet, RingRange};
use shard_api::Phase as Step;

use crate::status::LostVolume;
use crate::view::{Presence, View};

/// The losses that follow from the shards' combined state.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    /// Lost volumes that are not marked dead yet, with their ranges.
    pub(crate) lost: Vec<LostVolume>,
    /// Ranges that may be granted again because their loss has been accepted.
    pub(crate) accepted_ranges: RangeSet,
    /// Messages for users about unowned ranges that are not known to be lost.
    pub(crate) reasons: Vec<String>,
    /// Whether every volume is present and every range has an owner.
    pub(crate) is_clean: bool,
}

pub(crate) fn find(view: &View<'_>, assignment: &RangeMap<String>) -> Losses {
    // Members may own ranges, and so may former members that have not retired.
    let (mut lost, mut unreachable) = (BTreeMap::new(), Vec::new());
    for owner in view.document.listed().filter_map(Shard::of) {
        match view.presence(&owner) {
            Presence::Present => {}
            Presence::Unreachable => unreachable.push(owner.name),
            Presence::Replaced => drop(lost.insert(owner, Vec::new())),
        }
    }
    let unowned = view.unowned();
    let mut losses = Losses::default();
    if !unreachable.is_empty() {
        if !unowned.is_empty() {
            losses.reasons.push(format!(
                "{:.1}% of the ring has no reachable owner; waiting for {}",
                unowned.share() * 100.0,
                unreachable.join(", ")
            ));
        }
        return losses;
    }
    // A lost target may already have taken ownership of the ranges that its source froze.
    for one in view.open_handoffs.values().filter(|one| one.at_source == Some(Step::Frozen)) {
        let target = &one.handoff.target;
        if view.presence(target) == Presence::Replaced && !target.is_dead_in(view.document) {
            lost.entry(target.clone()).or_default().extend(one.handoff.ranges.iter());
        }
    }
    losses.accepted_ranges =
        attribute_unowned(view, assignment, &unowned, &mut lost, &mut losses.reasons);
    losses.lost = lost
        .into_iter()
        .map(|(shard, ranges)| {
            let ranges: RangeSet = ranges.into_iter().collect();
            LostVolume { shard, share: ranges.share(), ranges }
        })
        .collect();
    losses.is_clean = losses.lost.is_empty() && unowned.is_empty();
    losses
}

/// Attributes each unowned range to a lost volume. Returns the remaining ranges, which were lost
/// with volumes that are already marked dead.
fn attribute_unowned(
    view: &View<'_>,
    assignment: &RangeMap<String>,
    unowned: &RangeSet,
    lost: &mut BTreeMap<Shard, Vec<RingRange>>,
    reasons: &mut Vec<String>,
) -> RangeSet {
    let given = view.last_given(unowned);
    let mut without_record = unowned.subtract(&given.ranges());
    let mut in_transit_share = 0.0;
    for (range, (_, shard)) in given.iter() {
        if let Some(ranges) = lost.get_mut(*shard) {
            ranges.push(range);
        } else if view.presence(shard) == Presence::Present {
            in_transit_share += range.share();
        } else {
            without_record = without_record.union(&range.into());
        }
    }
    if in_transit_share > 0.0 {
        reasons.push(format!("{:.1}% of the ring is changing owners", in_transit_share * 100.0));
    }
    if without_record.is_empty() {
        return without_record;
    }
    // A range without a handoff record could have been on any lost volume. Prefer the shard that
    // the ring assigns it to.
    let gone: Vec<Shard> = lost.keys().cloned().collect();
    if let Some(first) = gone.first() {
        for (range, owner) in assignment.restrict(&without_record).iter() {
            let likely = gone.iter().find(|shard| shard.name == *owner).unwrap_or(first);
            lost.entry(likely.clone()).or_default().push(range);
        }
        return RangeSet::default();
    }
    if view.has_unsettled_dead() && in_transit_share == 0.0 {
        return without_record;
    }
    reasons.push(format!(
        "{:.1}% of the ring has no owner for an unknown reason and will not be reassigned",
        without_record.share() * 100.0
    ));
    RangeSet::default()
}

/// Returns the epoch at which to fence these ranges, so that shards reject older claims to them. An
/// existing fence's epoch is reused if no later handoff of the ranges is known.
pub(crate) fn fence_epoch(view: &View<'_>, ranges: &RangeSet) -> Epoch {
    let fences = view.shards.iter().filter_map(|state| state.fences.greatest_in(ranges));
    let fence = fences.max().unwrap_or(0);
    let given = view.last_given(ranges);
    let given = given.iter().map(|(_, (epoch, _))| *epoch);
    let handoffs = view.shards.iter().flat_map(|state| &state.handoffs);
    let handoffs = handoffs.filter(|one| one.ranges.overlaps(ranges)).map(|one| one.epoch);
    let latest = given.chain(handoffs).max().unwrap_or(0);
    if fence > latest { fence } else { view.next_epoch() }
}
