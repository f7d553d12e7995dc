//! Shell. Fault injection for the layers above the engine.

use std::collections::HashSet;
use std::ops::{Bound, Deref};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::{
    Change, ColumnFamily, Engine, Lease, LogPage, LogQuery, MemoryEngine, OnCommit, ReadMode, Scan,
    Snapshot, StoreError, Summary,
};

/// An in-memory engine that fails, hangs or runs out of space on request.
#[derive(Default)]
pub struct FaultyEngine {
    engine: MemoryEngine,
    faults: Mutex<Faults>,
    resume: Condvar,
    /// Set this to simulate the leader of a replicated shard.
    pub lease: OnceLock<Arc<Lease>>,
    /// The commit that [`Engine::begin_commit`] left pending for [`FaultyEngine::complete_commit`].
    pending: Mutex<Option<(Vec<Change>, bool, OnCommit)>>,
    /// Called after a commit has become visible and before it returns.
    pub after_commit: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// Called once, after the next [`Engine::read`] has read its value and before it returns.
    pub after_get: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

/// The faults that a [`FaultyEngine`] injects, and what it has observed.
#[derive(Default)]
pub struct Faults {
    /// Each commit and sync fails.
    pub fails: bool,
    /// Commits fail because the volume is full.
    pub is_full: bool,
    /// [`Engine::can_commit_now`] returns false, as during a write stall.
    pub is_busy: bool,
    /// Overrides the result of [`Engine::free_bytes`].
    pub free_bytes: Option<u64>,
    /// Each sync waits for [`FaultyEngine::resume`].
    pub holds_syncs: bool,
    /// Each commit waits for [`FaultyEngine::resume`].
    holds_commits: bool,
    /// [`Engine::begin_commit`] leaves each commit pending until [`FaultyEngine::complete_commit`].
    pub defers_commits: bool,
    /// If set, a non-blocking read of any other key fails. Any other read adds its key.
    pub cached_keys: Option<HashSet<Vec<u8>>>,
    /// Each prefetch waits for [`FaultyEngine::resume`].
    pub holds_prefetches: bool,
    /// The number of prefetches that have started.
    pub n_prefetches: usize,
    /// The size of all values that [`Engine::read`] has returned.
    pub n_read_bytes: usize,
    /// The number of scans that have been started.
    pub n_scans: usize,
    /// The part of that size that was prefetched.
    pub n_prefetched_bytes: usize,
    /// The number of hints, which have no other effect.
    pub n_hints: usize,
    /// The number of fsyncs so far.
    pub n_syncs: u64,
    /// Background failures that the store has reported.
    pub reported_errors: Vec<String>,
}

impl Deref for FaultyEngine {
    type Target = MemoryEngine;

    fn deref(&self) -> &MemoryEngine {
        &self.engine
    }
}

impl FaultyEngine {
    /// Like [`MemoryEngine::after_crash`]. The returned engine injects no faults.
    pub fn after_crash(&self, n_kept_commits: usize) -> Arc<Self> {
        Arc::new(Self { engine: self.engine.after_crash(n_kept_commits), ..Self::default() })
    }

    /// Locks the fault settings, which may be changed at any time.
    pub fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock()
    }

    /// Blocks all further commits and syncs until [`FaultyEngine::resume`] is called.
    pub fn hold(&self) {
        let mut faults = self.faults();
        (faults.holds_commits, faults.holds_syncs) = (true, true);
    }

    /// Resumes the commits, syncs and prefetches that are held.
    pub fn resume(&self) {
        let mut faults = self.faults();
        (faults.holds_commits, faults.holds_syncs, faults.holds_prefetches) = (false, false, false);
        drop(faults);
        self.resume.notify_all();
    }

    /// Completes the pending commit. Returns whether there was one and it succeeded.
    pub fn complete_commit(&self) -> bool {
        let Some((changes, sync, done)) = self.pending.lock().take() else { return false };
        self.commit(&changes, sync).map(|()| done()).is_ok()
    }

    /// Durably overwrites a record, bypassing the store, to simulate disk corruption.
    pub fn corrupt(&self, key: &Bytes, record: &'static [u8]) -> Result<(), StoreError> {
        self.engine.commit(&[Change::Put(ColumnFamily::Records, key.clone(), record.into())], true)
    }

    fn look_up(
        &self,
        cf: ColumnFamily,
        key: &[u8],
        mode: ReadMode,
    ) -> Result<Option<Bytes>, StoreError> {
        if mode == ReadMode::Hint {
            self.faults().n_hints += 1;
            return Err(StoreError::WouldBlock);
        }
        if mode == ReadMode::Prefetch {
            let mut faults = self.faults();
            faults.n_prefetches += 1;
            self.resume.wait_while(&mut faults, |faults| faults.holds_prefetches);
        }
        if let Some(cached) = &mut self.faults().cached_keys {
            if mode == ReadMode::NonBlocking && !cached.contains(key) {
                return Err(StoreError::WouldBlock);
            }
            cached.insert(key.to_vec());
        }
        let (value, after_get) = (self.engine.get(cf, key), self.after_get.lock().take());
        after_get.into_iter().for_each(|call| call());
        value
    }

    /// Blocks while commits or syncs are held, and then injects a failure if one is configured.
    fn wait_until_resumed(&self, syncs: bool) -> Result<MutexGuard<'_, Faults>, StoreError> {
        let mut faults = self.faults();
        let waits = |faults: &mut Faults| faults.holds_commits || syncs && faults.holds_syncs;
        self.resume.wait_while(&mut faults, waits);
        if faults.fails {
            return Err(StoreError::Io(std::io::Error::other("injected failure")));
        }
        faults.n_syncs += u64::from(syncs);
        Ok(faults)
    }
}

impl Engine for FaultyEngine {
    fn read(
        &self,
        cf: ColumnFamily,
        key: &[u8],
        mode: ReadMode,
    ) -> Result<Option<Bytes>, StoreError> {
        let value = self.look_up(cf, key, mode)?;
        let n_bytes = value.as_ref().map_or(0, Bytes::len);
        let mut faults = self.faults();
        faults.n_read_bytes += n_bytes;
        if mode == ReadMode::Prefetch {
            faults.n_prefetched_bytes += n_bytes;
        }
        Ok(value)
    }

    fn read_summary(
        &self,
        cf: ColumnFamily,
        key: &[u8],
        mode: ReadMode,
    ) -> Result<Option<Summary>, StoreError> {
        Ok(self.look_up(cf, key, mode)?.map(Summary::from))
    }

    fn scan(&self, cf: ColumnFamily, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan {
        self.faults().n_scans += 1;
        self.engine.scan(cf, from, to)
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        self.engine.snapshot()
    }

    fn commit(&self, changes: &[Change], sync: bool) -> Result<(), StoreError> {
        assert!(self.pending.lock().is_none(), "one commit at a time");
        let faults = self.wait_until_resumed(sync)?;
        if faults.is_full {
            return Err(StoreError::Io(std::io::ErrorKind::StorageFull.into()));
        }
        self.engine.commit(changes, sync)?;
        drop(faults);
        self.after_commit.get().into_iter().for_each(|call| call());
        Ok(())
    }

    fn begin_commit(
        &self,
        changes: &[Change],
        sync: bool,
        done: OnCommit,
    ) -> Result<(), StoreError> {
        if !self.faults().defers_commits {
            return self.commit(changes, sync).map(|()| done());
        }
        let earlier = self.pending.lock().replace((changes.to_vec(), sync, done));
        assert!(earlier.is_none(), "one commit at a time");
        Ok(())
    }

    fn sync(&self) -> Result<(), StoreError> {
        let _faults = self.wait_until_resumed(true)?;
        self.engine.sync()
    }

    fn read_log(&self, query: LogQuery) -> Result<Option<LogPage>, StoreError> {
        self.engine.read_log(query)
    }

    fn can_commit_now(&self) -> bool {
        !self.faults().is_busy
    }

    fn lease(&self) -> Option<&Arc<Lease>> {
        self.lease.get()
    }

    fn free_bytes(&self) -> Result<u64, StoreError> {
        Ok(self.faults().free_bytes.unwrap_or(u64::MAX))
    }
}
