//! Shell. Finds the backup or restore point that a restore's options mean, and starts the restore.

use std::collections::BTreeSet;

use bulk::load::{Admission, Kind, Load, Options, Origin, Target};
use bulk::{Cluster, Progress};
use resp::redis::DATABASES;
use ring::DatabaseSet;
use shard_api::{AcceptedLoss, ClusterSnapshot};
use shell::clock::{Clock as _, SystemClock};

use super::{MAX_PAUSE_IN_USE, Restored, colocate, run};
use crate::archive::{self, Chosen, Moment, Scratch, Selection, Wanted};
use crate::catalog::{self, Selector};
use crate::crypto::Key;
use crate::error::{Error, StorageProblem};
use crate::layout::BackupId;
use crate::lineage::stored::{self, identify};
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
    /// The keys to restore, and how to treat what the cluster has. With `only`, no script is
    /// restored, and no library unless `replace_libraries` is set.
    pub load: Options,
    /// Restores only what the shard with this name held at the time of the backup.
    pub shard: Option<String>,
    /// Whether keys get the TTLs that they had at the time of the backup. Requires `only`.
    pub resume_ttls: bool,
    /// Whether a database that was colocated must not be spread out.
    pub require_colocation: bool,
}

impl RestoreOptions {
    pub(super) fn is_merge(&self) -> bool {
        self.load.overwrite || !self.load.only.is_all() || self.shard.is_some()
    }

    /// Whether the patterns match any key.
    pub(super) fn has_all_names(&self) -> bool {
        self.load.only.is_all() || self.load.only.iter().any(|it| it == "*")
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
    let Options { databases, only, replace_libraries, .. } = &options.load;
    let pinned = match options.is_merge() {
        true => None,
        false => {
            Target::observe(cluster, &options.load).await?.pinned().and_then(|id| id.parse().ok())
        }
    };
    let is_selected = |database: &u8| databases.target((*database).into()).is_some();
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
        has_all_databases: databases.is_all(),
        is_merge: options.is_merge(),
    };
    let patterns = Vec::from_iter(only.iter().map(|it| it.to_vec()));
    let selection = Selection::new(wanted.databases, &patterns, *replace_libraries);
    let chosen = Box::pin(archive::select(storage, cluster, wanted, progress)).await?;
    let state = chosen.describe(storage).await?;
    let restored = Box::pin(load(cluster, storage, chosen, &selection, options, progress));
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

async fn load(
    cluster: &Cluster,
    storage: &Storage,
    chosen: Chosen<'_>,
    selection: &Selection,
    options: &RestoreOptions,
    progress: &Progress,
) -> Result<Restored, Error> {
    let kind = if options.is_merge() { Kind::Merge } else { Kind::Restore };
    let admit = async |id: BackupId| {
        let origin = Origin::new(kind, &id.to_string(), &options.load, DatabaseSet::ALL);
        Box::pin(Load::admit(cluster, origin, &options.load, progress)).await
    };
    let (archive, id) = match chosen {
        Chosen::Backup(path) => {
            return run(&admit(path.id).await?, storage, &path, false, options).await;
        }
        Chosen::Point(archive, id) => (archive, id),
    };
    // A refusal must not wait for the replay, during which the cluster may also change.
    let (early, key) = (admit(id).await?, options.key.as_ref());
    if options.require_colocation && early.admission != Admission::AlreadyFinished {
        let sources = archive.colocated_databases(id, key).await?;
        Box::pin(colocate(&early, options.load.databases.targets_of(sources), options)).await?;
    }
    let shard = options.shard.as_deref();
    let rebuild = archive::rebuild(archive, id, key, selection, shard, &options.scratch, progress);
    let rebuilt = Box::pin(rebuild).await?;
    let load = admit(rebuilt.path.id).await?;
    let restored = run(&load, &rebuilt.storage, &rebuilt.path, rebuilt.omits_keys, options);
    Ok(Restored { is_point: true, ..restored.await? })
}

/// Records which of the cluster's losses the restore of `state` has made up for.
async fn record_repairs(
    cluster: &Cluster,
    state: &Listed,
    options: &RestoreOptions,
) -> Result<(), Error> {
    let is_whole = options.has_all_names() && options.load.databases.is_all();
    let Some(record) = state.complete().filter(|_| is_whole).map(|it| it.record()) else {
        return Ok(());
    };
    let now = identify(cluster, MAX_PAUSE_IN_USE).await?;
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
    let Ok(ClusterSnapshot { cluster_name: name, .. }) = identify(cluster, MAX_PAUSE_IN_USE).await
    else {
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
    let target = Target::observe(cluster, &Options::default()).await?;
    target.require_settled().map_err(bulk::Error::from)?;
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
    let ClusterSnapshot { cluster_id, cluster_name, .. } =
        identify(cluster, MAX_PAUSE_IN_USE).await?;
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
