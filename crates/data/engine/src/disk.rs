//! Shell. The on-disk engine: a write-ahead log (WAL), memtables, and sorted tables (SSTs).
//!
//! A commit is appended to the newest WAL file and then applied to that file's memtable. When the
//! memtable is full, a new memtable and WAL file replace it. A background thread flushes the full
//! memtable to SSTs and deletes its WAL file; a second thread compacts SSTs. Commits are paced if
//! these threads fall behind, and stall only if that is not enough.
//!
//! Locks are taken in this order: WAL, last sync, background work, memtables.

mod background;
mod collector;
mod compaction;
mod flusher;
mod log_limit;
mod log_reader;
mod migrator;
mod pace;
mod purger;
mod replica;
mod retention;
mod scrubber;
mod snapshot;
mod space;
mod sweeper;
mod turns;
mod volume;
mod write_buffer;

use std::collections::VecDeque;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use bytes::Bytes;
use invariant::invariant;
use parking_lot::{Condvar, Mutex, RwLock};
use shell::clock::{Clock as _, SystemClock};
use shell::durable_file::sync_dir;
use shell::file_lock::FileLock;
use shell::memory::MemoryBudget;
use tokio::time::Instant;

use super::memtable::{Key, Memtable, POSITION_KEY};
use super::merge::without_tombstones;
use super::read::failures::ReadFailures;
use super::reserve::Reserve;
use super::tables::Tables;
use super::wal::Wal;
use super::wal::last_sync::LastSync;
use super::wal::recovery::{Recovered, recover};
use super::{Change, ColumnFamily, Engine, LazyValue, RawScan, ReadMode, Scan, Snapshot, Summary};
use crate::position::Position;
use crate::{
    LogMarker, LogPage, LogQuery, OnFailure, OpenError, Pacer, RetainedLog, StoreConfig,
    StoreError, TableStatistics,
};
use background::BackgroundState;
use log_reader::LogReader;
use retention::Retention;
pub use retention::retained_log_path;
use snapshot::Snapshots;
pub use volume::DiskVolume;
use write_buffer::{WriteBuffer, Writer};

/// Commits stall when this many full memtables are waiting to be flushed.
const MAX_IMMUTABLE: usize = 4;
const LOCK_FILE: &str = "LOCK";

/// The engine on disk: a write-ahead log, memtables, and sorted tables.
pub struct DiskEngine {
    pub(super) shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    /// Holds the lock on the directory.
    _lock: FileLock,
}

pub(super) struct Shared {
    dir: PathBuf,
    config: StoreConfig,
    /// Held for the duration of a commit.
    wal: Mutex<Wal>,
    last_sync: Mutex<LastSync>,
    /// WAL files from this number on are retained even after they have been flushed.
    first_retained_wal: AtomicU64,
    /// Serializes the deletion of WAL files.
    wal_removal: Mutex<()>,
    retention: Retention,
    log_reader: Mutex<LogReader>,
    memtables: RwLock<Memtables>,
    write_buffer: WriteBuffer,
    pub(super) tables: Tables,
    snapshots: Snapshots,
    reserve: Reserve,
    background: Mutex<BackgroundState>,
    /// Wakes background threads and stalled commits after a state change.
    changed: Condvar,
    /// How long writes must at least take to fill a memtable, in microseconds.
    min_fill_us: AtomicU64,
    /// The same for the replica that a quorum needs besides this one.
    peer_fill_us: AtomicU64,
    read_failures: ReadFailures,
    pacer: Pacer,
    /// The dead bytes in the SSTs, as last estimated.
    garbage_bytes: AtomicU64,
}

struct Memtables {
    active: Arc<Memtable>,
    active_since: Instant,
    /// Immutable memtables waiting to be flushed, newest first.
    immutable: VecDeque<Arc<Memtable>>,
}

impl DiskEngine {
    /// Opens or creates the engine in a dedicated directory. A background thread that fails calls
    /// `on_failure` immediately, even while the engine is being closed.
    pub fn open(
        dir: &Path,
        config: StoreConfig,
        on_failure: &OnFailure,
    ) -> Result<Self, OpenError> {
        Self::without_threads(dir, config)?.with_threads(on_failure)
    }

    fn with_threads(mut self, on_failure: &OnFailure) -> Result<Self, OpenError> {
        let dir = self.shared.dir.clone();
        let io_error = |error| OpenError::from_io(&dir, error);
        self.spawn_thread("flusher", Shared::run_flusher, on_failure).map_err(io_error)?;
        self.spawn_thread("compactor", Shared::run_compactor, on_failure).map_err(io_error)?;
        self.spawn_thread("scrubber", Shared::run_scrubber, on_failure).map_err(io_error)?;
        Ok(self)
    }

    /// Opens the engine without flushing or compaction.
    pub(super) fn without_threads(dir: &Path, config: StoreConfig) -> Result<Self, OpenError> {
        Self::open_with_recovery(dir, config, recover)
    }

    /// Locks the directory, opens the SSTs, recovers the WAL with `recover`, and starts a new file.
    /// `recover` receives the last flushed position and the last position known to be synced.
    fn open_with_recovery(
        dir: &Path,
        config: StoreConfig,
        recover: impl FnOnce(&Path, Position, Position) -> Result<Recovered, OpenError>,
    ) -> Result<Self, OpenError> {
        let io_error = |error| OpenError::from_io(dir, error);
        std::fs::create_dir_all(dir).map_err(io_error)?;
        let lock = lock_dir(dir)?;
        // Opened first, because the following steps may need the space that it releases.
        let reserve = Reserve::open(dir, config.disk_reserve_bytes).map_err(io_error)?;
        let tables = Tables::open(dir, config)?;
        let last_sync = LastSync::open(dir).map_err(io_error)?;
        let recovered = recover(dir, read_flushed_position(dir, &tables)?, last_sync.last())?;
        let (next, before, last) =
            (recovered.next_wal_number, recovered.previous_file, recovered.last);
        let wal = sync_dir(dir).and_then(|()| Wal::create(dir, next, before, last));
        let wal = wal.map_err(io_error)?;
        let memtables = Memtables {
            active: Arc::new(Memtable::new(recovered.next_wal_number)),
            active_since: Instant::now(),
            immutable: recovered.memtables.into_iter().rev().map(Arc::new).collect(),
        };
        let shared = Arc::new(Shared {
            dir: dir.to_owned(),
            config,
            wal: Mutex::new(wal),
            last_sync: Mutex::new(last_sync),
            first_retained_wal: AtomicU64::new(u64::MAX),
            wal_removal: Mutex::new(()),
            retention: Retention::open(dir, last.index).map_err(io_error)?,
            log_reader: Mutex::default(),
            memtables: RwLock::new(memtables),
            write_buffer: WriteBuffer::default(),
            tables,
            snapshots: Snapshots::default(),
            reserve,
            // An earlier process may have left many tables to compact.
            background: Mutex::new(BackgroundState {
                needs_compaction: true,
                ..BackgroundState::default()
            }),
            changed: Condvar::new(),
            min_fill_us: AtomicU64::new(0),
            peer_fill_us: AtomicU64::new(0),
            read_failures: ReadFailures::default(),
            pacer: Pacer::for_disk(),
            garbage_bytes: AtomicU64::new(0),
        });
        Ok(Self { shared, threads: Vec::new(), _lock: lock })
    }

    fn spawn_thread(
        &mut self,
        name: &str,
        work: fn(&Shared) -> Result<(), StoreError>,
        on_failure: &OnFailure,
    ) -> io::Result<()> {
        let (shared, on_failure) = (Arc::clone(&self.shared), Arc::clone(on_failure));
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            if let Err(error) = work(&shared) {
                on_failure(&shared.fail(&error));
            }
        });
        self.threads.push(thread?);
        Ok(())
    }
}

impl Drop for DiskEngine {
    fn drop(&mut self) {
        // The error can only be logged. Commits that were reported as synced are already durable.
        if let Err(error) = self.sync() {
            tracing::warn!(%error, "cannot sync the store while closing it");
        }
        self.shared.notify(|work| work.stop_reason = Some("the engine is closed".to_owned()));
        for thread in self.threads.drain(..) {
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
        self.shared.snapshots.revoke_all();
    }
}

impl Engine for DiskEngine {
    fn read(
        &self,
        cf: ColumnFamily,
        key: &[u8],
        mode: ReadMode,
    ) -> Result<Option<Bytes>, StoreError> {
        let shared = &self.shared;
        let memtables = shared.memtables.read();
        let newest = memtables.newest_first().find_map(|memtable| memtable.get(cf, key));
        drop(memtables);
        newest
            .map_or_else(|| shared.tables.read(cf, key, mode), Ok)
            .inspect_err(|error| shared.read_failures.record(error))
    }

    fn preload(&self, cf: ColumnFamily, keys: &[&[u8]]) {
        self.shared.tables.preload(cf, keys);
    }

    fn read_summary(
        &self,
        cf: ColumnFamily,
        key: &[u8],
        mode: ReadMode,
    ) -> Result<Option<Summary>, StoreError> {
        let shared = &self.shared;
        let newest = shared.memtables.read().newest_first().find_map(|it| it.summary(cf, key));
        newest
            .map_or_else(|| shared.tables.summary(cf, key, mode), Ok)
            .inspect_err(|error| shared.read_failures.record(error))
    }

    fn scan(&self, cf: ColumnFamily, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan {
        let entries = without_tombstones(self.scan_lazy(cf, from, to));
        Box::new(entries.map(|entry| entry.and_then(|(key, value)| Ok((key, value.load()?)))))
    }

    fn scan_lazy(
        &self,
        cf: ColumnFamily,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> RawScan<LazyValue> {
        // Memtables first, so that one flushed concurrently is seen twice instead of missed.
        let memtables: Vec<_> = self.shared.memtables.read().newest_first().cloned().collect();
        let memtables =
            memtables.into_iter().map(|it| it.scan(cf, from.map(Key::new), to.map(Key::new), None));
        let tables = self.shared.tables.list(cf);
        Box::new(tables.scan(memtables, from, to, &self.shared.read_failures))
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        self.shared.snapshot()
    }

    fn commit(&self, changes: &[Change], sync: bool) -> Result<(), StoreError> {
        let shared = &self.shared;
        shared.keep_pace();
        let mut wal = shared.wal.lock();
        let memtable = shared.memtable_with_room(&mut wal, Writer::Shard)?;
        shared.reserve.write(|| wal.append(changes, sync))?;
        if sync {
            wal.sync_changes()?;
            shared.record_sync(&wal)?;
        }
        shared.apply_to(&memtable, changes);
        wal.applied = wal.last();
        memtable.wal_bytes.store(wal.n_bytes(), Ordering::Relaxed);
        Ok(())
    }

    fn sync(&self) -> Result<(), StoreError> {
        let point = self.shared.wal.lock().sync_point();
        point.sync()?;
        let mut wal = self.shared.wal.lock();
        wal.synced(&point);
        self.shared.record_sync(&wal)
    }

    fn read_log(&self, query: LogQuery) -> Result<Option<LogPage>, StoreError> {
        let end = self.shared.wal.lock().end();
        Ok(self.shared.log_reader.lock().read(&self.shared.dir, end, query)?)
    }

    fn retained_log(&self) -> RetainedLog {
        self.shared.retention.usage()
    }

    fn can_commit_now(&self) -> bool {
        self.shared.has_room() && self.shared.commit_delay().is_none()
    }

    fn charge_memtables_to(&self, budget: &MemoryBudget) {
        self.shared.charge_memtables_to(budget);
    }

    fn table_statistics(&self) -> TableStatistics {
        self.shared.tables.statistics(self.shared.garbage_bytes.load(Ordering::Relaxed))
    }

    fn headroom_bytes(&self) -> u64 {
        self.shared.headroom_bytes()
    }

    fn manage_space(&self, is_full: bool) -> Result<(), StoreError> {
        self.shared.manage_space(is_full)
    }

    fn free_bytes(&self) -> Result<u64, StoreError> {
        Ok(self.shared.reserve.free_bytes()? + self.shared.revocable_bytes())
    }

    fn pacer(&self) -> Pacer {
        self.shared.pacer.clone()
    }

    fn available_bytes(&self) -> Result<u64, StoreError> {
        Ok(self.shared.reserve.available_bytes()? + self.shared.revocable_bytes())
    }

    fn read_failures(&self) -> ReadFailures {
        self.shared.read_failures.clone()
    }
}

impl Memtables {
    fn newest_first(&self) -> impl Iterator<Item = &Arc<Memtable>> {
        [&self.active].into_iter().chain(&self.immutable)
    }
}

impl Shared {
    /// Whether the memtable or its WAL file has reached its size limit.
    fn is_full(&self, memtable: &Memtable) -> bool {
        let wal_bytes = memtable.wal_bytes.load(Ordering::Relaxed);
        memtable.n_bytes() >= self.config.memtable_bytes
            || wal_bytes >= self.config.wal_bytes / (MAX_IMMUTABLE as u64 + 1)
    }

    fn get_meta(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let cf = ColumnFamily::Meta;
        let newest = self.memtables.read().newest_first().find_map(|it| it.get(cf, key));
        newest.map_or_else(|| self.tables.get(cf, key), Ok)
    }

    /// The newest marker, if its archiver may still want the log.
    fn live_marker(&self) -> Option<LogMarker> {
        // An unreadable marker must not cost the log.
        let Ok(stored) = self.get_meta(LogMarker::KEY) else { return Some(LogMarker::default()) };
        LogMarker::decode(&stored?).filter(|marker| marker.is_live(SystemClock::new().unix_ms()))
    }

    /// Whether a commit can start without a stall.
    fn has_room(&self) -> bool {
        let memtables = self.memtables.read();
        !self.is_full(&memtables.active) || !self.is_write_buffer_full(&memtables, Writer::Shard)
    }

    fn is_flush_behind(&self) -> bool {
        self.memtables.read().immutable.len() > 1
    }

    /// Returns the memtable for the next commit, rotating the memtable and WAL if either is full.
    /// Rotation stalls while the write buffer is full.
    fn memtable_with_room(
        &self,
        wal: &mut Wal,
        writer: Writer,
    ) -> Result<Arc<Memtable>, StoreError> {
        let active = Arc::clone(&self.memtables.read().active);
        invariant!(
            active.wal_number == wal.end().0,
            "a commit goes to the memtable of its WAL file"
        );
        self.background.lock().check()?;
        if !self.is_full(&active) {
            return Ok(active);
        }
        let is_stalled = |work: &mut BackgroundState| {
            work.stop_reason.is_none() && self.is_write_buffer_full(&self.memtables.read(), writer)
        };
        if is_stalled(&mut self.background.lock()) {
            // The stall may be long, and no other thread can sync the WAL until it ends.
            wal.sync_changes()?;
            self.record_sync(wal)?;
        }
        let mut work = self.background.lock();
        self.changed.wait_while(&mut work, is_stalled);
        work.check()?;
        work.record_fill(&self.config, Instant::now());
        drop(work);
        self.rotate_memtable(wal)
    }

    /// Starts a new memtable and WAL file, and queues the previous memtable for flushing.
    fn rotate_memtable(&self, wal: &mut Wal) -> Result<Arc<Memtable>, StoreError> {
        let next = Arc::new(Memtable::new(self.reserve.write(|| wal.rotate())?));
        let mut memtables = self.memtables.write();
        memtables.active.seal(wal.applied);
        let full = std::mem::replace(&mut memtables.active, Arc::clone(&next));
        memtables.immutable.push_front(full);
        invariant!(
            memtables.newest_first().is_sorted_by(|new, old| new.wal_number > old.wal_number),
            "memtables are read and flushed in the order of their WAL files"
        );
        memtables.active_since = Instant::now();
        drop(memtables);
        self.notify(|_| ());
        Ok(next)
    }

    /// Records the WAL's synced position in the `SYNCED` file.
    fn record_sync(&self, wal: &Wal) -> Result<(), StoreError> {
        Ok(self.last_sync.lock().record(wal.synced_position())?)
    }

    /// Updates the background state and the pace of writes, and wakes all waiters.
    fn notify(&self, change: impl FnOnce(&mut BackgroundState)) {
        let mut work = self.background.lock();
        change(&mut work);
        self.update_pace(&work);
        self.update_charge();
        drop(work);
        self.changed.notify_all();
    }

    /// Stops the engine and wakes all waiters. Returns the error that later commits will get.
    pub(super) fn fail(&self, error: &StoreError) -> StoreError {
        let free = match self.reserve.available_bytes() {
            Ok(n_bytes) => format!("; the volume has {n_bytes} bytes free"),
            Err(_) => String::new(),
        };
        let text = format!("a background write failed: {error}{free}");
        self.notify(|work| work.stop_reason = Some(text.clone()));
        StoreError::Stopped(text)
    }
}

fn read_flushed_position(dir: &Path, tables: &Tables) -> Result<Position, OpenError> {
    let found = tables.get(ColumnFamily::Meta, POSITION_KEY);
    let found = found.map_err(|error| OpenError::corrupt(dir, error.to_string()))?;
    let position = found.map(|found| found[..].try_into().map(Position::decode)).transpose();
    position
        .map_err(|_| OpenError::corrupt(dir, "the flushed position has an invalid length"))
        .map(Option::unwrap_or_default)
}

fn lock_dir(dir: &Path) -> Result<FileLock, OpenError> {
    let path = dir.join(LOCK_FILE);
    let lock = FileLock::try_acquire(&path).map_err(|error| OpenError::from_io(path, error))?;
    lock.ok_or_else(|| OpenError::Locked(dir.to_owned()))
}
