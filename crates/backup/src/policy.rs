//! Pure. Decides which backups retention deletes, and which one `latest` means.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::Defect;
use crate::layout::BackupPath;
use crate::manifest::Summary;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// A younger backup without a manifest may still be running.
const MAX_UNFINISHED_AGE_MS: u64 = 7 * DAY_MS;
/// A backup that is dated further in the future was taken with a wrong clock, or is judged by one.
const MAX_CLOCK_SKEW_MS: u64 = 60 * 60 * 1000;
/// Keeps the message within the 4 KiB of a termination log.
const MAX_CHOICES_SHOWN: usize = 10;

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
    /// The manifest is corrupt, or has a newer format.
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

    fn is_in_the_future(&self, now_ms: u64) -> bool {
        self.path.id.unix_ms() > now_ms.saturating_add(MAX_CLOCK_SKEW_MS)
    }
}

/// Which complete backups to keep. A backup stays if either rule keeps it, or if neither is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Keeps this many of the newest backups.
    pub keep_last: Option<u32>,
    /// Keeps the backups that are younger than this many days.
    pub keep_days: Option<u32>,
}

impl Retention {
    /// Splits the backups of one cluster, given oldest first, into those to delete and those to
    /// keep. The newest complete backup always stays, as does any with an unreadable manifest.
    /// One that is dated in the future stays too, and does not count as newer than the others.
    pub(crate) fn partition(self, backups: Vec<Listed>, now_ms: u64) -> (Vec<Listed>, Vec<Listed>) {
        let mut newer = backups
            .iter()
            .filter(|it| !it.is_in_the_future(now_ms))
            .filter_map(Listed::summary)
            .count();
        backups.into_iter().partition(|backup| {
            let age_ms = now_ms.saturating_sub(backup.path.id.unix_ms());
            match backup.state {
                _ if backup.is_in_the_future(now_ms) => false,
                State::Complete(_) => {
                    newer -= 1;
                    self != Self::default()
                        && newer >= self.keep_last.unwrap_or(0).max(1) as usize
                        && self.keep_days.is_none_or(|days| age_ms >= u64::from(days) * DAY_MS)
                }
                State::Unfinished => age_ms > MAX_UNFINISHED_AGE_MS,
                State::Unreadable(_) => false,
            }
        })
    }
}

/// Returns the newest finished backup among `backups`, given oldest first. Its manifest may be
/// unreadable: falling back to an older backup is for the user to decide.
///
/// # Errors
/// There is no such backup, or it may not be the one that the user wants. The text continues a
/// sentence about the location.
pub(crate) fn latest(backups: &[Listed], now_ms: u64) -> Result<&Listed, String> {
    let newest = backups.iter().rfind(|backup| backup.state != State::Unfinished);
    let newest = newest.ok_or(
        "has no complete backup; the location is the directory that holds CLUSTER_ID/BACKUP_ID",
    )?;
    if newest.is_in_the_future(now_ms) {
        return Err(format!(
            "has backup {}, which is dated in the future and may not be the latest; correct this \
             machine's clock, or choose a backup with --id",
            newest.path.id
        ));
    }
    let complete = backups.iter().filter_map(|backup| Some((&backup.path, backup.summary()?)));
    let by_cluster: BTreeMap<_, _> =
        complete.map(|backup| (&backup.0.cluster_id, backup)).collect();
    // A restored cluster has a new ID, so only its name shows that it continues an earlier one.
    let names: BTreeSet<_> = by_cluster
        .iter()
        .map(|(id, (_, summary))| summary.cluster_name.as_ref().unwrap_or(id))
        .collect();
    let is_recreated_empty = newest.summary().is_some_and(|summary| summary.keys == 0)
        && by_cluster.values().any(|(_, summary)| summary.keys > 0);
    let doubt = match (names.len(), is_recreated_empty) {
        (2.., _) => "has backups of several clusters",
        (_, true) => "has an empty latest backup, but an earlier cluster of that name had keys",
        _ => return Ok(newest),
    };
    let mut choices: Vec<_> = by_cluster.into_values().collect();
    choices.sort_by_key(|(path, _)| std::cmp::Reverse(path.id));
    let choices = choices.iter().take(MAX_CHOICES_SHOWN).map(|(path, summary)| {
        let cluster = summary.cluster_name.as_ref().unwrap_or(&path.cluster_id);
        format!("{} (cluster {}, {} keys)", path.id, cluster.escape_debug(), summary.keys)
    });
    Err(format!("{doubt}; choose one with --id: {}", choices.collect::<Vec<_>>().join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::BackupId;

    fn backup(day: u64, cluster: &str, state: State) -> Listed {
        let id = BackupId::new(day * DAY_MS, 0).unwrap();
        Listed { path: BackupPath { id, cluster_id: cluster.to_owned() }, state }
    }

    fn complete(name: Option<&str>, keys: u64) -> State {
        let cluster_name = name.map(str::to_owned);
        State::Complete(Summary { cluster_name, keys, bytes: 1, chunks: 1, encrypted: false })
    }

    fn day(backup: &Listed) -> u64 {
        backup.path.id.unix_ms() / DAY_MS
    }

    fn latest(backups: &[Listed]) -> Result<&Listed, String> {
        super::latest(backups, 30 * DAY_MS)
    }

    #[test]
    fn a_backup_from_the_future_neither_displaces_others_nor_is_the_latest() {
        let backups = [1, 2, 900].map(|day| backup(day, "a", complete(None, 1)));
        let retention = Retention { keep_last: Some(1), keep_days: None };
        let deleted = |now_ms| retention.partition(backups.to_vec(), now_ms).0;
        assert_eq!(deleted(30 * DAY_MS), backups[..1]);
        assert_eq!(deleted(900 * DAY_MS - MAX_CLOCK_SKEW_MS), backups[..2]);
        assert!(latest(&backups).unwrap_err().contains("dated in the future"));
    }

    #[test]
    fn retention_deletes_only_what_no_rule_keeps() {
        let backups = vec![
            backup(1, "a", State::Unreadable(Defect::NewerFormat(2))),
            backup(2, "a", State::Unfinished),
            backup(10, "a", complete(None, 1)),
            backup(20, "a", complete(None, 1)),
            backup(25, "a", complete(None, 1)),
            backup(26, "a", State::Unreadable(Defect::corrupt("a flipped bit"))),
            backup(27, "a", State::Unfinished),
        ];
        let cases: [(_, _, &[u64]); 8] = [
            (None, None, &[2]),
            (Some(3), None, &[2]),
            (Some(2), None, &[2, 10]),
            (Some(0), None, &[2, 10, 20]),
            (None, Some(11), &[2, 10]),
            (None, Some(0), &[2, 10, 20]),
            (Some(1), Some(11), &[2, 10]),
            (Some(2), Some(1), &[2, 10]),
        ];
        for (keep_last, keep_days, expected) in cases {
            let retention = Retention { keep_last, keep_days };
            let (deleted, _) = retention.partition(backups.clone(), 30 * DAY_MS);
            assert_eq!(deleted.iter().map(day).collect::<Vec<_>>(), expected, "{retention:?}");
        }
    }

    #[test]
    fn latest_follows_a_name_across_clusters_and_skips_only_unfinished_backups() {
        let mut backups = vec![
            backup(1, "a", complete(Some("n/x"), 5)),
            backup(2, "b", complete(Some("n/x"), 5)),
            backup(3, "c", State::Unfinished),
        ];
        assert_eq!(latest(&backups).map(day), Ok(2));
        assert!(latest(&backups[2..]).unwrap_err().contains("no complete backup"));
        backups.push(backup(4, "b", State::Unreadable(Defect::NewerFormat(2))));
        assert_eq!(latest(&backups).map(day), Ok(4));
    }

    #[test]
    fn latest_lists_the_choices_if_it_is_in_doubt() {
        for (old, new) in [
            (complete(Some("n/x"), 5), complete(Some("n/y"), 5)),
            (complete(None, 5), complete(None, 5)),
            (complete(Some("n/x"), 5), complete(Some("n/x"), 0)),
        ] {
            let backups = [backup(1, "a", old), backup(2, "b", new)];
            let error = latest(&backups).unwrap_err();
            assert!(backups.iter().all(|backup| error.contains(&backup.path.id.to_string())));
        }
        let flushed = [backup(1, "a", complete(None, 5)), backup(2, "a", complete(None, 0))];
        assert_eq!(latest(&flushed).map(day), Ok(2));
    }
}
