//! Shell. The records of one shard on disk: values with versions and TTLs, sorted by ring point.
//!
//! [`Store`] reads and writes committed data from any thread; [`Writer`] is the data thread's way
//! in: it sees its own writes at once and says when they are safe. Both are blocking and know
//! nothing of ownership. Everything goes through the narrow [`Engine`].

mod apply;
mod clock;
mod commit_queue;
mod count;
mod delete;
mod disk_watch;
#[doc(hidden)]
pub mod fuzzing;
mod group_commit;
mod meta;
mod op;
mod pipeline;
mod record;
mod records;
mod sweep;
mod wall_time;
mod writer;

#[cfg(test)]
mod tests;

use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use bytes::Bytes;
use engine::format::{self, Use};
use engine::{DiskEngine, Engine, OnFailure, ends_process, fatal};
use ring::RingRange;

pub use engine::{Durability, OpenError, StoreConfig, StoreError};
pub use record::{Kind, MAX_KEY_BYTES, Record, RecordError, RecordHead, RecordKey};

pub use apply::Applied;
pub use clock::{HybridClock, unix_ms_of};
pub use delete::Trimmed;
pub use meta::Fact;
pub use op::Op;
pub use pipeline::{Patience, Pipeline};
pub use sweep::{Due, Sweeper};
pub use writer::{Writer, WriterScan};

use record::key_range;

/// The number of a batch of writes; batches are committed in order. 0 is before the first one.
pub type BatchNo = u64;

/// The records on disk. Cheap to clone; the last clone that goes brings everything to disk. How
/// that is done and waited for is up to the [`Pipeline`].
#[derive(Clone)]
pub struct Store(Arc<Inner>);

struct Inner {
    pipeline: Arc<Pipeline>,
    committers: Vec<JoinHandle<()>>,
    has_writer: AtomicBool,
}

impl Store {
    /// Opens or creates the store in this directory. A failure in the background ends the process.
    pub fn open(dir: &Path, config: StoreConfig) -> Result<Self, OpenError> {
        let prepared = format::prepare(dir, Use::Alone)?;
        let engine_dir = dir.join(format::ENGINE_DIR);
        engine::require_tables(&engine_dir, prepared.tables)?;
        let on_failure = ends_process(dir);
        let engine = DiskEngine::open(&engine_dir, config, &on_failure)?;
        if !prepared.is_newest {
            format::finish_creation(dir, Use::Alone)?;
        }
        Self::with_engine(Arc::new(engine), config, on_failure)
            .map_err(|source| OpenError::from_io(dir, source))
    }

    /// A store on any engine. Fails where a thread cannot be started.
    pub fn with_engine(
        engine: Arc<dyn Engine>,
        config: StoreConfig,
        on_failure: OnFailure,
    ) -> std::io::Result<Self> {
        let pipeline = Arc::new(Pipeline::new(engine, config, on_failure, true));
        let committers = (0..pipeline.n_committers()).map(|_| {
            let runner = Arc::clone(&pipeline);
            std::thread::Builder::new().name("committer".into()).spawn(move || runner.run())
        });
        // Else one that has begun would keep the engine.
        let committers = committers.collect::<Result<_, _>>().inspect_err(|_| pipeline.stop())?;
        Ok(Self(Arc::new(Inner { pipeline, committers, has_writer: AtomicBool::new(false) })))
    }

    /// A store that starts no thread: what waits for a disk is done when [`Pipeline::step`] is
    /// called. It ends as in a crash.
    pub fn without_thread(engine: Arc<dyn Engine>, config: StoreConfig) -> Self {
        let on_failure: OnFailure = Arc::new(|error| fatal(error));
        let pipeline = Arc::new(Pipeline::new(engine, config, on_failure, false));
        let has_writer = AtomicBool::new(false);
        Self(Arc::new(Inner { pipeline, committers: Vec::new(), has_writer }))
    }

    /// The writer, once.
    pub fn writer(&self) -> Option<Writer> {
        let is_first = !self.0.has_writer.swap(true, Ordering::AcqRel);
        is_first.then(|| Writer::new(self.clone()))
    }

    /// The committed record, expired or a tombstone as it may be.
    #[inline]
    pub fn get(&self, key: &RecordKey) -> Result<Option<Record>, StoreError> {
        let record = self.records.get(key.as_bytes())?;
        let decoded = record.map(|record| decode(key, record)).transpose();
        decoded.inspect_err(|error| self.engine.read_failures().note(error))
    }

    /// The committed records of a range after a key, in point order, as of now and encoded. It
    /// holds back the engine's cleaning for as long as it lives, so take it piece by piece.
    pub fn scan(
        &self,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> impl Iterator<Item = Result<(RecordKey, Bytes), StoreError>> + Send + use<> {
        let range = key_range(range, after);
        let entries = range.map(|(from, to)| {
            let (from, to) = (from.as_ref(), to.as_ref());
            self.records
                .scan(from.map(|key| &key.as_bytes()[..]), to.map(|key| &key.as_bytes()[..]))
        });
        entries.into_iter().flatten().map(|entry| {
            let (key, record) = entry?;
            let key = RecordKey::from_raw(key)
                .ok_or_else(|| StoreError::Corrupt("a record key of impossible length".into()))?;
            Ok((key, record))
        })
    }

    /// Applies all changes or none, and the index of expiries with them. Visible at once; on disk
    /// after the next [`Pipeline::sync`].
    pub fn commit(&self, ops: &[Op]) -> Result<(), StoreError> {
        self.change(|records| Ok(records.changes(ops)))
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

#[inline]
fn decode(key: &RecordKey, bytes: Bytes) -> Result<Record, StoreError> {
    Record::decode(bytes).map_err(|error| StoreError::Corrupt(format!("{key:?}: {error}")))
}
