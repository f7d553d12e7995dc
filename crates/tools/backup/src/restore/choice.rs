//! Shell. Finds the backup or restore point that a restore's options mean, and starts the restore.

use std::collections::BTreeSet;

use bulk::{Cluster, DatabaseMap, Progress};
use resp::redis::DATABASES;

use super::target::{Source, Step, Target};
use super::{MAX_PAUSE, MAX_PAUSE_IN_USE, Restored, check, load, observe, observe_unless_merging};
use crate::archive::{self, Moment, Scratch, Selection, Wanted};
use crate::catalog::{self, Selector};
use crate::crypto::Key;
use crate::error::Error;
use crate::layout::{BackupId, BackupPath};
use crate::storage::Storage;

/// What to restore. With `only`, `shard` or `overwrite`, the target databases may be in use.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// Which backup or restore point to restore.
    pub selector: Selector,
    /// Selects a restore point, unless the selector has an ID.
    pub moment: Option<Moment>,
    /// Where a restore point is rebuilt.
    pub scratch: Scratch,
    /// The key of an encrypted backup.
    pub key: Option<Key>,
    /// Glob patterns. If there are any, only keys that match one are restored, and no scripts.
    pub only: Vec<Vec<u8>>,
    /// Restores only what the shard with this name held at the time of the backup.
    pub shard: Option<String>,
    /// Whether the backup's keys replace existing ones.
    pub overwrite: bool,
    /// Whether keys get the TTLs that they had at the time of the backup. Requires `only`.
    pub resume_ttls: bool,
    /// Whether the backup's function libraries replace existing ones, whatever else is selected.
    pub replace_libraries: bool,
    /// The databases to restore, and their numbers in the cluster.
    pub databases: DatabaseMap,
    /// Whether a database that was colocated must not be spread out.
    pub require_colocation: bool,
}

impl RestoreOptions {
    pub(super) const fn is_merge(&self) -> bool {
        self.overwrite || !self.only.is_empty() || self.shard.is_some()
    }
}

/// Restores a backup. After any failure, including a crash, the restore can be repeated.
///
/// # Errors
/// The backup is unusable, the cluster's state does not allow the restore, or either one failed.
pub async fn restore(
    cluster: &Cluster,
    storage: &Storage,
    options: &RestoreOptions,
    progress: &Progress,
) -> Result<Restored, Error> {
    let target = observe_unless_merging(cluster, options).await?;
    let pinned = target.as_ref().and_then(Target::pinned);
    let is_selected = |database: &u8| options.databases.target((*database).into()).is_some();
    let own = match options.selector {
        Selector::Latest => Box::pin(own_name(cluster, storage)).await?,
        Selector::Id(_) => None,
    };
    let own = own.as_deref();
    if let Some(own) = own {
        progress.warn(format!(
            "the location is shared with other clusters, so only the backups of {} count; for \
             another one, pass --id with an ID from `ringkv backup list`",
            own.escape_debug()
        ));
    }
    let wanted = Wanted {
        own,
        selector: options.selector,
        moment: options.moment,
        pinned,
        databases: (0..DATABASES).filter(is_selected).collect(),
        merges_all: options.is_merge() && options.databases.is_all(),
    };
    let selection = Selection::new(wanted.databases, &options.only, options.replace_libraries);
    let Some((archive, id)) = Box::pin(archive::select(storage, cluster, wanted, progress)).await?
    else {
        let path = select(storage, options.selector, pinned, own, progress).await?;
        return load(cluster, storage, &path, false, target, options, progress).await;
    };
    Box::pin(archive.warn_of_losses(id, progress)).await;
    // A refusal must not wait for the replay, during which the cluster may also change.
    let source = Source { id, databases: &options.databases };
    let step = target.map(|it| it.step(source)).transpose().map_err(Error::Target)?;
    let key = options.key.as_ref();
    if options.require_colocation && step != Some(Step::AlreadyFinished) {
        let sources = archive.colocated_databases(id, key).await?;
        let max_pause = if step == Some(Step::Write) { MAX_PAUSE } else { MAX_PAUSE_IN_USE };
        // Warnings are left to the check after the replay.
        Box::pin(check::colocation(cluster, sources, options, max_pause, &Progress::new())).await?;
    }
    let shard = options.shard.as_deref();
    let rebuild = archive::rebuild(archive, id, key, &selection, shard, &options.scratch, progress);
    let rebuilt = Box::pin(rebuild).await?;
    let target = observe_unless_merging(cluster, options).await?;
    let omits_keys = rebuilt.omits_keys;
    let run = load(cluster, &rebuilt.storage, &rebuilt.path, omits_keys, target, options, progress);
    Ok(Restored { is_point: true, ..run.await? })
}

/// The name of the cluster, if the location has both its data and that of others, such as a copy in
/// another namespace.
async fn own_name(cluster: &Cluster, storage: &Storage) -> Result<Option<String>, Error> {
    let all = [catalog::list(storage).await?, archive::newest_points(storage).await?].concat();
    let names = BTreeSet::from_iter(all.iter().filter_map(|it| Some(&it.summary()?.cluster_name)));
    if names.len() < 2 {
        return Ok(None);
    }
    // Without the name, an ambiguous selection is refused, and any other needs no snapshot.
    let Ok(snapshot) = cluster.snapshot_for_restore(MAX_PAUSE_IN_USE).await else {
        return Ok(None);
    };
    let name = snapshot.info().cluster_name.clone();
    snapshot.close().await;
    Ok(names.contains(&name).then_some(name).flatten())
}

/// Whether a cluster may start without a restore, because the location has never held a backup as
/// far as the storage can tell.
///
/// # Errors
/// The location could not be listed, or the cluster holds a part of some other data.
pub async fn has_nothing_to_restore(cluster: &Cluster, storage: &Storage) -> Result<bool, Error> {
    if !catalog::is_unused(storage).await? {
        return Ok(false);
    }
    observe(cluster, &DatabaseMap::default()).await?.require_settled().map_err(Error::Target)?;
    Ok(true)
}

async fn select(
    storage: &Storage,
    selector: Selector,
    pinned: Option<BackupId>,
    own: Option<&str>,
    progress: &Progress,
) -> Result<BackupPath, Error> {
    if let (Selector::Latest, Some(id)) = (selector, pinned)
        && let Some(path) = catalog::find(storage, id).await?
    {
        return Ok(path);
    }
    catalog::select(storage, selector, own, progress).await
}
