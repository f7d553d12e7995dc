//! Shell. Snapshots of a tree's SST list, which keep reads from blocking on flushes and
//! compactions. lsm-tree locks its own list until the new manifest is durable, which takes several
//! fsyncs.

use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use lsm_tree::{AbstractTree as _, AnyTree, SeqNo, Slice};
use parking_lot::RwLock;

use super::lsm_error::describe;
use super::merge::{Entry, Source};
use super::row_cache::{Lookup, RowCache};
use crate::StoreError;

/// Reads see all entries, and lsm-tree need not retain old versions: scans pin their own SSTs.
pub(super) const NEWEST: SeqNo = SeqNo::MAX;
/// Poll interval while waiting for readers to release an old snapshot.
const READER_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// An LSM tree and the snapshot of its SSTs taken at the last [`Tree::refresh`].
pub(super) struct Tree {
    pub(super) lsm: AnyTree,
    tables: RwLock<Arc<TableList>>,
}

#[derive(Clone)]
pub(super) struct TableList {
    /// The manifest number, which increases with each change.
    number: u64,
    /// Sorted runs, newest first. The SSTs within a run do not overlap.
    runs: Vec<Vec<lsm_tree::Table>>,
    pub(super) n_l0_runs: usize,
    pub(super) n_bytes: u64,
}

impl Tree {
    pub(super) fn new(lsm: AnyTree) -> Self {
        Self { tables: RwLock::new(Arc::new(TableList::snapshot(&lsm))), lsm }
    }

    /// Updates the snapshot after the tree has changed. May be called concurrently.
    pub(super) fn refresh(&self) {
        let mut other = Arc::new(TableList::snapshot(&self.lsm));
        let mut current = self.tables.write();
        if other.number > current.number {
            std::mem::swap(&mut *current, &mut other);
        }
        drop(current);
        // Dropping the last handle deletes obsolete SST files. That is slow, so make sure that it
        // happens on this thread and not in a reader.
        while Arc::strong_count(&other) > 1 {
            sleep(READER_POLL_INTERVAL);
        }
    }

    pub(super) fn tables(&self) -> Arc<TableList> {
        Arc::clone(&self.tables.read())
    }

    pub(super) fn path(&self) -> &Path {
        &self.lsm.tree_config().path
    }
}

impl TableList {
    fn snapshot(tree: &AnyTree) -> Self {
        let list = tree.current_version();
        Self {
            number: list.id(),
            runs: list
                .iter_levels()
                .flat_map(|level| level.iter())
                .map(|run| run.to_vec())
                .collect(),
            n_l0_runs: list.level(0).map_or(0, |level| level.run_count()),
            n_bytes: list.iter_levels().map(|level| level.size()).sum(),
        }
    }

    /// Returns the size of the listed SSTs that compactions have since replaced. Their files are
    /// deleted when the last handle is dropped.
    pub(super) fn obsolete_bytes(&self) -> u64 {
        let tables = self.runs.iter().flatten();
        let obsolete = tables.filter(|table| table.is_deleted.load(Ordering::Acquire));
        obsolete.map(|table| table.metadata.file_size).sum()
    }

    /// Returns the newest value of a key, or `None` if the key is absent or deleted.
    pub(super) fn get(
        &self,
        lookup: Lookup<'_>,
        rows: &RowCache,
    ) -> Result<Option<Bytes>, StoreError> {
        let (key, mut cached) = (lookup.key, rows.get(lookup));
        for run in &self.runs {
            let at = run.partition_point(|table| table.metadata.key_range.max()[..] < *key);
            let table = run.get(at).filter(|table| table.metadata.key_range.contains_key(key));
            let Some(table) = table else { continue };
            if let Some((_, value)) = cached.take_if(|(source, _)| *source == table.id()) {
                return Ok(Some(value));
            }
            let found = table.get(key, NEWEST, lookup.hash);
            if let Some(newest) = found.map_err(|error| read_error(table, &error))? {
                let value = (!newest.is_tombstone()).then_some(newest.value);
                return Ok(value.map(|value| rows.offer(lookup, table.id(), &value)));
            }
        }
        Ok(None)
    }

    /// Returns an iterator for each run that overlaps the range, newest first. Keys are copied, but
    /// each value pins the block that it was read from.
    pub(super) fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Vec<Source> {
        let range = (from.map(Slice::from), to.map(Slice::from));
        let lowest = match from {
            Bound::Included(key) | Bound::Excluded(key) => key,
            Bound::Unbounded => &[],
        };
        let starts_in_range = |table: &&lsm_tree::Table| match to {
            Bound::Included(key) | Bound::Excluded(key) => {
                table.metadata.key_range.min()[..] <= *key
            }
            Bound::Unbounded => true,
        };
        let runs = self.runs.iter().filter_map(|run| {
            let first = run.partition_point(|table| table.metadata.key_range.max()[..] < *lowest);
            let tables = run[first..].iter().take_while(starts_in_range).cloned();
            let tables: Vec<_> = tables.collect();
            (!tables.is_empty()).then(|| scan_run(tables, range.clone()))
        });
        runs.collect()
    }
}

/// Iterates over a sorted run. The closure owns each SST's handle, because lsm-tree's iterator
/// alone would not keep the file from being deleted.
fn scan_run(tables: Vec<lsm_tree::Table>, range: (Bound<Slice>, Bound<Slice>)) -> Source {
    Box::new(tables.into_iter().flat_map(move |table| {
        table.range(range.clone()).map(move |entry| -> Result<Entry, StoreError> {
            let entry = entry.map_err(|error| read_error(&table, &error))?;
            let value = (!entry.is_tombstone()).then(|| Bytes::from(entry.value));
            // lsm-tree has already copied a key that was stored with prefix compression.
            let key = Bytes::from(entry.key.user_key);
            Ok((if key.is_unique() { key } else { Bytes::copy_from_slice(&key) }, value))
        })
    }))
}

pub(super) fn read_error(table: &lsm_tree::Table, error: &lsm_tree::Error) -> StoreError {
    StoreError::Unreadable { path: table.path.to_path_buf(), detail: describe(error) }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use lsm_tree::{Config, InternalValue, SequenceNumberCounter, ValueType};

    use super::*;
    use crate::ColumnFamily;

    fn add(tree: &Tree, number: u64, kind: ValueType) {
        let entry = InternalValue::from_components("key", number.to_string(), number, kind);
        let (tables, _) = tree.lsm.flush_to_tables([Ok(entry)].into_iter()).unwrap().unwrap();
        tree.lsm.register_tables(&tables, None, None, &[], NEWEST).unwrap();
        tree.refresh();
    }

    fn found(tree: &Tree) -> Option<Vec<u8>> {
        let found =
            tree.tables().get(Lookup::new(ColumnFamily::Records, b"key"), &RowCache::new(1 << 10));
        found.unwrap().map(Vec::from)
    }

    #[test]
    fn a_read_does_not_block_while_the_manifest_is_locked() {
        let dir = tempfile::tempdir().unwrap();
        let counter = SequenceNumberCounter::default;
        let tree = Config::new(dir.path(), counter(), counter()).open().unwrap();
        let tree = Arc::new(Tree::new(tree));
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
            assert_eq!(answer.recv_timeout(Duration::from_secs(10)), Ok(newest));
            drop(locked);
        }
    }
}
