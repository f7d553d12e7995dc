//! Pure. Decides which backups retention deletes, and which one `latest` means.

mod latest;
mod retention;

use std::fmt;

pub(crate) use self::latest::latest;
pub use self::retention::{Pruning, Retention};
use crate::error::Defect;
use crate::layout::BackupPath;
use crate::manifest::Summary;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// For how many days a sharp drop in the number of keys is treated as a possible accident.
pub const DEFAULT_HOLD_DAYS: u32 = 14;
/// A database counts as emptied once it shrinks by this factor. That is stricter than a sharp drop,
/// because single databases, such as queues, vary more than their sum.
const EMPTIED_FACTOR: u64 = 10;
/// A backup that is dated further in the future was taken with a wrong clock, or is judged by one.
const MAX_CLOCK_SKEW_MS: u64 = 60 * 60 * 1000;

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

    fn unix_ms(self) -> u64 {
        self.path.id.unix_ms()
    }

    fn is_younger_than(self, days: u32, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.unix_ms()) < u64::from(days) * DAY_MS
    }
}

/// Two consecutive backups between which data may have been lost.
#[derive(Clone, Copy, Debug)]
struct Loss<'a> {
    before: Complete<'a>,
    after: Complete<'a>,
    /// The database, if the loss does not show in the total.
    database: Option<usize>,
    /// The number of keys before and after.
    keys: (u64, u64),
}

impl fmt::Display for Loss<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { before, after, database, keys: (from, to) } = self;
        let place = database.map(|number| format!(" in database {number}")).unwrap_or_default();
        write!(
            f,
            "the number of keys{place} fell from {from} in backup {} to {to} in backup {}",
            before.path.id, after.path.id
        )
    }
}

impl<'a> Loss<'a> {
    /// Looks for a sharp drop, any drop to an unfinished import, or an emptied database.
    fn between(before: Complete<'a>, after: Complete<'a>) -> Option<Self> {
        let old = before.summary;
        let new = after.summary;
        let is_refilling = new.during_import && !old.during_import && new.keys < old.keys;
        if is_refilling || is_sharp_drop(old.keys, new.keys) {
            return Some(Self { before, after, database: None, keys: (old.keys, new.keys) });
        }
        let counts = old.database_keys.iter().copied().zip(new.database_keys.iter().copied());
        let (database, keys) =
            counts.enumerate().find(|(_, (from, to))| from / EMPTIED_FACTOR >= (*to).max(1))?;
        Some(Self { before, after, database: Some(database), keys })
    }
}

/// Whether more than half of the keys are gone.
pub(crate) const fn is_sharp_drop(before: u64, after: u64) -> bool {
    after.saturating_mul(2) < before
}

/// Finds the losses in a history. Both are oldest first.
fn losses<'a>(history: &[Complete<'a>]) -> Vec<Loss<'a>> {
    history.windows(2).filter_map(|pair| Loss::between(pair[0], pair[1])).collect()
}

#[cfg(test)]
mod tests;
