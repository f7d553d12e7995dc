//! Pure. Decides whether the newest backup is the one that a user who asks for `latest` wants.

use std::collections::BTreeSet;

use ring::DatabaseSet;

use super::{Comparison, Complete, DAY_MS, DEFAULT_HOLD_DAYS, Listed, State, declines, is_emptied};
use crate::layout::{BackupId, BackupPath};
use crate::lineage::Restoration;

/// Keeps the message short. A Job's result has only its beginning.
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
    #[error("has backups of several clusters; choose one: {0}")]
    SeveralClusters(String),
    #[error(
        "has a latest backup that does not descend from backup {earlier}, because a cluster was \
         copied, or recreated without a restore; choose one: {choices}"
    )]
    Break { earlier: BackupId, choices: String },
    #[error("has a latest backup with less than half the keys of an earlier one; choose one: {0}")]
    SharpDrop(String),
    #[error(
        "has a latest backup in which database {database} has at most a tenth of its earlier keys; \
         choose one: {choices}"
    )]
    Emptied { database: u8, choices: String },
    #[error(
        "has a newest state from an unfinished import or restore, which may lack keys; \
         choose one: {0}"
    )]
    DuringImport(String),
}

/// A recent restore of older data than the location had at the time.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "has a newest state that descends from {restored}, which is not in this location, and lacks \
     the later writes in {passed}; choose one: --id {newest}, --id {passed}"
)]
pub(crate) struct Detour {
    pub(crate) restored: BackupId,
    passed: BackupId,
    newest: BackupId,
}

/// How the newest backup is related to the earlier ones.
enum Descent {
    Direct,
    /// The cluster was recreated on its volumes after this backup.
    Recreated(BackupId),
    /// The cluster was restored from another backup than `passed`, the newest at the time.
    Restored {
        restored: Restoration,
        passed: BackupId,
    },
}

/// Returns the newest finished backup among `backups`, given oldest first. Its manifest may be
/// unreadable: falling back to an older backup is for the user to decide.
pub(crate) fn latest(backups: &[Listed], now_ms: u64) -> Result<Latest<'_>, Doubt> {
    let (newest, descent) = descendant(backups, now_ms)?;
    let mut warnings = Vec::from_iter(match descent {
        Descent::Direct => None,
        Descent::Recreated(id) => Some(format!(
            "the cluster was recreated on its volumes, or on copies of them, after backup {id}"
        )),
        Descent::Restored { restored, passed } => {
            Some(format!("the latest backup descends from {}, not from {passed}", restored.backup))
        }
    });
    warnings.extend(check_sizes(newest, backups, DatabaseSet::EMPTY)?);
    Ok(Latest { path: &newest.path, warnings })
}

/// Like [`latest`], for a restore, whose `states` may include points. Sizes count only if databases
/// are `watched`, and none of those may have been emptied.
pub(crate) fn newest(
    states: &[Listed],
    now_ms: u64,
    watched: Option<DatabaseSet>,
) -> Result<(&Listed, Option<Detour>), Doubt> {
    let (newest, descent) = descendant(states, now_ms)?;
    if let Some(watched) = watched {
        check_sizes(newest, states, watched)?;
    }
    let Descent::Restored { restored, passed } = descent else { return Ok((newest, None)) };
    let age_ms = newest.path.id.unix_ms().saturating_sub(restored.at_ms);
    let matters = restored.backup < passed && age_ms < u64::from(DEFAULT_HOLD_DAYS) * DAY_MS;
    let detour = Detour { restored: restored.backup, passed, newest: newest.path.id };
    Ok((newest, matters.then_some(detour)))
}

/// The doubt about the `newest` of the `states`, which is from an unfinished import.
pub(crate) fn during_import(newest: &Listed, states: &[Listed]) -> Doubt {
    let whole = states.iter().filter_map(Listed::complete).rfind(|it| !it.summary.during_import);
    Doubt::DuringImport(choices(newest.complete().into_iter().chain(whole)))
}

/// The newest of the `states` that has data, if the `new` backup would take its place as the latest
/// without continuing it: `new` does not descend from it, or has lost most of its keys.
pub(crate) fn hidden_by(new: &Listed, states: &[Listed]) -> Option<BackupId> {
    let new = new.complete()?;
    let mut others = Vec::from_iter(states.iter().filter_map(|it| Some((it, it.complete()?))));
    // The cluster's archiver may have started a moment ago.
    others.retain(|(_, it)| !(it.summary.is_uncounted && it.lineage() == new.lineage()));
    // Until a cluster has a state of its own, its `latest` is that of another one.
    if new.summary.keys > 0 || others.iter().any(|(_, it)| cluster(*it) == cluster(new)) {
        others.retain(|(_, it)| cluster(*it) == cluster(new));
    }
    others.retain(|(_, it)| it.summary.keys > 0 || it.summary.is_uncounted);
    let (listed, earlier) = others.into_iter().max_by_key(|(it, _)| it.path.id)?;
    let descends = match check_descent(new, std::slice::from_ref(listed)) {
        Ok(Descent::Direct | Descent::Recreated(_)) => true,
        Ok(Descent::Restored { restored, passed }) => restored.backup > passed,
        Err(_) => false,
    };
    let lacks_keys = new.summary.keys == 0
        || new.summary.during_import
        || Comparison::new(earlier, new, None).is_some_and(|it| it.is_sharp_drop_in_keys());
    (!descends || lacks_keys).then_some(earlier.path.id)
}

/// The newest finished backup, if it accounts for all others.
fn descendant(backups: &[Listed], now_ms: u64) -> Result<(&Listed, Descent), Doubt> {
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
    let descent = newest.complete().map_or(Ok(Descent::Direct), |it| check_descent(it, backups));
    Ok((newest, descent.map_err(|earlier| Doubt::Break { earlier, choices: heads() })?))
}

fn check_sizes(
    newest: &Listed,
    backups: &[Listed],
    watched: DatabaseSet,
) -> Result<Option<String>, Doubt> {
    let is_counted = |backup: &Complete<'_>| !backup.summary.is_uncounted;
    let all = Vec::from_iter(backups.iter().filter_map(Listed::complete).filter(is_counted));
    // A point has no sizes, so the last backup of its lineage stands for it.
    let lineage = newest.complete().map(Complete::lineage);
    let Some(&newest) = all.iter().rfind(|it| Some(it.lineage()) == lineage) else {
        return Ok(None);
    };
    // Backups of other lineages may lie between the two sides of a decline.
    let mut own = all.clone();
    own.retain(|backup| backup.lineage() == newest.lineage());
    Ok(check_declines(newest, &own, watched)?.or(check_declines(newest, &all, watched)?))
}

/// Follows the data of `newest` back through the backups. Fails with the first backup that nothing
/// accounts for.
fn check_descent<'a>(newest: Complete<'a>, backups: &'a [Listed]) -> Result<Descent, BackupId> {
    let mut heir = newest;
    let mut descent = Descent::Direct;
    for backup in backups.iter().rev().filter(|it| it.state != State::Unfinished) {
        let id = backup.path.id;
        let restored = heir.summary.restoration().filter(|it| it.at_ms >= id.unix_ms());
        match (backup.complete(), restored) {
            (Some(earlier), _) if earlier.lineage() == heir.lineage() => {}
            (None, _) if backup.path.cluster_id == heir.path.cluster_id => {}
            // Whoever restored the cluster has chosen among the backups up to that time.
            (_, Some(restored)) if restored.backup == id => break,
            (Some(earlier), None) if is_parent(earlier, heir) => {
                if earlier.summary.lineage.is_some() && matches!(descent, Descent::Direct) {
                    descent = Descent::Recreated(id);
                }
                heir = earlier;
            }
            (Some(earlier), _) if earlier.summary.keys == 0 && !earlier.summary.is_uncounted => {}
            (_, Some(restored)) => return Ok(Descent::Restored { restored, passed: id }),
            (_, None) => return Err(id),
        }
    }
    Ok(descent)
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

/// Fails after a recent drop that the cluster has not made up for, and warns after any other that
/// may matter. The age of a drop counts up to `newest`, so waiting does not change the answer.
fn check_declines<'a>(
    newest: Complete<'a>,
    history: &[Complete<'a>],
    watched: DatabaseSet,
) -> Result<Option<String>, Doubt> {
    let mut warning = None;
    for loss in declines(history).into_iter().rev() {
        let is_recent = loss.after.is_younger_than(DEFAULT_HOLD_DAYS, newest.unix_ms());
        // Bytes alone cause no doubt: a drained queue must not block an unattended restore.
        let persists = newest.summary.keys == 0
            || Comparison::new(loss.before, newest, None)
                .is_some_and(|it| it.is_sharp_drop_in_keys());
        if persists && (is_recent || newest.summary.keys == 0) {
            return Err(Doubt::SharpDrop(choices([newest, loss.before])));
        }
        let is_still_empty = |database: &u8| {
            let sizes = Comparison::new(loss.before, newest, Some((*database).into()));
            sizes.is_some_and(|it| {
                [it.all, it.lasting].iter().all(|[old, new]| is_emptied(old.keys, new.keys))
            })
        };
        if let Some(database) = watched.iter().find(is_still_empty).filter(|_| is_recent) {
            return Err(Doubt::Emptied { database, choices: choices([newest, loss.before]) });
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
            true => format!("--id {} (cluster {cluster}, a restore point)", backup.path.id),
            false => {
                format!("--id {} (cluster {cluster}, {} keys)", backup.path.id, backup.summary.keys)
            }
        }
    });
    choices.collect::<Vec<_>>().join(", ")
}
