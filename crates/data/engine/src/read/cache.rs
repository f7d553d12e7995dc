//! Shell. The memory and the open files that point reads share. The indexes of SSTs have the first
//! claim on the memory, and the row cache gets the rest.

use parking_lot::Mutex;

use super::page_cache::Files;
use super::row_cache::RowCache;

/// The row cache keeps at least one in this many bytes.
const MIN_ROWS_DIVISOR: u64 = 8;

pub(crate) struct ReadCache {
    pub(crate) rows: RowCache,
    pub(super) files: Files,
    max_bytes: u64,
    index_bytes: Mutex<u64>,
}

impl ReadCache {
    pub(crate) fn new(max_bytes: u64, max_open_files: usize) -> Self {
        let (rows, files) = (RowCache::new(max_bytes), Files::new(max_open_files));
        Self { rows, files, max_bytes, index_bytes: Mutex::new(0) }
    }

    pub(crate) fn has_room_for_index(&self, n_bytes: u64) -> bool {
        *self.index_bytes.lock() + n_bytes + self.max_bytes / MIN_ROWS_DIVISOR <= self.max_bytes
    }

    /// Accounts for an index that was loaded or, if `n_bytes` is negative, dropped.
    pub(crate) fn add_index(&self, n_bytes: i64) {
        let mut index_bytes = self.index_bytes.lock();
        *index_bytes = index_bytes.saturating_add_signed(n_bytes);
        let rest = self.max_bytes.saturating_sub(*index_bytes);
        self.rows.resize(rest.max(self.max_bytes / MIN_ROWS_DIVISOR));
    }
}
