//! Shell. Snapshots of a tree's SST list, which keep reads from blocking on flushes and
//! compactions. lsm-tree locks its own list until the new manifest is durable, which takes several
//! fsyncs.
//!
//! The snapshot of the records includes the SSTs of the blob tree, so whoever finds a reference can
//! also read its blob.

use std::collections::HashMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use lsm_tree::config::CompressionPolicy;
use lsm_tree::{AbstractTree as _, AnyTree, CompressionType, SeqNo, TableId};
use parking_lot::{Mutex, RwLock};

use super::cache::{Priority, ReadCache};
use super::failures::ReadFailures;
use super::lazy_value::{Blobs, LazyValue};
use super::row_cache::{Admission, Form, Lookup, Miss};
use super::run::{Run, newest, resolve, tables_of};
use super::table_reader::TableReader;
use crate::memtable::prefix;
use crate::merge::{Entry, Source, merge};
use crate::packing::{BlobId, referenced_blob, stored_summary, verbatim};
use crate::{ColumnFamily, RawScan, ReadMode, StoreError, Summary};

/// Reads see all entries, and lsm-tree need not retain old versions: scans pin their own SSTs.
pub(crate) const NEWEST: SeqNo = SeqNo::MAX;
/// Poll interval while waiting for readers to release an old snapshot.
const READER_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// An LSM tree and the snapshot of its SSTs taken at the last [`Tree::refresh`].
pub(crate) struct Tree {
    lsm: Mutex<AnyTree>,
    /// The blob tree, if this tree's values are [packed](crate::packing).
    blobs: Option<AnyTree>,
    /// The priority of the last level's filters.
    last_priority: Priority,
    cache: Arc<ReadCache>,
    tables: RwLock<Arc<TableList>>,
    /// Serializes refreshes.
    refreshing: Mutex<()>,
}

#[derive(Clone, Default)]
pub(crate) struct TableList {
    /// The manifest number, which increases with each change.
    pub(crate) number: u64,
    /// Newest first.
    runs: Vec<Run>,
    /// `None` if values are not packed.
    blobs: Option<Arc<[Run]>>,
    pub(crate) n_l0_runs: usize,
    /// The size of the SSTs in `runs`.
    pub(crate) n_bytes: u64,
    pub(crate) blob_bytes: u64,
}

impl Tree {
    /// Loads no index, so that the time to start does not depend on the amount of data.
    pub(crate) fn new(
        cf: ColumnFamily,
        lsm: AnyTree,
        blobs: Option<AnyTree>,
        cache: &Arc<ReadCache>,
    ) -> Self {
        let (tables, refreshing) = (RwLock::default(), Mutex::default());
        let is_expiry = cf == ColumnFamily::Expiry;
        let last_priority = if is_expiry { Priority::Spare } else { Priority::LastFilters };
        let lsm = Mutex::new(lsm);
        let tree = Self { lsm, blobs, last_priority, cache: Arc::clone(cache), tables, refreshing };
        *tree.tables.write() = Arc::new(tree.snapshot(&TableList::default(), false));
        tree
    }

    pub(crate) fn lsm(&self) -> AnyTree {
        self.lsm.lock().clone()
    }

    /// Whether new SSTs get compressed blocks.
    pub(crate) fn compresses(&self) -> bool {
        block_compression(&self.lsm.lock()) != CompressionType::None
    }

    /// Compresses the blocks of later SSTs. lsm-tree's configuration can be changed only through
    /// its last handle, so this does nothing while another thread has one from [`Tree::lsm`].
    pub(crate) fn try_to_compress(&self) {
        if let AnyTree::Standard(tree) = &mut *self.lsm.lock()
            && let Some(config) =
                Arc::get_mut(&mut tree.0).and_then(|it| Arc::get_mut(&mut it.config))
        {
            config.data_block_compression_policy = CompressionPolicy::all(CompressionType::Lz4);
        }
    }

    /// Updates the snapshot after the tree or its blob tree has changed.
    pub(crate) fn refresh(&self) {
        let refreshing = self.refreshing.lock();
        let next = Arc::new(self.snapshot(&self.tables(), true));
        let previous = std::mem::replace(&mut *self.tables.write(), next);
        drop(refreshing);
        // Dropping the last handle deletes obsolete SST files. That is slow, so make sure that it
        // happens on this thread and not in a reader.
        while Arc::strong_count(&previous) > 1 {
            sleep(READER_POLL_INTERVAL);
        }
    }

    pub(crate) fn tables(&self) -> Arc<TableList> {
        Arc::clone(&self.tables.read())
    }

    /// Returns the newest value of a key, or `None` if the key is absent or deleted.
    #[inline]
    pub(crate) fn get(
        &self,
        lookup: Lookup<'_>,
        mode: ReadMode,
    ) -> Result<Option<Bytes>, StoreError> {
        Ok(self.find(lookup, mode, Form::Value)?.map(|(_, value)| value))
    }

    /// Like [`Tree::get`], but reads a blob only if the reference to it is bare.
    pub(crate) fn summary(
        &self,
        lookup: Lookup<'_>,
        mode: ReadMode,
    ) -> Result<Option<Summary>, StoreError> {
        Ok(self.find(lookup, mode, Form::Reference)?.and_then(|(form, row)| match form {
            Form::Reference => stored_summary(&row),
            Form::Value => Some(row.into()),
        }))
    }

    /// Returns the newest row of a key, with at least the detail of the form `needed`.
    #[inline]
    fn find(
        &self,
        lookup: Lookup<'_>,
        mode: ReadMode,
        needed: Form,
    ) -> Result<Option<(Form, Bytes)>, StoreError> {
        match self.cache.rows.get(lookup, needed) {
            Ok(row) => Ok(Some(row)),
            Err(miss) => self.find_in_tables(miss, lookup, mode, needed),
        }
    }

    fn find_in_tables(
        &self,
        miss: Miss,
        lookup: Lookup<'_>,
        mode: ReadMode,
        needed: Form,
    ) -> Result<Option<(Form, Bytes)>, StoreError> {
        let list = self.tables();
        for reader in list.runs.iter().filter_map(|run| run.find(lookup.key)) {
            let Some(entry) = reader.get(lookup, mode)? else { continue };
            let Some(stored) = entry else { break };
            let (form, row) = match &list.blobs {
                None => (Form::Value, stored),
                Some(_) if needed == Form::Reference && stored_summary(&stored).is_some() => {
                    (Form::Reference, stored)
                }
                Some(blobs) => (Form::Value, resolve(blobs, lookup.key, stored, mode)?),
            };
            let admission = match mode {
                // The read that follows would not try the page cache.
                ReadMode::Prefetch
                    if self.cache.files.is_page_cache_distrusted() || !reader.has_index() =>
                {
                    Admission::Always
                }
                ReadMode::Prefetch | ReadMode::Hint => return Ok(Some((form, row))),
                ReadMode::Blocking | ReadMode::NonBlocking => Admission::Sampled,
            };
            self.cache.rows.offer(miss, lookup, form, &row, admission);
            return Ok(Some((form, row)));
        }
        Ok(None)
    }

    /// Lists the current SSTs, and reuses the readers of `previous`.
    fn snapshot(&self, previous: &TableList, loads_indexes: bool) -> TableList {
        let list = |lsm: &AnyTree, known: &[Run], is_blobs: bool| {
            let version = lsm.current_version();
            let known: HashMap<TableId, _> =
                tables_of(known).map(|it| (it.table.id(), it)).collect();
            let entry = |table: &lsm_tree::Table, priority| {
                // A table that has moved to another level may have another priority.
                let reader = known.get(&table.id()).filter(|reader| reader.priority() == priority);
                let reader = reader.copied().cloned().unwrap_or_else(|| {
                    let reader = TableReader::new(lsm.id(), table.clone(), priority, &self.cache);
                    let _is_loaded = loads_indexes && reader.load_index();
                    Arc::new(reader)
                });
                (prefix(reader.keys().max()), reader)
            };
            let mut runs = Vec::new();
            for (number, level) in version.iter_levels().enumerate() {
                let priority = match number {
                    _ if is_blobs => Priority::Fences,
                    0 => Priority::Level0,
                    _ if number + 1 < version.level_count() => Priority::Middle,
                    _ => self.last_priority,
                };
                let entry = |table| entry(table, priority);
                runs.extend(level.iter().map(|run| Run(run.iter().map(entry).collect())));
            }
            (runs, version.id(), version.level(0).map_or(0, |level| level.run_count()))
        };
        // Blobs are registered before the references to them, so they must be listed afterwards.
        let (runs, number, n_l0_runs) = list(&self.lsm(), &previous.runs, false);
        let blobs = self.blobs.as_ref().map(|lsm| list(lsm, previous.blob_runs(), true).0);
        let size = |runs: &[Run]| tables_of(runs).map(|it| it.n_bytes()).sum();
        let (n_bytes, blob_bytes) = (size(&runs), blobs.as_deref().map_or(0, size));
        TableList { number, runs, blobs: blobs.map(Arc::from), n_l0_runs, n_bytes, blob_bytes }
    }
}

/// How a tree compresses the data blocks of new SSTs, which is the same in all levels.
pub(crate) fn block_compression(tree: &AnyTree) -> CompressionType {
    let policy = &tree.tree_config().data_block_compression_policy;
    policy.first().copied().unwrap_or(CompressionType::None)
}

impl TableList {
    /// The SSTs of the tree itself, newest first.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &Arc<TableReader>> {
        tables_of(&self.runs)
    }

    /// The SSTs in level 0, newest first.
    pub(crate) fn l0_tables(&self) -> impl Iterator<Item = &Arc<TableReader>> {
        tables_of(&self.runs[..self.n_l0_runs])
    }

    /// The SSTs of the blob tree, in no particular order.
    pub(crate) fn blob_tables(&self) -> impl Iterator<Item = &Arc<TableReader>> {
        tables_of(self.blob_runs())
    }

    fn blob_runs(&self) -> &[Run] {
        self.blobs.as_deref().unwrap_or_default()
    }

    /// Returns the size of the listed SSTs that compactions have since replaced. Their files are
    /// deleted when the last handle is dropped.
    pub(crate) fn obsolete_bytes(&self) -> u64 {
        let tables = self.tables().chain(self.blob_tables());
        let obsolete = tables.filter(|it| it.table.is_deleted.load(Ordering::Acquire));
        obsolete.map(|it| it.n_bytes()).sum()
    }

    /// Whether any SST may have an entry for a key. This reads no data block.
    pub(crate) fn may_contain(&self, lookup: Lookup<'_>) -> bool {
        let mut readers = self.runs.iter().filter_map(|run| run.find(lookup.key));
        readers.any(|reader| reader.may_contain(lookup))
    }

    /// Returns the blob that the newest entry of a record refers to, if any.
    pub(crate) fn blob_of(&self, key: &[u8]) -> Result<Option<BlobId>, StoreError> {
        Ok(newest(&self.runs, key, ReadMode::Blocking)?.and_then(|it| referenced_blob(&it)))
    }

    /// Merges a range of the SSTs with the same range of `memtables`, which are given newest first.
    /// Keys are copied, but a value may pin the block that it was read from.
    pub(crate) fn scan(
        &self,
        memtables: impl IntoIterator<Item = impl Iterator<Item = Entry> + Send + 'static>,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        failures: &ReadFailures,
    ) -> RawScan<LazyValue> {
        let failures = failures.clone();
        let blobs =
            self.blobs.clone().map(|runs| Arc::new(Blobs { runs, failures: failures.clone() }));
        // Entries are merged in their stored form, because a shadowed blob may be gone or damaged.
        let is_packed = blobs.is_some();
        let stored = move |value| if is_packed { verbatim(value) } else { value };
        let memtables = memtables.into_iter().map(|entries| {
            Box::new(entries.map(move |(key, value)| Ok((key, value.map(stored))))) as Source
        });
        let runs = self.runs.iter().filter_map(|run| run.scan(from, to));
        let sources: Vec<_> = memtables.chain(runs).collect();
        Box::new(merge(sources).map(move |entry| {
            let (key, stored) = entry.inspect_err(|error| failures.record(error))?;
            let value = stored.map(|stored| LazyValue::new(&key, stored, blobs.as_ref()));
            Ok((key, value))
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use lsm_tree::{Config, InternalValue, SequenceNumberCounter, ValueType};

    use super::*;

    fn add(tree: &Tree, number: u64, kind: ValueType) {
        let entry = InternalValue::from_components("key", number.to_string(), number, kind);
        let (tables, _) = tree.lsm().flush_to_tables([Ok(entry)].into_iter()).unwrap().unwrap();
        tree.lsm().register_tables(&tables, None, None, &[], NEWEST).unwrap();
        tree.refresh();
        tree.cache.rows.apply_flush([(Lookup::new(ColumnFamily::Records, b"key"), None)]);
    }

    fn found(tree: &Tree) -> Option<Vec<u8>> {
        let lookup = Lookup::new(ColumnFamily::Records, b"key");
        tree.get(lookup, ReadMode::Blocking).unwrap().map(Vec::from)
    }

    #[test]
    fn a_read_does_not_block_while_the_manifest_is_locked() {
        let dir = tempfile::tempdir().unwrap();
        let counter = SequenceNumberCounter::default;
        let tree = Config::new(dir.path(), counter(), counter()).open().unwrap();
        let tree = Arc::new(Tree::new(
            ColumnFamily::Records,
            tree,
            None,
            &Arc::new(ReadCache::new(1 << 10, 8)),
        ));
        assert_eq!(found(&tree), None);
        for (number, kind, newest) in [
            (1, ValueType::Value, Some(b"1".to_vec())),
            (2, ValueType::Value, Some(b"2".to_vec())),
            (3, ValueType::Tombstone, None),
        ] {
            add(&tree, number, kind);
            let lsm = tree.lsm();
            let locked = lsm.get_version_history_lock();
            let (sender, answer) = mpsc::channel();
            let reader = Arc::clone(&tree);
            thread::spawn(move || sender.send(found(&reader)));
            assert_eq!(answer.recv_timeout(crate::tests::TEST_TIMEOUT), Ok(newest));
            drop(locked);
        }
    }
}
