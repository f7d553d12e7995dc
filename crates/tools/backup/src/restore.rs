//! Shell. A backup as the source of a [`Load`]. A restore point is rebuilt into a backup first.

mod choice;
mod settings;
mod ttls;

use std::cell::Cell;
use std::time::Duration;

use bulk::load::{
    Admission, Destination, Differences, Inventory, ItemBatch, Load, Plan, Records, Source, Survey,
};
use bulk::{Snapshot, Written};
use bytes::Bytes;
use rdb::{Item, Part, Reader};
use ring::DatabaseSet;
use router_protocol::settings::NOTIFICATIONS;

pub use self::choice::{RestoreOptions, has_nothing_to_restore, require_no_backup, restore};
use crate::budget::Budget;
use crate::error::Error;
use crate::layout::{BackupId, BackupPath};
use crate::lineage::stored;
use crate::read::Backup;
use crate::storage::Storage;
use crate::{catalog, chunk};

/// A request is larger than its records, and its buffer is copied as it grows.
const MEMORY_PER_BATCH_BYTE: u64 = 4;
const MAX_PAUSE_IN_USE: Duration = Duration::from_millis(shard_api::DEFAULT_PAUSE_MS);

/// The result of a restore.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The backup that was restored.
    pub id: BackupId,
    /// The number of keys in the backup, or of those that are selected.
    pub keys: u64,
    /// What became of the keys that this run sent.
    pub written: Written,
    /// The keys that the cluster already had, and that differ from the backup's.
    pub differences: Differences,
    /// Whether another run had finished this restore.
    pub already_finished: bool,
    /// Whether the backup was rebuilt from a restore point.
    pub is_point: bool,
}

/// With `omits_keys`, the backup has only the keys that the patterns name.
async fn run(
    load: &Load<'_>,
    storage: &Storage,
    path: &BackupPath,
    omits_keys: bool,
    options: &RestoreOptions,
) -> Result<Restored, Error> {
    let mut backup = Backup::open(storage, path, options.key.as_ref()).await?;
    if let Some(name) = &options.shard {
        backup.manifest.keep_shard(name)?;
    }
    catalog::check_files(storage, &backup.manifest).await?;
    if backup.manifest.during_import {
        load.progress.warn(Snapshot::IMPORT_WARNING);
    }
    let age_ms = load.cluster.now_ms().await?.saturating_sub(path.id.unix_ms());
    let mut source = Selected {
        load,
        backup,
        options,
        requests: Budget::new(),
        expiry_delay_ms: if options.resume_ttls { age_ms } else { 0 },
        inventory: Inventory::default(),
        has_all_keys: !omits_keys && options.shard.is_none(),
    };
    let mut already_finished = load.admission == Admission::AlreadyFinished;
    match Box::pin(load.run(&mut source)).await {
        Ok(()) => {}
        Err(Error::Cluster(bulk::Error::Load(_))) if load.is_overtaken().await? => {
            Box::pin(load.confirm(&mut source)).await?;
            already_finished = true;
        }
        Err(cause) => return Err(explain(cause, load).await),
    }
    let (keys, written, differences) = (source.inventory.keys, load.written(), load.differences());
    Ok(Restored { id: path.id, keys, written, differences, already_finished, is_point: false })
}

/// Adds to an error how to go on, if databases stay closed.
async fn explain(cause: Error, load: &Load<'_>) -> Error {
    let databases = match cause {
        Error::NotColocated(_) => DatabaseSet::EMPTY,
        // Asking would take as long again.
        Error::Cluster(bulk::Error::Unavailable { .. }) => load.held(),
        _ => load.closed().await.unwrap_or_default(),
    };
    if databases.is_empty() {
        return cause;
    }
    Error::Unfinished { cause: Box::new(cause), id: load.origin().name.clone(), databases }
}

/// Colocates these databases of the cluster, unless the options spread them.
/// Fails if the cluster cannot do that by itself, as on Kubernetes, or if they have keys.
async fn colocate(
    load: &Load<'_>,
    wanted: DatabaseSet,
    options: &RestoreOptions,
) -> Result<(), Error> {
    if wanted.is_empty() {
        return Ok(());
    }
    let now = stored::identify(load.cluster, load.max_pause()).await?;
    let missing = wanted - now.colocated_databases.unwrap_or_default();
    if missing.is_empty() {
        return Ok(());
    }
    if !options.require_colocation {
        load.progress.warn(format!("--spread: database {missing} is no longer colocated"));
    } else if load.cluster.are_empty(missing).await? && load.cluster.colocate(missing).await {
        load.progress.warn(format!("colocated database {missing}, as in the backup"));
    } else {
        return Err(Error::NotColocated(missing));
    }
    Ok(())
}

/// The part of a backup that the options select.
struct Selected<'a> {
    load: &'a Load<'a>,
    backup: Backup<'a>,
    options: &'a RestoreOptions,
    /// The memory for requests, which are copies of parts of the chunks.
    requests: Budget,
    expiry_delay_ms: u64,
    /// Empty until the survey.
    inventory: Inventory,
    /// False if a key in a selected database matches no pattern, or may be on another shard.
    has_all_keys: bool,
}

impl Selected<'_> {
    /// Gives a selected item its database and its TTL in the cluster.
    fn select(&self, item: Item, has_all_keys: &Cell<bool>) -> Result<Option<Item>, bulk::Error> {
        let Some(mut item) = self.options.load.databases.renumber(item) else { return Ok(None) };
        let only = &self.load.options.only;
        let is_selected = match &item {
            Item::Entry(entry) | Item::Part(Part { entry, .. }) => {
                let is_selected = only.matches(&entry.key)?;
                has_all_keys.update(|has_all| has_all && is_selected);
                is_selected
            }
            Item::Library(_) => only.is_all() || self.options.load.replace_libraries,
            Item::Script(_) | Item::Skipped(_) => only.is_all(),
        };
        ttls::postpone(&mut item, self.expiry_delay_ms);
        Ok(is_selected.then_some(item))
    }
}

impl Records for Selected<'_> {
    type Error = Error;
    /// Whether the patterns match all keys of the selected databases.
    type Report = bool;

    async fn read(
        &self,
        phase: &'static str,
        consume: &impl AsyncFn(Vec<Item>) -> Result<(), bulk::Error>,
    ) -> Result<bool, Error> {
        let consume = async |ItemBatch { items, n_bytes }| {
            let _reservation = self.requests.reserve(MEMORY_PER_BATCH_BYTE * n_bytes).await?;
            Ok::<_, Error>(consume(items).await?)
        };
        let has_all_keys = Cell::new(true);
        let read = async |rdb: Bytes, ()| {
            let mut reader = Reader::from_bytes(rdb, chunk::LIMITS);
            let mut batch = ItemBatch::default();
            loop {
                let start = Reader::position(&reader);
                let item = match reader.next() {
                    None => return consume(batch).await,
                    Some(Ok(Item::Skipped(it))) => return Err(Error::Internal(it.to_string())),
                    Some(item) => item.map_err(|error| Error::Internal(error.to_string()))?,
                };
                let item = self.select(item, &has_all_keys)?;
                if let Some(full) = batch.push(item, Reader::position(&reader) - start) {
                    consume(full).await?;
                }
            }
        };
        Box::pin(self.backup.for_each_chunk(phase, self.load.progress, |(), _| {}, (), read))
            .await?;
        Ok(has_all_keys.get())
    }
}

impl Source for Selected<'_> {
    type Error = Error;

    fn databases(&self) -> DatabaseSet {
        let counts = &self.backup.manifest.database_keys;
        let sources = DatabaseSet::ALL.iter().filter(|it| counts.get(usize::from(*it)) != Some(&0));
        self.options.load.databases.targets_of(sources.collect())
    }

    async fn survey(&mut self, load: &Load<'_>) -> Result<Survey, Error> {
        let options = self.options;
        let start_ms = if options.is_merge() { None } else { Some(load.cluster.now_ms().await?) };
        let (mut inventory, has_all_keys) = self.inventory(start_ms).await?;
        let (databases, libraries) =
            (inventory.databases(), std::mem::take(&mut inventory.libraries));
        let shard = options.shard.iter().map(|name| format!("--shard {name}"));
        let words = [load.options.only.to_string()].into_iter().chain(shard);
        let words = words.chain([load.options.databases.to_string()]).filter(|it| !it.is_empty());
        let selection = Vec::from_iter(words).join(" ");
        // With --db, libraries are only a side effect.
        let wants_libraries = load.options.replace_libraries || load.options.databases.is_all();
        let has_libraries = wants_libraries && !libraries.sources().is_empty();
        if databases.is_empty() && !selection.is_empty() && !has_libraries {
            let id = self.backup.manifest.path.id.to_string();
            return Err(Error::NothingSelected { id, selection });
        }
        (self.inventory, self.has_all_keys) = (inventory, self.has_all_keys && has_all_keys);
        Ok(Survey { databases, libraries, has_all_keys: self.has_all_keys })
    }

    async fn prepare(&mut self, load: &Load<'_>, cluster: &Destination) -> Result<Plan, Error> {
        let (manifest, options, filled) =
            (&self.backup.manifest, self.options, self.inventory.databases());
        Box::pin(load.check_capacity(self, &self.inventory)).await?;
        let colocated = load.options.databases.targets_of(manifest.colocated_databases);
        colocate(load, if options.is_merge() { colocated & filled } else { colocated }, options)
            .await?;
        let databases = &load.options.databases;
        let mut unused =
            cluster.standalone() - manifest.standalone_databases(cluster.standalone(), databases);
        if !cluster.is_vacant() {
            let has_all_keys = options.shard.is_none() && options.has_all_names();
            unused = if has_all_keys {
                load.cluster.empty_among(unused).await?
            } else {
                DatabaseSet::EMPTY
            };
        }
        let values = manifest.settings.clone().unwrap_or_default().into_values();
        let mut wanted = settings::values(&values, databases, filled, cluster);
        wanted.extend(settings::answers(manifest, databases, &self.inventory, unused, cluster));
        let mut plan = cluster.plan(&wanted);
        if manifest.settings.is_none() && cluster.is_vacant() {
            plan.warnings.push(format!(
                "this backup does not record its cluster's settings; if applications need keyspace \
                 notifications, run CONFIG SET {} FLAGS, and if that cluster had --discovery off, \
                 list all databases in standalone-databases",
                NOTIFICATIONS.name
            ));
        }
        Ok(plan)
    }

    async fn copy(&mut self, load: &Load<'_>) -> Result<(), Error> {
        Box::pin(self.backup.load_users(load.cluster, self.options, load.progress)).await?;
        load.copy_records(self, "restoring").await.map(drop)
    }

    async fn compare(&mut self, load: &Load<'_>) -> Result<Option<String>, Error> {
        Ok(load.compare_records(self, &self.inventory).await?.1)
    }

    /// Records where the cluster's data comes from.
    async fn record(&mut self, load: &Load<'_>) -> Result<(), Error> {
        let (manifest, options) = (&self.backup.manifest, self.options);
        if self.has_all_keys && (load.options.databases.is_all() || load.has_marker()) {
            stored::record_restore(load.cluster, manifest.path.id).await?;
        }
        if options.shard.is_some()
            && !load.options.is_partial()
            && let Some(lineage) = &manifest.lineage
        {
            stored::record_shard_restore(load.cluster, &manifest.path, lineage, load.max_pause())
                .await?;
        }
        Ok(())
    }
}
