//! Shell. Point reads of one SST.
//!
//! lsm-tree's own lookup cannot tell beforehand whether it will wait for the disk, and passes the
//! filter, the index and the data block through its cache. This one keeps the filter and a compact
//! index in memory, and makes a single read, which can be restricted to the page cache.

mod fences;

use std::fs::File;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use lsm_tree::coding::Decode as _;
use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::{Block, BlockHandle, DataBlock, IndexBlock, KeyedBlockHandle};
use lsm_tree::{
    CompressionType, GlobalTableId, InternalValue, KeyRange, SeqNo, Table, TreeId, UserKey,
};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_128;

use super::cache::ReadCache;
use super::row_cache::Lookup;
use crate::lsm_error::describe;
use crate::{ReadMode, StoreError};
use fences::Fences;

/// The memory that [`Index`] usually needs for each data block.
const INDEX_BYTES_PER_BLOCK: u64 = 12;

/// An SST, and its index once that has been loaded.
pub(crate) struct TableReader {
    pub(crate) table: Table,
    id: GlobalTableId,
    /// Whether the index is loaded even if the cache has no room for it.
    is_pinned: bool,
    /// `None` if the index is unreadable.
    index: OnceLock<Option<Index>>,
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
    /// The last key of each partition of the filter.
    partitions: Fences,
    /// Empty if the SST has no filter.
    filters: Box<[FilterBlock]>,
}

impl TableReader {
    pub(crate) fn new(tree: TreeId, table: Table, is_pinned: bool, cache: &Arc<ReadCache>) -> Self {
        let (id, cache) = ((tree, table.id()).into(), Arc::clone(cache));
        Self { table, id, is_pinned, index: OnceLock::new(), cache, damage: Mutex::default() }
    }

    pub(crate) fn keys(&self) -> &KeyRange {
        &self.table.metadata.key_range
    }

    pub(crate) fn n_bytes(&self) -> u64 {
        self.table.metadata.file_size
    }

    /// Returns the SST's entry for a key, in which `None` is a tombstone.
    #[inline]
    pub(crate) fn get(
        &self,
        lookup: Lookup<'_>,
        mode: ReadMode,
    ) -> Result<Option<Option<Bytes>>, StoreError> {
        let Some(Some(index)) = self.index.get() else { return self.get_unindexed(lookup, mode) };
        if !index.may_contain(lookup).map_err(|error| self.error(&error))? {
            return Ok(None);
        }
        for block in index.blocks.candidates(lookup.key) {
            let (start, end) = (index.offsets[block], index.offsets[block + 1]);
            let block = self.read_block(start.into(), (end - start) as usize, mode)?;
            let block = block.map_err(|error| self.error(&error))?;
            if let Some(entry) = block.point_read(lookup.key, SeqNo::MAX) {
                return Ok(Some(value_of(entry, (end - start) as usize)));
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
        let Some(Some(index)) = self.index.get() else { return true };
        index.may_contain(lookup).unwrap_or(true)
    }

    /// The size of the data block that would hold a key, or the mean if the index does not fit.
    pub(super) fn block_bytes(&self, key: &[u8]) -> usize {
        self.load_index();
        let index = self.index.get().and_then(Option::as_ref);
        let exact = index.and_then(|index| {
            let block = index.blocks.candidates(key).next()?;
            Some(u64::from(index.offsets[block + 1] - index.offsets[block]))
        });
        exact.unwrap_or_else(|| self.n_bytes() / self.table.metadata.data_block_count.max(1))
            as usize
    }

    /// Whether non-blocking reads can succeed.
    pub(crate) fn has_index(&self) -> bool {
        matches!(self.index.get(), Some(Some(_)))
    }

    /// Loads the index if there is room for it. Returns whether it is in memory.
    pub(crate) fn load_index(&self) -> bool {
        let n_bytes = self.table.metadata.data_block_count * INDEX_BYTES_PER_BLOCK
            + u64::from(self.table.filter_size());
        let load = || {
            let index = Index::load(&self.table).ok()?;
            self.cache.add_index(index.n_bytes());
            Some(index)
        };
        (self.index.get().is_some() || self.is_pinned || self.cache.has_room_for_index(n_bytes))
            && self.index.get_or_init(load).is_some()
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
            Ok(Some(block)) => Ok(parse_data_block(&block.into())),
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
        if let Some(Some(index)) = self.index.get() {
            self.cache.add_index(-index.n_bytes());
        }
    }
}

impl Index {
    fn load(table: &Table) -> lsm_tree::Result<Self> {
        let (file, blocks) = (File::open(&*table.path)?, data_blocks(table)?);
        let end = blocks.last().map(|last| *last.offset() + u64::from(last.size()));
        let offsets = blocks.iter().map(|block| *block.offset()).chain(end).map(u32::try_from);
        let offsets: Option<Box<[u32]>> = offsets.map(Result::ok).collect();
        let offsets = offsets.filter(|it| it.is_sorted()).ok_or(lsm_tree::Error::Unrecoverable)?;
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
        let fences = |of: &[KeyedBlockHandle]| Fences::new(of.iter().map(|it| &it.end_key()[..]));
        let (blocks, filters) = (fences(&blocks), filters.collect::<Result<_, _>>()?);
        Ok(Self { blocks, offsets, partitions: fences(&partitions), filters })
    }

    fn n_bytes(&self) -> i64 {
        let filters: usize = self.filters.iter().map(FilterBlock::size).sum();
        (self.blocks.n_bytes() + size_of_val(&*self.offsets) + filters) as i64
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

fn read_index(file: &File, handle: BlockHandle) -> lsm_tree::Result<Vec<KeyedBlockHandle>> {
    let index = IndexBlock::new(Block::from_file(file, handle, CompressionType::None)?);
    Ok(index.iter().map(|item| item.materialize(index.as_slice())).collect())
}

/// Verifies a block as [`Block::from_file`] does. No SST has compressed blocks.
fn parse_data_block(bytes: &Bytes) -> lsm_tree::Result<DataBlock> {
    let mut rest = &bytes[..];
    let header = Header::decode_from(&mut rest)?;
    let (got, expected) = (lsm_tree::Checksum::from_raw(xxh3_128(rest)), header.checksum);
    if got != expected {
        return Err(lsm_tree::Error::ChecksumMismatch { got, expected });
    }
    if header.block_type != BlockType::Data {
        return Err(lsm_tree::Error::InvalidHeader("Block"));
    }
    Ok(DataBlock::new(Block { header, data: bytes.slice_ref(rest).into() }))
}

/// Copies a value that would otherwise keep a much larger block in memory.
fn value_of(entry: InternalValue, block_bytes: usize) -> Option<Bytes> {
    let value = (!entry.is_tombstone()).then(|| Bytes::from(entry.value))?;
    Some(if value.len() < block_bytes / 2 { Bytes::copy_from_slice(&value) } else { value })
}
