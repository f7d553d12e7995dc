//! Pure. Which ranges are lost: owned by nobody, because the volume that owned them is gone.
//!
//! Unreachable is not gone: while a volume that may own something does not answer, nothing is
//! declared lost. Nor is what a record says to be on its way to a server that is there.

use std::collections::BTreeMap;

use handoff::{Epoch, Server};
use ring::{RangeMap, RangeSet, RingRange};
use shard_api::Phase as Step;

use crate::status::Lost;
use crate::view::{Presence, View};

/// What the nodes together say of losses.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    /// Volumes that are gone and not declared so, with what only they had.
    pub(crate) lost: Vec<Lost>,
    /// What may be granted anew: its loss has been accepted.
    pub(crate) accepted: RangeSet,
    /// What nobody owns without a loss, for people.
    pub(crate) reasons: Vec<String>,
    /// Whether every volume is there and every point has an owner.
    pub(crate) is_clean: bool,
}

pub(crate) fn find(view: &View<'_>, assignment: &RangeMap<String>) -> Losses {
    // Whoever may own something: members, and former ones that have not retired.
    let (mut lost, mut away) = (BTreeMap::new(), Vec::new());
    for owner in view.document.listed().filter_map(Server::of) {
        match view.presence(&owner) {
            Presence::Present => {}
            Presence::Away => away.push(owner.name),
            Presence::Gone => drop(lost.insert(owner, Vec::new())),
        }
    }
    let unowned = view.unowned();
    let mut losses = Losses::default();
    if !away.is_empty() {
        if !unowned.is_empty() {
            losses.reasons.push(format!(
                "{:.1} % of the ring has no owner that answers; waiting for {}",
                unowned.share() * 100.0,
                away.join(", ")
            ));
        }
        return losses;
    }
    // A volume that is gone may have owned what its source had frozen for it.
    for one in view.open.values().filter(|one| one.at_source == Some(Step::Frozen)) {
        let target = &one.handoff.target;
        if view.presence(target) == Presence::Gone && !target.is_dead_in(view.document) {
            lost.entry(target.clone()).or_default().extend(one.handoff.ranges.iter());
        }
    }
    losses.accepted = attribute(view, assignment, &unowned, &mut lost, &mut losses.reasons);
    losses.lost = lost
        .into_iter()
        .map(|(server, ranges)| {
            let ranges: RangeSet = ranges.into_iter().collect();
            Lost { server, share: ranges.share(), ranges }
        })
        .collect();
    losses.is_clean = losses.lost.is_empty() && unowned.is_empty();
    losses
}

/// Tells whose loss each unowned piece is. What is left was lost with volumes that have been
/// declared dead; that is returned.
fn attribute(
    view: &View<'_>,
    assignment: &RangeMap<String>,
    unowned: &RangeSet,
    lost: &mut BTreeMap<Server, Vec<RingRange>>,
    reasons: &mut Vec<String>,
) -> RangeSet {
    let given = view.last_given(unowned);
    let mut without_record = unowned.subtract(&given.ranges());
    let mut on_its_way = 0.0;
    for (range, (_, server)) in given.iter() {
        if let Some(ranges) = lost.get_mut(*server) {
            ranges.push(range);
        } else if view.presence(server) == Presence::Present {
            on_its_way += range.share();
        } else {
            without_record = without_record.union(&range.into());
        }
    }
    if on_its_way > 0.0 {
        reasons.push(format!("{:.1} % of the ring is between two owners", on_its_way * 100.0));
    }
    if without_record.is_empty() {
        return without_record;
    }
    // Without a record it was never given away: any volume that is gone may have had it, first of
    // all the one whose name the ring has for it.
    let gone: Vec<Server> = lost.keys().cloned().collect();
    if let Some(first) = gone.first() {
        for (range, owner) in assignment.restrict(&without_record).iter() {
            let likely = gone.iter().find(|server| server.name == *owner).unwrap_or(first);
            lost.entry(likely.clone()).or_default().push(range);
        }
        return RangeSet::default();
    }
    if view.has_unsettled_dead() && on_its_way == 0.0 {
        return without_record;
    }
    reasons.push(format!(
        "nobody owns {:.1} % of the ring and no record says why; nothing is granted anew",
        without_record.share() * 100.0
    ));
    RangeSet::default()
}

/// The epoch of the fence over these ranges: that of one that has been begun, if nothing later is
/// known of the ranges, else a new one.
pub(crate) fn fence_epoch(view: &View<'_>, ranges: &RangeSet) -> Epoch {
    let fences = view.nodes.iter().filter_map(|state| state.fences.greatest_in(ranges));
    let fence = fences.max().unwrap_or(0);
    let given = view.last_given(ranges);
    let given = given.iter().map(|(_, (epoch, _))| *epoch);
    let handoffs = view.nodes.iter().flat_map(|state| &state.handoffs);
    let handoffs = handoffs.filter(|one| one.ranges.overlaps(ranges)).map(|one| one.epoch);
    let latest = given.chain(handoffs).max().unwrap_or(0);
    if fence > latest { fence } else { view.next_epoch() }
}
