//! Shell. Point reads of one SST.
//!
//! lsm-tree's own lookup cannot tell beforehand whether it will wait for the disk, and passes the
//! filter, the index and the data block through its cache. This one keeps the filter and a compact
//! index in memory, and makes a single read, which can be restricted to the page cache. If memory
//! is short, it does without the filter first.

pub(crate) mod block;
mod fences;
mod part;

use std::fs::File;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::{Block, BlockHandle, DataBlock, IndexBlock, KeyedBlockHandle};
use lsm_tree::{
    CompressionType, GlobalTableId, InternalValue, KeyRange, SeqNo, Table, TreeId, UserKey,
};
use parking_lot::Mutex;

use super::cache::{Priority, ReadCache};
use super::row_cache::Lookup;
use crate::lsm_error::describe;
use crate::{ReadMode, StoreError};
use block::parse_data_block;
use fences::Fences;
use part::Part;

/// The memory that [`Index`] usually needs for each data block.
const INDEX_BYTES_PER_BLOCK: u64 = 12;

/// An SST, and its index once that has been loaded.
pub(crate) struct TableReader {
    pub(crate) table: Table,
    id: GlobalTableId,
    /// The size that the SST would have without compressed blocks.
    pub(crate) uncompressed_bytes: u64,
    index: Part<Index>,
    filter: Part<Filter>,
    cache: Arc<ReadCache>,
    pub(crate) damage: Mutex<Option<Damage>>,
}

/// What is known about an SST that a read has failed on.
#[derive(Clone, Debug)]
pub(crate) enum Damage {
    Unlocated,
    /// The entry with this key is unreadable.
    At(UserKey),
}

struct Index {
    blocks: Fences,
    /// The offset of each data block, and then the end of the last one.
    offsets: Box<[u32]>,
}

struct Filter {
    /// The last key of each partition.
    partitions: Fences,
    /// Empty if the SST has no filter.
    filters: Box<[FilterBlock]>,
}

impl TableReader {
    /// `priority` is that of the filter. The fences of the last level come before it.
    pub(crate) fn new(
        tree: TreeId,
        table: Table,
        priority: Priority,
        cache: &Arc<ReadCache>,
    ) -> Self {
        let of_index = if priority == Priority::LastFilters { Priority::Fences } else { priority };
        let index_bytes = table.metadata.data_block_count * INDEX_BYTES_PER_BLOCK;
        Self {
            id: (tree, table.id()).into(),
            uncompressed_bytes: uncompressed_bytes(&table).unwrap_or(table.metadata.file_size),
            index: Part::new(of_index, index_bytes, cache),
            filter: Part::new(priority, table.filter_size().into(), cache),
            table,
            cache: Arc::clone(cache),
            damage: Mutex::default(),
        }
    }

    pub(super) const fn priority(&self) -> Priority {
        self.filter.priority
    }

    pub(crate) fn keys(&self) -> &KeyRange {
        &self.table.metadata.key_range
    }

    pub(crate) fn n_bytes(&self) -> u64 {
        self.table.metadata.file_size
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.table.metadata.data_block_compression != CompressionType::None
    }

    /// Returns the SST's entry for a key, in which `None` is a tombstone.
    #[inline]
    pub(crate) fn get(
        &self,
        lookup: Lookup<'_>,
        mode: ReadMode,
    ) -> Result<Option<Option<Bytes>>, StoreError> {
        let Some(index) = self.index.get() else { return self.get_unindexed(lookup, mode) };
        if let Some(filter) = self.filter.get()
            && !filter.may_contain(lookup).map_err(|error| self.error(&error))?
        {
            return Ok(None);
        }
        for block in index.blocks.candidates(lookup.key) {
            let (start, end) = (index.offsets[block], index.offsets[block + 1]);
            let block = self.read_block(start.into(), (end - start) as usize, mode)?;
            let block = block.map_err(|error| self.error(&error))?;
            if let Some(entry) = block.point_read(lookup.key, SeqNo::MAX) {
                return Ok(Some(value_of(entry, block.inner.size())));
            }
        }
        Ok(None)
    }

    /// Loads the index. If it does not fit or is damaged, lsm-tree reads just the parts it needs.
    #[cold]
    fn get_unindexed(
        &self,
        lookup: Lookup<'_>,
        mode: ReadMode,
    ) -> Result<Option<Option<Bytes>>, StoreError> {
        if mode == ReadMode::NonBlocking {
            return Err(StoreError::WouldBlock);
        }
        if self.load_index() {
            return self.get(lookup, mode);
        }
        if mode == ReadMode::Hint {
            return Err(StoreError::WouldBlock);
        }
        let found = self.table.get(lookup.key, SeqNo::MAX, lookup.hash);
        Ok(found.map_err(|error| self.error(&error))?.map(|entry| value_of(entry, usize::MAX)))
    }

    /// Whether the SST may have an entry for a key, according to its filter if that fits in memory.
    pub(super) fn may_contain(&self, lookup: Lookup<'_>) -> bool {
        self.load_index();
        self.filter.get().is_none_or(|filter| filter.may_contain(lookup).unwrap_or(true))
    }

    /// The size of the data block that would hold a key, or the mean if the index does not fit.
    pub(super) fn block_bytes(&self, key: &[u8]) -> usize {
        self.load_index();
        let exact = self.index.get().and_then(|index| {
            let block = index.blocks.candidates(key).next()?;
            Some(u64::from(index.offsets[block + 1] - index.offsets[block]))
        });
        exact.unwrap_or_else(|| self.n_bytes() / self.table.metadata.data_block_count.max(1))
            as usize
    }

    /// Whether non-blocking reads can succeed.
    pub(crate) fn has_index(&self) -> bool {
        self.index.get().is_some()
    }

    /// Loads the index and then the filter, as far as there is room. Returns whether the index is
    /// in memory.
    pub(crate) fn load_index(&self) -> bool {
        let is_loaded = self.index.load(|| Index::load(&self.table));
        if is_loaded {
            self.filter.load(|| Filter::load(&self.table));
        }
        is_loaded
    }

    /// The outer error is [`StoreError::WouldBlock`].
    fn read_block(
        &self,
        offset: u64,
        n_bytes: usize,
        mode: ReadMode,
    ) -> Result<lsm_tree::Result<DataBlock>, StoreError> {
        let files = &self.cache.files;
        let file = files.open(self.id, &self.table.path);
        match file.and_then(|file| files.read(&file, offset, n_bytes, mode)) {
            Ok(Some(block)) => {
                Ok(parse_data_block(&block.into(), self.table.metadata.data_block_compression))
            }
            Ok(None) => Err(StoreError::WouldBlock),
            Err(error) => Ok(Err(error.into())),
        }
    }

    /// Returns the size and the last key of each data block, in order. Bypasses the block cache.
    ///
    /// A block ends with the entry that fills it. The last keys are therefore a size-weighted
    /// sample of the entries, which includes every large value.
    pub(crate) fn data_blocks(&self) -> Result<Vec<KeyedBlockHandle>, StoreError> {
        data_blocks(&self.table).map_err(|error| self.error(&error))
    }

    pub(crate) fn error(&self, error: &lsm_tree::Error) -> StoreError {
        self.unreadable(describe(error))
    }

    /// Marks the SST as damaged, and returns an error that names it.
    pub(crate) fn unreadable(&self, detail: String) -> StoreError {
        self.damage.lock().get_or_insert(Damage::Unlocated);
        StoreError::Unreadable { path: self.table.path.to_path_buf(), detail }
    }
}

impl Drop for TableReader {
    fn drop(&mut self) {
        self.cache.files.close(self.id);
    }
}

impl Index {
    /// Also returns the memory that it takes, in bytes.
    fn load(table: &Table) -> lsm_tree::Result<(Self, usize)> {
        let blocks = data_blocks(table)?;
        let end = blocks.last().map(|last| *last.offset() + u64::from(last.size()));
        let offsets = blocks.iter().map(|block| *block.offset()).chain(end).map(u32::try_from);
        let offsets: Option<Box<[u32]>> = offsets.map(Result::ok).collect();
        let offsets = offsets.filter(|it| it.is_sorted()).ok_or(lsm_tree::Error::Unrecoverable)?;
        let blocks = fences_of(&blocks);
        let n_bytes = blocks.n_bytes() + size_of_val(&*offsets);
        Ok((Self { blocks, offsets }, n_bytes))
    }
}

impl Filter {
    /// Also returns the memory that it takes, in bytes.
    fn load(table: &Table) -> lsm_tree::Result<(Self, usize)> {
        let file = File::open(&*table.path)?;
        let partitions = match (table.regions.filter_tli, table.regions.filter) {
            (Some(top_level), _) => read_index(&file, top_level)?,
            (None, Some(whole)) => {
                vec![KeyedBlockHandle::new(table.metadata.key_range.max().clone(), 0, whole)]
            }
            (None, None) => Vec::new(),
        };
        let filters = partitions.iter().map(|partition| {
            Block::from_file(&file, *partition.as_ref(), CompressionType::None)
                .map(FilterBlock::new)
        });
        let filters: Box<[FilterBlock]> = filters.collect::<Result<_, _>>()?;
        let n_bytes = filters.iter().map(FilterBlock::size).sum();
        Ok((Self { partitions: fences_of(&partitions), filters }, n_bytes))
    }

    #[inline]
    fn may_contain(&self, lookup: Lookup<'_>) -> lsm_tree::Result<bool> {
        for filter in &self.filters[self.partitions.candidates(lookup.key)] {
            if filter.maybe_contains_hash(lookup.hash)? {
                return Ok(true);
            }
        }
        Ok(self.filters.is_empty())
    }
}

fn fences_of(blocks: &[KeyedBlockHandle]) -> Fences {
    Fences::new(blocks.iter().map(|block| &block.end_key()[..]))
}

/// See [`TableReader::data_blocks`].
pub(crate) fn data_blocks(table: &Table) -> lsm_tree::Result<Vec<KeyedBlockHandle>> {
    let file = File::open(&*table.path)?;
    let top_level = read_index(&file, table.regions.tli)?;
    let is_partitioned = table.regions.index.is_some();
    if !is_partitioned {
        return Ok(top_level);
    }
    let mut blocks = Vec::new();
    for partition in top_level {
        blocks.extend(read_index(&file, partition.into_inner())?);
    }
    Ok(blocks)
}

/// Reads a field of a compressed SST's metadata that lsm-tree writes, but does not parse.
fn uncompressed_bytes(table: &Table) -> Option<u64> {
    if table.metadata.data_block_compression == CompressionType::None {
        return None;
    }
    let file = File::open(&*table.path).ok()?;
    let metadata = Block::from_file(&file, table.regions.metadata, CompressionType::None).ok()?;
    let field = DataBlock::new(metadata).point_read(b"user_data_size", SeqNo::MAX)?;
    Some(u64::from_le_bytes(*field.value.first_chunk()?))
}

fn read_index(file: &File, handle: BlockHandle) -> lsm_tree::Result<Vec<KeyedBlockHandle>> {
    let index = IndexBlock::new(Block::from_file(file, handle, CompressionType::None)?);
    Ok(index.iter().map(|item| item.materialize(index.as_slice())).collect())
}

/// Copies a value that would otherwise keep a much larger block in memory.
fn value_of(entry: InternalValue, block_bytes: usize) -> Option<Bytes> {
    let value = (!entry.is_tombstone()).then(|| Bytes::from(entry.value))?;
    Some(if value.len() < block_bytes / 2 { Bytes::copy_from_slice(&value) } else { value })
}
