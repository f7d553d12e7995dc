//! Shell. Writes a memtable to SSTs, and its large values to the blob tree.

use std::io;
use std::panic::resume_unwind;
use std::sync::atomic::Ordering;
use std::thread;

use bytes::Bytes;
use lsm_tree::{AbstractTree as _, AnyTree, InternalValue, SeqNo, Table, ValueType};

use super::{HAS_BLOBS_KEY, HAS_SUMMARIES, NEWEST, Tables};
use crate::format::Generation;
use crate::memtable::{Entries, Key, Memtable, preloading};
use crate::packing::{
    BlobId, MAX_BLOB_KEY_BYTES, bare_reference, blob_key, pack, pack_blob, reference,
};
use crate::read::row_cache::Lookup;
use crate::read::table_list::Tree;
use crate::{ColumnFamily, StoreError, Summary};

/// Minimum number of entries for which a flush uses a second thread.
const MIN_PARALLEL_ENTRIES: usize = 1_000;
/// A value of this size fills a block by itself, so reading it from elsewhere costs little more.
const MIN_BLOB_BYTES: usize = 4 << 10;
/// A blob repeats its key twice, so it must be this many times as long to be a saving.
const MIN_BLOB_TO_KEY_RATIO: usize = 4;
/// Large values stay in place unless they fill one in this many bytes of a memtable, or exceed
/// [`MAX_INLINE_BYTES`]. A few of them cost little, but would leave a tiny file behind every flush.
const MIN_BLOB_SHARE_DIVISOR: u64 = 16;
/// Limits the bytes of large values that a flush leaves in the way of scans.
const MAX_INLINE_BYTES: u64 = 64 << 10;

/// How the values of one flush are stored.
#[derive(Clone, Copy)]
enum Layout {
    Verbatim,
    /// The blob of a large value has the ID `first_blob` plus the position of its entry.
    Packed {
        generation: Generation,
        first_blob: Option<BlobId>,
    },
}

impl Tables {
    /// Durably flushes an immutable memtable. In parallel mode two threads write half each, so that
    /// one can use the CPU while the other waits for the disk. No record becomes visible, even
    /// after a crash, before `wait_for_wal` has succeeded. After a failure, the next call must be
    /// for the same memtable.
    pub(in super::super) fn flush_memtable(
        &self,
        memtable: &Memtable,
        parallel: bool,
        wait_for_wal: impl FnOnce() -> io::Result<()>,
    ) -> Result<(), StoreError> {
        let mut wait_for_wal = Some(wait_for_wal);
        self.write(|| {
            for cf in ColumnFamily::FLUSH_ORDER {
                let tree = &self.trees[cf as usize];
                let number = self.seqnos.next();
                let tables = memtable.with_entries(cf, |entries| {
                    let layout = match cf {
                        ColumnFamily::Records => self.write_blobs(entries, number)?,
                        _ => Layout::Verbatim,
                    };
                    write_entries(tree, cf, entries, layout, number, parallel)
                })?;
                wait_for_wal.take().map_or(Ok(()), |wait| wait())?;
                self.register(cf, &tables)?;
                memtable.with_entries(cf, |entries| {
                    let rows = preloading(entries.iter());
                    let rows = rows.map(|(key, it)| (Lookup::new(cf, &key.bytes), it.as_deref()));
                    self.cache.rows.apply_flush(rows);
                });
            }
            let n_records = memtable.with_entries(ColumnFamily::Records, Entries::len);
            self.n_flushed_records.fetch_add(n_records as u64, Ordering::Relaxed);
            if let Some(ids) = self.unsettled_blobs.lock().take() {
                self.next_blob.store(ids.end, Ordering::Release);
            }
            Ok(())
        })
    }

    /// Adds SSTs to a tree. If they change any value, the caller must update the row cache.
    pub(super) fn register(&self, cf: ColumnFamily, tables: &[Table]) -> lsm_tree::Result<()> {
        if !tables.is_empty() {
            let tree = &self.trees[cf as usize];
            tree.lsm().register_tables(tables, None, None, &[], NEWEST)?;
            tree.refresh();
        }
        Ok(())
    }

    /// Durably adds the large values among `records` to the blob tree, if that is worthwhile.
    fn write_blobs(&self, records: &Entries, number: SeqNo) -> lsm_tree::Result<Layout> {
        let generation = self.generation();
        let may_pack = generation >= Generation::Collections;
        let large = (0..).zip(records).filter_map(|(position, (key, value))| {
            value.as_ref().filter(|value| is_large(key, value)).map(|it| (position, key, it))
        });
        let n_bytes: u64 = large.clone().map(|(.., value)| value.len() as u64).sum();
        let max_inline_bytes =
            MAX_INLINE_BYTES.min(self.target_table_bytes / MIN_BLOB_SHARE_DIVISOR);
        if !may_pack || n_bytes <= max_inline_bytes {
            return Ok(Layout::Packed { generation, first_blob: None });
        }
        let (first, mut unsettled) =
            (self.next_blob.load(Ordering::Relaxed), self.unsettled_blobs.lock());
        // A retry keeps the blobs that it has written, since the volume may lack room for more.
        if unsettled.is_none() {
            let blobs = large.map(|(position, key, value)| {
                entry(
                    &blob_key(first + position, &key.bytes),
                    Some(pack_blob(value.to_bytes())),
                    number,
                )
            });
            self.blobs.register_tables(
                &write_tables(&self.blobs, blobs)?,
                None,
                None,
                &[],
                NEWEST,
            )?;
            *unsettled = Some(first..first + records.len() as u64);
        }
        if !self.has_blobs.load(Ordering::Relaxed) {
            self.mark_blobs(generation, number)?;
        }
        Ok(Layout::Packed { generation, first_blob: Some(first) })
    }

    /// Durably records that there are blobs, and the generation of the oldest references to them.
    pub(super) fn mark_blobs(&self, oldest: Generation, number: SeqNo) -> lsm_tree::Result<()> {
        let are_bare = oldest < Generation::Summaries;
        let value = if are_bare { Bytes::new() } else { Bytes::from_static(HAS_SUMMARIES) };
        let marker = entry(HAS_BLOBS_KEY, Some(value.clone()), number);
        let tables = write_tables(&self.trees[ColumnFamily::Meta as usize].lsm(), [marker])?;
        self.register(ColumnFamily::Meta, &tables)?;
        let key = Lookup::new(ColumnFamily::Meta, HAS_BLOBS_KEY);
        self.cache.rows.apply_flush([(key, Some(&value[..]))]);
        self.has_blobs.store(true, Ordering::Relaxed);
        self.has_bare_references.store(are_bare, Ordering::Relaxed);
        Ok(())
    }
}

impl Layout {
    fn stored(self, position: usize, key: &Key, value: &[u8]) -> Bytes {
        match self {
            Self::Verbatim => Bytes::copy_from_slice(value),
            Self::Packed { generation, first_blob: Some(first) } if is_large(key, value) => {
                let id = first + position as u64;
                if generation >= Generation::Summaries {
                    reference(id, &Summary::of(value))
                } else {
                    bare_reference(id)
                }
            }
            Self::Packed { generation, .. } => pack(value, generation >= Generation::Collections),
        }
    }
}

fn is_large(key: &Key, value: &[u8]) -> bool {
    value.len() >= MIN_BLOB_BYTES.max(MIN_BLOB_TO_KEY_RATIO * key.bytes.len())
        && key.bytes.len() <= MAX_BLOB_KEY_BYTES
}

/// Builds an entry of an SST. A value of `None` makes it a tombstone.
pub(super) fn entry(key: &[u8], value: Option<Bytes>, number: SeqNo) -> InternalValue {
    match value {
        Some(value) => InternalValue::from_components(key, value, number, ValueType::Value),
        None => InternalValue::new_tombstone(key, number),
    }
}

fn write_entries(
    tree: &Tree,
    cf: ColumnFamily,
    entries: &Entries,
    layout: Layout,
    number: SeqNo,
    parallel: bool,
) -> lsm_tree::Result<Vec<Table>> {
    let write = |start: usize, end: usize| {
        let part = (start..).zip(preloading(entries.iter().take(end).skip(start)));
        // Memtables are flushed in order, so a tombstone can hide only what is in the SSTs. The
        // tombstones of short-lived records, such as intents, would just slow down scans.
        let needed = part.filter(|(_, (key, value))| {
            value.is_some() || tree.tables().may_contain(Lookup::new(cf, &key.bytes))
        });
        let stored = needed.map(|(position, (key, value))| {
            entry(&key.bytes, value.as_deref().map(|it| layout.stored(position, key, it)), number)
        });
        write_tables(&tree.lsm(), stored)
    };
    let (middle, end) = (entries.len() / 2, entries.len());
    if !parallel || end < MIN_PARALLEL_ENTRIES {
        return write(0, end);
    }
    thread::scope(|scope| {
        let Ok(first) = thread::Builder::new().spawn_scoped(scope, || write(0, middle)) else {
            return write(0, end);
        };
        let second = write(middle, end);
        let mut tables = first.join().unwrap_or_else(|panic| resume_unwind(panic))?;
        tables.extend(second?);
        Ok(tables)
    })
}

/// Writes sorted entries to new SSTs without registering them with the tree.
pub(super) fn write_tables(
    tree: &AnyTree,
    entries: impl IntoIterator<Item = InternalValue>,
) -> lsm_tree::Result<Vec<Table>> {
    let mut entries = entries.into_iter().peekable();
    if entries.peek().is_none() {
        return Ok(Vec::new());
    }
    Ok(tree.flush_to_tables(entries.map(Ok))?.map(|(tables, _)| tables).unwrap_or_default())
}
