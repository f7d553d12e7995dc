//! Shell. Configures and opens the trees.

use std::path::Path;
use std::sync::Arc;

use lsm_tree::config::{
    BlockSizePolicy, BloomConstructionPolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry,
    PinningPolicy, RestartIntervalPolicy,
};
use lsm_tree::{AbstractTree as _, AnyTree, Cache, Config, DescriptorTable, SequenceNumberCounter};
use parking_lot::{Mutex, RwLock};
use shell::open_files::{self, Purpose};

use super::{HAS_BLOBS_KEY, HAS_SUMMARIES, Tables};
use crate::format::Generation;
use crate::packing::parse_blob_key;
use crate::read::cache::ReadCache;
use crate::read::row_cache::Lookup;
use crate::read::table_list::Tree;
use crate::tree_files::{BLOBS_DIR, TreeFiles, require_tree};
use crate::{ColumnFamily, OpenError, ReadMode, StoreConfig};

/// Limit on open SST files across all trees.
const MAX_OPEN_TABLES: usize = 4_096;
/// lsm-tree gets this fraction of the cache and of the open files. It serves scans, and the point
/// reads of SSTs whose index does not fit in memory.
const SCAN_SHARE_DIVISOR: u8 = 8;
const MAX_BLOCK_CACHE_BYTES: u64 = 64 << 20;
/// The filter and the interval between whole keys of an SST below level 0.
pub(super) const SORTED_FILTER: BloomConstructionPolicy = BloomConstructionPolicy::BitsPerKey(10.0);
pub(super) const SORTED_RESTART_INTERVAL: u8 = 16;

/// The size of the whole cache that leaves `n_bytes` for point reads.
pub(super) fn cache_bytes_with(n_bytes: u64) -> u64 {
    n_bytes + MAX_BLOCK_CACHE_BYTES.min(n_bytes.div_ceil(u64::from(SCAN_SHARE_DIVISOR) - 1))
}

impl Tables {
    pub(in super::super) fn open(dir: &Path, config: StoreConfig) -> Result<Self, OpenError> {
        let seqnos = SequenceNumberCounter::default();
        let max_open = open_files::cap_to_quota(MAX_OPEN_TABLES, Purpose::Tables);
        let scan_files = max_open.div_ceil(SCAN_SHARE_DIVISOR.into());
        let block_bytes =
            MAX_BLOCK_CACHE_BYTES.min(config.cache_bytes / u64::from(SCAN_SHARE_DIVISOR));
        let blocks = Arc::new(Cache::with_capacity_bytes(block_bytes));
        let descriptors = Arc::new(DescriptorTable::new(scan_files));
        let cache =
            Arc::new(ReadCache::new(config.cache_bytes - block_bytes, max_open - scan_files));
        let open = |name: &str, configure: fn(Config) -> Config| {
            let dir = dir.join(name);
            let files = TreeFiles::check(&dir)?;
            let config = Config::new(&dir, seqnos.clone(), SequenceNumberCounter::default())
                .use_cache(Arc::clone(&blocks))
                // The library's default would write SSTs that earlier releases cannot read.
                .data_block_compression_policy(CompressionPolicy::disabled())
                .use_descriptor_table(Some(Arc::clone(&descriptors)))
                .filter_block_pinning_policy(PinningPolicy::all(false));
            configure(config).open().map_err(|error| files.blame(&dir, error))
        };
        let tree = |cf: ColumnFamily, blobs: Option<AnyTree>| {
            Ok::<_, OpenError>(Tree::new(cf, open(&cf.dir(), for_keys)?, blobs, &cache))
        };
        let meta = tree(ColumnFamily::Meta, None)?;
        let marker = Lookup::new(ColumnFamily::Meta, HAS_BLOBS_KEY);
        let marker = meta.get(marker, ReadMode::Blocking);
        let marker = marker.map_err(|it| OpenError::corrupt(dir, it.to_string()))?;
        let has_blobs = marker.is_some();
        // A checkpoint may be ahead of the format of the store that has received it.
        let has_summaries = marker.is_some_and(|marker| marker == HAS_SUMMARIES);
        let generation = if has_summaries { Generation::Summaries } else { Generation::Plain };
        if has_blobs {
            require_tree(&dir.join(BLOBS_DIR))?;
        }
        let blobs = open(BLOBS_DIR, for_blobs)?;
        let trees = [
            tree(ColumnFamily::Records, Some(blobs.clone()))?,
            tree(ColumnFamily::Expiry, None)?,
            meta,
            tree(ColumnFamily::Headers, None)?,
        ];
        let version = blobs.current_version();
        let ids = version.iter_tables().map(|it| parse_blob_key(it.metadata.key_range.max()).0);
        let next_blob = ids.max().map_or(0, |last| last + 1);
        let tables = Self {
            trees,
            blobs,
            has_blobs: has_blobs.into(),
            has_bare_references: (has_blobs && !has_summaries).into(),
            next_blob: next_blob.into(),
            unsettled_blobs: None.into(),
            dropped_blob_tables_end: 0.into(),
            generation: generation.into(),
            cache,
            seqnos,
            // Small SSTs keep each compaction short.
            target_table_bytes: config.memtable_bytes,
            writing: RwLock::default(),
            n_compactions: 0.into(),
            n_flushed_records: 0.into(),
            max_merge_bytes: u64::MAX.into(),
            samples: Mutex::default(),
        };
        let highest = tables.lsm_trees().filter_map(|it| it.get_highest_persisted_seqno()).max();
        tables.seqnos.fetch_max(highest.map_or(1, |highest| highest + 1));
        if tables.trees.iter().any(|tree| tree.tables().tables().any(|it| it.is_compressed())) {
            tables.raise_generation(Generation::Compressed);
        }
        Ok(tables)
    }
}

fn for_keys(config: Config) -> Config {
    // A read checks every filter in level 0, but only one filter in each deeper level.
    let filters = [BloomConstructionPolicy::FalsePositiveRate(0.000_1), SORTED_FILTER];
    // Partitions let lsm-tree read a small part of an index or filter that is not in memory.
    let partitioning = || PinningPolicy::new([false, false, true]);
    config
        .filter_policy(FilterPolicy::new(filters.map(FilterPolicyEntry::Bloom)))
        .data_block_restart_interval_policy(RestartIntervalPolicy::new([
            10,
            SORTED_RESTART_INTERVAL,
        ]))
        .index_block_partitioning_policy(partitioning())
        .filter_block_partitioning_policy(partitioning())
}

/// Each blob gets a block of its own. Lookups always succeed, so there are no filters.
fn for_blobs(config: Config) -> Config {
    config
        .data_block_size_policy(BlockSizePolicy::all(1))
        .filter_policy(FilterPolicy::all(FilterPolicyEntry::None))
        .index_block_pinning_policy(PinningPolicy::all(false))
}
