//! Pure. Invariants on the ownership and handoff state that shards report around a crash.

use ring::RangeSet;
use shard_api::{Phase, ShardState};

/// Fails if a shard has lost any durable state that it reported before the crash.
pub(super) fn require_persisted(before: &ShardState, after: &ShardState) -> Result<(), String> {
    let name = &before.shard.name;
    let forgot = |what: &str, before: &dyn std::fmt::Debug, after: &dyn std::fmt::Debug| {
        Err(format!("{name} forgot its {what}: {before:?} before the crash, {after:?} after it"))
    };
    if before.shard != after.shard || before.cluster != after.cluster {
        return forgot("identity", &before.shard, &after.shard);
    }
    let numbers = |state: &ShardState| {
        [
            ("term", state.term),
            ("ring", state.ring_epoch),
            ("highest epoch", state.highest_epoch),
            ("grant", state.granted.into()),
            ("retirement", state.retired.unwrap_or(0)),
        ]
    };
    for ((what, before), (_, after)) in numbers(before).into_iter().zip(numbers(after)) {
        if after < before {
            return forgot(what, &before, &after);
        }
    }
    for handoff in &before.handoffs {
        let Some(known) = after.handoffs.iter().find(|known| known.id == handoff.id) else {
            // Finished handoffs may be pruned, oldest first.
            if handoff.finished {
                continue;
            }
            return forgot("handoff", handoff, &"nothing");
        };
        if rank(known.phase) < rank(handoff.phase)
            || rank(known.phase) == DECIDED
                && rank(handoff.phase) == DECIDED
                && known.phase != handoff.phase
        {
            return forgot("outcome of a handoff", &handoff.phase, &known.phase);
        }
    }
    for (range, epoch) in before.owned.iter() {
        let ranges = RangeSet::from(range);
        let still = after.owned.restrict(&ranges);
        let given = after.given.restrict(&ranges);
        let fell = still.iter().map(|(_, now)| *now).chain(given.iter().map(|(_, g)| g.epoch));
        if fell.min().is_some_and(|now| now < *epoch) {
            return forgot("epoch of a range", epoch, &(still, given));
        }
        if !still.ranges().union(&given.ranges()).covers(&ranges) {
            return forgot("owned ranges", &ranges, &(still, given));
        }
    }
    for (range, given) in before.given.iter() {
        let ranges = RangeSet::from(range);
        let owned = after.owned.restrict(&ranges);
        if owned.iter().any(|(_, epoch)| *epoch <= given.epoch) {
            return forgot("handed-off ranges", given, &owned);
        }
    }
    Ok(())
}

const DECIDED: u8 = 2;

/// Orders the phases of a handoff from earliest to latest.
const fn rank(phase: Phase) -> u8 {
    match phase {
        Phase::Copying | Phase::Receiving => 0,
        Phase::Frozen => 1,
        Phase::Owned | Phase::Given | Phase::Dropped | Phase::Refused => DECIDED,
    }
}

/// Requires that no point is served by both shards. If both own a point, the one with the lower
/// epoch must be a frozen source, which holds commands until it receives the decision.
pub(super) fn require_one_owner(one: &ShardState, two: &ShardState) -> Result<(), String> {
    for (range, epoch) in one.owned.iter() {
        for (common, other) in two.owned.restrict(&RangeSet::from(range)).iter() {
            let (lower, higher) = if epoch < other { (one, two) } else { (two, one) };
            if epoch == other || !frozen(lower).covers(&RangeSet::from(common)) {
                return Err(format!(
                    "{} and {} both serve {common:?}: {lower:?} {higher:?}",
                    lower.shard.name, higher.shard.name
                ));
            }
        }
    }
    Ok(())
}

fn frozen(state: &ShardState) -> RangeSet {
    let frozen = state.handoffs.iter().filter(|handoff| handoff.phase == Phase::Frozen);
    frozen.flat_map(|handoff| handoff.ranges.iter()).collect()
}

/// Requires that every point has exactly one owner and that no handoff is in progress.
pub(super) fn require_settled(one: &ShardState, two: &ShardState) -> Result<(), String> {
    for state in [one, two] {
        if let Some(open) = state.handoffs.iter().find(|handoff| !handoff.finished) {
            return Err(format!("{} has an unfinished handoff: {open:?}", state.shard.name));
        }
    }
    let (a, b) = (one.owned.ranges(), two.owned.ranges());
    if !a.intersection(&b).is_empty() || a.union(&b) != RangeSet::full() {
        return Err(format!("{} owns {a:?}, {} owns {b:?}", one.shard.name, two.shard.name));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
