//! Shell. The data blocks of a table, read from its index alone.

use std::fs::File;

use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::{Block, BlockHandle, IndexBlock, KeyedBlockHandle};

/// The size and the last key of each data block, in order. Bypasses the block cache.
///
/// A block ends with the entry that fills it. So the last keys are a sample of the entries that is
/// weighted by size, and every large value is in it.
pub(super) fn data_blocks(table: &lsm_tree::Table) -> lsm_tree::Result<Vec<KeyedBlockHandle>> {
    let file = File::open(&*table.path)?;
    let read = |handle: BlockHandle| -> lsm_tree::Result<Vec<KeyedBlockHandle>> {
        let block = Block::from_file(&file, handle, table.metadata.index_block_compression)?;
        let index = IndexBlock::new(block);
        Ok(index.iter().map(|item| item.materialize(index.as_slice())).collect())
    };
    let top_level = read(table.regions.tli)?;
    let is_partitioned = table.regions.index.is_some();
    if !is_partitioned {
        return Ok(top_level);
    }
    let mut blocks = Vec::new();
    for partition in top_level {
        blocks.extend(read(partition.into_inner())?);
    }
    Ok(blocks)
}
