//! Shell. Turns a restore point into an ordinary backup, by replaying each shard into a scratch
//! store.

use std::fmt::Display;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;

use bulk::{Page, Position, Progress};
use bytes::Bytes;
use engine::{Change, DiskEngine, Engine, OnFailure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ring::RingRange;
use shard_api::{ClusterSnapshot, PageQuery, ShardSnapshot, SnapshotPage, UsersRecord};
use shell::blocking;
use store::{Durability, Snapshot, StoreConfig};
use tempfile::TempDir;

use super::catalog::Archive;
use super::parallelism::replay_count;
use super::recipe::{Recipe, ShardRecipe};
use super::selection::{Filter, Selection};
use crate::catalog;
use crate::create::Draft;
use crate::crypto::{Cipher, Key};
use crate::error::Error;
use crate::layout::{BackupId, BackupPath, MANIFEST};
use crate::location::Location;
use crate::read::Backup;
use crate::storage::{Storage, StorageOptions};

const SCRATCH_STORE: StoreConfig = StoreConfig {
    cache_bytes: 8 << 20,
    write_buffer_bytes: 48 << 20,
    disk_reserve_bytes: 0,
    ..StoreConfig::small(Durability::EverySec)
};

/// Where a restore rebuilds a point.
#[derive(Clone, Debug)]
pub struct Scratch {
    /// The parent of a temporary directory. The records of the shards are there unencrypted.
    pub directory: PathBuf,
    /// A location that keeps the rebuilt backup, for later restores of the same point.
    pub cache: Option<PathBuf>,
}

/// The location of a rebuilt backup. Unless that is the cache, dropping this deletes it.
pub(crate) struct Rebuilt {
    pub(crate) storage: Storage,
    pub(crate) path: BackupPath,
    /// Whether it lacks other keys of the selected databases.
    pub(crate) omits_keys: bool,
    directory: TempDir,
}

/// Rebuilds the selected part of a point, and so checks its files. The backup has the same ID and
/// key. With `only_shard`, it may lack the keys of all other shards.
pub(crate) async fn rebuild(
    archive: Archive<'_>,
    id: BackupId,
    key: Option<&Key>,
    selection: &Selection,
    only_shard: Option<&str>,
    scratch: &Scratch,
    progress: &Progress,
) -> Result<Rebuilt, Error> {
    let directory = temporary_directory(&scratch.directory)?;
    // Every release takes what it finds in the cache for a whole backup.
    let selection = if scratch.cache.is_some() { &Selection::All } else { selection };
    let only_shard = only_shard.filter(|_| scratch.cache.is_none());
    let is_whole = *selection == Selection::All && only_shard.is_none();
    let name = if is_whole { "backup" } else { "partial" };
    let location = scratch.cache.clone().unwrap_or_else(|| directory.path().join(name));
    let storage = Storage::new(Location::Directory(location.clone()), &StorageOptions::default())?;
    storage.prepare().await?;
    let path = BackupPath { id, cluster_id: archive.path.cluster_id.clone() };
    let omits_keys = matches!(selection, Selection::Keys(..)) || only_shard.is_some();
    let rebuilt = Rebuilt { storage, path, omits_keys, directory };
    // Release 0.6.0 has left the stored users out of what it put into the cache.
    if rebuilt.storage.files(&rebuilt.path.directory()).await?.contains_key(MANIFEST)
        && catalog::read_manifest(&rebuilt.storage, &rebuilt.path).await?.0.users.is_some()
    {
        return Ok(rebuilt);
    }
    catalog::delete(&rebuilt.storage, &rebuilt.path).await?;
    progress.set_phase("reading manifests", None);
    progress.set_note(format!("restore point {id}"));
    let (recipe, cipher) = archive.recipe_of(id, key, selection, only_shard).await?;
    let n_spare_stores = check_space(&recipe, selection, &scratch.directory, &location)?;
    let largest_bytes = recipe.files().map(|(_, segment)| segment.raw_bytes).max().unwrap_or(0);
    let n_replays = replay_count(shell::memory::limit_bytes(), largest_bytes, n_spare_stores);
    let replay = Replay { archive: &archive, recipe, selection, cipher, progress };
    let mut backup = replay.copy_all(&rebuilt, key, n_replays).await?;
    backup.manifest.settings = Some(replay.recipe.point.source.settings.clone());
    backup.manifest.database_keys = backup.check_contents(progress).await?.database_keys();
    let manifest = backup.manifest.encode(backup.cipher.as_deref())?;
    rebuilt.storage.put(&rebuilt.path.file(MANIFEST), manifest.into()).await?;
    Ok(rebuilt)
}

fn temporary_directory(parent: &Path) -> Result<TempDir, Error> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("ringkv-restore-").permissions(Permissions::from_mode(0o700));
    let created = fs::create_dir_all(parent).and_then(|()| builder.tempdir_in(parent));
    created.map_err(|error| failed(format_args!("cannot write to {}: {error}", parent.display())))
}

/// Returns for how many more stores there is room, beside the first one and the backup.
fn check_space(
    recipe: &Recipe,
    selection: &Selection,
    stores: &Path,
    backup: &Path,
) -> Result<u64, Error> {
    let (store_bytes, backup_bytes) = recipe.scratch_bytes();
    let device = |path: &Path| path.metadata().map(|it| it.dev()).ok();
    let shared_bytes = if device(stores) == device(backup) { backup_bytes } else { 0 };
    let spare = |path: &Path, needed_bytes: u64| -> Result<u64, Error> {
        let space = rustix::fs::statvfs(path).map_err(failed)?;
        let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
        // A selection may be much smaller. If it is not, it fails before the disk is full.
        if free_bytes < needed_bytes && *selection == Selection::All {
            return Err(failed(format_args!(
                "it needs about {} MiB, but {} has {} MiB free",
                needed_bytes >> 20,
                path.display(),
                free_bytes >> 20
            )));
        }
        Ok(free_bytes.saturating_sub(needed_bytes))
    };
    let spare_bytes = spare(stores, store_bytes + shared_bytes)?;
    spare(backup, backup_bytes)?;
    Ok(spare_bytes / store_bytes)
}

fn failed(cause: impl Display) -> Error {
    Error::Scratch(cause.to_string())
}

struct Replay<'a> {
    archive: &'a Archive<'a>,
    recipe: Recipe,
    selection: &'a Selection,
    cipher: Option<Arc<Cipher>>,
    progress: &'a Progress,
}

impl Replay<'_> {
    fn describe(&self) -> ClusterSnapshot {
        let Recipe { point, shards } = &self.recipe;
        let shards = point.shards.iter().zip(shards).map(|(shard, recipe)| ShardSnapshot {
            name: shard.name.clone(),
            ranges: recipe.ranges.clone(),
        });
        ClusterSnapshot {
            id: point.marker.to_string(),
            cluster_id: point.source.cluster_id.clone(),
            cluster_name: point.source.cluster_name.clone(),
            instance: None,
            colocated_databases: Some(point.source.colocated_databases),
            restoring: false,
            losses: point.source.losses.clone(),
            created_at_ms: point.name.unix_ms(),
            pause_us: 0,
            shards: shards.collect(),
        }
    }

    /// Stores the chunks of all shards, but not the manifest.
    async fn copy_all<'b>(
        &self,
        to: &'b Rebuilt,
        key: Option<&Key>,
        n_replays: usize,
    ) -> Result<Backup<'b>, Error> {
        let Recipe { point, shards } = &self.recipe;
        let lineage = point.source.lineage.clone();
        let during_import = point.source.during_import;
        let draft = Draft::new(&to.storage, &self.describe(), lineage, during_import, key)?;
        let mut draft = draft.with_id(to.path.id);
        let total = self.recipe.files().map(|(_, segment)| segment.raw_bytes).sum();
        self.progress.set_phase("replaying", Some(total));
        let empty = draft.fork();
        draft.set_users(&[])?;
        let copies = stream::iter(shards.iter().enumerate()).map(|(index, shard)| {
            let directory = to.directory.path().join(format!("store-{index}"));
            Box::pin(self.copy_shard(empty.fork(), index, shard, directory))
        });
        let mut copies = copies.buffer_unordered(n_replays);
        let mut n_done = 0;
        while let Some(fork) = copies.try_next().await? {
            draft.join(fork);
            n_done += 1;
            self.progress.set_note(format!("{n_done} of {} shards done", shards.len()));
        }
        Ok(draft.into_backup())
    }

    /// Replays a shard in a new directory, stores its chunks, and deletes that directory.
    async fn copy_shard<'b>(
        &self,
        mut draft: Draft<'b>,
        index: usize,
        shard: &ShardRecipe,
        directory: PathBuf,
    ) -> Result<Draft<'b>, Error> {
        if shard.files().next().is_none() {
            let read_page = async |_: &str, _, _| Ok::<_, Error>(empty_page());
            draft.copy_shards(index..index + 1, read_page, None, &Progress::new()).await?;
            return Ok(draft);
        }
        // The next commit or read reports the failure.
        let on_failure: OnFailure = Arc::new(|_| ());
        let engine = DiskEngine::open(&directory, SCRATCH_STORE, &on_failure).map_err(failed)?;
        let store = Arc::new(self.replay(shard, Arc::new(engine)).await?);
        if store.ranges.iter().any(|range| range.contains(UsersRecord::point())) {
            draft.set_users(&dump::read_users(&store.snapshot).map_err(failed)?)?;
        }
        let read_page = async |_: &str, from, _| {
            let store = Arc::clone(&store);
            blocking::run(move || store.page(from)).await?
        };
        draft.copy_shards(index..index + 1, read_page, None, &Progress::new()).await?;
        let delete = move || {
            drop(store);
            fs::remove_dir_all(directory)
        };
        blocking::run(delete).await?.map_err(failed)?;
        Ok(draft)
    }

    /// Brings an empty engine to the state of a shard at the point.
    async fn replay(
        &self,
        shard: &ShardRecipe,
        engine: Arc<dyn Engine>,
    ) -> Result<Replayed, Error> {
        let point = &self.recipe.point;
        let mut filter = Filter::new(self.selection, point, &shard.ranges);
        let mut deferred = Vec::new();
        let mut segments = pin!(self.archive.read_all(shard.files(), self.cipher.as_ref()));
        while let Some(mut loaded) = segments.try_next().await? {
            deferred.push(filter.retain(&mut loaded.changes));
            apply(&engine, std::mem::take(&mut loaded.changes)).await?;
            self.progress.advance(loaded.segment.raw_bytes);
            self.progress.add(0, loaded.segment.raw_bytes);
        }
        if filter.needs_pages() {
            let files =
                shard.files().zip(deferred).filter_map(|(file, is_due)| is_due.then_some(file));
            let mut segments = pin!(self.archive.read_all(files, self.cipher.as_ref()));
            while let Some(mut loaded) = segments.try_next().await? {
                filter.retain_pages(&mut loaded.changes);
                apply(&engine, std::mem::take(&mut loaded.changes)).await?;
                self.progress.add(0, loaded.segment.raw_bytes);
            }
        }
        let snapshot = Snapshot::new(engine.snapshot().map_err(failed)?);
        dump::apply_intents(&snapshot, filter.intents).map_err(failed)?;
        Ok(Replayed {
            snapshot,
            ranges: filter.ranges.into(),
            unix_ms: point.name.unix_ms(),
            _engine: engine,
        })
    }
}

/// Stands for a shard that has nothing selected.
fn empty_page() -> Page {
    Page { fragment: Bytes::new(), n_keys: 0, next: None, has_collections: true }
}

async fn apply(engine: &Arc<dyn Engine>, changes: Vec<Change>) -> Result<(), Error> {
    if changes.is_empty() {
        return Ok(());
    }
    let engine = Arc::clone(engine);
    blocking::run(move || commit(&*engine, &changes)).await?
}

/// Fails before the disk is full, because the engine would then wait for space.
fn commit(engine: &dyn Engine, changes: &[Change]) -> Result<(), Error> {
    if engine.free_bytes().map_err(failed)? < engine.headroom_bytes() {
        return Err(failed("the scratch directory is almost full"));
    }
    engine.commit(changes, false).map_err(failed)
}

/// The state of one shard at a point.
struct Replayed {
    snapshot: Snapshot,
    ranges: Vec<RingRange>,
    unix_ms: u64,
    /// Closing it would revoke the snapshot.
    _engine: Arc<dyn Engine>,
}

impl Replayed {
    fn page(&self, from: Position) -> Result<Page, Error> {
        let query = PageQuery { from: Some(from.point), to: None, offset: Some(from.offset) };
        let SnapshotPage { fragment, n_keys, next, next_offset: offset } =
            dump::read_page(&self.snapshot, &self.ranges, query, self.unix_ms).map_err(failed)?;
        let next = next.map(|point| Position { point, offset });
        Ok(Page { fragment, n_keys, next, has_collections: true })
    }
}

/// Replays a point into the given engines, and returns all its pages. Unlike a restore, this needs
/// no thread, and so runs in a simulation.
///
/// # Errors
/// There is no such unencrypted point, or it cannot be rebuilt.
#[cfg(feature = "testing")]
pub async fn pages_of(
    storage: &Storage,
    id: BackupId,
    new_engine: impl Fn() -> Arc<dyn Engine>,
) -> Result<(ClusterSnapshot, Vec<Page>), Error> {
    let found = super::select::find(storage, id).await?;
    let (archive, id) = found.ok_or_else(|| Error::Selection(format!("no point {id}")))?;
    let (recipe, cipher) = archive.recipe(id, None).await?;
    let selection = &Selection::All;
    let replay =
        Replay { archive: &archive, recipe, selection, cipher, progress: &Progress::new() };
    let mut pages = Vec::new();
    for shard in &replay.recipe.shards {
        let store = replay.replay(shard, new_engine()).await?;
        let mut next = Some(ring::Point::MIN.into());
        while let Some(from) = next {
            let page = store.page(from)?;
            next = page.next;
            pages.push(page);
        }
    }
    Ok((replay.describe(), pages))
}
