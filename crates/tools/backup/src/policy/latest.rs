//! Pure. Decides whether the newest backup is the one that a user who asks for `latest` wants.

use std::collections::BTreeSet;

use super::{Comparison, Complete, DEFAULT_HOLD_DAYS, Listed, State, losses};
use crate::layout::{BackupId, BackupPath};

/// Keeps the message within the 4 KiB of a termination log.
const MAX_CHOICES_SHOWN: usize = 10;

/// The backup that `latest` means.
#[derive(Debug)]
pub(crate) struct Latest<'a> {
    pub(crate) path: &'a BackupPath,
    /// Why the user might prefer another one.
    pub(crate) warnings: Vec<String>,
}

/// Why the user has to choose a backup. The text continues a sentence about the location.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Doubt {
    #[error(
        "has no complete backup; the location is the directory that holds CLUSTER_ID/BACKUP_ID"
    )]
    NoBackup,
    #[error(
        "has backup {0}, which is dated in the future and may not be the latest; correct this \
         machine's clock, or choose a backup with --id"
    )]
    Future(BackupId),
    #[error("has backups of several clusters; choose one with --id: {0}")]
    SeveralClusters(String),
    #[error(
        "has a latest backup that does not descend from backup {earlier}, because a cluster was \
         copied, or recreated without a restore; choose one with --id: {choices}"
    )]
    Break { earlier: BackupId, choices: String },
    #[error(
        "has a latest backup with less than half the keys of an earlier one; choose one with \
         --id: {0}"
    )]
    SharpDrop(String),
}

/// Returns the newest finished backup among `backups`, given oldest first. Its manifest may be
/// unreadable: falling back to an older backup is for the user to decide.
pub(crate) fn latest(backups: &[Listed], now_ms: u64) -> Result<Latest<'_>, Doubt> {
    let newest = backups.iter().rfind(|it| it.state != State::Unfinished).ok_or(Doubt::NoBackup)?;
    if newest.is_in_the_future(now_ms) {
        return Err(Doubt::Future(newest.path.id));
    }
    let history: Vec<_> = backups.iter().filter_map(Listed::complete).collect();
    let heads = || {
        let mut seen = BTreeSet::new();
        choices(history.iter().copied().rev().filter(|it| seen.insert(it.lineage())))
    };
    if history.windows(2).any(|pair| cluster(pair[0]) != cluster(pair[1])) {
        return Err(Doubt::SeveralClusters(heads()));
    }
    let mut warnings = Vec::new();
    if let Some(newest) = newest.complete() {
        let descent = check_descent(newest, backups);
        warnings.extend(descent.map_err(|earlier| Doubt::Break { earlier, choices: heads() })?);
    }
    if let Some(newest) = newest.complete().filter(|it| !it.summary.is_uncounted) {
        // Backups of other lineages may lie between the two sides of a loss.
        let mut own = history.clone();
        own.retain(|backup| backup.lineage() == newest.lineage());
        warnings.extend(check_losses(newest, &own)?.or(check_losses(newest, &history)?));
    }
    Ok(Latest { path: &newest.path, warnings })
}

/// Follows the data of `newest` back through the backups. Returns a warning if there is cause for
/// one, or else fails with the first backup that nothing accounts for.
fn check_descent<'a>(
    newest: Complete<'a>,
    backups: &'a [Listed],
) -> Result<Option<String>, BackupId> {
    let mut heir = newest;
    let mut warning = None;
    for backup in backups.iter().rev().filter(|it| it.state != State::Unfinished) {
        let id = backup.path.id;
        let restored = heir.summary.restoration().filter(|it| it.at_ms >= id.unix_ms());
        match (backup.complete(), restored) {
            (Some(earlier), _) if earlier.lineage() == heir.lineage() => {}
            (None, _) if backup.path.cluster_id == heir.path.cluster_id => {}
            // Whoever restored the cluster has chosen among the backups up to that time.
            (_, Some(restored)) if restored.backup == id => break,
            (Some(earlier), None) if is_parent(earlier, heir) => {
                if earlier.summary.lineage.is_some() {
                    warning.get_or_insert(format!(
                        "the cluster was recreated on its volumes, or on copies of them, after \
                         backup {id}"
                    ));
                }
                heir = earlier;
            }
            (Some(earlier), _) if earlier.summary.keys == 0 && !earlier.summary.is_uncounted => {}
            (_, Some(restored)) => {
                let source = restored.backup;
                return Ok(Some(format!(
                    "the latest backup descends from {source}, not from {id}"
                )));
            }
            (_, None) => return Err(id),
        }
    }
    Ok(warning)
}

fn is_parent(earlier: Complete<'_>, heir: Complete<'_>) -> bool {
    // Between backups without a lineage, the cluster's name is all that there is to go by.
    let Some(lineage) = &heir.summary.lineage else { return earlier.summary.lineage.is_none() };
    lineage.parent.as_ref().is_some_and(|parent| {
        earlier.path.cluster_id == heir.path.cluster_id
            && earlier.summary.lineage_id() == parent.id.as_deref()
            && earlier.unix_ms() <= parent.until_ms
    })
}

/// Fails after a recent loss that the cluster has not made up for, and warns after any other that
/// may matter. The age of a loss counts up to `newest`, so waiting does not change the answer.
fn check_losses<'a>(
    newest: Complete<'a>,
    history: &[Complete<'a>],
) -> Result<Option<String>, Doubt> {
    let mut warning = None;
    for loss in losses(history).into_iter().rev() {
        let is_recent = loss.after.is_younger_than(DEFAULT_HOLD_DAYS, newest.unix_ms());
        // Bytes alone cause no doubt: a drained queue must not block an unattended restore.
        let persists = newest.summary.keys == 0
            || Comparison::new(loss.before, newest, None)
                .is_some_and(|it| it.is_sharp_drop_in_keys());
        if persists && (is_recent || newest.summary.keys == 0) {
            return Err(Doubt::SharpDrop(choices([newest, loss.before])));
        }
        if persists || is_recent {
            warning.get_or_insert(format!("{loss}; to use the earlier one, pass it with --id"));
        }
    }
    Ok(warning)
}

fn cluster(backup: Complete<'_>) -> &str {
    backup.summary.cluster_name.as_ref().unwrap_or(&backup.path.cluster_id)
}

fn choices<'a>(backups: impl IntoIterator<Item = Complete<'a>>) -> String {
    let choices = backups.into_iter().take(MAX_CHOICES_SHOWN).map(|backup| {
        let cluster = cluster(backup).escape_debug();
        match backup.summary.is_uncounted {
            true => format!("{} (cluster {cluster}, a restore point)", backup.path.id),
            false => {
                format!("{} (cluster {cluster}, {} keys)", backup.path.id, backup.summary.keys)
            }
        }
    });
    choices.collect::<Vec<_>>().join(", ")
}
