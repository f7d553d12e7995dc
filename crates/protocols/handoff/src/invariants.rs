//! Pure. The invariants of the ownership protocol, as predicates over snapshots of shards. Used by
//! the model checker, the simulation, tests and runtime checks; docs/internals/protocol.md lists
//! their names.

use std::collections::BTreeMap;

use ring::{Point, RangeMap, RangeSet};

use crate::Version;
use crate::decisions::Decisions;
use crate::record::{Handoff, Side};
use crate::source::SourceState;
use crate::target::TargetState;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{invariant} is violated: {detail}")]
pub struct Violation {
    /// The name of the invariant.
    pub invariant: &'static str,
    /// A description of the offending state.
    pub detail: String,
}

type CheckResult = Result<(), Violation>;

/// The parts of a record that the invariants depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stored {
    /// The record's version.
    pub version: Version,
    /// `true` for a value, `false` for a tombstone.
    pub live: bool,
}

/// Records by point and key.
pub type Records = BTreeMap<(Point, Vec<u8>), Stored>;

/// The state of one shard at one instant.
#[derive(Clone, Debug)]
pub struct Snapshot<'a> {
    /// The shard's durable ownership state.
    pub decisions: &'a Decisions,
    /// The ranges that the shard is serving. Empty while it is down or not admitted.
    pub serving: RangeSet,
    /// The records visible to commands.
    pub records: &'a Records,
}

impl Snapshot<'_> {
    fn name(&self) -> &str {
        &self.decisions.shard().name
    }

    /// Whether the shard has this version or a later one. A missing record satisfies an expected
    /// tombstone, which may have been purged.
    fn holds(&self, name: &(Point, Vec<u8>), expected: Stored) -> bool {
        match self.records.get(name) {
            Some(found) => found.version >= expected.version,
            None => !expected.live,
        }
    }
}

fn verdict(holds: bool, invariant: &'static str, detail: impl FnOnce() -> String) -> CheckResult {
    if holds { Ok(()) } else { Err(Violation { invariant, detail: detail() }) }
}

/// OneOwner: no two shards serve the same point at the same time.
///
/// # Errors
/// Fails if two served ranges overlap.
pub fn one_owner(shards: &[Snapshot<'_>]) -> CheckResult {
    let mut seen = RangeSet::default();
    for shard in shards {
        let twice = seen.intersection(&shard.serving);
        verdict(twice.is_empty(), "OneOwner", || {
            format!("{} and another shard both serve {twice:?}", shard.name())
        })?;
        seen = seen.union(&shard.serving);
    }
    Ok(())
}

/// NoOrphan: after bootstrap, every point has a recorded owner, though it may be frozen.
///
/// # Errors
/// Fails if a point in `all` has no owner.
pub fn no_orphan(shards: &[Snapshot<'_>], all: &RangeSet) -> CheckResult {
    let owned = shards
        .iter()
        .fold(RangeSet::default(), |owned, shard| owned.union(&shard.decisions.owned().ranges()));
    let orphans = all.subtract(&owned);
    verdict(orphans.is_empty(), "NoOrphan", || format!("no shard owns {orphans:?}"))
}

/// NoLostAck: the shard that serves a point has every acknowledged write to it, or a later one.
/// NoResurrection: it has no value older than an acknowledged deletion. The caller must leave out
/// expired keys.
///
/// # Errors
/// Fails if an acknowledged value is missing or a deleted value has reappeared.
pub fn all_acknowledged(shards: &[Snapshot<'_>], acknowledged: &Records) -> CheckResult {
    for (name, expected) in acknowledged {
        let invariant = if expected.live { "NoLostAck" } else { "NoResurrection" };
        for shard in shards.iter().filter(|shard| shard.serving.contains(name.0)) {
            verdict(shard.holds(name, *expected), invariant, || {
                let found = shard.records.get(name);
                format!("{} serves {name:?} as {found:?}, not {expected:?}", shard.name())
            })?;
        }
    }
    Ok(())
}

/// NoServeBeforeData: when a target takes ownership, it has every record that the frozen source has
/// on disk.
///
/// # Errors
/// Fails if the target has just taken ownership, and lacks a record or its source is not frozen.
pub fn no_serve_before_data(
    source: &Snapshot<'_>,
    target_before: &Decisions,
    target: &Snapshot<'_>,
) -> CheckResult {
    for (id, handoff) in target.decisions.handoffs() {
        let state_before = target_before.handoffs().get(id).and_then(Handoff::target_state);
        let decided = handoff.target_state() == Some(TargetState::Owned)
            && state_before != handoff.target_state();
        if !decided || handoff.peer != *source.decisions.shard() {
            continue;
        }
        let source_state = source.decisions.handoffs().get(id).and_then(Handoff::source_state);
        verdict(source_state == Some(SourceState::Frozen), "NoServeBeforeData", || {
            format!("{} took ownership in {id} while its source is {source_state:?}", target.name())
        })?;
        for (name, expected) in
            source.records.iter().filter(|(name, _)| handoff.ranges.contains(name.0))
        {
            verdict(target.holds(name, *expected), "NoServeBeforeData", || {
                format!("{} took ownership in {id} without {name:?} {expected:?}", target.name())
            })?;
        }
    }
    Ok(())
}

/// NoDeleteBeforeOwned: a source drops no record while its handoff is undecided, and deletions
/// leave tombstones. `before` holds the records that were durable and not yet overwritten.
///
/// # Errors
/// Fails if a record in an open handoff has disappeared or reverted to an older version.
pub fn no_delete_before_owned(before: &Snapshot<'_>, after: &Snapshot<'_>) -> CheckResult {
    let open = before.decisions.captured().intersection(&after.decisions.captured());
    for (name, stored) in before.records.iter().filter(|((point, _), _)| open.contains(*point)) {
        let kept = after.records.get(name).is_some_and(|found| found.version >= stored.version);
        verdict(kept, "NoDeleteBeforeOwned", || {
            format!("{} no longer has {name:?} {stored:?}", after.name())
        })?;
    }
    Ok(())
}

/// NoDeniedWrite: while a handoff is undecided, its target holds no write that the source could
/// still lose. `source` holds only durable records; `target` holds all of its records.
///
/// # Errors
/// Fails if the target has a record that is missing or older at the source.
pub fn no_denied_write(source: &Snapshot<'_>, target: &Snapshot<'_>) -> CheckResult {
    for (id, handoff) in target.decisions.handoffs() {
        let source_state = source.decisions.handoffs().get(id).and_then(Handoff::source_state);
        let is_undecided = handoff.target_state() == Some(TargetState::Receiving)
            && handoff.peer == *source.decisions.shard()
            && source_state.is_some_and(SourceState::is_open);
        if !is_undecided {
            continue;
        }
        let received = target.records.iter().filter(|(name, _)| handoff.ranges.contains(name.0));
        for (name, stored) in received {
            let known = source.records.get(name).is_some_and(|own| own.version >= stored.version);
            verdict(known, "NoDeniedWrite", || {
                format!("{} got {name:?} {stored:?} in {id} before it was durable", target.name())
            })?;
        }
    }
    Ok(())
}

/// EpochMonotone: the epoch of a range never decreases on any volume.
///
/// # Errors
/// Fails if an ownership epoch, a fence or a floor has decreased.
pub fn epoch_monotone(before: &Decisions, after: &Decisions) -> CheckResult {
    let pairs = [(&before.floors, &after.floors), (&before.fences, &after.fences)];
    for (old, new) in pairs {
        for (range, epoch) in old.iter() {
            let kept = new.ranges_where(|at| at >= epoch).covers(&range.into());
            verdict(kept, "EpochMonotone", || format!("{range:?} fell below {epoch}"))?;
        }
    }
    for (range, epoch) in before.owned.iter() {
        let still = after.owned.restrict(&range.into());
        let fell = still.ranges_where(|at| at < epoch);
        verdict(fell.is_empty(), "EpochMonotone", || format!("{fell:?} fell below {epoch}"))?;
    }
    Ok(())
}

/// TermMonotone: the coordinator term that a shard has recorded never decreases.
///
/// # Errors
/// Fails if the term is lower in `after` than in `before`.
pub fn term_monotone(before: &Decisions, after: &Decisions) -> CheckResult {
    verdict(after.term() >= before.term(), "TermMonotone", || {
        format!("{} went back to term {}", after.shard().name, after.term())
    })
}

/// OneHandoff: a shard has at most one open handoff for any point. A source owns all of a handoff's
/// ranges, and an undecided target owns none of them.
///
/// # Errors
/// Fails if two open handoffs overlap, or one contradicts the recorded ownership.
pub fn one_handoff(decisions: &Decisions) -> CheckResult {
    let owned = decisions.owned().ranges();
    let mut open = RangeSet::default();
    for (id, handoff) in decisions.handoffs().iter().filter(|(_, h)| h.side.is_open()) {
        verdict(!open.overlaps(&handoff.ranges), "OneHandoff", || format!("{id} overlaps"))?;
        let consistent = match handoff.side {
            Side::Source(_) | Side::Target(TargetState::Owned) => owned.covers(&handoff.ranges),
            Side::Target(_) => !owned.overlaps(&handoff.ranges),
        };
        verdict(consistent, "OneHandoff", || format!("{id} contradicts the ownership"))?;
        open = open.union(&handoff.ranges);
    }
    Ok(())
}

/// EventuallyDone: ownership matches the ring, and all handoffs and deletions have finished. Only
/// holds once faults have stopped for long enough.
///
/// # Errors
/// Fails if ownership differs from the ring, or a handoff, trim or stray record remains.
pub fn eventually_done(shards: &[Snapshot<'_>], ring: &RangeMap<String>) -> CheckResult {
    for shard in shards {
        let expected = ring.ranges_where(|owner| owner == shard.name());
        let owned = shard.decisions.owned().ranges();
        verdict(owned == expected, "EventuallyDone", || {
            format!("{} owns {owned:?}, not {expected:?}", shard.name())
        })?;
        let mut handoffs = shard.decisions.handoffs().iter();
        let open = handoffs.find(|(_, handoff)| !handoff.side.is_finished());
        verdict(open.is_none(), "EventuallyDone", || format!("{open:?} is not finished"))?;
        verdict(shard.decisions.trims().is_empty(), "EventuallyDone", || {
            format!("{} still has records to delete", shard.name())
        })?;
        let stray = shard
            .records
            .iter()
            .find(|((point, _), stored)| !owned.contains(*point) || !stored.live);
        verdict(stray.is_none(), "EventuallyDone", || {
            format!("{} holds the stray record {stray:?}", shard.name())
        })?;
    }
    Ok(())
}

/// EventuallyDone, from the clients' point of view: every point is served.
///
/// # Errors
/// Fails if no shard serves some point in `all`.
pub fn all_served(shards: &[Snapshot<'_>], all: &RangeSet) -> CheckResult {
    let served =
        shards.iter().fold(RangeSet::default(), |served, shard| served.union(&shard.serving));
    let rest = all.subtract(&served);
    verdict(rest.is_empty(), "EventuallyDone", || format!("no shard serves {rest:?}"))
}

/// LastOut: a shard is removed only after it has retired.
///
/// # Errors
/// Fails if the shard has not retired or still owns a range.
pub fn last_out(removed: &Decisions) -> CheckResult {
    let out = removed.retired().is_some() && removed.owned().is_empty();
    verdict(out, "LastOut", || format!("{} is not retired", removed.shard().name))
}
