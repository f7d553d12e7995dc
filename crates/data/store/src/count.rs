//! Shell. Counts the records in ranges of the ring.

use resp::redis::{MARKER_DATABASE, MARKER_PREFIX};
use ring::{Count, PartialCount, Point, RangeSet, RingRange};

use super::{Store, StoreError};

impl Store {
    /// Counts committed records in `ranges`. Stops at the first new point after `max_records`
    /// records. Returns the count and the remaining ranges.
    pub fn count_chunk(
        &self,
        ranges: &RangeSet,
        now_ms: u64,
        max_records: u64,
    ) -> Result<PartialCount, StoreError> {
        let mut count = Count::default();
        let mut last = None;
        let flushes = self.flushes()?;
        for entry in ranges.iter().flat_map(|range| self.scan_headers(range, None)) {
            let (key, header) = entry?;
            let point = key.point();
            if count.records >= max_records && last.is_some_and(|last| last != point) {
                let rest = RingRange::new(point, Point::MAX).into_iter().collect();
                return Ok(PartialCount { count, rest: ranges.intersection(&rest) });
            }
            last = Some(point);
            count.records += 1;
            // The key is compared first, because finding the database takes a hash.
            if key.key().starts_with(MARKER_PREFIX) && key.database() == Some(MARKER_DATABASE)
                || key.as_transaction_record().is_some()
            {
                continue;
            }
            match header {
                Ok(header) if header.is_live(now_ms) && !flushes.hides(&key, header.version) => {
                    count.keys += u64::from(key.as_page().is_none());
                    count.bytes += (key.key().len() + header.value_bytes) as u64;
                }
                Ok(_) => {}
                Err(error @ StoreError::Corrupt(_)) => {
                    tracing::warn!(?key, %error, "found a corrupt record");
                }
                Err(error) => return Err(key.name_in(error)),
            }
        }
        Ok(PartialCount { count, rest: RangeSet::default() })
    }

    /// Returns the highest version of any record. Scans the entire store.
    pub fn max_version(&self) -> Result<u64, StoreError> {
        self.scan_headers(RingRange::FULL, None).try_fold(0, |highest, entry| match entry?.1 {
            Err(StoreError::Corrupt(_)) => Ok(highest),
            header => Ok(header?.version.max(highest)),
        })
    }
}
