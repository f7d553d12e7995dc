//! Shell. What an archiver reads from a store: its log, and pages of a base (ADR 58).

use std::ops::Bound;

use engine::{Change, ColumnFamily, LogMarker, LogPage, LogQuery, RetainedLog, encode_changes};
use ring::Point;

use super::{MetaKey, RecordKey, Store, StoreError};

/// The cost of visiting a key, which bounds the work for a page of removed ones.
const KEY_OVERHEAD_BYTES: usize = 16;

impl Store {
    /// Reads the newest committed marker.
    pub fn marker(&self) -> Result<Option<LogMarker>, StoreError> {
        Ok(self.get_meta(MetaKey::LogMarker)?.and_then(|stored| LogMarker::decode(&stored)))
    }

    /// See [`Engine::read_log`](engine::Engine::read_log).
    pub fn read_log(&self, query: LogQuery) -> Result<Option<LogPage>, StoreError> {
        self.engine.read_log(query)
    }

    /// Describes the log that is kept for an archiver. This does no I/O.
    pub fn retained_log(&self) -> RetainedLog {
        self.engine.retained_log()
    }

    /// Copies about `max_bytes` of the records at `from` and later points, as encoded changes. Also
    /// returns where the next page starts. The pages are no snapshot, but replaying the log from
    /// before the first one makes them consistent.
    pub fn base_page(
        &self,
        from: Point,
        max_bytes: usize,
    ) -> Result<(Vec<u8>, Option<Point>), StoreError> {
        let mut page = Vec::new();
        let mut put = |cf, key, value| encode_changes(&[Change::Put(cf, key, value)], &mut page);
        if let Some(flushes) = self.get_meta(MetaKey::Flushes)?.filter(|_| from == Point::MIN) {
            put(ColumnFamily::Meta, MetaKey::Flushes.key().into(), flushes);
        }
        let start = from.to_be_bytes();
        let start = Bound::Included(&start[..]);
        let mut n_bytes = 0;
        let mut previous = None;
        let mut next = None;
        for entry in self.engine.scan_lazy(ColumnFamily::Records, start, Bound::Unbounded) {
            let (raw, value) = entry?;
            let key = RecordKey::from_raw(raw.clone())
                .ok_or_else(|| StoreError::Corrupt("invalid record key length".into()))?;
            if previous.replace(key.point()) != Some(key.point()) && n_bytes > max_bytes {
                next = previous;
                break;
            }
            n_bytes += KEY_OVERHEAD_BYTES + raw.len();
            if let Some(value) = value {
                let value = value.load().map_err(|error| self.records.name_key(&key, error))?;
                n_bytes += value.len();
                put(ColumnFamily::Records, raw, value);
            }
        }
        let end = next.map(Point::to_be_bytes);
        let end = end.as_ref().map_or(Bound::Unbounded, |end| Bound::Excluded(&end[..]));
        for entry in self.engine.scan(ColumnFamily::Headers, start, end) {
            let (key, header) = entry?;
            put(ColumnFamily::Headers, key, header);
        }
        Ok((page, next))
    }
}
