//! Shell. Creates a backup: takes a snapshot, stores and verifies it, and then prunes old backups.

mod draft;

use std::collections::BTreeMap;
use std::time::Duration;

use bulk::{Cluster, Eviction, Progress, Snapshot};
use resp::redis::DATABASES;

pub(crate) use self::draft::{Draft, random};
use crate::catalog;
use crate::crypto::Key;
use crate::error::Error;
use crate::layout::{BackupId, BackupPath, MANIFEST};
use crate::lineage::{check_namespace, stored};
use crate::location::Location;
use crate::manifest::{Manifest, Summary};
use crate::policy::{self, Listed, Retention, State};
use crate::read::Backup;
use crate::settings;
use crate::storage::Storage;

/// How often a backup starts over because its snapshot was lost, for example in a failover.
const MAX_RESTARTS: u32 = 3;
/// Shorter than the default grace period of a pod. Retention deletes what remains.
const MAX_CLEANUP_TIME: Duration = Duration::from_secs(20);

/// The settings of a new backup.
#[derive(Clone, Debug)]
pub struct CreationOptions {
    /// Encrypts the backup.
    pub key: Option<Key>,
    /// Applies to the older backups of the same lineage once this one is complete.
    pub retention: Retention,
    /// Whether to read all chunks back before the manifest is written.
    pub verify: bool,
    /// How long clients may be paused for the snapshot.
    pub max_pause: Duration,
    /// The Kubernetes namespace in which the cluster must be.
    pub namespace: Option<String>,
    /// Earlier states in the location. The backup fails instead of hiding their data from `latest`.
    pub protected: Vec<Listed>,
}

/// A new, complete backup.
#[derive(Clone, Debug)]
pub struct Created {
    /// The IDs of the backup and its cluster.
    pub path: BackupPath,
    /// What the backup contains.
    pub summary: Summary,
    /// How long clients were paused.
    pub pause: Duration,
    /// The older backups that were deleted.
    pub pruned: Vec<BackupId>,
}

/// The creation of one backup. Call [`Self::run`], and then [`Self::clean_up`], also if the former
/// failed or was cancelled.
pub struct Creation<'a> {
    storage: &'a Storage,
    options: &'a CreationOptions,
    progress: &'a Progress,
    /// A backup that may have files, and is not going to be completed if the run ends now.
    unfinished: Option<BackupPath>,
}

impl<'a> Creation<'a> {
    /// Prepares a backup, without starting it.
    pub const fn new(
        storage: &'a Storage,
        options: &'a CreationOptions,
        progress: &'a Progress,
    ) -> Self {
        Self { storage, options, progress, unfinished: None }
    }

    /// Backs up the cluster.
    ///
    /// # Errors
    /// The cluster or the storage failed. After [`Error::NotPruned`], the backup is complete.
    pub async fn run(&mut self, cluster: &Cluster) -> Result<Created, Error> {
        self.storage.prepare().await?;
        let mut restarts = 0;
        let (mut backup, pause) = loop {
            match self.copy_snapshot(cluster).await {
                Err(Error::Cluster(gone @ bulk::Error::SnapshotGone(_)))
                    if restarts < MAX_RESTARTS =>
                {
                    restarts += 1;
                    self.progress.set_phase("starting over", None);
                    self.progress.set_note(gone.to_string());
                    self.clean_up().await;
                }
                result => break result?,
            }
        };
        let counted = (0..DATABASES).filter(|_| self.options.verify).collect();
        let evictions = cluster.evictions(counted).await;
        self.complete(&mut backup, &evictions).await?;
        let (summary, path) = (backup.manifest.summary(), backup.manifest.path);
        if summary.during_import {
            self.progress.warn(Snapshot::IMPORT_WARNING);
        }
        self.progress.set_phase("pruning", None);
        let pruned =
            catalog::prune_before(self.storage, &path, self.options.retention, self.progress).await;
        let pruned = pruned
            .map_err(|cause| Error::NotPruned { id: path.id.to_string(), cause: cause.into() })?;
        Ok(Created { path, summary, pause, pruned })
    }

    /// Deletes the files of an unfinished backup, as far as the storage allows.
    pub async fn clean_up(&mut self) {
        if let Some(path) = &self.unfinished {
            // The error that ended the backup is the one to report.
            let _ =
                tokio::time::timeout(MAX_CLEANUP_TIME, catalog::delete(self.storage, path)).await;
        }
        self.unfinished = None;
    }

    /// Takes a snapshot, stores its chunks, and ends it. Also returns how long clients paused.
    async fn copy_snapshot(&mut self, cluster: &Cluster) -> Result<(Backup<'a>, Duration), Error> {
        let snapshot = cluster.snapshot(self.options.max_pause).await?;
        check_namespace(
            snapshot.info().cluster_name.as_deref(),
            self.options.namespace.as_deref(),
        )?;
        let settings = settings::effective(cluster).await?;
        let users = cluster.users_in(&snapshot).await?;
        let pause = Duration::from_micros(snapshot.info().pause_us);
        let new_id = u64::from_le_bytes(random());
        let lineage = stored::establish(cluster, snapshot.info(), new_id, self.progress).await?;
        let key = self.options.key.as_ref();
        let mut draft =
            Draft::new(self.storage, snapshot.info(), lineage, snapshot.is_during_import(), key)?;
        draft.set_users(&users)?;
        self.unfinished = Some(draft.path().clone());
        let read_page =
            async |shard: &str, from, max_bytes| snapshot.page(shard, from, None, max_bytes).await;
        let backup = draft.copy(read_page, shell::memory::limit_bytes(), self.progress).await;
        snapshot.close().await;
        let mut backup = backup?;
        backup.manifest.settings = Some(settings);
        Ok((backup, pause))
    }

    /// Checks the stored chunks, and writes the manifest.
    pub(crate) async fn complete(
        &mut self,
        backup: &mut Backup<'_>,
        evictions: &BTreeMap<u32, Eviction>,
    ) -> Result<(), Error> {
        if self.options.verify {
            let census = backup.check_contents(self.progress).await?;
            backup.manifest.database_keys = census.database_keys();
            backup.manifest.cohorts = Some(census.cohorts(evictions));
        }
        catalog::check_files(self.storage, &backup.manifest).await?;
        self.require_nothing_hidden(&backup.manifest)?;
        let (path, manifest) =
            (&backup.manifest.path, backup.manifest.encode(backup.cipher.as_deref())?);
        // A request to a bucket can take effect after it has failed or was cancelled. The chunks
        // must then stay, or the manifest could appear without them.
        if !matches!(self.storage.location(), Location::Directory(_)) {
            self.unfinished = None;
        }
        self.storage.put(&path.file(MANIFEST), manifest.into()).await?;
        self.unfinished = None;
        Ok(())
    }

    fn require_nothing_hidden(&self, manifest: &Manifest) -> Result<(), Error> {
        let new =
            Listed { path: manifest.path.clone(), state: State::Complete(manifest.summary()) };
        let Some(id) = policy::hidden_by(&new, &self.options.protected) else { return Ok(()) };
        Err(Error::Selection(format!(
            "a backup would replace {id} as the latest state in {}, but the cluster does not \
             descend from that state, or lacks most of its keys; restore it, or choose another \
             location; to back up anyway, run `kubectl ringkv backup`",
            self.storage.location()
        )))
    }
}
