//! Shell. The memory and the open files that point reads share. The indexes of SSTs have the first
//! claim on the memory, and the row cache gets the rest.

use parking_lot::Mutex;

use super::page_cache::Files;
use super::row_cache::RowCache;

/// The row cache keeps at least one in this many bytes.
const MIN_ROWS_DIVISOR: u64 = 8;

/// The order in which the parts of indexes get memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Every lookup checks all of level 0, whose size is bounded. It is always loaded.
    Level0,
    /// The middle levels are small, and their filters save a read on most lookups.
    Middle,
    /// The fences of the last level and of blobs. A lookup without them must change threads.
    Fences,
    /// The filters of the last level, which save a read only if the key does not exist.
    LastFilters,
    /// The last level of the expiry index, which only a flush looks into.
    Spare,
}

const N_PRIORITIES: usize = Priority::Spare as usize + 1;

/// The bytes of indexes with each [`Priority`].
#[derive(Default)]
struct IndexBytes {
    /// An estimate for all SSTs.
    wanted: [u64; N_PRIORITIES],
    loaded: [u64; N_PRIORITIES],
}

pub(crate) struct ReadCache {
    pub(crate) rows: RowCache,
    pub(super) files: Files,
    max_bytes: u64,
    indexes: Mutex<IndexBytes>,
}

impl ReadCache {
    pub(crate) fn new(max_bytes: u64, max_open_files: usize) -> Self {
        let (rows, files) = (RowCache::new(max_bytes), Files::new(max_open_files));
        Self { rows, files, max_bytes, indexes: Mutex::default() }
    }

    /// Whether a part of an index fits, even once all parts with a higher priority are loaded.
    pub(super) fn has_room_for_index(&self, priority: Priority, n_bytes: u64) -> bool {
        let indexes = self.indexes.lock();
        let reserved_bytes: u64 = indexes.wanted[..priority as usize].iter().sum();
        priority == Priority::Level0
            || reserved_bytes + indexes.loaded[priority as usize] + n_bytes
                <= self.max_index_bytes()
    }

    /// Accounts for a part of an index whose SST was added or, if `n_bytes` is negative, removed.
    pub(super) fn add_wanted(&self, priority: Priority, n_bytes: i64) {
        let wanted = &mut self.indexes.lock().wanted[priority as usize];
        *wanted = wanted.saturating_add_signed(n_bytes);
    }

    /// Accounts for a part of an index that was loaded or, if `n_bytes` is negative, dropped.
    pub(super) fn add_loaded(&self, priority: Priority, n_bytes: i64) {
        {
            let loaded = &mut self.indexes.lock().loaded[priority as usize];
            *loaded = loaded.saturating_add_signed(n_bytes);
        }
        self.resize_rows();
    }

    /// Gives the row cache the memory that the indexes leave.
    pub(crate) fn resize_rows(&self) {
        let indexes = self.indexes.lock();
        let rest = self.max_bytes.saturating_sub(indexes.loaded.iter().sum());
        self.rows.resize(rest.max(self.max_bytes / MIN_ROWS_DIVISOR));
    }

    /// The memory for all indexes that speed up clients' reads.
    pub(crate) fn needed_index_bytes(&self) -> u64 {
        self.indexes.lock().wanted[..Priority::Spare as usize].iter().sum()
    }

    /// The size at which this cache would hold those, unless it does already.
    pub(crate) fn needed_bytes(&self) -> Option<u64> {
        let n_bytes = Some(self.needed_index_bytes()).filter(|it| *it > self.max_index_bytes())?;
        Some(n_bytes + n_bytes.div_ceil(MIN_ROWS_DIVISOR - 1))
    }

    const fn max_index_bytes(&self) -> u64 {
        self.max_bytes - self.max_bytes / MIN_ROWS_DIVISOR
    }
}
