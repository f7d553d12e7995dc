//! Pure. Places accepted losses between states, which are backups and restore points (ADR 78).
//!
//! Each state has a copy of the cluster's list of losses. A loss lies between two states exactly if
//! the later one lists it and the earlier one does not.

use std::collections::BTreeSet;

use planted::Bug;
use shard_api::{AcceptedLoss, ClusterSnapshot};

use crate::layout::BackupId;

/// The accepted loss of a shard's data, and the states on both sides of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The shard and its volume.
    pub accepted: AcceptedLoss,
    /// The last state that has the shard's keys. It may belong to another lineage.
    pub before: BackupId,
    /// The first state after the loss.
    pub after: BackupId,
    /// The earlier losses that had been repaired by then. This one may have erased those records.
    repaired: Vec<AcceptedLoss>,
}

/// What a state records about losses.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) id: BackupId,
    /// `None` if the backup, the archiver or the router was of release 0.5.0 or earlier.
    pub(crate) losses: Option<Vec<AcceptedLoss>>,
    /// Those whose keys have been restored.
    pub(crate) repaired: Vec<AcceptedLoss>,
}

/// Two consecutive restore points with a gap, or the start of a chain, between them.
#[derive(Debug)]
pub(crate) struct Gap {
    pub(crate) before: Record,
    pub(crate) after: Record,
    /// The shards whose logs do not span it.
    pub(crate) lost_logs: BTreeSet<String>,
}

impl Gap {
    pub(crate) const fn is_recorded(&self) -> bool {
        self.before.losses.is_some() && self.after.losses.is_some()
    }
}

impl Loss {
    fn new(accepted: &AcceptedLoss, before: &Record, after: &Record) -> Self {
        let repaired = before.repaired.clone();
        Self { accepted: accepted.clone(), before: before.id, after: after.id, repaired }
    }
}

/// The losses in the gaps of an archive.
#[derive(Debug, Default)]
pub(crate) struct Placed {
    /// Oldest first.
    pub(crate) losses: Vec<Loss>,
    /// The points around each lost log that no record confirms as a loss or rules out.
    pub(crate) undecided: Vec<[BackupId; 2]>,
}

/// The list that a state of this snapshot stores.
pub(crate) fn listed(snapshot: &ClusterSnapshot) -> Option<Vec<AcceptedLoss>> {
    let mut losses = snapshot.losses.clone()?;
    if planted::is(Bug::LossLeavesWithShard) {
        losses.retain(|loss| snapshot.shards.iter().any(|shard| shard.name == loss.shard));
    }
    Some(losses)
}

/// The losses that only the `later` list has. There are none unless both are known.
pub(crate) fn added<'a>(
    earlier: Option<&[AcceptedLoss]>,
    later: Option<&'a [AcceptedLoss]>,
) -> Vec<&'a AcceptedLoss> {
    let Some((earlier, later)) = earlier.zip(later) else { return Vec::new() };
    later.iter().filter(|loss| !earlier.contains(loss)).collect()
}

fn between(before: &Record, after: &Record) -> Vec<Loss> {
    let added = added(before.losses.as_deref(), after.losses.as_deref());
    added.into_iter().map(|accepted| Loss::new(accepted, before, after)).collect()
}

/// The losses between the states of one cluster. Both are oldest first.
pub(crate) fn among(states: impl IntoIterator<Item = Record>) -> Vec<Loss> {
    let known = Vec::from_iter(states.into_iter().filter(|state| state.losses.is_some()));
    known.array_windows().flat_map(|[before, after]| between(before, after)).collect()
}

/// Finds the losses in `gaps`, given oldest first. Where a point has no list, a lost log is a loss
/// only if other `states` of the cluster have one of that shard which fits no other gap.
pub(crate) fn place(gaps: &[Gap], states: &[Record]) -> Placed {
    let ends = gaps.iter().flat_map(|gap| [&gap.before, &gap.after]);
    let mut known = Vec::from_iter(ends.chain(states).filter(|state| state.losses.is_some()));
    known.sort_by_key(|state| state.id);
    let mut placed = Placed::default();
    let mut claims = Vec::new();
    for gap in gaps {
        placed.losses.extend(between(&gap.before, &gap.after));
        for shard in gap.lost_logs.iter().filter(|_| !gap.is_recorded()) {
            let Some(later) = known.iter().find(|state| state.id >= gap.after.id) else {
                placed.undecided.push([gap.before.id, gap.after.id]);
                continue;
            };
            let earlier = known.iter().rfind(|state| state.id <= gap.before.id);
            let earlier = earlier.and_then(|state| state.losses.as_deref()).unwrap_or_default();
            let mut fitting = added(Some(earlier), later.losses.as_deref());
            fitting.retain(|loss| loss.shard == *shard);
            claims.extend((!fitting.is_empty()).then_some((gap, fitting)));
        }
    }
    for (index, (gap, fitting)) in claims.iter().enumerate() {
        let n_rivals = |end: usize| claims.iter().take(end).filter(|it| it.1 == *fitting).count();
        match fitting.get(n_rivals(index)).filter(|_| n_rivals(claims.len()) <= fitting.len()) {
            Some(accepted) => placed.losses.push(Loss::new(accepted, &gap.before, &gap.after)),
            None => placed.undecided.push([gap.before.id, gap.after.id]),
        }
    }
    placed.losses.sort_by_key(|loss| loss.after);
    placed
}

/// Reduces the sightings of each loss to the nearest states on both sides, oldest first.
pub(crate) fn narrow(mut sightings: Vec<Loss>) -> Vec<Loss> {
    sightings.sort_by_key(|loss| std::cmp::Reverse(loss.before));
    let mut losses: Vec<Loss> = Vec::new();
    for loss in sightings {
        match losses.iter_mut().find(|known| known.accepted == loss.accepted) {
            Some(known) if loss.after > known.before => known.after = known.after.min(loss.after),
            Some(_) => {}
            None => losses.push(loss),
        }
    }
    losses.reverse();
    losses
}

/// Those of the `losses` from the Unix time `since_ms` on whose keys `state` lacks.
pub(crate) fn unrepaired<'a>(state: &Record, losses: &'a [Loss], since_ms: u64) -> Vec<&'a Loss> {
    let is_listed = |loss: &&Loss| state.losses.iter().flatten().any(|it| *it == loss.accepted);
    let listed = losses.iter().filter(is_listed);
    let repaired = listed.clone().flat_map(|loss| &loss.repaired).chain(&state.repaired);
    let repaired = BTreeSet::from_iter(repaired);
    listed.filter(|it| it.after.unix_ms() >= since_ms && !repaired.contains(&it.accepted)).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn lost(shard: &str, volume: u8) -> AcceptedLoss {
        AcceptedLoss { shard: shard.to_owned(), incarnation: format!("{volume:032x}") }
    }

    fn state(unix_ms: u64, losses: Option<&[AcceptedLoss]>) -> Record {
        let id = BackupId::new(unix_ms, 0).unwrap();
        Record { id, losses: losses.map(<[_]>::to_vec), repaired: Vec::new() }
    }

    fn spans<'a>(losses: impl IntoIterator<Item = &'a Loss>) -> Vec<[u64; 2]> {
        losses.into_iter().map(|it| [it.before, it.after].map(BackupId::unix_ms)).collect()
    }

    #[test]
    fn a_loss_lies_between_the_nearest_states_that_tell() {
        let both = [lost("a", 1), lost("a", 2)];
        let [first, both] = [Some(&both[..1]), Some(&both[..])];
        let backups = among([state(1, None), state(2, first), state(3, None), state(9, both)]);
        assert_eq!(spans(&backups), [[2, 9]]);
        let points = among([state(5, first), state(12, both)]);
        assert_eq!(spans(&narrow([backups, points].concat())), [[5, 9]]);
    }

    #[test]
    fn a_lost_log_is_a_loss_only_if_a_record_confirms_it() {
        let gap = |unix_ms, losses| Gap {
            before: state(unix_ms, losses),
            after: state(unix_ms + 1, losses),
            lost_logs: BTreeSet::from(["a".to_owned()]),
        };
        let [own, other] = [[lost("a", 1)], [lost("b", 1)]];
        let outcome = |gaps: &[Gap], states: &[Record]| {
            let placed = place(gaps, states);
            (spans(&placed.losses), placed.undecided.len())
        };
        let confirmation = [state(9, Some(&own))];
        assert_eq!(outcome(&[gap(3, Some(&own))], &confirmation), (vec![], 0));
        assert_eq!(outcome(&[gap(3, None)], &confirmation), (vec![[3, 4]], 0));
        assert_eq!(outcome(&[gap(3, None)], &[state(9, Some(&other))]), (vec![], 0));
        for witness in [state(1, Some(&own)), state(5, Some(&[]))] {
            assert_eq!(outcome(&[gap(3, None)], &[witness, state(9, Some(&own))]), (vec![], 0));
        }
        assert_eq!(outcome(&[gap(3, None)], &[]), (vec![], 1));
        assert_eq!(outcome(&[gap(3, None), gap(5, None)], &confirmation), (vec![], 2));
    }

    #[test]
    fn a_repair_counts_even_if_a_later_loss_erases_its_record() {
        let both = [lost("a", 1), lost("b", 1)];
        let repaired = Record { repaired: both[..1].to_vec(), ..state(3, Some(&both[..1])) };
        let states =
            [state(1, Some(&[])), state(2, Some(&both[..1])), repaired, state(4, Some(&both))];
        let losses = among(states.clone());
        let missing = states.each_ref().map(|state| spans(unrepaired(state, &losses, 0)));
        assert_eq!(missing, [vec![], vec![[1, 2]], vec![], vec![[3, 4]]]);
        assert!(unrepaired(&states[3], &losses, 5).is_empty());
    }
}
