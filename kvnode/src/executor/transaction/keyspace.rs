//! Shell. A transaction as the commands see it.

use bytes::Bytes;
use commands::{CommandError, Entry, KeyAccess, Keyspace, Value};
use handoff::Version;
use planted::Bug;
use resp::redis::{EventClasses, KeyEvent};
use ring::PageRange;
use store::{Op, Record, RecordHeader, RecordKey, StoreError};

use super::paged_keys::pages_of;
use super::reads::{Extent, MAX_COLD_READS, RecordRead};
use super::{OnCold, Transaction};

impl Keyspace for Transaction<'_> {
    fn get(&mut self, key: &RecordKey) -> Result<Option<Entry>, CommandError> {
        let entry = self.load(key)?;
        self.count_hit(entry.is_some());
        self.charge_lookup(entry.as_ref().map(|entry| &entry.value))?;
        Ok(entry)
    }

    fn header(&mut self, key: &RecordKey) -> Result<Option<RecordHeader>, CommandError> {
        let header = self.load_header(key)?;
        self.count_hit(header.is_some());
        self.charge_lookup(None)?;
        Ok(header)
    }

    fn page(&mut self, key: &RecordKey) -> Result<Option<Bytes>, CommandError> {
        let page = self.record(key)?.and_then(|record| record.value);
        self.charge_lookup(page.as_ref())?;
        Ok(page)
    }

    fn max_buffer_bytes(&self) -> usize {
        self.data.max_buffer_bytes.max(self.max_part_bytes().unwrap_or(0))
    }

    fn can_spill(&self) -> bool {
        self.max_part_bytes().is_none()
    }

    fn spill(&mut self, range: PageRange, pages: Vec<(u64, Bytes)>) -> Result<(), CommandError> {
        self.spill_pages(range, pages)
    }

    fn forget_pages(&mut self, key: &RecordKey) {
        self.data.paged_keys.replace(key.point(), None);
    }

    fn is_listing_reads(&self) -> bool {
        self.on_cold == OnCold::Fail && (1..MAX_COLD_READS).contains(&self.cold_reads.len())
    }

    fn list_read(&mut self, key: RecordKey) {
        self.cold_reads.push(RecordRead { key, extent: Extent::Whole });
    }

    fn check_time(&mut self) -> Result<(), CommandError> {
        self.time_limit.check_with(|| self.data.supervisor.check_client(self.context.client))
    }

    fn new_generation(&mut self) -> u64 {
        self.data.clock.next_version()
    }

    fn access(&self, key: &RecordKey) -> Option<KeyAccess> {
        self.data.evictor.access(key, self.now_ms)
    }

    fn notified_classes(&self) -> EventClasses {
        self.data.broker.notified_classes
    }

    fn emit(&mut self, event: KeyEvent) {
        self.stage_or_notify(event);
    }

    /// The operating system's generator would cost a system call for each element.
    fn random(&mut self) -> u64 {
        self.data.random.next_u64()
    }

    fn watch(&mut self, key: &RecordKey) -> Result<i64, CommandError> {
        Ok(match self.header(key)? {
            Some(header) if header.kind == store::Kind::Stream => {
                i64::try_from(self.data.watched_streams.watch(key, header.version))
                    .unwrap_or(i64::MAX)
            }
            Some(header) => i64::try_from(header.version).unwrap_or(i64::MAX),
            None => self.data.missing.token(key.point()),
        })
    }

    fn put(&mut self, key: &RecordKey, value: Value, expiry_ms: Option<u64>) -> Version {
        self.replace_pages(key, pages_of(value.kind, &value.bytes));
        self.write(key, Some(value), expiry_ms, Op::Put)
    }

    fn set_expiry(
        &mut self,
        key: &RecordKey,
        header: RecordHeader,
        expiry_ms: Option<u64>,
    ) -> Result<(), StoreError> {
        let former_ms = header.expiry_ms;
        // A handoff sends whole records.
        if header.is_separable() && !self.is_captured(key) {
            let version = self.data.clock.next_version();
            let header = RecordHeader { version, expiry_ms, ..header };
            self.stage_or_apply(version, Op::PutHeaderOnly(key.clone(), header, former_ms));
            self.track_ttl(key, expiry_ms);
        } else if let Some(Record { kind, value: Some(bytes), .. }) = self.record(key)? {
            let value = Some(Value { kind, bytes });
            self.write(key, value, expiry_ms, |key, record| Op::PutHeader(key, record, former_ms));
        }
        Ok(())
    }

    fn remove(&mut self, key: &RecordKey) {
        // A loop that deletes its own writes earns no time.
        if self.staged.as_ref().is_some_and(|staged| !staged.writes.contains_key(key)) {
            self.time_limit.extend_for_deletion();
        }
        self.replace_pages(key, None);
        if self.is_captured(key) && !planted::is(Bug::DelNotTransferred) {
            // Write a tombstone, so that the handoff sends the removal to its target.
            self.write(key, None, None, Op::Put);
        } else {
            // Only captured writes need a version.
            self.stage_or_apply(0, Op::Remove(key.clone()));
        }
    }

    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn ttl_base_ms(&mut self) -> u64 {
        self.sets_relative_ttl = true;
        self.now_ms
    }
}
