//! Shell. The memtable, which holds recent changes in sorted order until they are flushed to SSTs.

use std::collections::{BTreeMap, btree_map};
use std::hint::black_box;
use std::ops::{Bound, Deref};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use invariant::invariant;
use parking_lot::{Mutex, RwLock};

use super::merge::Entry;
use super::{Change, ColumnFamily, Summary};
use crate::position::Position;

/// Approximate memory overhead of an entry: its B-tree slot and two allocations.
const ENTRY_BYTES: usize = 100;
/// Values of at least this size are shared with their readers.
const MIN_SHARED_BYTES: usize = 4 << 10;
/// Maximum number of entries written or read per lock acquisition.
const MAX_ENTRIES_PER_LOCK: usize = 64;
/// A scan also releases the lock once it has copied this many bytes of values.
const MAX_SCANNED_BYTES_PER_LOCK: usize = 64 << 10;
/// The number of entries that [`preloading`] brings into the CPU's cache together.
const PRELOADED_ENTRIES: usize = 32;
/// The size of the Bloom filter: 128 KiB, or eight bits per entry in a 16 MiB memtable of tiny
/// records.
const FILTER_WORDS: usize = 16 << 10;
/// The key in [`ColumnFamily::Meta`] that holds the position up to which all commits are flushed.
pub(super) const POSITION_KEY: &[u8] = b"position";

/// Maps each key to its newest value, or to `None` for a tombstone.
pub(super) type Entries = BTreeMap<Key, Value>;
type Value = Option<StoredValue>;

/// The bytes of a value. Reads copy a small one, and share a large one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum StoredValue {
    Small(Box<[u8]>),
    /// Boxed, so that it does not enlarge every entry.
    Large(Box<Bytes>),
}

impl StoredValue {
    /// Copies even a large value, which may be a slice of a whole log entry or WAL file.
    #[inline]
    fn new(value: &[u8]) -> Self {
        if value.len() < MIN_SHARED_BYTES {
            Self::Small(value.into())
        } else {
            Self::Large(Box::new(Bytes::copy_from_slice(value)))
        }
    }

    #[inline]
    pub(super) fn to_bytes(&self) -> Bytes {
        match self {
            Self::Small(value) => Bytes::copy_from_slice(value),
            Self::Large(value) => Bytes::clone(value),
        }
    }
}

impl Deref for StoredValue {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Small(value) => value,
            Self::Large(value) => value,
        }
    }
}

/// Lets a snapshot read a memtable as it was. For each key that has changed since the snapshot, it
/// holds the earlier entry, or `None` if there was none.
#[derive(Debug, Default)]
pub(super) struct UndoLog(Mutex<[BTreeMap<Key, Option<Value>>; ColumnFamily::ALL.len()]>);

/// A key with an inline copy of its [`prefix`], which decides most comparisons without following
/// the pointer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    prefix: [u64; 2],
    pub(super) bytes: Box<[u8]>,
}

impl Key {
    pub(super) fn new(bytes: &[u8]) -> Self {
        Self { prefix: prefix(bytes), bytes: bytes.into() }
    }
}

/// Returns the word index and the bit mask of a key's [`prefix`] in [`Contents::filter`].
const fn filter_position(prefix: [u64; 2]) -> (usize, u64) {
    // The pages of a collection differ only in the second word.
    let hash = (prefix[0] ^ prefix[1]).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    let mask = 1 << (hash % 64) | 1 << ((hash >> 6) % 64) | 1 << ((hash >> 12) % 64);
    ((hash >> 18) as usize % FILTER_WORDS, mask)
}

/// Returns the first 16 bytes of a key, padded with zeros, as words that sort like the key. For a
/// record key they are its point, which is all but unique.
#[inline]
pub(super) fn prefix(key: &[u8]) -> [u64; 2] {
    let first = key.first_chunk().copied().unwrap_or_else(|| {
        let mut padded = [0; 16];
        padded[..key.len()].copy_from_slice(key);
        padded
    });
    let number = u128::from_be_bytes(first);
    [(number >> 64) as u64, number as u64]
}

/// Yields the same entries, but first touches their keys and values in batches. Those are scattered
/// over the heap, and this way their CPU cache misses overlap.
pub(super) fn preloading<'a>(
    mut entries: impl Iterator<Item = (&'a Key, &'a Value)>,
) -> impl Iterator<Item = (&'a Key, &'a Value)> {
    let touch = |bytes: &[u8]| match bytes {
        [first, .., last] => first ^ bytes[bytes.len() / 2] ^ last,
        _ => 0,
    };
    let batches = std::iter::from_fn(move || {
        let batch: Vec<_> = entries.by_ref().take(PRELOADED_ENTRIES).collect();
        for (key, value) in &batch {
            black_box(touch(&key.bytes) ^ touch(value.as_deref().unwrap_or_default()));
        }
        (!batch.is_empty()).then_some(batch)
    });
    batches.flatten()
}

#[derive(Debug)]
struct Contents {
    tables: [Entries; ColumnFamily::ALL.len()],
    /// A Bloom filter with three bits per key, all in one word. Most lookups are for keys
    /// that are not in the memtable, and would cause a CPU cache miss at each B-tree level.
    filter: Box<[u64]>,
}

impl Contents {
    /// Returns the length of the previous value if the key already had an entry.
    fn insert(&mut self, cf: ColumnFamily, key: Key, value: Option<&[u8]>) -> Option<usize> {
        let (word, mask) = filter_position(key.prefix);
        let earlier = match self.tables[cf as usize].entry(key) {
            btree_map::Entry::Occupied(entry) => entry.into_mut(),
            btree_map::Entry::Vacant(entry) => {
                entry.insert(value.map(StoredValue::new));
                self.filter[word] |= mask;
                return None;
            }
        };
        let n_earlier_bytes = earlier.as_deref().map_or(0, <[u8]>::len);
        match (earlier, value) {
            // Overwrite in place, or the next allocation would reuse memory that is not in the CPU
            // cache.
            (Some(StoredValue::Small(earlier)), Some(value)) if earlier.len() == value.len() => {
                earlier.copy_from_slice(value);
            }
            (earlier, value) => *earlier = value.map(StoredValue::new),
        }
        Some(n_earlier_bytes)
    }

    fn get(&self, cf: ColumnFamily, key: &[u8]) -> Option<&Value> {
        let (word, mask) = filter_position(prefix(key));
        if self.filter[word] & mask != mask {
            None
        } else {
            self.tables[cf as usize].get(&Key::new(key))
        }
    }
}

/// The changes of one WAL file.
#[derive(Debug)]
pub(super) struct Memtable {
    pub(super) wal_number: u64,
    contents: RwLock<Contents>,
    /// Locked while a batch is applied, so that no undo log starts in the middle of one.
    undo_logs: Mutex<Vec<Weak<UndoLog>>>,
    n_bytes: AtomicU64,
    /// The size of the largest value that has been written, unless all were small.
    pub(super) largest_bytes: AtomicU64,
    pub(super) wal_bytes: AtomicU64,
}

impl Memtable {
    pub(super) fn new(wal: u64) -> Self {
        let (n_bytes, wal_bytes) = (AtomicU64::new(0), AtomicU64::new(0));
        let contents =
            Contents { tables: Default::default(), filter: vec![0; FILTER_WORDS].into() };
        let (contents, undo_logs) = (RwLock::new(contents), Mutex::default());
        Self {
            wal_number: wal,
            contents,
            undo_logs,
            n_bytes,
            largest_bytes: AtomicU64::new(0),
            wal_bytes,
        }
    }

    pub(super) fn n_bytes(&self) -> u64 {
        self.n_bytes.load(Ordering::Relaxed)
    }

    /// Applies changes in order. Concurrent readers may see a partially applied batch.
    pub(super) fn apply(&self, changes: &[Change]) {
        let undo_logs = self.undo_logs.lock();
        for chunk in changes.chunks(MAX_ENTRIES_PER_LOCK) {
            for undo_log in undo_logs.iter().filter_map(Weak::upgrade) {
                self.save_entries(chunk, &undo_log);
            }
            let mut contents = self.contents.write();
            let (mut added_bytes, mut freed_bytes) = (0, 0);
            for change in chunk {
                let (cf, key, value) = change.parts();
                let value_bytes = value.map_or(0, Bytes::len);
                if value_bytes >= MIN_SHARED_BYTES {
                    self.largest_bytes.fetch_max(value_bytes as u64, Ordering::Relaxed);
                }
                added_bytes += value_bytes;
                match contents.insert(cf, Key::new(key), value.map(|value| &value[..])) {
                    Some(n_earlier_bytes) => freed_bytes += n_earlier_bytes,
                    None => added_bytes += key.len() + ENTRY_BYTES,
                }
            }
            invariant!(
                freed_bytes as u64 <= self.n_bytes() + added_bytes as u64,
                "a memtable frees only the bytes that it has counted"
            );
            // Commits are serialized, so no other thread updates the size.
            let n_bytes = (self.n_bytes() + added_bytes as u64).saturating_sub(freed_bytes as u64);
            self.n_bytes.store(n_bytes, Ordering::Relaxed);
        }
    }

    /// Starts an undo log, which is maintained until it is dropped.
    pub(super) fn start_undo_log(&self) -> Arc<UndoLog> {
        let (undo_log, mut undo_logs) = (Arc::default(), self.undo_logs.lock());
        undo_logs.retain(|other| other.strong_count() > 0);
        undo_logs.push(Arc::downgrade(&undo_log));
        undo_log
    }

    /// Saves the entries that `changes` are about to change for the first time.
    fn save_entries(&self, changes: &[Change], undo_log: &UndoLog) {
        let (contents, mut saved) = (self.contents.read(), undo_log.0.lock());
        for (cf, key, _) in changes.iter().map(Change::parts) {
            let entry = saved[cf as usize].entry(Key::new(key));
            entry.or_insert_with_key(|key| contents.get(cf, &key.bytes).cloned());
        }
    }

    /// Records the position of the memtable's last commit, so that it is flushed with the data. The
    /// memtable must not be modified afterwards.
    pub(super) fn seal(&self, last: Position) {
        let position = Bytes::copy_from_slice(&last.encode());
        self.apply(&[Change::Put(ColumnFamily::Meta, POSITION_KEY.into(), position)]);
    }

    /// Returns `None` if the key has no entry, and `Some(None)` if it has a tombstone.
    pub(super) fn get(&self, cf: ColumnFamily, key: &[u8]) -> Option<Option<Bytes>> {
        self.contents.read().get(cf, key).map(|value| value.as_ref().map(StoredValue::to_bytes))
    }

    /// Like [`Memtable::get`], but copies only the start of the value.
    pub(super) fn summary(&self, cf: ColumnFamily, key: &[u8]) -> Option<Option<Summary>> {
        self.contents.read().get(cf, key).map(|value| value.as_deref().map(Summary::of))
    }

    pub(super) fn contains(&self, cf: ColumnFamily, key: &[u8]) -> bool {
        self.contents.read().get(cf, key).is_some()
    }

    /// Whether the records or their expiry index contain a tombstone.
    pub(super) fn has_removals(&self) -> bool {
        [ColumnFamily::Records, ColumnFamily::Expiry]
            .into_iter()
            .any(|cf| self.with_entries(cf, |entries| entries.values().any(Option::is_none)))
    }

    /// Calls a function with the entries of a column family, while holding the read lock.
    pub(super) fn with_entries<T>(&self, cf: ColumnFamily, visit: impl FnOnce(&Entries) -> T) -> T {
        visit(&self.contents.read().tables[cf as usize])
    }

    /// Iterates over a key range; `from` must not be greater than `to`. The lock is released
    /// between chunks, so the scan may observe later changes unless `undo_log` reverts them.
    pub(super) fn scan(
        self: Arc<Self>,
        cf: ColumnFamily,
        from: Bound<Key>,
        to: Bound<Key>,
        undo_log: Option<Arc<UndoLog>>,
    ) -> impl Iterator<Item = Entry> + Send {
        let (mut next, mut read) = (Some(from), Vec::new().into_iter());
        std::iter::from_fn(move || {
            while read.as_slice().is_empty()
                && let Some(from) = next.take()
            {
                let range = (from.as_ref(), to.as_ref());
                let (entries, last) = self.read_chunk(cf, range, undo_log.as_deref());
                (read, next) = (entries.into_iter(), last.map(Bound::Excluded));
            }
            read.next()
        })
    }

    /// Copies the first entries of a range. Also returns the last key visited if more may follow.
    fn read_chunk(
        &self,
        cf: ColumnFamily,
        range: (Bound<&Key>, Bound<&Key>),
        undo_log: Option<&UndoLog>,
    ) -> (Vec<Entry>, Option<Key>) {
        let (contents, saved) = (self.contents.read(), undo_log.map(|log| log.0.lock()));
        let (mut entries, mut n_bytes) = (Vec::new(), 0);
        let stored = contents.tables[cf as usize].range::<Key, _>(range);
        for (n_visited, (key, value)) in (1..).zip(stored) {
            let earlier = saved.as_ref().and_then(|saved| saved[cf as usize].get(key));
            if let Some(value) = earlier.map_or(Some(value), Option::as_ref) {
                let value = value.as_ref().map(StoredValue::to_bytes);
                n_bytes += value.as_ref().map_or(0, Bytes::len);
                entries.push((Bytes::copy_from_slice(&key.bytes), value));
            }
            if n_visited == MAX_ENTRIES_PER_LOCK || n_bytes >= MAX_SCANNED_BYTES_PER_LOCK {
                return (entries, Some(key.clone()));
            }
        }
        (entries, None)
    }
}
