//! Shell. Reads the records of a handoff's ranges on a blocking thread, in chunks and in point
//! order.

use std::time::Duration;

use bytes::Bytes;
use commands::collection::Head;
use handoff::{Cursor, Version};
use planted::Bug;
use ring::{Point, RangeSet, RingRange};
use shell::clock::{Clock as _, SystemClock, thread_time};
use shell::memory::{MemoryBudget, Reservation};
use store::{FieldExpiry, LazyRecord, Record, RecordHeader, RecordKey, Store, StoreError};
use tokio::sync::mpsc;

use super::wire::RECORD_OVERHEAD_BYTES;
use crate::store_work;

/// Maximum number of records examined per chunk, including skipped ones.
const MAX_CHUNK_RECORDS: usize = 8_192;
const READ_AHEAD: usize = 1;
/// How long a store iterator is reused. Seeking costs about half as much as reading a chunk, but an
/// open iterator pins old memtables and tables.
const MAX_VIEW_AGE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Chunk {
    pub(crate) records: Vec<(RecordKey, Bytes)>,
    pub(crate) reservation: Reservation,
    n_bytes: usize,
    /// The highest version of the records examined.
    max_version: Version,
    /// Every record up to this point has been examined.
    pub(crate) scanned_up_to: Option<Point>,
    pub(crate) is_last: bool,
    /// CPU time spent reading the chunk.
    pub(crate) read_time: Duration,
}

/// What a stream's scan covers.
pub(crate) struct Request {
    pub(crate) ranges: RangeSet,
    /// What the target has already.
    pub(crate) from: Cursor,
    /// Versions up to this one are on disk. Newer ones are captured, so the scan skips them: it
    /// would never reach the end of a queue that grows faster than the scan may send.
    pub(crate) base: Version,
    pub(crate) chunk_bytes: usize,
}

/// Starts a scan, which runs until it completes or the receiver is dropped. Each chunk is reserved
/// from `memory` before its values are read.
pub(crate) fn start(
    store: Store,
    request: Request,
    memory: MemoryBudget,
) -> mpsc::Receiver<anyhow::Result<Chunk>> {
    let (chunks, receiver) = mpsc::channel(READ_AHEAD);
    let mut scan = Scan {
        store,
        durable_version: request.base,
        request,
        clock: SystemClock::new(),
        after: None,
        view: None,
        deferred: None,
    };
    shell::task::spawn(async move {
        while let Ok(permit) = chunks.reserve().await {
            let deferred_bytes = scan.deferred.as_ref().map_or(0, |it| it.n_bytes);
            let reservation = memory.reserve(scan.request.chunk_bytes.max(deferred_bytes)).await;
            let read = store_work::run(move || {
                let chunk = scan.next_durable(reservation)?;
                Ok((scan, chunk))
            });
            let chunk = match read.await {
                Ok((back, chunk)) => {
                    scan = back;
                    chunk
                }
                Err(error) => {
                    permit.send(Err(error));
                    return;
                }
            };
            let is_last = chunk.is_last;
            permit.send(Ok(chunk));
            if is_last {
                return;
            }
        }
    });
    receiver
}

struct Scan {
    store: Store,
    request: Request,
    durable_version: Version,
    clock: SystemClock,
    after: Option<RecordKey>,
    /// The open iterator, if the previous chunk ended within a range.
    view: Option<View>,
    /// The record that did not fit into the previous chunk.
    deferred: Option<Unread>,
}

/// A record that must be sent.
struct Unread {
    key: RecordKey,
    record: LazyRecord,
    n_bytes: usize,
}

/// An iterator over a range. It may miss later writes, which are either captured or have a version
/// that the next stream's scan picks up.
struct View {
    range: RingRange,
    opened_at: Duration,
    records: Box<dyn Iterator<Item = Result<(RecordKey, LazyRecord), StoreError>> + Send>,
}

impl Scan {
    /// Syncs if the scan has met a newer write. If a crash undid that write, the target would lack
    /// the record that it replaced, although its cursor has passed it.
    fn next_durable(&mut self, reservation: Reservation) -> Result<Chunk, StoreError> {
        let before = thread_time();
        let mut chunk = self.next(reservation)?;
        chunk.read_time = thread_time().saturating_sub(before);
        if chunk.max_version > self.durable_version {
            self.store.sync()?;
            self.durable_version = chunk.max_version;
        }
        Ok(chunk)
    }

    fn next(&mut self, reservation: Reservation) -> Result<Chunk, StoreError> {
        let mut chunk = Chunk {
            records: Vec::new(),
            reservation,
            n_bytes: 0,
            max_version: 0,
            scanned_up_to: None,
            is_last: false,
            read_time: Duration::ZERO,
        };
        if let Some(unread) = self.deferred.take() {
            self.read_into(&mut chunk, unread)?;
        }
        let mut n_seen = 0;
        let ranges = self.request.ranges.clone();
        for range in ranges.iter() {
            if self.after.as_ref().is_some_and(|after| after.point() > range.last()) {
                continue;
            }
            let mut view = self.view_of(range);
            while let Some(entry) = view.records.next() {
                let (key, record) = entry?;
                self.examine(&mut chunk, &key, record)?;
                n_seen += 1;
                if self.deferred.is_some() || n_seen >= MAX_CHUNK_RECORDS {
                    // Another key may have the same point.
                    chunk.scanned_up_to = key.point().previous();
                    self.after = Some(key);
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

    /// Skips a record, adds it to the chunk, or defers it to the next one.
    fn examine(
        &mut self,
        chunk: &mut Chunk,
        key: &RecordKey,
        record: LazyRecord,
    ) -> Result<(), StoreError> {
        let mut n_bytes = key.as_bytes().len() + RECORD_OVERHEAD_BYTES;
        // If the header is damaged, reading the record fails with an error that names its key.
        if let Ok(RecordHeader { version, value_bytes, .. }) = record.header() {
            chunk.max_version = chunk.max_version.max(version);
            if version > self.request.base || !self.request.from.lacks(key.point(), version) {
                return Ok(());
            }
            n_bytes += value_bytes;
        }
        let unread = Unread { key: key.clone(), record, n_bytes };
        if chunk.n_bytes + n_bytes > chunk.reservation.bytes() {
            self.deferred = Some(unread);
            return Ok(());
        }
        self.read_into(chunk, unread)
    }

    fn read_into(&self, chunk: &mut Chunk, unread: Unread) -> Result<(), StoreError> {
        let mut record = self.store.load(&unread.key, unread.record)?;
        if planted::is(Bug::TtlLostInTransfer) {
            record = Record { expiry_ms: None, ..Record::decode(record)? }.encode();
        }
        if planted::is(Bug::FieldExpiryLostInTransfer)
            && let decoded = Record::decode(record.clone())?
            && let Some(fields) = decoded.field_expiry(&unread.key)
            && let Some(Ok(head)) = decoded.value.as_ref().map(Head::decode)
        {
            let metadata = FieldExpiry { first_ms: u64::MAX, last_ms: u64::MAX, ..fields }.encode();
            record = Record { value: Some(Head { metadata, ..head }.encode()), ..decoded }.encode();
        }
        chunk.max_version = chunk.max_version.max(RecordHeader::decode(&record)?.version);
        chunk.n_bytes += unread.n_bytes;
        chunk.records.push((unread.key, record));
        Ok(())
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
                let records = Box::new(self.store.scan_lazy(range, self.after.as_ref()));
                View { range, opened_at: now, records }
            }
        }
    }
}

#[cfg(test)]
mod tests;
