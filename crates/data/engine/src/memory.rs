//! Shell. An in-memory engine for tests and simulations of the layers above the engine.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Change, ColumnFamily, Engine, LazyValue, RawScan, ReadMode, Scan, Snapshot};
use crate::archive::index::page_of;
use crate::{LogMarker, LogPage, LogQuery, StoreError, encode_changes};

/// An in-memory engine that tracks unsynced commits, so that it can simulate a power loss.
#[derive(Debug, Default)]
pub struct MemoryEngine(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    visible: MemoryTables,
    on_disk: MemoryTables,
    unsynced: Vec<Vec<Change>>,
    /// The durable commits since the first marker, with their indexes.
    log: Vec<(u64, Bytes)>,
}

impl State {
    fn persist(&mut self, changes: &[Change]) {
        self.on_disk.apply(changes);
        if self.on_disk.get(ColumnFamily::Meta, LogMarker::KEY).is_some() {
            let mut body = Vec::new();
            encode_changes(changes, &mut body);
            self.log.push((self.log.last().map_or(1, |(index, _)| index + 1), body.into()));
        }
    }
}

impl MemoryEngine {
    pub(crate) fn with_tables(tables: MemoryTables) -> Self {
        Self(Mutex::new(State { on_disk: tables.clone(), visible: tables, ..State::default() }))
    }

    /// Returns a copy of the engine as it would be after a power loss: all synced commits, plus the
    /// oldest `n_kept_commits` unsynced ones.
    #[must_use]
    pub fn after_crash(&self, n_kept_commits: usize) -> Self {
        let state = self.0.lock();
        let mut left =
            State { on_disk: state.on_disk.clone(), log: state.log.clone(), ..State::default() };
        state.unsynced.iter().take(n_kept_commits).for_each(|changes| left.persist(changes));
        left.visible = left.on_disk.clone();
        Self(Mutex::new(left))
    }

    /// Drops all but the last entry of the log, as a volume does that needs the space.
    pub fn drop_retained_log(&self) {
        let log = &mut self.0.lock().log;
        log.drain(..log.len().saturating_sub(1));
    }

    /// Returns the number of unsynced commits.
    #[must_use]
    pub fn n_unsynced(&self) -> usize {
        self.0.lock().unsynced.len()
    }
}

impl Engine for MemoryEngine {
    fn read(&self, cf: ColumnFamily, key: &[u8], _: ReadMode) -> Result<Option<Bytes>, StoreError> {
        Ok(self.0.lock().visible.get(cf, key))
    }

    fn scan(&self, cf: ColumnFamily, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan {
        Box::new(self.0.lock().visible.range(cf, from, to).map(Ok))
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        Ok(Box::new(self.0.lock().visible.clone()))
    }

    fn commit(&self, changes: &[Change], sync: bool) -> Result<(), StoreError> {
        let mut state = self.0.lock();
        state.visible.apply(changes);
        state.unsynced.push(changes.to_vec());
        drop(state);
        if sync { self.sync() } else { Ok(()) }
    }

    fn sync(&self) -> Result<(), StoreError> {
        let mut state = self.0.lock();
        for changes in std::mem::take(&mut state.unsynced) {
            state.persist(&changes);
        }
        Ok(())
    }

    fn read_log(&self, query: LogQuery) -> Result<Option<LogPage>, StoreError> {
        Ok(page_of(&self.0.lock().log, query))
    }
}

/// The contents of all column families. Clones share each of them until it is changed.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryTables([Arc<BTreeMap<Bytes, Bytes>>; ColumnFamily::ALL.len()]);

impl MemoryTables {
    pub(crate) fn get(&self, cf: ColumnFamily, key: &[u8]) -> Option<Bytes> {
        self.0[cf as usize].get(key).cloned()
    }

    pub(crate) fn range(
        &self,
        cf: ColumnFamily,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> std::vec::IntoIter<(Bytes, Bytes)> {
        let entries = self.0[cf as usize].range::<[u8], _>((from, to));
        entries.map(|(key, value)| (key.clone(), value.clone())).collect::<Vec<_>>().into_iter()
    }

    /// Returns the changes that create these tables from empty ones.
    pub(crate) fn puts(&self) -> impl Iterator<Item = Change> {
        ColumnFamily::ALL.into_iter().zip(&self.0).flat_map(|(cf, table)| {
            table.iter().map(move |(key, value)| Change::Put(cf, key.clone(), value.clone()))
        })
    }

    pub(crate) fn apply(&mut self, changes: &[Change]) {
        for change in changes {
            let (cf, key, value) = change.parts();
            let table = Arc::make_mut(&mut self.0[cf as usize]);
            match value {
                Some(value) => table.insert(key.clone(), value.clone()),
                None => table.remove(key),
            };
        }
    }

    /// Replaces one column family with that of `other`.
    pub(crate) fn copy_from(&mut self, other: &Self, cf: ColumnFamily) {
        self.0[cf as usize] = Arc::clone(&other.0[cf as usize]);
    }
}

impl Snapshot for MemoryTables {
    fn scan_lazy(
        &self,
        cf: ColumnFamily,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> RawScan<LazyValue> {
        Box::new(self.range(cf, from, to).map(|(key, value)| Ok((key, Some(value.into())))))
    }
}
