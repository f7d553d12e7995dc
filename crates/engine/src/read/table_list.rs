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
use lsm_tree::{AbstractTree as _, AnyTree, SeqNo, Slice, TableId};
use parking_lot::{Mutex, RwLock};

use super::cache::ReadCache;
use super::row_cache::{Lookup, Origin};
use super::table_reader::TableReader;
use crate::memtable::prefix;
use crate::merge::{Entry, Source, merge_with_tombstones};
use crate::packing::{BlobId, blob_key, referenced_blob, unpack};
use crate::{ColumnFamily, ReadMode, StoreError};

/// Reads see all entries, and lsm-tree need not retain old versions: scans pin their own SSTs.
pub(crate) const NEWEST: SeqNo = SeqNo::MAX;
/// Poll interval while waiting for readers to release an old snapshot.
const READER_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// An LSM tree and the snapshot of its SSTs taken at the last [`Tree::refresh`].
pub(crate) struct Tree {
    pub(crate) lsm: AnyTree,
    /// The blob tree, if this tree's values are [packed](crate::packing).
    blobs: Option<AnyTree>,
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

/// SSTs that do not overlap, in key order, each with the [`prefix`] of its last key.
#[derive(Clone)]
struct Run(Vec<([u64; 2], Arc<TableReader>)>);

impl Tree {
    /// Loads no index, so that the time to start does not depend on the amount of data.
    pub(crate) fn new(lsm: AnyTree, blobs: Option<AnyTree>, cache: &Arc<ReadCache>) -> Self {
        let (tables, refreshing) = (RwLock::default(), Mutex::default());
        let tree = Self { lsm, blobs, cache: Arc::clone(cache), tables, refreshing };
        *tree.tables.write() = Arc::new(tree.snapshot(&TableList::default(), false));
        tree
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

    /// Lists the current SSTs, and reuses the readers of `previous`.
    fn snapshot(&self, previous: &TableList, loads_indexes: bool) -> TableList {
        let list = |lsm: &AnyTree, known: &[Run], pins_level_0: bool| {
            let version = lsm.current_version();
            let known: HashMap<TableId, _> =
                tables_of(known).map(|it| (it.table.id(), it)).collect();
            let entry = |table: &lsm_tree::Table, is_pinned| {
                let reader = known.get(&table.id()).copied().cloned().unwrap_or_else(|| {
                    let reader = TableReader::new(lsm.id(), table.clone(), is_pinned, &self.cache);
                    let _is_loaded = loads_indexes && reader.load_index();
                    Arc::new(reader)
                });
                (prefix(reader.keys().max()), reader)
            };
            let mut runs = Vec::new();
            for (number, level) in version.iter_levels().enumerate() {
                // Every lookup checks all of level 0, whose size is bounded.
                let entry = |table| entry(table, pins_level_0 && number == 0);
                runs.extend(level.iter().map(|run| Run(run.iter().map(entry).collect())));
            }
            (runs, version.id(), version.level(0).map_or(0, |level| level.run_count()))
        };
        // Blobs are registered before the references to them, so they must be listed afterwards.
        let (runs, number, n_l0_runs) = list(&self.lsm, &previous.runs, true);
        let blobs = self.blobs.as_ref().map(|lsm| list(lsm, previous.blob_runs(), false).0);
        let size = |runs: &[Run]| tables_of(runs).map(|it| it.n_bytes()).sum();
        let (n_bytes, blob_bytes) = (size(&runs), blobs.as_deref().map_or(0, size));
        TableList { number, runs, blobs: blobs.map(Arc::from), n_l0_runs, n_bytes, blob_bytes }
    }
}

impl TableList {
    /// The SSTs of the tree itself, newest first.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &Arc<TableReader>> {
        tables_of(&self.runs)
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

    /// Returns the newest value of a key, or `None` if the key is absent or deleted.
    pub(crate) fn get(
        &self,
        lookup: Lookup<'_>,
        cache: &ReadCache,
        mode: ReadMode,
    ) -> Result<Option<Bytes>, StoreError> {
        let mut cached = cache.rows.get(lookup);
        if let Some((_, value)) = cached.take_if(|(origin, _)| origin.list == self.number) {
            return Ok(Some(value));
        }
        for reader in self.runs.iter().filter_map(|run| run.find(lookup.key)) {
            let origin = Origin { table: reader.table.id(), list: self.number };
            if let Some((_, value)) = cached.take_if(|(from, _)| from.table == origin.table) {
                cache.rows.confirm(lookup, origin);
                return Ok(Some(value));
            }
            let Some(entry) = reader.get(lookup, mode)? else { continue };
            let Some(mut value) = entry else { break };
            if let Some(blobs) = &self.blobs {
                value = resolve(blobs, lookup.key, value, mode)?;
            }
            // A prefetch normally leaves its result in the page cache alone. Rows that many threads
            // allocate, and that another frees, take much more memory than their size.
            return Ok(Some(match mode {
                ReadMode::Prefetch
                    if cache.files.is_page_cache_distrusted() || !reader.has_index() =>
                {
                    cache.rows.offer(lookup, origin, value, true)
                }
                ReadMode::Prefetch | ReadMode::Hint => value,
                _ => cache.rows.offer(lookup, origin, value, false),
            }));
        }
        Ok(None)
    }

    /// Returns the blob that the newest entry of a record refers to, if any.
    pub(crate) fn blob_of(&self, key: &[u8]) -> Result<Option<BlobId>, StoreError> {
        Ok(newest(&self.runs, key, ReadMode::Blocking)?.and_then(|it| referenced_blob(&it)))
    }

    /// Returns iterators that cover the range, newest first. Keys are copied, but a value may pin
    /// the block that it was read from.
    pub(crate) fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Vec<Source> {
        let runs: Vec<_> = self.runs.iter().filter_map(|run| run.scan(from, to)).collect();
        let Some(blobs) = self.blobs.clone() else { return runs };
        // Merge first: the blob of a shadowed reference may be gone.
        let entries = merge_with_tombstones(runs).map(move |entry| {
            let (key, stored) = entry?;
            let value = stored.map(|stored| resolve(&blobs, &key, stored, ReadMode::Blocking));
            Ok((key, value.transpose()?))
        });
        vec![Box::new(entries)]
    }
}

impl Run {
    /// Returns the SSTs whose last key is not below `key`.
    #[inline]
    fn starting_at(&self, key: &[u8]) -> impl Iterator<Item = &Arc<TableReader>> {
        let wanted = prefix(key);
        let first = self.0.partition_point(|(last, reader)| {
            last.cmp(&wanted).then_with(|| reader.keys().max()[..].cmp(key)).is_lt()
        });
        self.0[first..].iter().map(|(_, reader)| reader)
    }

    #[inline]
    fn find(&self, key: &[u8]) -> Option<&Arc<TableReader>> {
        self.starting_at(key).next().filter(|reader| reader.keys().min()[..] <= *key)
    }

    /// The closure owns each SST's handle, because lsm-tree's iterator alone would not keep the
    /// file from being deleted.
    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Option<Source> {
        let [lowest, highest] = [from, to].map(|bound| match bound {
            Bound::Included(key) | Bound::Excluded(key) => Some(key),
            Bound::Unbounded => None,
        });
        let starts_in_range =
            |it: &&Arc<TableReader>| highest.is_none_or(|key| it.keys().min()[..] <= *key);
        let readers = self.starting_at(lowest.unwrap_or_default()).take_while(starts_in_range);
        let readers = Some(readers.cloned().collect::<Vec<_>>()).filter(|it| !it.is_empty())?;
        let range = (from.map(Slice::from), to.map(Slice::from));
        Some(Box::new(readers.into_iter().flat_map(move |reader| {
            reader.table.range(range.clone()).map(move |entry| -> Result<Entry, StoreError> {
                let entry = entry.map_err(|error| reader.error(&error))?;
                let value = (!entry.is_tombstone()).then(|| Bytes::from(entry.value));
                // lsm-tree has already copied a key that was stored with prefix compression.
                let key = Bytes::from(entry.key.user_key);
                Ok((if key.is_unique() { key } else { Bytes::copy_from_slice(&key) }, value))
            })
        })))
    }
}

fn tables_of(runs: &[Run]) -> impl Iterator<Item = &Arc<TableReader>> {
    runs.iter().flat_map(|run| &run.0).map(|(_, reader)| reader)
}

/// Returns the newest stored value of a key, bypassing the row cache.
fn newest(runs: &[Run], key: &[u8], mode: ReadMode) -> Result<Option<Bytes>, StoreError> {
    let lookup = Lookup::new(ColumnFamily::Records, key);
    let mut readers = runs.iter().filter_map(|run| run.find(key));
    Ok(readers.find_map(|reader| reader.get(lookup, mode).transpose()).transpose()?.flatten())
}

/// Turns the stored value of a record into the value itself.
#[inline]
fn resolve(
    blobs: &[Run],
    key: &[u8],
    mut stored: Bytes,
    mode: ReadMode,
) -> Result<Bytes, StoreError> {
    if let Some(id) = referenced_blob(&stored) {
        let missing = || StoreError::Corrupt(format!("blob {id} is missing"));
        stored = newest(blobs, &blob_key(id, key), mode)?.ok_or_else(missing)?;
    }
    unpack(stored).map_err(|error| StoreError::Corrupt(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use lsm_tree::{Config, InternalValue, SequenceNumberCounter, ValueType};

    use super::*;

    fn add(tree: &Tree, number: u64, kind: ValueType) {
        let entry = InternalValue::from_components("key", number.to_string(), number, kind);
        let (tables, _) = tree.lsm.flush_to_tables([Ok(entry)].into_iter()).unwrap().unwrap();
        tree.lsm.register_tables(&tables, None, None, &[], NEWEST).unwrap();
        tree.refresh();
    }

    fn found(tree: &Tree) -> Option<Vec<u8>> {
        let lookup = Lookup::new(ColumnFamily::Records, b"key");
        tree.tables().get(lookup, &tree.cache, ReadMode::Blocking).unwrap().map(Vec::from)
    }

    #[test]
    fn a_read_does_not_block_while_the_manifest_is_locked() {
        let dir = tempfile::tempdir().unwrap();
        let counter = SequenceNumberCounter::default;
        let tree = Config::new(dir.path(), counter(), counter()).open().unwrap();
        let tree = Arc::new(Tree::new(tree, None, &Arc::new(ReadCache::new(1 << 10, 8))));
        assert_eq!(found(&tree), None);
        for (number, kind, newest) in [
            (1, ValueType::Value, Some(b"1".to_vec())),
            (2, ValueType::Value, Some(b"2".to_vec())),
            (3, ValueType::Tombstone, None),
        ] {
            add(&tree, number, kind);
            let locked = tree.lsm.get_version_history_lock();
            let (sender, answer) = mpsc::channel();
            let reader = Arc::clone(&tree);
            thread::spawn(move || sender.send(found(&reader)));
            assert_eq!(answer.recv_timeout(crate::tests::TEST_TIMEOUT), Ok(newest));
            drop(locked);
        }
    }
}
