//! Shell. Reads the records of a handoff's ranges on a blocking thread, in chunks and in point
//! order.

use std::time::Duration;

use bytes::Bytes;
use handoff::{Cursor, Version};
use planted::Bug;
use ring::{Point, RangeSet, RingRange};
use shell::clock::{Clock as _, SystemClock, thread_time};
use store::{Record, RecordHeader, RecordKey, Store, StoreError};
use tokio::sync::mpsc;

use super::wire::RECORD_OVERHEAD_BYTES;
use crate::store_work;

/// Maximum number of records examined per chunk, including skipped ones.
const MAX_CHUNK_RECORDS: usize = 8_192;
const READ_AHEAD: usize = 1;
/// How long a store iterator is reused. Seeking costs about half as much as reading a chunk, but an
/// open iterator pins old memtables and tables.
const MAX_VIEW_AGE: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Chunk {
    pub(crate) records: Vec<(RecordKey, Bytes)>,
    pub(crate) n_bytes: usize,
    /// The highest version in `records`.
    max_version: Version,
    /// Every record up to this point has been examined.
    pub(crate) scanned_up_to: Option<Point>,
    pub(crate) is_last: bool,
    /// CPU time spent reading the chunk.
    pub(crate) read_time: Duration,
}

/// Starts a scan at `from`, which runs until it completes or the receiver is dropped. Versions up
/// to `durable_version` are known to be on disk. A chunk with newer ones is synced first, so that
/// the target never holds a write that the source could lose.
pub(crate) fn start(
    store: Store,
    ranges: RangeSet,
    from: Cursor,
    durable_version: Version,
    chunk_bytes: usize,
) -> mpsc::Receiver<anyhow::Result<Chunk>> {
    let (chunks, receiver) = mpsc::channel(READ_AHEAD);
    let clock = SystemClock::new();
    let mut scan =
        Scan { store, ranges, from, durable_version, chunk_bytes, clock, after: None, view: None };
    tokio::spawn(async move {
        loop {
            let read = store_work::run(move || {
                let chunk = scan.next_durable()?;
                Ok((scan, chunk))
            });
            let chunk = match read.await {
                Ok((back, chunk)) => {
                    scan = back;
                    chunk
                }
                Err(error) => {
                    let _ = chunks.send(Err(error)).await;
                    return;
                }
            };
            let is_last = chunk.is_last;
            if chunks.send(Ok(chunk)).await.is_err() || is_last {
                return;
            }
        }
    });
    receiver
}

struct Scan {
    store: Store,
    ranges: RangeSet,
    from: Cursor,
    durable_version: Version,
    chunk_bytes: usize,
    clock: SystemClock,
    after: Option<RecordKey>,
    /// The open iterator, if the previous chunk ended within a range.
    view: Option<View>,
}

/// An iterator over a range. It may miss later writes, which are either captured or have a version
/// that the next stream's scan picks up.
struct View {
    range: RingRange,
    opened_at: Duration,
    records: Box<dyn Iterator<Item = Result<(RecordKey, Bytes), StoreError>> + Send>,
}

impl Scan {
    fn next_durable(&mut self) -> Result<Chunk, StoreError> {
        let before = thread_time();
        let mut chunk = self.next()?;
        chunk.read_time = thread_time().saturating_sub(before);
        if chunk.max_version > self.durable_version {
            self.store.sync()?;
            self.durable_version = chunk.max_version;
        }
        Ok(chunk)
    }

    fn next(&mut self) -> Result<Chunk, StoreError> {
        let mut chunk = Chunk::default();
        let mut n_seen = 0;
        let ranges = self.ranges.clone();
        for range in ranges.iter() {
            if self.after.as_ref().is_some_and(|after| after.point() > range.last()) {
                continue;
            }
            let mut view = self.view_of(range);
            while let Some(entry) = view.records.next() {
                let (key, record) = entry?;
                let head = RecordHeader::decode(&record)?;
                let record = if planted::is(Bug::TtlLostInTransfer) {
                    Record { expiry_ms: None, ..Record::decode(record)? }.encode()
                } else {
                    record
                };
                let is_missing = self.from.lacks(key.point(), head.version);
                if is_missing {
                    chunk.n_bytes += key.as_bytes().len() + record.len() + RECORD_OVERHEAD_BYTES;
                    chunk.max_version = chunk.max_version.max(head.version);
                }
                n_seen += 1;
                let is_full = chunk.n_bytes >= self.chunk_bytes || n_seen >= MAX_CHUNK_RECORDS;
                let last = is_full.then(|| key.clone());
                if is_missing {
                    chunk.records.push((key, record));
                }
                if let Some(last) = last {
                    // Another key may have the same point.
                    chunk.scanned_up_to = last.point().previous();
                    self.after = Some(last);
                    self.view = Some(view);
                    return Ok(chunk);
                }
            }
            chunk.scanned_up_to = Some(range.last());
        }
        chunk.is_last = true;
        chunk.scanned_up_to = ranges.last_point();
        Ok(chunk)
    }

    /// Returns an iterator over the rest of the range, reusing the previous one if it is recent.
    fn view_of(&mut self, range: RingRange) -> View {
        let now = self.clock.monotonic();
        match self.view.take() {
            Some(view)
                if view.range == range && now.saturating_sub(view.opened_at) < MAX_VIEW_AGE =>
            {
                view
            }
            _ => {
                let records = Box::new(self.store.scan(range, self.after.as_ref()));
                View { range, opened_at: now, records }
            }
        }
    }
}

#[cfg(test)]
mod tests;
