//! Pure. Decides which backups to delete. Only a later backup of its own lineage displaces one.

use std::collections::{BTreeMap, BTreeSet};

use super::{Complete, DAY_MS, DEFAULT_HOLD_DAYS, Listed, State, declines};
use crate::loss;

/// A younger backup without a manifest may still be running.
const MAX_UNFINISHED_AGE_MS: u64 = 7 * DAY_MS;

/// Which complete backups to keep. All stay unless `keep_last` or `keep_days` is above 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Keeps this many of the newest backups.
    pub keep_last: Option<u32>,
    /// Keeps the backups that are younger than this many days.
    pub keep_days: Option<u32>,
    /// Keeps the backups on both sides of a sharp drop or a loss for this many days after it.
    /// The later one is the evidence of the drop, even once clients have written new keys.
    pub hold_days: u32,
}

impl Default for Retention {
    fn default() -> Self {
        Self { keep_last: None, keep_days: None, hold_days: DEFAULT_HOLD_DAYS }
    }
}

/// Backups divided by a retention policy. Both lists are oldest first.
#[derive(Clone, Debug)]
pub struct Pruning {
    /// The backups that the policy does not keep.
    pub pruned: Vec<Listed>,
    /// The backups that stay.
    pub kept: Vec<Listed>,
    /// Why more backups stay than the user may expect.
    pub warnings: Vec<String>,
}

impl Retention {
    /// Applies the policy to each lineage among `backups`, given oldest first. A backup with an
    /// unreadable manifest or a date in the future stays, and displaces no other.
    pub(crate) fn apply(self, backups: &[Listed], now_ms: u64) -> Pruning {
        let mut lineages = BTreeMap::<_, Vec<_>>::new();
        let past = backups.iter().filter(|backup| !backup.is_in_the_future(now_ms));
        for backup in past.filter_map(Listed::complete) {
            lineages.entry(backup.lineage()).or_default().push(backup);
        }
        let mut expired = BTreeSet::new();
        let mut warnings = Vec::new();
        if self.keep_last.max(self.keep_days) == Some(0) {
            let warning =
                "a limit of 0 prunes nothing; to keep only the newest, pass --keep-last 1";
            warnings.push(warning.to_owned());
        }
        for history in lineages.values() {
            expired.extend(self.expired(history, now_ms).map(|backup| backup.path));
            if let Some(last_with_keys) = history.iter().rfind(|it| it.summary.keys > 0) {
                expired.remove(last_with_keys.path);
            }
            if let Some([encrypted, plain]) = self.end_of_encryption(history, now_ms) {
                expired.remove(encrypted.path);
                expired.remove(plain.path);
                warnings.push(format!(
                    "the backups after {} are not encrypted, so it is kept for {} days; if that \
                     is a mistake, delete them and pass --key-file",
                    encrypted.path.id, self.hold_days
                ));
            }
            for loss in loss::among(history.iter().map(|backup| backup.record())) {
                let age_ms = now_ms.saturating_sub(loss.after.unix_ms());
                if age_ms < u64::from(self.hold_days) * DAY_MS {
                    expired.retain(|path| path.id != loss.before && path.id != loss.after);
                    warnings.push(format!(
                        "shard {} was lost after backup {}, which is kept for at least {} days",
                        loss.accepted.shard.escape_debug(),
                        loss.before,
                        self.hold_days
                    ));
                }
            }
            let mut held = declines(history);
            held.retain(|loss| loss.after.is_younger_than(self.hold_days, now_ms));
            for loss in &held {
                expired.remove(loss.before.path);
                expired.remove(loss.after.path);
            }
            warnings.extend(held.last().map(|loss| {
                format!("{loss}; both are kept for at least {} days from then", self.hold_days)
            }));
        }
        let (pruned, kept) = backups.iter().cloned().partition(|backup| match backup.state {
            State::Complete(_) => expired.contains(&backup.path),
            State::Unfinished => {
                now_ms.saturating_sub(backup.path.id.unix_ms()) > MAX_UNFINISHED_AGE_MS
            }
            State::Unreadable(_) => false,
        });
        Pruning { pruned, kept, warnings }
    }

    /// Like [`Self::apply`], but only for the lineage of the last backup, which has just been made.
    pub(crate) fn apply_to_newest(self, backups: &[Listed], now_ms: u64) -> Pruning {
        let lineage = backups.last().and_then(Listed::complete).map(Complete::lineage);
        let is_foreign =
            |it: &Listed| it.complete().is_some_and(|it| Some(it.lineage()) != lineage);
        let own: Vec<_> = backups.iter().filter(|it| !is_foreign(it)).cloned().collect();
        let mut pruning = self.apply(&own, now_ms);
        // A cluster with another name, such as a copy in another namespace, causes no ambiguity.
        let name = lineage.and_then(|(_, name, _)| name);
        let mut earlier = backups.iter().rev().skip(1).filter(|it| it.summary().is_some());
        let previous = earlier.find(|it| {
            let other = it.summary().and_then(|summary| summary.cluster_name.as_deref());
            name.zip(other).is_none_or(|(name, other)| name == other)
        });
        if lineage.is_none() {
            pruning
                .warnings
                .push("the new manifest cannot be read; see `ringkv backup list`".into());
        } else if let Some(previous) = previous.filter(|it| is_foreign(it)) {
            pruning.warnings.push(format!(
                "the previous backup with this cluster ID, {}, has another lineage: one of the \
                 clusters was copied, recreated or upgraded, and this one prunes only its own \
                 backups; if both are running, give each its own location",
                previous.path.id
            ));
        }
        pruning
    }

    /// The oldest Unix time that an archive must be able to restore, given the complete backups of
    /// its lineage, oldest first. `None` keeps everything.
    pub(crate) fn oldest_kept_ms(self, backups: &[Listed], now_ms: u64) -> Option<u64> {
        let days = self.keep_days.filter(|days| *days > 0);
        let by_age = days.map(|days| now_ms.saturating_sub(u64::from(days) * DAY_MS));
        let past = backups.iter().rev().filter(|backup| !backup.is_in_the_future(now_ms));
        let n_kept = self.keep_last.unwrap_or(0) as usize;
        if by_age.is_none() && past.clone().count() < n_kept {
            return None;
        }
        past.take(n_kept).map(|backup| backup.path.id.unix_ms()).chain(by_age).min()
    }

    /// The last encrypted backup of a lineage and its successor, if that is recent.
    fn end_of_encryption<'a>(
        self,
        history: &[Complete<'a>],
        now_ms: u64,
    ) -> Option<[Complete<'a>; 2]> {
        let last = history.iter().rposition(|backup| backup.summary.encrypted)?;
        let pair = history.get(last..)?.first_chunk().copied();
        pair.filter(|[_, plain]| plain.is_younger_than(self.hold_days, now_ms))
    }

    /// The backups of one lineage that neither `keep_last` nor `keep_days` keeps.
    fn expired<'a>(
        self,
        history: &[Complete<'a>],
        now_ms: u64,
    ) -> impl Iterator<Item = Complete<'a>> {
        let n_kept = match (self.keep_last, self.keep_days) {
            (None | Some(0), None | Some(0)) => history.len(),
            (keep_last, _) => keep_last.unwrap_or(0).max(1) as usize,
        };
        let older = history.iter().copied().rev().skip(n_kept);
        older.filter(move |backup| !backup.is_younger_than(self.keep_days.unwrap_or(0), now_ms))
    }
}
