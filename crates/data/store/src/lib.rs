//! Shell. The records of one shard on disk: values with versions and TTLs, sorted by ring point.
//!
//! [`Store`] reads and writes committed data from any thread. [`Writer`] is the data thread's
//! interface: it reads its own uncommitted writes and reports which batch each reply must wait for.
//! Both are blocking, are unaware of range ownership, and access the disk only through [`Engine`].

mod apply;
mod archive;
mod clock;
mod commit_queue;
mod count;
mod database_index;
mod databases;
mod delete;
mod disk_watch;
mod flushes;
#[cfg(any(test, feature = "testing"))]
pub mod fuzzing;
mod group_commit;
mod marks;
mod meta;
mod op;
mod pages;
mod pending_snapshot;
mod pipeline;
mod record;
mod records;
mod snapshot;
mod sweep;
mod transactions;
mod vote_log;
mod wall_time;
mod write_counts;
mod writer;

#[cfg(test)]
mod tests;

use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use engine::format::{self, StoreMode};
use engine::{DiskEngine, Engine, OnFailure, exit_on_failure, fatal};
use ring::RingRange;
use shell::blocking::{self, Thread};

pub use engine::{
    Durability, Load, OpenError, Pacer, RANDOM_READ_BYTES, ReadMode, StoreConfig, StoreError, Task,
};
pub use record::{
    FieldExpiry, Kind, MAX_KEY_BYTES, Record, RecordError, RecordHeader, RecordKey, key_range,
};

pub use apply::ApplyStats;
pub use clock::{HybridClock, unix_ms_of};
pub use databases::{Pass, Reindexing};
pub use delete::TrimProgress;
pub use flushes::{Flushes, Scope};
pub use marks::Marks;
pub use meta::MetaKey;
pub use op::{Op, Written};
pub use pages::{GARBAGE_EXPIRY_MS, GARBAGE_LISTS, NOMINATION, OWNER_EXPIRY_MS, OWNER_PAGE};
pub use pending_snapshot::PendingSnapshot;
pub use pipeline::{BlockingLimit, Pipeline};
pub use records::{LazyRecord, ScannedHeader};
pub use snapshot::Snapshot;
pub use sweep::{ExpiredKeys, Pruner, SweepCost, Sweeper};
pub use transactions::{
    TRANSACTION_DATABASE, TRANSACTION_EXPIRY_MS, TransactionRecord, TransactionRecordKind,
};
pub use vote_log::{Position, VoteLog};
pub use write_counts::{Slice, WriteCounts, Writes};
pub use writer::{Writer, WriterScan, next_overlaid};

/// The sequence number of a write batch. Batches are numbered from 1 and committed in order.
pub type BatchNo = u64;

/// A handle to a shard's records, which dereferences to its commit [`Pipeline`]. Cheap to clone.
/// Dropping the last clone commits and syncs all batches that the [`Writer`] has submitted.
#[derive(Clone)]
pub struct Store(Arc<Inner>);

struct Inner {
    pipeline: Arc<Pipeline>,
    committers: Vec<Thread>,
    has_writer: AtomicBool,
}

impl Store {
    /// Opens or creates an unreplicated store in `dir`. A background failure exits the process.
    pub fn open(dir: &Path, config: StoreConfig) -> Result<Self, OpenError> {
        let prepared = format::prepare(dir, StoreMode::Unreplicated)?;
        let engine_dir = dir.join(format::ENGINE_DIR);
        engine::require_column_families(&engine_dir, prepared.column_families)?;
        let on_failure = exit_on_failure(dir);
        let engine = DiskEngine::open(&engine_dir, config, &on_failure)?;
        if !prepared.is_current {
            format::finish_creation(dir, StoreMode::Unreplicated)?;
        }
        Self::with_engine(Arc::new(engine), config, on_failure)
            .map_err(|source| OpenError::from_io(dir, source))
    }

    /// Creates a store on the given engine. Fails if a committer thread cannot be started.
    pub fn with_engine(
        engine: Arc<dyn Engine>,
        config: StoreConfig,
        on_failure: OnFailure,
    ) -> std::io::Result<Self> {
        let pipeline = Arc::new(Pipeline::new(engine, config, on_failure, true));
        let committers = (0..pipeline.n_committers()).map(|_| {
            let runner = Arc::clone(&pipeline);
            blocking::spawn("committer", move || runner.run())
        });
        // On failure, stop the threads already started, which would keep the engine open.
        let committers = committers.collect::<Result<_, _>>().inspect_err(|_| pipeline.stop())?;
        Ok(Self(Arc::new(Inner { pipeline, committers, has_writer: AtomicBool::new(false) })))
    }

    /// Creates a store without committer threads, which is driven by [`Pipeline::step`]. Dropping
    /// it loses pending work, as a crash would.
    pub fn without_thread(engine: Arc<dyn Engine>, config: StoreConfig) -> Self {
        let on_failure: OnFailure = Arc::new(|error| fatal(error));
        let pipeline = Arc::new(Pipeline::new(engine, config, on_failure, false));
        let has_writer = AtomicBool::new(false);
        Self(Arc::new(Inner { pipeline, committers: Vec::new(), has_writer }))
    }

    /// Returns the store's only writer, or `None` if it has already been taken. Exits the process
    /// if the flushes cannot be read, because flushed keys would return.
    pub fn writer(&self) -> Option<Writer> {
        let is_first = !self.0.has_writer.swap(true, Ordering::AcqRel);
        is_first.then(|| {
            Writer::new(self.clone(), self.flushes().unwrap_or_else(|error| fatal(&error)))
        })
    }

    /// Returns the committed record of a key, even if it has expired or is a tombstone.
    #[inline]
    pub fn get(&self, key: &RecordKey) -> Result<Option<Record>, StoreError> {
        self.read(key, ReadMode::Blocking)
    }

    /// Like [`Store::get`], in the given mode.
    #[inline]
    pub fn read(&self, key: &RecordKey, mode: ReadMode) -> Result<Option<Record>, StoreError> {
        self.records.read(key.as_bytes(), mode).map_err(|error| self.records.name_key(key, error))
    }

    /// Announces that these keys are about to be read; see [`Engine::preload`].
    pub fn preload<'a>(&self, keys: impl Iterator<Item = &'a RecordKey>) {
        let keys: Vec<&[u8]> = keys.map(|key| &key.as_bytes()[..]).collect();
        // A single read has nothing to overlap with.
        if keys.len() > 1 {
            self.engine.preload(engine::ColumnFamily::Records, &keys);
        }
    }

    /// Like [`Store::read`], but does not read a large value.
    pub fn header(
        &self,
        key: &RecordKey,
        mode: ReadMode,
    ) -> Result<Option<RecordHeader>, StoreError> {
        self.records.header(key.as_bytes(), mode).map_err(|error| self.records.name_key(key, error))
    }

    /// Iterates over the encoded, committed records of `range` after the key `after`, in point
    /// order. The iterator pins memtables and SST files, so long scans should be split into chunks.
    pub fn scan(
        &self,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> impl Iterator<Item = Result<(RecordKey, Bytes), StoreError>> + Send + use<> {
        let pipeline = Arc::clone(&self.0.pipeline);
        self.scan_lazy(range, after).map(move |entry| {
            let (key, record) = entry?;
            match pipeline.records.load(&key, record) {
                Ok(record) => Ok((key, record)),
                Err(error) => Err(pipeline.records.name_key(&key, error)),
            }
        })
    }

    /// Like [`Store::scan`], but does not read large values.
    pub fn scan_headers(
        &self,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> impl Iterator<Item = Result<(RecordKey, ScannedHeader), StoreError>> + Send + use<> {
        self.scan_lazy(range, after).map(|entry| entry.map(|(key, record)| (key, record.header())))
    }

    /// Reads the value of a scanned record, and returns the encoded record.
    pub fn load(&self, key: &RecordKey, record: LazyRecord) -> Result<Bytes, StoreError> {
        let records = &self.0.pipeline.records;
        records.load(key, record).map_err(|error| records.name_key(key, error))
    }

    /// Like [`Self::scan`], but leaves it to the caller which values to [load](Self::load).
    pub fn scan_lazy(
        &self,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> impl Iterator<Item = Result<(RecordKey, LazyRecord), StoreError>> + Send + use<> {
        let entries = self.scan_raw(range, after);
        entries.filter_map(|entry| entry.map(|(key, record)| Some((key, record?))).transpose())
    }

    /// Like [`Self::scan_lazy`], and includes the removed keys that await compaction.
    fn scan_raw(
        &self,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> impl Iterator<Item = Result<(RecordKey, Option<LazyRecord>), StoreError>> + Send + use<>
    {
        let range = key_range(range, after);
        let entries = range.map(|(from, to)| {
            let (from, to) = (from.as_ref(), to.as_ref());
            self.records
                .scan(from.map(|key| &key.as_bytes()[..]), to.map(|key| &key.as_bytes()[..]))
        });
        entries.into_iter().flatten()
    }

    /// Takes a snapshot of the committed records, without any I/O. It contains every released
    /// batch, and in a replicated shard only batches that a quorum has stored.
    ///
    /// Fails with [`StoreError::TooManySnapshots`] until an earlier one is dropped.
    pub fn snapshot(&self) -> Result<Snapshot, StoreError> {
        self.engine.snapshot().map(Snapshot::new)
    }

    /// Commits the operations atomically, together with their expiry index entries. They are
    /// visible immediately, and durable after the next [`Pipeline::sync`].
    pub fn commit(&self, ops: &[Op]) -> Result<(), StoreError> {
        self.commit_with(|records| Ok(records.changes(ops)))
    }
}

impl Deref for Store {
    type Target = Pipeline;

    #[inline]
    fn deref(&self) -> &Pipeline {
        &self.0.pipeline
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.pipeline.stop();
        for committer in self.committers.drain(..) {
            let _ = committer.join();
        }
    }
}
