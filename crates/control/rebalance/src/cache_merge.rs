//! Pure. Lets a cluster shrink although its caches do not fit on the remaining volumes (ADR 55).
//!
//! A shard evicts only keys that it owns, so a handoff must fit beside its full cache. A leaving
//! shard therefore hands off in small steps, and the target scans and evicts after each.

use std::collections::BTreeMap;

use capacity::{Account, Volume, with_margin};
use ring::{Move, Point, RangeSet, RingDocument, RingRange};
use shard_api::ShardState;

use crate::balance::Measurement;
use crate::space::Space;
use crate::view::{Observed, assignment_of};

/// The cached keys of one step are the target's limit divided by this.
const STEP_DIVISOR: u64 = 8;
/// The log that a busy replica retains, which no eviction frees.
const LOG_BYTES: u64 = 64 << 20;

/// Returns the ranges of a move to hand off now, or `None` while its shards are evicting.
/// `is_target_busy` is whether the target takes part in another handoff.
pub(crate) fn next_step(
    document: &RingDocument,
    observed: &Observed,
    one: &Move,
    is_target_busy: bool,
) -> Option<RangeSet> {
    let shards = merging_shards(document, observed, one);
    // A shard that has just started has not measured its volumes yet.
    let needs_steps = |(source, target): &(&ShardState, &ShardState)| {
        source.volumes.is_empty()
            || target.volumes.is_empty()
            || lacks_room(document, observed, target)
    };
    let Some((source, target)) = shards.filter(needs_steps) else {
        return Some(one.ranges.clone());
    };
    let step_bytes = target.eviction.filter(|_| !is_target_busy)?.limit_bytes / STEP_DIVISOR;
    let cached_bytes =
        source.eviction.map(|it| it.data_bytes.saturating_sub(it.permanent_bytes))?;
    let fraction = step_bytes as f64 / cached_bytes.max(1) as f64;
    Some(prefix(&one.ranges, fraction * source.owned.ranges().share()))
}

/// Whether the moves to `next` fit if they are made in steps.
pub(crate) fn fits<'a>(
    next: &RingDocument,
    observed: &Observed,
    moves: impl Iterator<Item = &'a Move>,
    measured: &Measurement,
    space: &Space,
) -> bool {
    let Some(peaks) = peak_sizes(next, observed, moves, measured) else { return false };
    // A cache reclaims its garbage when the space is needed.
    let mut volumes = space.account.volumes().clone();
    let log_bytes = if space.is_replicated { LOG_BYTES } else { 0 };
    for (shard, n_bytes) in volumes.values_mut().flat_map(|volume| &mut volume.stores) {
        if peaks.contains_key(shard) {
            *n_bytes = log_bytes;
        } else if let Some(usage) = observed.states.get(shard).and_then(|state| state.eviction) {
            *n_bytes = usage.data_bytes.saturating_add(log_bytes).min(*n_bytes);
        }
    }
    let space = Space { account: Account::new(volumes), ..space.clone() };
    let mut sizes = measured.sizes(&assignment_of(Some(next)));
    sizes.extend(peaks.clone());
    space.shortages(&peaks).is_empty() && space.final_shortages(sizes).is_empty()
}

/// The most live data that each target has at any step, or `None` unless all moves merge caches.
fn peak_sizes<'a>(
    next: &RingDocument,
    observed: &Observed,
    moves: impl Iterator<Item = &'a Move>,
    measured: &Measurement,
) -> Option<BTreeMap<String, u64>> {
    let mut permanent = BTreeMap::new();
    let mut indivisible = BTreeMap::new();
    let mut peaks = BTreeMap::new();
    for one in moves {
        let (source, target) = merging_shards(next, observed, one)?;
        let usage = target.eviction?;
        let heavy_slots = measured.heavy_bytes_of(one);
        // What cannot be evicted is spread like the ranges, or else lies in heavy slots.
        let at_source = permanent_bytes(source, measured)?;
        let spread = at_source * one.ranges.share() / source.owned.ranges().share();
        let permanent = permanent.entry(&one.target).or_insert(permanent_bytes(target, measured)?);
        *permanent += at_source.min(spread + heavy_slots.iter().sum::<f64>());
        let indivisible = indivisible.entry(&one.target).or_insert(0.0);
        *indivisible = heavy_slots.into_iter().fold(*indivisible, f64::max);
        let step = (usage.limit_bytes / STEP_DIVISOR) as f64 + *indivisible;
        peaks.insert(one.target.clone(), (permanent.max(usage.limit_bytes as f64) + step) as u64);
    }
    Some(peaks)
}

/// What a shard may be unable to evict. That includes any growth since its last report.
fn permanent_bytes(state: &ShardState, measured: &Measurement) -> Option<f64> {
    let usage = state.eviction?;
    let growth = measured.bytes_in(&state.owned.ranges()) - usage.data_bytes as f64;
    Some(usage.max_permanent_bytes? as f64 + growth.max(0.0))
}

/// The source and the target of a move, if both evict and the source is leaving.
fn merging_shards<'a>(
    document: &RingDocument,
    observed: &'a Observed,
    one: &Move,
) -> Option<(&'a ShardState, &'a ShardState)> {
    let cache = |name| observed.states.get(name).filter(|state| state.evicts);
    cache(&one.source).zip(cache(&one.target)).filter(|_| document.member(&one.source).is_none())
}

/// Whether the stores of all leaving shards might not fit on some volume of `target`.
fn lacks_room(document: &RingDocument, observed: &Observed, target: &ShardState) -> bool {
    let sizes = document.leaving.iter().filter_map(|leaver| {
        let volumes = observed.states.get(&leaver.name)?.volumes.values();
        volumes.filter_map(|volume| volume.stores.get(&leaver.name).copied()).max()
    });
    let needed_bytes = with_margin(sizes.fold(0, u64::saturating_add));
    target.volumes.values().map(Volume::max_growth_bytes).any(|room| room < needed_bytes)
}

/// The start of `ranges` that covers this fraction of the ring, rounded up to a whole slot.
fn prefix(ranges: &RangeSet, mut share: f64) -> RangeSet {
    let pieces = ranges.iter().map_while(|range| {
        let length = (share >= 0.0).then_some((share * u128::MAX as f64) as u128)?;
        share -= range.share();
        let last = Point(range.start().0.saturating_add(length)).slot().last();
        RingRange::new(range.start(), last.min(range.last()))
    });
    pieces.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_never_empty_and_splits_no_slot() {
        let slots = |numbers: &[u32]| -> RangeSet {
            numbers.iter().map(|number| Point::of_slot(*number).slot()).collect()
        };
        let all = [1, 2, 5, 6, 9];
        for (n_slots, n_taken) in [(0.0, 1), (1.5, 2), (2.5, 3), (1e30, 5)] {
            let share = n_slots * Point::MIN.slot().share();
            assert_eq!(prefix(&slots(&all), share), slots(&all[..n_taken]));
        }
    }
}
