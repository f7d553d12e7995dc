//! Shell. The row cache, which holds the newest value that the SSTs have for a key (ADR 7).
//!
//! Records are sorted by hash, so the neighbours of a hot key are cold and would take up most of a
//! block cache. Only a flush changes what the SSTs hold, and it updates the cache while its
//! memtable still hides the affected rows. A hit therefore needs no check against the SSTs.

mod partition;
mod row;
#[cfg(test)]
mod tests;

use std::hint::black_box;

use bytes::Bytes;
use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use parking_lot::Mutex;

use crate::ColumnFamily;
pub(crate) use partition::Admission;
use partition::Partition;
pub(crate) use row::Form;

/// Limits the pause in which an index grows.
const MAX_PARTITION_BYTES: u64 = 16 << 20;
/// A flush does not add longer values. They would fill the cache quickly, for little gain.
const MAX_UNREAD_VALUE_BYTES: usize = 2 << 10;
/// The number of rows that are preloaded together, or that a flush updates under one lock.
const BATCH_ROWS: usize = 32;
/// How much of a row is preloaded, by reading one byte in each CPU cache line.
const PRELOADED_BYTES: usize = 160;

/// A key to look up in a column family.
#[derive(Clone, Copy)]
pub(crate) struct Lookup<'a> {
    cf: ColumnFamily,
    pub(crate) key: &'a [u8],
    /// The key's hash for the Bloom filters of SSTs.
    pub(crate) hash: u64,
}

impl<'a> Lookup<'a> {
    #[inline]
    pub(crate) fn new(cf: ColumnFamily, key: &'a [u8]) -> Self {
        Self { cf, key, hash: Filter::get_hash(key) }
    }

    /// A key has a different tag in each column family, so rows need not record theirs.
    const fn tag(self) -> u32 {
        self.hash as u32 ^ self.cf as u32
    }

    const fn partition(self, n_partitions: usize) -> usize {
        (((self.hash >> 32) * n_partitions as u64) >> 32) as usize
    }
}

/// A failed lookup. It permits caching what is read from SSTs that are listed afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Miss {
    n_flushes: u64,
}

/// Nearly all reads come from the data thread, so one lock is enough.
pub(crate) struct RowCache(Mutex<Rows>);

struct Rows {
    partitions: Box<[Partition]>,
    n_flushes: u64,
}

impl Rows {
    #[inline]
    fn partition(&mut self, lookup: Lookup<'_>) -> &mut Partition {
        &mut self.partitions[lookup.partition(self.partitions.len())]
    }

    /// Brings up to [`BATCH_ROWS`] rows into the CPU's cache. The loads within each loop do not
    /// depend on each other, so their cache misses overlap.
    fn preload<'a>(&self, lookups: impl Iterator<Item = &'a Lookup<'a>>) {
        let mut rows = [&[][..]; BATCH_ROWS];
        for (row, lookup) in rows.iter_mut().zip(lookups) {
            let partition = &self.partitions[lookup.partition(self.partitions.len())];
            *row = partition.locate(lookup.tag()).unwrap_or_default();
        }
        let mut loaded = 0;
        for row in rows.iter().filter_map(|row| row.first_chunk::<PRELOADED_BYTES>()) {
            loaded ^= row[0] ^ row[64] ^ row[128] ^ row[PRELOADED_BYTES - 1];
        }
        black_box(loaded);
    }
}

impl RowCache {
    pub(crate) fn new(max_bytes: u64) -> Self {
        let n_partitions = max_bytes.div_ceil(MAX_PARTITION_BYTES).max(1);
        let partition = |_| Partition::new((max_bytes / n_partitions) as usize);
        let partitions = (0..n_partitions).map(partition).collect();
        Self(Mutex::new(Rows { partitions, n_flushes: 0 }))
    }

    /// Changes the limit, which must not exceed the initial one.
    pub(crate) fn resize(&self, max_bytes: u64) {
        let n_partitions = self.0.lock().partitions.len();
        // Reads may continue between two partitions.
        for number in 0..n_partitions {
            self.0.lock().partitions[number].resize((max_bytes / n_partitions as u64) as usize);
        }
    }

    /// Returns a copy of the key's row, if it has at least the detail of the form `needed`.
    #[inline]
    pub(crate) fn get(&self, lookup: Lookup<'_>, needed: Form) -> Result<(Form, Bytes), Miss> {
        let mut rows = self.0.lock();
        match rows.partition(lookup).get(lookup.tag(), lookup.key) {
            Some((form, value)) if form >= needed => Ok((form, Bytes::copy_from_slice(value))),
            _ => Err(Miss { n_flushes: rows.n_flushes }),
        }
    }

    /// Makes the following [`Self::get`] of these keys faster.
    pub(crate) fn preload(&self, lookups: &[Lookup<'_>]) {
        lookups.chunks(BATCH_ROWS).for_each(|batch| self.0.lock().preload(batch.iter()));
    }

    /// Offers what was read after a miss. It is dropped if a flush may have replaced it since.
    pub(crate) fn offer(
        &self,
        miss: Miss,
        lookup: Lookup<'_>,
        form: Form,
        value: &[u8],
        admission: Admission,
    ) {
        let mut rows = self.0.lock();
        if rows.n_flushes == miss.n_flushes {
            rows.partition(lookup).put(lookup.tag(), lookup.key, form, value, admission);
        }
    }

    /// Applies the entries of a memtable, in which `None` is a tombstone. Call this once reads see
    /// its SSTs, and before they stop seeing the memtable.
    pub(crate) fn apply_flush<'a>(
        &self,
        entries: impl IntoIterator<Item = (Lookup<'a>, Option<&'a [u8]>)>,
    ) {
        let mut entries = entries.into_iter().peekable();
        self.0.lock().n_flushes += u64::from(entries.peek().is_some());
        while entries.peek().is_some() {
            let batch: Vec<_> = entries.by_ref().take(BATCH_ROWS).collect();
            let mut rows = self.0.lock();
            rows.preload(batch.iter().map(|(lookup, _)| lookup));
            for (lookup, value) in batch {
                let partition = rows.partition(lookup);
                let Some(value) = value else {
                    partition.remove(lookup.tag());
                    continue;
                };
                let is_wanted =
                    lookup.cf == ColumnFamily::Records && value.len() <= MAX_UNREAD_VALUE_BYTES;
                let admission = if is_wanted { Admission::IfRoom } else { Admission::Never };
                partition.put(lookup.tag(), lookup.key, Form::Value, value, admission);
            }
        }
    }
}
