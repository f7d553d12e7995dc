//! Pure. Decides which backups retention deletes, and which one `latest` means.

mod latest;
mod retention;

use std::collections::BTreeMap;
use std::fmt;

use resp::redis::DATABASES;

pub(crate) use self::latest::{during_import, hidden_by, latest, newest};
pub use self::retention::{Pruning, Retention};
use crate::census::{Amount, Cohort};
use crate::error::Defect;
use crate::layout::BackupPath;
use crate::loss::{self, Loss, Record};
use crate::manifest::Summary;

pub(crate) const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// For how many days a sharp drop in keys or bytes is treated as a possible accident.
pub const DEFAULT_HOLD_DAYS: u32 = 14;
/// A database counts as emptied once it shrinks by this factor. That is stricter than a sharp drop,
/// because single databases, such as queues, vary more than their sum.
const EMPTIED_FACTOR: u64 = 10;
/// Below this, sizes vary too much to indicate a loss.
const MIN_LOST_BYTES: u64 = 1 << 20;
/// Keys that expire sooner after a backup, such as locks, are gone before anyone restores them.
const MIN_REMAINING_TTL_MS: u64 = 5 * 60 * 1000;
/// A backup that is dated further in the future was taken with a wrong clock, or is judged by one.
pub(crate) const MAX_CLOCK_SKEW_MS: u64 = 60 * 60 * 1000;

/// A backup that was found in a location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The IDs of the backup and its cluster.
    pub path: BackupPath,
    /// What its manifest says.
    pub state: State,
}

/// The state of a backup, judging by its manifest alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// The manifest is valid.
    Complete(Summary),
    /// There is no manifest: the backup is running, has failed, or is partly deleted.
    Unfinished,
    /// The manifest is corrupt or inaccessible, or has a newer format.
    Unreadable(Defect),
}

impl Listed {
    /// The contents of the backup, if it is complete.
    pub const fn summary(&self) -> Option<&Summary> {
        match &self.state {
            State::Complete(summary) => Some(summary),
            State::Unfinished | State::Unreadable(_) => None,
        }
    }

    /// Whether the backup is known to come from another cluster than the one named `own`.
    pub(crate) fn is_foreign_to(&self, own: &str) -> bool {
        self.summary().is_some_and(|summary| summary.cluster_name.as_deref() != Some(own))
    }

    pub(crate) fn complete(&self) -> Option<Complete<'_>> {
        Some(Complete { path: &self.path, summary: self.summary()? })
    }

    fn is_in_the_future(&self, now_ms: u64) -> bool {
        self.path.id.unix_ms() > now_ms.saturating_add(MAX_CLOCK_SKEW_MS)
    }
}

/// A backup with a valid manifest.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Complete<'a> {
    pub(crate) path: &'a BackupPath,
    summary: &'a Summary,
}

impl<'a> Complete<'a> {
    /// Equal for the backups of one lineage. Those without one are grouped by cluster ID and name.
    pub(crate) fn lineage(self) -> (&'a str, Option<&'a str>, Option<&'a str>) {
        (&self.path.cluster_id, self.summary.cluster_name.as_deref(), self.summary.lineage_id())
    }

    pub(crate) fn record(self) -> Record {
        let Summary { losses, lineage, .. } = self.summary;
        let repaired = lineage.as_ref().map(|it| it.repaired.clone()).unwrap_or_default();
        Record { id: self.path.id, losses: losses.clone(), repaired }
    }

    fn unix_ms(self) -> u64 {
        self.path.id.unix_ms()
    }

    fn is_younger_than(self, days: u32, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.unix_ms()) < u64::from(days) * DAY_MS
    }
}

/// Two consecutive backups between which data may have been deleted by accident.
#[derive(Clone, Copy, Debug)]
struct Decline<'a> {
    before: Complete<'a>,
    after: Complete<'a>,
    /// The database, if the loss does not show in the total.
    database: Option<u32>,
    /// `keys` or `bytes`.
    unit: &'static str,
    /// Their number before and after.
    counts: (u64, u64),
}

impl fmt::Display for Decline<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { before, after, database, unit, counts: (from, to) } = self;
        let place = database.map(|number| format!(" in database {number}")).unwrap_or_default();
        write!(
            f,
            "the number of {unit}{place} fell from {from} in backup {} to {to} in backup {}",
            before.path.id, after.path.id
        )
    }
}

impl<'a> Decline<'a> {
    /// Looks for a sharp drop, any drop to an unfinished import, or an emptied database.
    fn between(before: Complete<'a>, after: Complete<'a>) -> Option<Self> {
        let loss = |database, unit, counts| Self { before, after, database, unit, counts };
        let old = before.summary;
        let new = after.summary;
        if new.during_import && !old.during_import && new.keys < old.keys {
            return Some(loss(None, "keys", (old.keys, new.keys)));
        }
        [None].into_iter().chain((0..u32::from(DATABASES)).map(Some)).find_map(|database| {
            let Comparison { all, lasting } = Comparison::new(before, after, database)?;
            let is_drop = if database.is_some() { is_emptied } else { is_sharp_drop };
            let loses_keys = |[old, new]: [Amount; 2]| is_drop(old.keys, new.keys);
            let loses_bytes = |[old, new]: [Amount; 2]| {
                is_drop(old.bytes, new.bytes) && old.bytes - new.bytes >= MIN_LOST_BYTES
            };
            let [old, new] = all;
            if loses_keys(all) && loses_keys(lasting) {
                return Some(loss(database, "keys", (old.keys, new.keys)));
            }
            (loses_bytes(all) && loses_bytes(lasting))
                .then(|| loss(database, "bytes", (old.bytes, new.bytes)))
        })
    }
}

/// The amounts in an earlier and a later backup. A loss shows in both pairs: the first also drops
/// when keys expire, and the second when they are given a TTL or an eviction policy.
struct Comparison {
    all: [Amount; 2],
    /// Without the keys that may be evicted, or expire within the time between the backups.
    lasting: [Amount; 2],
}

impl Comparison {
    /// Compares one database or all. Returns `None` if a backup has not counted that database.
    fn new(before: Complete<'_>, after: Complete<'_>, database: Option<u32>) -> Option<Self> {
        let (Some(old), Some(new)) = (&before.summary.cohorts, &after.summary.cohorts) else {
            let amount = |it: &Summary| match database {
                Some(number) => {
                    Some(Amount { keys: *it.database_keys.get(number as usize)?, bytes: 0 })
                }
                None => Some(Amount { keys: it.keys, bytes: it.bytes }),
            };
            let all = [amount(before.summary)?, amount(after.summary)?];
            return Some(Self { all, lasting: all });
        };
        let horizon_ms = after.unix_ms().saturating_sub(before.unix_ms()) + MIN_REMAINING_TTL_MS;
        let is_selected = |it: &&Cohort| database.is_none_or(|number| it.database == number);
        let cohorts = [old, new].map(|cohorts| cohorts.iter().filter(is_selected));
        let may_last = |it: &&Cohort| it.may_last(horizon_ms);
        let all = cohorts.clone().map(|cohorts| cohorts.map(|it| it.amount).sum());
        let lasting: [Amount; 2] =
            cohorts.map(|cohorts| cohorts.filter(may_last).map(|it| it.amount).sum());
        // Whoever backs up a cluster that has nothing but a cache cares about that cache.
        let is_only_cache = database.is_none() && lasting[0].keys == 0;
        Some(Self { all, lasting: if is_only_cache { all } else { lasting } })
    }

    fn is_sharp_drop_in_keys(&self) -> bool {
        [self.all, self.lasting].iter().all(|[old, new]| is_sharp_drop(old.keys, new.keys))
    }
}

fn is_emptied(before: u64, after: u64) -> bool {
    before / EMPTIED_FACTOR >= after.max(1)
}

/// Whether more than half is gone.
pub(crate) const fn is_sharp_drop(before: u64, after: u64) -> bool {
    after.saturating_mul(2) < before
}

/// Finds the declines in a history. Both are oldest first.
fn declines<'a>(history: &[Complete<'a>]) -> Vec<Decline<'a>> {
    history.windows(2).filter_map(|pair| Decline::between(pair[0], pair[1])).collect()
}

/// The accepted losses between `states`, given oldest first. They may span lineages.
pub(crate) fn accepted_losses(states: &[Listed]) -> Vec<Loss> {
    let mut clusters = BTreeMap::<_, Vec<_>>::new();
    for state in states.iter().filter_map(Listed::complete) {
        let (cluster_id, name, _) = state.lineage();
        clusters.entry((cluster_id, name)).or_default().push(state.record());
    }
    clusters.into_values().flat_map(loss::among).collect()
}

/// The newest of the `states` that has this cluster name or, without one, this ID. An unreadable
/// one counts unless a readable one shows that its cluster ID belongs to another name.
pub(crate) fn newest_of<'a>(
    states: &'a [Listed],
    cluster_id: &str,
    name: Option<&str>,
) -> Option<&'a Listed> {
    let is_own = |state: &&Listed| {
        let Some(name) = name else { return state.path.cluster_id == cluster_id };
        let mut siblings = states.iter().filter(|it| it.path.cluster_id == state.path.cluster_id);
        match state.summary() {
            Some(_) => !state.is_foreign_to(name),
            None => !siblings.any(|it| it.is_foreign_to(name)),
        }
    };
    let finished = states.iter().filter(|state| state.state != State::Unfinished);
    finished.filter(is_own).max_by_key(|state| state.path.id)
}

#[cfg(test)]
mod tests;
