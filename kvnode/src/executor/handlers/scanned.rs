//! Shell. Runs the chunks of SCAN, KEYS and DBSIZE on another thread, because they wait for the
//! disk.
//!
//! That thread sees only committed records, and checks neither ownership nor locks. The data thread
//! therefore runs the command afterwards as usual, and takes the result of a chunk only if it would
//! get the same itself: no record that the chunk has covered was written, flushed or has expired.

use std::ops::Range;
use std::sync::Arc;

use commands::{Chunk, ChunkKind};
use ring::{KeyHash, Point, RingRange};
use router_protocol::listing::{ListReply, ListRequest};
use store::{Flushes, Snapshot, Store};

use super::committed::{Committed, Source};
use super::counts::Counter;
use super::listing::visit_ranges;
use super::range::{ChunkResult, MAX_CHUNK_RECORDS, examine};
use crate::executor::transaction::ShardData;
use crate::executor::{Listings, NotRun};

/// The tables of a smaller store stay in the page cache, and the change of threads would only cost.
const MIN_TABLE_BYTES: u64 = 8 << 20;

/// The chunks of one request, to be run by another thread.
pub(crate) struct ScanJob {
    pub(super) request: ListRequest,
    pub(super) kind: ChunkKind,
    pub(super) hash: KeyHash,
    /// The slot of a colocated database.
    pub(super) slot: Option<RingRange>,
    pub(super) now_ms: u64,
}

/// The result of a chunk on the committed records, and what it depends on.
pub(crate) struct ScannedChunk {
    database: u8,
    chunk: Chunk,
    result: ChunkResult,
    /// The part of the chunk's range that it has read, and the writes that preceded that.
    covered: RingRange,
    n_writes: u64,
    flushes: Arc<Flushes>,
    /// The times, in Unix milliseconds, between which none of its keys expires.
    valid_ms: Range<u64>,
}

impl ScanJob {
    /// Waits for the disk. A chunk that fails is left to the data thread, which reports the error.
    pub(crate) fn run(self, store: &Store) -> Vec<ScannedChunk> {
        let mut scanned = Vec::new();
        let _ = visit_ranges(&self.request, self.kind.clone(), self.hash, |chunk| {
            let Some(range) = chunk.range.intersection(&self.slot.unwrap_or(chunk.range)) else {
                return Ok(ChunkResult::default());
            };
            let done = self.scan(store, chunk, range)?;
            let result = done.result.clone();
            scanned.push(done);
            Ok(result)
        });
        scanned
    }

    /// Runs the chunks on a snapshot, and waits for the disk.
    pub(super) fn run_on(
        &self,
        snapshot: &Snapshot,
        counter: &Counter,
    ) -> Result<ListReply, NotRun> {
        let Self { hash: KeyHash { database, .. }, now_ms, .. } = *self;
        let flushes = Arc::clone(snapshot.flushes()?);
        let mut source = Committed::new(Source::Snapshot(snapshot, database), flushes, now_ms);
        let found = visit_ranges(&self.request, self.kind.clone(), self.hash, |chunk| {
            let Some(range) = chunk.range.intersection(&self.slot.unwrap_or(chunk.range)) else {
                return Ok(ChunkResult::default());
            };
            Ok(match chunk.kind {
                ChunkKind::Count => counter.count(&mut source, database, range, chunk.limit)?,
                _ => examine(&mut source, database, range, chunk, now_ms)?.0,
            })
        });
        Ok(found?.0)
    }

    fn scan(&self, store: &Store, run: &Chunk, range: RingRange) -> Result<ScannedChunk, NotRun> {
        // Matching uses up the budget of a pattern, so the data thread's has more of it left.
        let chunk = Chunk { range, limit: run.limit, kind: self.kind.clone() };
        let Self { hash: KeyHash { database, .. }, now_ms, .. } = *self;
        let writes: Vec<u64> = store.write_counts().within(chunk.range).collect();
        let mut source = Committed::new(Source::Store(store), store.flushes()?.into(), now_ms);
        let (result, _) = examine(&mut source, database, range, run, now_ms)?;
        let last = result.next.unwrap_or(Point::MAX).min(chunk.range.last());
        let covered = RingRange::new(chunk.range.start(), last).unwrap_or(chunk.range);
        let n_slices = store.write_counts().within(covered).count();
        Ok(ScannedChunk {
            database,
            chunk,
            result,
            covered,
            n_writes: writes.iter().take(n_slices).sum(),
            valid_ms: source.take_valid_ms(),
            flushes: source.flushes,
        })
    }
}

impl Listings {
    /// Whether the store is large enough that chunks are run by another thread first.
    pub(super) const fn scans_elsewhere(&self) -> bool {
        self.table_bytes >= MIN_TABLE_BYTES
    }

    /// Keeps the results of a job for its command, which should run next.
    pub(crate) fn add_scanned(&mut self, scanned: Vec<ScannedChunk>) {
        self.scanned.extend(scanned);
    }

    /// Returns the result of running `chunk` on `range`, if another thread has found it already.
    pub(super) fn take_scanned(
        &mut self,
        data: &mut ShardData,
        database: u8,
        range: RingRange,
        chunk: &Chunk,
        now_ms: u64,
    ) -> Option<ChunkResult> {
        let position = self.scanned.iter().position(|it| {
            (it.database, it.chunk.range) == (database, range)
                && it.chunk.limit == chunk.limit.min(MAX_CHUNK_RECORDS)
                && it.chunk.kind == chunk.kind
        })?;
        let scanned = self.scanned.swap_remove(position);
        let writer = &mut data.writer;
        // A batch is counted before it is released, so in this order none is missed.
        let depends_on = writer.committed_view(scanned.covered)?;
        let is_current = writer.store().write_counts().within(scanned.covered).sum::<u64>()
            == scanned.n_writes
            && *writer.flushes() == *scanned.flushes
            && scanned.valid_ms.contains(&now_ms);
        is_current.then_some(ChunkResult { depends_on, ..scanned.result })
    }
}
