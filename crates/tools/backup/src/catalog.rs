//! Shell. Lists, selects and deletes the backups in a location. None of this needs their key.

use std::collections::BTreeSet;
use std::str::FromStr;

use bulk::Progress;
use futures_util::{StreamExt, TryStreamExt, stream};
use shell::clock::{Clock, SystemClock};

use crate::chunk;
use crate::error::{Defect, Error, StorageProblem};
use crate::layout::{BackupId, BackupPath, LOG_DIRECTORY, MANIFEST, is_backup_file, is_cluster_id};
use crate::location::Location;
use crate::manifest::{MAX_MANIFEST_BYTES, Manifest};
use crate::policy::{self, Complete, Listed, Pruning, Retention, State};
use crate::storage::Storage;

const MAX_CONCURRENT_MANIFESTS: usize = 2;
const MAX_CONCURRENT_DELETES: usize = 16;

/// Selects a backup in a location.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selector {
    /// The user has named none. A restore takes the newest backup or restore point, unless it is
    /// unclear whether that is meant. Otherwise, this equals [`Self::Latest`].
    Unspecified,
    /// The newest complete ordinary backup.
    Latest,
    /// The backup with this ID.
    Id(BackupId),
}

impl FromStr for Selector {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "latest" { Ok(Self::Latest) } else { text.parse().map(Self::Id) }
    }
}

/// Lists all backups in the location, oldest first.
///
/// # Errors
/// The storage failed. A damaged manifest is not an error, but a [`State`].
pub async fn list(storage: &Storage) -> Result<Vec<Listed>, Error> {
    read_states(storage, paths(storage).await?).await
}

/// Like [`list`], but if a cluster is named, leaves out the backups of all others.
pub(crate) async fn list_of(storage: &Storage, own: Option<&str>) -> Result<Vec<Listed>, Error> {
    let mut backups = list(storage).await?;
    backups.retain(|backup| !own.is_some_and(|own| backup.is_foreign_to(own)));
    Ok(backups)
}

/// Applies `retention` to each lineage of one cluster ID. A dry run deletes nothing.
/// `cluster_id` may be omitted if the location has backups of only one cluster.
///
/// # Errors
/// The cluster is unknown or ambiguous, a newest backup lacks a chunk, or the storage failed.
pub async fn prune(
    storage: &Storage,
    cluster_id: Option<&str>,
    retention: Retention,
    now_ms: u64,
    is_dry_run: bool,
) -> Result<Pruning, Error> {
    let cluster_id = only_cluster(storage, cluster_id).await?;
    let mut paths = paths(storage).await?;
    paths.retain(|path| Some(&path.cluster_id) == cluster_id.as_ref());
    let backups = read_states(storage, paths.clone()).await?;
    let pruning = retention.apply(&backups, now_ms);
    // A manifest does not prove that its chunks exist, for example after an interrupted copy.
    let mut unchecked: BTreeSet<_> =
        pruning.pruned.iter().filter_map(Listed::complete).map(Complete::lineage).collect();
    for newest in pruning.kept.iter().rev().filter_map(Listed::complete) {
        if unchecked.remove(&newest.lineage()) {
            check_files(storage, &read_manifest(storage, newest.path).await?.0).await?;
        }
    }
    for backup in pruning.pruned.iter().filter(|_| !is_dry_run) {
        delete(storage, &backup.path).await?;
    }
    if !is_dry_run {
        remove_unlisted(storage, &paths, &backups).await;
    }
    Ok(pruning)
}

/// Removes the directories that [`read_states`] has left out of `backups`, which are sorted. One
/// after the last backup stays, because it may be about to get its first file.
async fn remove_unlisted(storage: &Storage, paths: &[BackupPath], backups: &[Listed]) {
    for path in paths {
        if backups.binary_search_by(|it| it.path.cmp(path)).is_err_and(|at| at < backups.len()) {
            storage.remove_if_empty(&path.directory()).await;
        }
    }
}

/// The ID of the only cluster with backups or archives that `wanted` allows, if there is any.
pub(crate) async fn only_cluster(
    storage: &Storage,
    wanted: Option<&str>,
) -> Result<Option<String>, Error> {
    let mut found = Vec::new();
    let is_ours = |name: &String| name == LOG_DIRECTORY || name.parse::<BackupId>().is_ok();
    for name in storage.directories("").await? {
        let is_wanted = is_cluster_id(&name) && wanted.is_none_or(|id| id == name);
        if is_wanted && storage.directories(&name).await?.iter().any(is_ours) {
            found.push(name);
        }
    }
    let problem = match found.len() {
        0 if wanted.is_some() => "no backups of that cluster",
        0 | 1 => return Ok(found.pop()),
        _ => "backups of several clusters",
    };
    let remedy = "pass --cluster-id with an ID from `ringkv backup list`";
    Err(Error::Selection(format!("{} has {problem}; {remedy}", storage.location())))
}

/// Applies `retention` to the backups that precede `newest` in its lineage, and returns the IDs of
/// those that it deleted. Later ones belong to another run, or stem from a wrong clock.
pub(crate) async fn prune_before(
    storage: &Storage,
    newest: &BackupPath,
    retention: Retention,
    progress: &Progress,
) -> Result<Vec<BackupId>, Error> {
    let mut paths = paths_of_cluster(storage, &newest.cluster_id).await?;
    paths.retain(|path| path < newest);
    paths.sort();
    // It decides the lineage, so it must be last even if the listing lags behind.
    paths.push(newest.clone());
    // One clock that has jumped ahead, the router's or this machine's, must not expire all backups.
    let now_ms = newest.id.unix_ms().min(SystemClock::new().unix_ms());
    let backups = read_states(storage, paths.clone()).await?;
    let Pruning { pruned, warnings, .. } = retention.apply_to_newest(&backups, now_ms);
    warnings.into_iter().for_each(|warning| progress.warn(warning));
    for backup in &pruned {
        delete(storage, &backup.path).await?;
    }
    remove_unlisted(storage, &paths, &backups).await;
    Ok(pruned.iter().map(|backup| backup.path.id).collect())
}

/// Deletes the files of a backup, starting with its manifest.
pub(crate) async fn delete(storage: &Storage, path: &BackupPath) -> Result<(), Error> {
    // A link leads out of the location, for example to an archive.
    if storage.remove_link(&path.directory()).await? {
        return Ok(());
    }
    let mut files = storage.files(&path.directory()).await?;
    if files.remove(MANIFEST).is_some() {
        storage.delete(&path.file(MANIFEST)).await?;
    }
    stream::iter(files.into_keys().filter(|name| is_backup_file(name)).map(Ok))
        .try_for_each_concurrent(MAX_CONCURRENT_DELETES, |name| async move {
            storage.delete(&path.file(&name)).await
        })
        .await?;
    storage.remove_if_empty(&path.directory()).await;
    Ok(())
}

/// Finds the selected ordinary backup.
pub(crate) async fn select(
    storage: &Storage,
    selector: Selector,
    progress: &Progress,
) -> Result<BackupPath, Error> {
    let selected = match selector {
        Selector::Unspecified | Selector::Latest => {
            let backups = list(storage).await?;
            let latest = policy::latest(&backups, SystemClock::new().unix_ms());
            latest.iter().flat_map(|it| &it.warnings).for_each(|warning| progress.warn(warning));
            latest.map(|it| it.path.clone()).map_err(|doubt| doubt.to_string())
        }
        Selector::Id(id) => find(storage, id)
            .await?
            .ok_or_else(|| format!("has no backup {id}; `ringkv backup list` shows the IDs")),
    };
    selected.map_err(|problem| Error::Selection(format!("{} {problem}", storage.location())))
}

/// Whether the storage confirms that the location has no trace of a backup. Any other directory may
/// mean that the location is a level too high or too low.
pub(crate) async fn is_unused(storage: &Storage) -> Result<bool, Error> {
    let directories = match (storage.directories("").await, storage.location()) {
        (Err(Error::Storage { problem: StorageProblem::NotFound, .. }), Location::Directory(_)) => {
            return Ok(true);
        }
        (directories, _) => directories?,
    };
    for name in directories.iter().filter(|name| *name != "lost+found") {
        if !is_cluster_id(name) || !storage.directories(name).await?.is_empty() {
            return Ok(false);
        }
    }
    Ok(!storage.files("").await?.keys().any(|name| is_backup_file(name)))
}

pub(crate) async fn find(storage: &Storage, id: BackupId) -> Result<Option<BackupPath>, Error> {
    Ok(paths(storage).await?.into_iter().find(|path| path.id == id))
}

/// Returns a backup's manifest, and the file from which it was decoded.
pub(crate) async fn read_manifest(
    storage: &Storage,
    path: &BackupPath,
) -> Result<(Manifest, Vec<u8>), Error> {
    let name = path.file(MANIFEST);
    let file = storage.get(&name, MAX_MANIFEST_BYTES).await?;
    let manifest = Manifest::decode(&file).map_err(|defect| storage.unusable(&name, defect))?;
    if manifest.path != *path {
        let defect = Defect::Corrupt(format!("it belongs in {}", manifest.path.directory()));
        return Err(storage.unusable(&name, defect));
    }
    Ok((manifest, file))
}

/// Checks that all chunks of a backup exist and have the right size, without reading them.
pub(crate) async fn check_files(storage: &Storage, manifest: &Manifest) -> Result<(), Error> {
    let files = storage.files(&manifest.path.directory()).await?;
    manifest.chunks().try_for_each(|(name, chunk)| {
        let bytes = files.get(&name).ok_or(Defect::Missing);
        let checked = bytes.and_then(|bytes| chunk::check_size(&chunk, *bytes));
        checked.map_err(|defect| storage.unusable(&manifest.path.file(&name), defect))
    })
}

/// The directories of all backups, oldest first. Directories with other names are not ours.
async fn paths(storage: &Storage) -> Result<Vec<BackupPath>, Error> {
    let mut paths = Vec::new();
    for cluster_id in storage.directories("").await?.iter().filter(|name| is_cluster_id(name)) {
        paths.extend(paths_of_cluster(storage, cluster_id).await?);
    }
    paths.sort();
    Ok(paths)
}

async fn paths_of_cluster(storage: &Storage, cluster_id: &str) -> Result<Vec<BackupPath>, Error> {
    let names = storage.directories(cluster_id).await?;
    let ids = names.iter().filter_map(|name| name.parse().ok());
    Ok(ids.map(|id| BackupPath { id, cluster_id: cluster_id.to_owned() }).collect())
}

pub(crate) async fn read_states(
    storage: &Storage,
    paths: Vec<BackupPath>,
) -> Result<Vec<Listed>, Error> {
    let read = |path| async move {
        let state = match read_manifest(storage, &path).await {
            Ok((manifest, _)) => State::Complete(manifest.summary()),
            Err(Error::Unusable { defect: Defect::Missing, .. }) => {
                // Some buckets keep a directory after its last file has been deleted.
                if storage.files(&path.directory()).await?.is_empty() {
                    return Ok(None);
                }
                State::Unfinished
            }
            Err(Error::Unusable { defect, .. }) => State::Unreadable(defect),
            // Unlike an outage, a refusal may concern this backup alone.
            Err(Error::Storage { problem, .. })
                if !matches!(problem, StorageProblem::Unavailable(_)) =>
            {
                State::Unreadable(Defect::Inaccessible(problem))
            }
            Err(error) => return Err(error),
        };
        Ok(Some(Listed { path, state }))
    };
    let states = stream::iter(paths).map(read).buffered(MAX_CONCURRENT_MANIFESTS);
    Ok(states.try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
}
