//! Shell. The newest changes in memory, sorted, until they are written out as tables.

use std::collections::{BTreeMap, btree_map};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;

use super::frame::Position;
use super::merge::Entry;
use super::{Change, Table};

/// What an entry takes beside its bytes, about: its place in a node, and two allocations.
const ENTRY_BYTES: usize = 100;
/// How many changes are made, or entries read, while others wait.
const MAX_AT_ONCE: usize = 64;
/// 128 KiB: eight bits for each entry of a memtable of 16 MiB with the smallest records.
const FILTER_WORDS: usize = 16 << 10;
/// In [`Table::Meta`]: the last commit that tables hold, with all before it.
pub(super) const POSITION_KEY: &[u8] = b"position";

/// A key's newest value here; `None` where it was removed.
pub(super) type Entries = BTreeMap<Key, Option<Box<[u8]>>>;

/// A key with its first bytes beside it: for a record they are those of its point, so that a search
/// seldom has to look at the others, which are somewhere else in memory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    first: u64,
    pub(super) bytes: Box<[u8]>,
}

impl Key {
    pub(super) fn new(bytes: &[u8]) -> Self {
        let mut first = [0; 8];
        for (first, byte) in first.iter_mut().zip(bytes) {
            *first = *byte;
        }
        Self { first: u64::from_be_bytes(first), bytes: bytes.into() }
    }

    /// Its word in [`Contents::filter`], and its bit there.
    const fn in_filter(&self) -> (usize, u64) {
        ((self.first / 64) as usize % FILTER_WORDS, 1 << (self.first % 64))
    }
}

#[derive(Debug)]
struct Contents {
    tables: [Entries; Table::ALL.len()],
    /// A Bloom filter with one bit for a key, by its first bytes. Most reads are of keys that are
    /// not here, and a search for one misses the processor's cache at each level of the tree.
    filter: Box<[u64]>,
}

impl Contents {
    /// Answers the length of the earlier value, where the key had an entry.
    fn insert(&mut self, table: Table, key: Key, value: Option<&[u8]>) -> Option<usize> {
        let (word, bit) = key.in_filter();
        let earlier = match self.tables[table as usize].entry(key) {
            btree_map::Entry::Occupied(entry) => entry.into_mut(),
            btree_map::Entry::Vacant(entry) => {
                entry.insert(value.map(Box::from));
                self.filter[word] |= bit;
                return None;
            }
        };
        let n_earlier_bytes = earlier.as_deref().map_or(0, <[u8]>::len);
        match (earlier, value) {
            // Each value that is freed leaves a cold hole, which the next allocation has to fetch.
            (Some(earlier), Some(value)) if earlier.len() == value.len() => {
                earlier.copy_from_slice(value);
            }
            (earlier, value) => *earlier = value.map(Box::from),
        }
        Some(n_earlier_bytes)
    }

    fn get(&self, table: Table, key: &Key) -> Option<&Option<Box<[u8]>>> {
        let (word, bit) = key.in_filter();
        if self.filter[word] & bit == 0 { None } else { self.tables[table as usize].get(key) }
    }
}

/// The changes of one journal.
#[derive(Debug)]
pub(super) struct Memtable {
    /// The number of the journal.
    pub(super) journal: u64,
    contents: RwLock<Contents>,
    n_bytes: AtomicU64,
    /// How long its journal is.
    pub(super) journal_bytes: AtomicU64,
}

impl Memtable {
    pub(super) fn new(journal: u64) -> Self {
        let (n_bytes, journal_bytes) = (AtomicU64::new(0), AtomicU64::new(0));
        let contents =
            Contents { tables: Default::default(), filter: vec![0; FILTER_WORDS].into() };
        Self { journal, contents: RwLock::new(contents), n_bytes, journal_bytes }
    }

    /// What it takes in memory, about.
    pub(super) fn n_bytes(&self) -> u64 {
        self.n_bytes.load(Ordering::Relaxed)
    }

    /// Makes the changes in order. Readers may see the first ones before the last.
    pub(super) fn apply(&self, changes: &[Change]) {
        for piece in changes.chunks(MAX_AT_ONCE) {
            let mut contents = self.contents.write();
            let (mut more, mut less) = (0, 0);
            for change in piece {
                let (table, key, value) = change.parts();
                more += value.map_or(0, Bytes::len);
                match contents.insert(table, Key::new(key), value.map(|value| &value[..])) {
                    Some(n_earlier_bytes) => less += n_earlier_bytes,
                    None => more += key.len() + ENTRY_BYTES,
                }
            }
            // Only who commits changes it, and that is one at a time.
            let n_bytes = (self.n_bytes() + more as u64).saturating_sub(less as u64);
            self.n_bytes.store(n_bytes, Ordering::Relaxed);
        }
    }

    /// Nothing is changed after this: it holds what was committed up to this position, and the
    /// tables that are made of it say so.
    pub(super) fn complete_up_to(&self, last: Position) {
        let position = Bytes::copy_from_slice(&last.encode());
        self.apply(&[Change::Put(Table::Meta, POSITION_KEY.into(), position)]);
    }

    /// What is known here of a key: its value, or that it was removed.
    pub(super) fn get(&self, table: Table, key: &Key) -> Option<Option<Bytes>> {
        self.contents
            .read()
            .get(table, key)
            .map(|value| value.as_deref().map(Bytes::copy_from_slice))
    }

    /// Whether it has a value or a removal for the key.
    pub(super) fn contains(&self, table: Table, key: &Key) -> bool {
        self.contents.read().get(table, key).is_some()
    }

    /// Whether a record was removed.
    pub(super) fn has_removals(&self) -> bool {
        self.with_entries(Table::Records, |records| records.values().any(Option::is_none))
    }

    /// All entries of a table in order. Nothing may be changed meanwhile.
    pub(super) fn with_entries<T>(&self, table: Table, see: impl FnOnce(&Entries) -> T) -> T {
        see(&self.contents.read().tables[table as usize])
    }

    /// A range of a table, whose begin must not lie behind its end. Changes may go on: what is
    /// there now comes as it is or newer.
    pub(super) fn scan(
        self: Arc<Self>,
        table: Table,
        from: Bound<Key>,
        to: Bound<Key>,
    ) -> impl Iterator<Item = Entry> + Send {
        let (mut next, mut read) = (Some(from), Vec::new().into_iter());
        std::iter::from_fn(move || {
            if read.as_slice().is_empty()
                && let Some(from) = next.take()
            {
                let tables = &self.contents.read().tables;
                let entries = tables[table as usize].range::<Key, _>((from.as_ref(), to.as_ref()));
                let entries = entries.take(MAX_AT_ONCE).map(|(key, value)| {
                    let value = value.as_deref().map(Bytes::copy_from_slice);
                    (Bytes::copy_from_slice(&key.bytes), value)
                });
                let entries: Vec<Entry> = entries.collect();
                let last = entries.last().filter(|_| entries.len() == MAX_AT_ONCE);
                next = last.map(|(last, _)| Bound::Excluded(Key::new(last)));
                read = entries.into_iter();
            }
            read.next()
        })
    }
}
