//! Shell. Finds the backup or restore point that a restore's options mean, and starts the restore.

use std::collections::BTreeSet;

use bulk::{Cluster, DatabaseMap, Progress};
use resp::redis::DATABASES;
use shard_api::{AcceptedLoss, ClusterSnapshot};
use shell::clock::{Clock as _, SystemClock};

use super::target::{Source, Step, Target};
use super::{MAX_PAUSE, MAX_PAUSE_IN_USE, Restored, check, load, observe, observe_unless_merging};
use crate::archive::{self, Chosen, Moment, Scratch, Selection, Wanted};
use crate::catalog::{self, Selector};
use crate::crypto::Key;
use crate::error::{Error, StorageProblem};
use crate::lineage::stored;
use crate::location::Location;
use crate::policy::{self, Listed, State};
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
        Selector::Unspecified | Selector::Latest => Box::pin(own_name(cluster, storage)).await?,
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
        has_all_databases: options.databases.is_all(),
        is_merge: options.is_merge(),
    };
    let selection = Selection::new(wanted.databases, &options.only, options.replace_libraries);
    let chosen = Box::pin(archive::select(storage, cluster, wanted, progress)).await?;
    let state = chosen.describe(storage).await?;
    let restored = Box::pin(run(cluster, storage, chosen, target, &selection, options, progress));
    let restored = restored.await;
    // A lost shard may have had no keys.
    let is_repair = match &restored {
        Ok(restored) => !restored.already_finished,
        Err(error) => options.shard.is_some() && matches!(error, Error::NothingSelected { .. }),
    };
    if let Some(state) = state.filter(|_| is_repair)
        && let Err(error) = Box::pin(record_repairs(cluster, &state, options)).await
    {
        progress.warn(format!(
            "the keys are restored, but if they were those of a lost shard, later backups do not \
             say so, and must be restored with --id: {error}"
        ));
    }
    restored
}

async fn run(
    cluster: &Cluster,
    storage: &Storage,
    chosen: Chosen<'_>,
    target: Option<Target>,
    selection: &Selection,
    options: &RestoreOptions,
    progress: &Progress,
) -> Result<Restored, Error> {
    let (archive, id) = match chosen {
        Chosen::Backup(path) => {
            return load(cluster, storage, &path, false, target, options, progress).await;
        }
        Chosen::Point(archive, id) => (archive, id),
    };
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
    let rebuild = archive::rebuild(archive, id, key, selection, shard, &options.scratch, progress);
    let rebuilt = Box::pin(rebuild).await?;
    let target = observe_unless_merging(cluster, options).await?;
    let omits_keys = rebuilt.omits_keys;
    let run = load(cluster, &rebuilt.storage, &rebuilt.path, omits_keys, target, options, progress);
    Ok(Restored { is_point: true, ..run.await? })
}

/// Records which of the cluster's losses the restore of `state` has made up for.
async fn record_repairs(
    cluster: &Cluster,
    state: &Listed,
    options: &RestoreOptions,
) -> Result<(), Error> {
    let has_all_keys = options.only.is_empty() || options.only.iter().any(|it| it == b"*");
    let is_whole = has_all_keys && options.databases.is_all();
    let Some(record) = state.complete().filter(|_| is_whole).map(|it| it.record()) else {
        return Ok(());
    };
    let now = identify(cluster).await?;
    let is_repaired = |loss: &&AcceptedLoss| {
        let has_keys = !record.losses.iter().flatten().any(|it| it == *loss);
        let is_selected = options.shard.as_ref().is_none_or(|shard| *shard == loss.shard);
        // The records of earlier repairs may have been lost with this shard.
        let is_merged = has_keys && is_selected || record.repaired.contains(loss);
        !options.is_merge() || now.cluster_id == state.path.cluster_id && is_merged
    };
    for loss in now.losses.iter().flatten().filter(is_repaired) {
        stored::record_repair(cluster, loss, now.created_at_ms).await?;
    }
    Ok(())
}

/// The identity and the losses of a cluster, which may be in use or restoring.
async fn identify(cluster: &Cluster) -> Result<ClusterSnapshot, Error> {
    let snapshot = cluster.snapshot_for_restore(MAX_PAUSE_IN_USE).await?;
    let info = snapshot.info().clone();
    snapshot.close().await;
    Ok(info)
}

/// All backups, and the newest point of each archive as of a Unix time.
async fn states(storage: &Storage, now_ms: u64) -> Result<Vec<Listed>, Error> {
    Ok([catalog::list(storage).await?, archive::newest_points(storage, now_ms).await?].concat())
}

/// The name of the cluster, if the location has both its data and that of others, such as a copy in
/// another namespace.
async fn own_name(cluster: &Cluster, storage: &Storage) -> Result<Option<String>, Error> {
    let all = states(storage, SystemClock::new().unix_ms()).await?;
    let names = BTreeSet::from_iter(all.iter().filter_map(|it| Some(&it.summary()?.cluster_name)));
    if names.len() < 2 {
        return Ok(None);
    }
    // Without the name, an ambiguous selection is refused, and any other needs no snapshot.
    let Ok(ClusterSnapshot { cluster_name: name, .. }) = identify(cluster).await else {
        return Ok(None);
    };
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

/// Checks that the location has no backup or restore point with the cluster's name or, if it has
/// none, with its ID. This writes nothing, and works while the cluster is restoring.
///
/// # Errors
/// There is one, the location could not be listed, or the cluster is unavailable.
pub async fn require_no_backup(cluster: &Cluster, storage: &Storage) -> Result<(), Error> {
    if let (Err(Error::Storage { problem: StorageProblem::NotFound, .. }), Location::Directory(_)) =
        (storage.directories("").await, storage.location())
    {
        return Ok(());
    }
    let states = states(storage, u64::MAX).await?;
    if states.iter().all(|it| it.state == State::Unfinished) {
        return Ok(());
    }
    let ClusterSnapshot { cluster_id, cluster_name, .. } = identify(cluster).await?;
    let Some(newest) = policy::newest_of(&states, &cluster_id, cluster_name.as_deref()) else {
        return Ok(());
    };
    Err(Error::Selection(format!(
        "{} already has backups or restore points of the cluster {}, of which the newest is {}; \
         restore from this location, or, to do without that data, back up to another one",
        storage.location(),
        cluster_name.unwrap_or(cluster_id).escape_debug(),
        newest.path.id
    )))
}
