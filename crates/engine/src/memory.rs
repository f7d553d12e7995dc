//! Shell. An in-memory engine for tests and simulations of the layers above the engine.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Change, ColumnFamily, Engine, LazyValue, ReadMode, Scan, Snapshot, SnapshotScan};
use crate::StoreError;

type Tables = [BTreeMap<Bytes, Bytes>; ColumnFamily::ALL.len()];

/// An in-memory engine that tracks unsynced commits, so that it can simulate a power loss.
#[derive(Debug, Default)]
pub struct MemoryEngine(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    visible: Tables,
    on_disk: Tables,
    unsynced: Vec<Vec<Change>>,
}

impl MemoryEngine {
    /// Returns a copy of the engine as it would be after a power loss: all synced commits, plus the
    /// oldest `n_kept_commits` unsynced ones.
    #[must_use]
    pub fn after_crash(&self, n_kept_commits: usize) -> Self {
        let state = self.0.lock();
        let mut tables = state.on_disk.clone();
        for changes in state.unsynced.iter().take(n_kept_commits) {
            apply(&mut tables, changes);
        }
        Self(Mutex::new(State { visible: tables.clone(), on_disk: tables, unsynced: Vec::new() }))
    }

    /// Returns the number of unsynced commits.
    #[must_use]
    pub fn n_unsynced(&self) -> usize {
        self.0.lock().unsynced.len()
    }
}

impl Engine for MemoryEngine {
    fn read(&self, cf: ColumnFamily, key: &[u8], _: ReadMode) -> Result<Option<Bytes>, StoreError> {
        Ok(self.0.lock().visible[cf as usize].get(key).cloned())
    }

    fn scan(&self, cf: ColumnFamily, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan {
        let state = self.0.lock();
        let entries = state.visible[cf as usize].range::<[u8], _>((from, to));
        let entries = entries.map(|(key, value)| Ok((key.clone(), value.clone())));
        Box::new(entries.collect::<Vec<_>>().into_iter())
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        Ok(Box::new(MemorySnapshot(self.0.lock().visible.clone())))
    }

    fn commit(&self, changes: &[Change], sync: bool) -> Result<(), StoreError> {
        let mut state = self.0.lock();
        apply(&mut state.visible, changes);
        state.unsynced.push(changes.to_vec());
        drop(state);
        if sync { self.sync() } else { Ok(()) }
    }

    fn sync(&self) -> Result<(), StoreError> {
        let mut state = self.0.lock();
        for changes in std::mem::take(&mut state.unsynced) {
            apply(&mut state.on_disk, &changes);
        }
        Ok(())
    }
}

struct MemorySnapshot(Tables);

impl Snapshot for MemorySnapshot {
    fn scan_lazy(
        &self,
        cf: ColumnFamily,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> SnapshotScan<LazyValue> {
        let entries = self.0[cf as usize].range::<[u8], _>((from, to));
        let entries =
            entries.map(|(key, value)| Ok((key.clone(), Some(LazyValue::from(value.clone())))));
        Box::new(entries.collect::<Vec<_>>().into_iter())
    }
}

fn apply(tables: &mut Tables, changes: &[Change]) {
    for change in changes {
        let (cf, key, value) = change.parts();
        match value {
            Some(value) => tables[cf as usize].insert(key.clone(), value.clone()),
            None => tables[cf as usize].remove(key),
        };
    }
}
