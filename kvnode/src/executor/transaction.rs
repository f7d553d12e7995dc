//! Shell. The keyspace that one command sees: the writer's records, with versions from the clock
//! and a copy of every write for the handoffs that want it.

use std::sync::Arc;

use bytes::Bytes;
use handoff::{HandoffId, Version};
use node_api::router_protocol::Lookups;
use planted::Bug;
use ring::RangeSet;

use super::doubt::InDoubt;
use super::{CaptureQueue, Captured};
use crate::command::{Entry, Keyspace, Value};
use crate::store::{BatchNo, HybridClock, Op, Patience, Record, RecordKey, StoreError, Writer};

/// An open capture.
#[derive(Debug)]
pub(super) struct Capture {
    pub(super) id: HandoffId,
    pub(super) ranges: RangeSet,
    pub(super) queue: Arc<CaptureQueue>,
}

/// One command's reads and writes.
pub(super) struct Transaction<'a> {
    writer: &'a mut Writer,
    clock: &'a HybridClock,
    captures: &'a [Capture],
    in_doubt: &'a mut InDoubt,
    lookups: &'a mut Lookups,
    /// Whether lookups count as keyspace hits and misses; as in Redis, those of writes do not.
    pub(super) counts_hits: bool,
    now_ms: u64,
    depends_on: BatchNo,
    /// Whether the command gives a time to live, which counts from now.
    gives_life: bool,
}

impl<'a> Transaction<'a> {
    pub(super) fn new(
        writer: &'a mut Writer,
        clock: &'a HybridClock,
        captures: &'a [Capture],
        in_doubt: &'a mut InDoubt,
        lookups: &'a mut Lookups,
        now_ms: u64,
    ) -> Self {
        let (counts_hits, depends_on, gives_life) = (false, 0, false);
        Self {
            writer,
            clock,
            captures,
            in_doubt,
            lookups,
            counts_hits,
            now_ms,
            depends_on,
            gives_life,
        }
    }

    /// The newest batch on which an answer depends, by what it read and wrote.
    pub(super) const fn depends_on(&self) -> BatchNo {
        self.depends_on
    }

    /// Whether writes that grow the data are refused.
    pub(super) fn is_disk_full(&self) -> bool {
        self.writer.store().is_disk_full()
    }

    /// What is not committed yet, of this command and of others.
    pub(super) fn pending_bytes(&mut self) -> usize {
        self.writer.pending_bytes()
    }

    /// Of the live record.
    fn version_of(&mut self, key: &RecordKey) -> Option<Version> {
        let (record, _) = self.writer.get(key).ok()?;
        record.filter(|record| record.value.is_some()).map(|record| record.version)
    }

    /// Makes a record under a new version and writes it, also for the handoffs that want it.
    fn write(
        &mut self,
        key: &RecordKey,
        value: Option<Value>,
        expiry_ms: Option<u64>,
        op: impl FnOnce(RecordKey, Bytes) -> Op,
    ) -> Version {
        let version = self.clock.next_version();
        let kind = value.as_ref().map(|value| value.kind).unwrap_or_default();
        let value = value.map(|value| value.bytes);
        let record = Record { version, expiry_ms, kind, value }.encode();
        if planted::is(Bug::WritesApart) {
            self.writer.seal(Patience::None);
        }
        let batch = self.writer.open_batch();
        for capture in self.captures.iter().filter(|capture| capture.ranges.contains(key.point())) {
            if !planted::is(Bug::DropWritesDuringCopy) {
                let (key, record) = (key.clone(), record.clone());
                capture.queue.push(Captured { batch, version, key, record });
            }
        }
        self.writer.write(op(key.clone(), record));
        self.depends_on = batch;
        if let Some(expiry_ms) = expiry_ms.filter(|_| self.gives_life) {
            self.in_doubt.note(key, expiry_ms, self.clock);
        }
        version
    }
}

impl Keyspace for Transaction<'_> {
    /// Removes an expired record: whoever is told that it has expired shall not see it again, as
    /// the clock may fall, and that of the range's next owner may be behind.
    fn get(&mut self, key: &RecordKey) -> Result<Option<Entry>, StoreError> {
        let (record, batch) = self.writer.get(key)?;
        self.depends_on = self.depends_on.max(batch);
        let Some(Record { version, expiry_ms, kind, value: Some(value) }) = record else {
            self.lookups.misses += u64::from(self.counts_hits);
            return Ok(None);
        };
        if expiry_ms.is_some_and(|expiry_ms| expiry_ms <= self.now_ms) {
            self.lookups.misses += u64::from(self.counts_hits);
            self.lookups.expired += 1;
            self.remove(key);
            return Ok(None);
        }
        self.lookups.hits += u64::from(self.counts_hits);
        Ok(Some(Entry { kind, value, expiry_ms, version }))
    }

    fn put(&mut self, key: &RecordKey, value: Value, expiry_ms: Option<u64>) -> Version {
        self.write(key, Some(value), expiry_ms, Op::Put)
    }

    fn set_expiry(&mut self, key: &RecordKey, entry: &Entry, expiry_ms: Option<u64>) {
        debug_assert_eq!(self.version_of(key), Some(entry.version), "its value would be lost");
        let value = Some(Value { kind: entry.kind, bytes: entry.value.clone() });
        let former_ms = entry.expiry_ms;
        self.write(key, value, expiry_ms, |key, record| Op::PutHead(key, record, former_ms));
    }

    fn remove(&mut self, key: &RecordKey) {
        debug_assert!(self.version_of(key).is_some(), "nothing is there to remove");
        let is_captured = self.captures.iter().any(|capture| capture.ranges.contains(key.point()));
        if is_captured && !planted::is(Bug::DelNotTransferred) {
            self.write(key, None, None, Op::Put);
        } else {
            self.depends_on = self.writer.open_batch();
            self.writer.write(Op::Remove(key.clone()));
        }
    }

    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn life_from_ms(&mut self) -> u64 {
        self.gives_life = true;
        self.now_ms
    }
}
