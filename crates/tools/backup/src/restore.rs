//! Shell. Restores a whole backup into an empty cluster, or selected keys into a live one.

mod adopt;
mod check;
mod choice;
mod compare;
mod fill;
mod inventory;
mod keys;
mod prepare;
mod target;
mod ttls;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bulk::{
    Cluster, DatabaseMap, HashExpiries, Libraries, LibraryPolicy, MarkerState, OnConflict,
    Progress, Snapshot, Write, Written,
};
use bytes::Bytes;
use rdb::{Item, Part, Reader};
use shell::rng::{OsRng, Rng as _};

use self::adopt::Occupancy;
pub use self::choice::{RestoreOptions, has_nothing_to_restore, require_no_backup, restore};
use self::keys::{is_selected, renumber};
use self::target::{Keys, Source, Target, closed_by_another};
use crate::budget::Budget;
use crate::catalog;
use crate::chunk;
use crate::error::Error;
use crate::layout::{BackupId, BackupPath};
use crate::lineage::stored;
use crate::read::Backup;
use crate::storage::Storage;

/// Parsed records are much larger than encoded ones, so a chunk is parsed in parts.
const MAX_BATCH_WRITES: usize = 4_096;
const MAX_BATCH_BYTES: u64 = 1 << 20;
/// A request is larger than its records, and its buffer is copied as it grows.
const MEMORY_PER_BATCH_BYTE: u64 = 4;
/// A claimed cluster has no clients yet, so its barrier may take as long as the API allows.
const MAX_PAUSE: Duration = Duration::from_millis(shard_api::MAX_PAUSE_MS);
const MAX_PAUSE_IN_USE: Duration = Duration::from_millis(shard_api::DEFAULT_PAUSE_MS);

/// The result of a restore.
#[derive(Clone, Copy, Debug)]
pub struct Restored {
    /// The backup that was restored.
    pub id: BackupId,
    /// The number of keys in the backup, or of those that are selected.
    pub keys: u64,
    /// What became of the keys that this run sent.
    pub written: Written,
    /// Whether another run had finished this restore.
    pub already_finished: bool,
    /// Whether the backup was rebuilt from a restore point.
    pub is_point: bool,
}

async fn observe_unless_merging(
    cluster: &Cluster,
    options: &RestoreOptions,
) -> Result<Option<Target>, Error> {
    if options.is_merge() { Ok(None) } else { observe(cluster, &options.databases).await.map(Some) }
}

/// With `omits_keys`, the backup has only the keys that the patterns name.
async fn load(
    cluster: &Cluster,
    storage: &Storage,
    path: &BackupPath,
    omits_keys: bool,
    target: Option<Target>,
    options: &RestoreOptions,
    progress: &Progress,
) -> Result<Restored, Error> {
    let mut backup = Backup::open(storage, path, options.key.as_ref()).await?;
    if let Some(name) = &options.shard {
        backup.manifest.keep_shard(name)?;
    }
    catalog::check_files(storage, &backup.manifest).await?;
    if backup.manifest.during_import {
        progress.warn(Snapshot::IMPORT_WARNING);
    }
    let age_ms = cluster.now_ms().await?.saturating_sub(path.id.unix_ms());
    let run = Run {
        cluster,
        backup,
        options,
        progress,
        requests: Budget::new(),
        written: Cell::default(),
        libraries: RefCell::default(),
        has_libraries: Cell::new(false),
        hash_expiries: RefCell::default(),
        has_left_out_keys: Cell::new(omits_keys || options.shard.is_some()),
        expiry_delay_ms: if options.resume_ttls { age_ms } else { 0 },
        nonce: OsRng.next_u64(),
    };
    match target {
        Some(target) => Box::pin(run.fill(&target)).await,
        None => Box::pin(run.merge()).await,
    }
}

/// Reads where the cluster has keys, and the marker that it had meanwhile.
async fn observe(cluster: &Cluster, databases: &DatabaseMap) -> Result<Target, Error> {
    loop {
        let marker = cluster.marker().await?;
        let keys = if !cluster.are_empty(databases.targets()).await? {
            Keys::InTargetDatabases
        } else if databases.is_all() || cluster.is_empty().await? {
            Keys::Nowhere
        } else {
            Keys::InOtherDatabases
        };
        let closures = cluster.closures().await?;
        if cluster.marker().await? == marker {
            return Ok(Target { keys, marker, closures });
        }
    }
}

struct Run<'a> {
    cluster: &'a Cluster,
    backup: Backup<'a>,
    options: &'a RestoreOptions,
    progress: &'a Progress,
    /// The memory for requests, which are copies of parts of the chunks.
    requests: Budget,
    written: Cell<Written>,
    /// The selected libraries, which are loaded before the keys.
    libraries: RefCell<Libraries>,
    has_libraries: Cell<bool>,
    hash_expiries: RefCell<HashExpiries>,
    /// Whether a key in a selected database has matched no pattern, or may be on another shard.
    has_left_out_keys: Cell<bool>,
    expiry_delay_ms: u64,
    /// Separates the parts of this run from those that other runs have staged.
    nonce: u64,
}

impl Run<'_> {
    const fn source(&self) -> Source<'_> {
        Source { id: self.backup.manifest.path.id, databases: &self.options.databases }
    }

    /// Writes keys into databases that may be in use.
    async fn merge(&self) -> Result<Restored, Error> {
        let inventory = Box::pin(self.take_inventory()).await?;
        let closures = self.cluster.closures().await?;
        let own = closures.of(self.source().closure());
        let foreign = (closures.matching(|_| true) - own) & inventory.databases();
        if !foreign.is_empty() {
            return Err(Error::Target(closed_by_another(foreign)));
        }
        let is_vacant = self.cluster.is_empty().await?;
        let occupancy = if is_vacant { Occupancy::Vacant } else { Occupancy::InUse };
        let settings = Box::pin(self.prepare(&inventory, occupancy, MAX_PAUSE_IN_USE)).await?;
        self.read("restoring", &async |batch: &[Write]| self.write(batch).await).await?;
        self.adopt_after_keys(&settings).await?;
        self.check_presence().await?;
        // This also completes an unfinished restore, after which the cluster is backed up again.
        if !self.has_left_out_keys.get() {
            if self.options.databases.is_all() || self.has_marker(MarkerState::Running).await? {
                self.finish().await?;
            }
            self.cluster.reopen(own).await?;
        }
        if self.options.shard.is_some()
            && self.options.only.is_empty()
            && self.options.databases.is_all()
            && let Some(lineage) = &self.backup.manifest.lineage
        {
            let path = &self.backup.manifest.path;
            Box::pin(stored::record_shard_restore(self.cluster, path, lineage, MAX_PAUSE_IN_USE))
                .await?;
        }
        Ok(self.result())
    }

    fn result(&self) -> Restored {
        let written = self.written.get();
        let keys = written.written + written.skipped_existing + written.expired;
        Restored { id: self.source().id, keys, written, already_finished: false, is_point: false }
    }

    async fn load_libraries(&self) -> Result<(), Error> {
        let is_partial = !self.options.databases.is_all();
        let replaces = self.options.replace_libraries || self.options.overwrite && !is_partial;
        let policy = LibraryPolicy { replaces, is_partial };
        self.libraries.take().load(self.cluster, policy, self.progress).await?;
        Ok(())
    }

    /// Records where the cluster's data comes from, and ends the claim. Returns whether it had one.
    async fn finish(&self) -> Result<bool, Error> {
        stored::record_restore(self.cluster, self.source().id).await?;
        let running = self.source().marker(MarkerState::Running);
        let finished = self.source().marker(MarkerState::Finished);
        Ok(self.cluster.set_marker(Some(&running), &finished).await?)
    }

    async fn has_marker(&self, state: MarkerState) -> Result<bool, Error> {
        Ok(self.cluster.marker().await? == Some(self.source().marker(state)))
    }

    /// Passes the selected contents of the whole backup to `consume`.
    async fn read(
        &self,
        phase: &'static str,
        consume: &impl AsyncFn(&[Write]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let read = async |rdb, ()| self.for_each_batch(rdb, consume).await;
        Box::pin(self.backup.for_each_chunk(phase, self.progress, |(), _| {}, (), read)).await
    }

    /// Divides the selected contents of an RDB file that has been checked into batches of writes.
    async fn for_each_batch(
        &self,
        rdb: Bytes,
        consume: &impl AsyncFn(&[Write]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let consume = async |batch: &[Write], bytes: u64| {
            let _reservation = self.requests.reserve(MEMORY_PER_BATCH_BYTE * bytes).await?;
            consume(batch).await
        };
        let mut reader = Reader::from_bytes(rdb, chunk::LIMITS);
        let patterns = bulk::KeyPatterns::new(self.options.only.iter().cloned());
        let now_ms = self.cluster.now_ms().await?;
        let overwrites = self.options.overwrite;
        let (mut batch, mut batch_start) = (Vec::new(), 0);
        while let Some(item) = reader.next() {
            let mut item = item.map_err(|error| Error::Internal(error.to_string()))?;
            ttls::postpone(&mut item, self.expiry_delay_ms);
            let end_ms = self.hash_expiries.borrow_mut().mark_if_expired(&mut item, now_ms);
            batch.extend(match renumber(item, &self.options.databases) {
                None => None,
                Some(Item::Entry(entry) | Item::Part(Part { entry, .. }))
                    if !is_selected(&patterns, &entry.key)? =>
                {
                    self.has_left_out_keys.set(true);
                    None
                }
                Some(Item::Entry(entry)) if overwrites => Some(Write::Reset(entry)),
                Some(Item::Entry(entry)) => Some(Write::Insert(entry)),
                Some(Item::Part(part)) => {
                    let on_conflict =
                        if overwrites { OnConflict::Reset { end_ms } } else { OnConflict::Keep };
                    Some(Write::Part { part, nonce: self.nonce, on_conflict })
                }
                Some(Item::Script(source)) => patterns.is_all().then_some(Write::Script(source)),
                Some(Item::Library(source)) => {
                    if patterns.is_all() || self.options.replace_libraries {
                        self.libraries.borrow_mut().add(&source)?;
                        self.has_libraries.set(true);
                    }
                    None
                }
                Some(Item::Skipped(skipped)) => return Err(Error::Internal(skipped.to_string())),
            });
            let position = Reader::position(&reader);
            if batch.len() == MAX_BATCH_WRITES || position - batch_start >= MAX_BATCH_BYTES {
                consume(&batch, position - batch_start).await?;
                batch.clear();
                batch_start = position;
            }
        }
        consume(&batch, Reader::position(&reader) - batch_start).await
    }

    async fn write(&self, batch: &[Write]) -> Result<(), Error> {
        let mut written = self.cluster.write(batch).await?;
        written += self.written.get();
        self.written.set(written);
        Ok(())
    }
}
