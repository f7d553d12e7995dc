//! Shell. Lists the data blocks of an SST by reading only its index.

use std::fs::File;

use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::{Block, BlockHandle, IndexBlock, KeyedBlockHandle};

/// The size and the last key of each data block, in order. Bypasses the block cache.
///
/// A block ends with the entry that fills it. The last keys are therefore a size-weighted sample of
/// the entries, which includes every large value.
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
