//! Pure. Collects what a restore point consists of, from its manifest and the earlier ones.

use ring::{RangeSet, RingRange};

use super::point::RestorePoint;
use super::segment::Segment;
use crate::error::Defect;

/// The records that a shard may have in memory, and so outside its table files.
const UNFLUSHED_BYTES: u64 = 128 << 20;
/// The write-ahead log of the scratch store, and the room for its flushes.
const WORKING_BYTES: u64 = 128 << 20;

pub(super) struct Recipe {
    pub(super) point: RestorePoint,
    /// One for each shard of the point.
    pub(super) shards: Vec<ShardRecipe>,
}

#[derive(Clone, Default)]
pub(super) struct ShardRecipe {
    pub(super) ranges: Vec<RingRange>,
    /// The time of the first point that uses the base, and its pages.
    base: Option<(u64, Vec<Segment>)>,
    /// Newest first.
    log: Vec<Segment>,
}

impl Recipe {
    /// Starts an empty recipe, to which the point itself must be added first.
    pub(super) fn new(point: RestorePoint) -> Self {
        Self { shards: vec![ShardRecipe::default(); point.shards.len()], point }
    }

    /// Adds what is needed of the next older manifest.
    pub(super) fn add(&mut self, earlier: &RestorePoint) -> Result<(), Defect> {
        let unix_ms = earlier.name.unix_ms();
        for (shard, recipe) in self.point.shards.iter().zip(&mut self.shards) {
            let started_ms = shard.base.started_ms;
            if unix_ms <= started_ms {
                continue;
            }
            let found = earlier.shards.iter().find(|it| it.name == shard.name);
            let found = found.ok_or_else(|| Defect::corrupt("it lacks a shard of later points"))?;
            recipe.log.extend(found.log.iter().rev().filter(|it| it.id.unix_ms() > started_ms));
            if recipe.ranges.is_empty() {
                recipe.ranges = found.ranges.clone().unwrap_or_default();
            }
            if found.base.started_ms == started_ms
                && let Some(pages) = &found.base_pages
            {
                recipe.base = Some((unix_ms, pages.clone()));
            }
        }
        Ok(())
    }

    pub(super) fn check_complete(&self) -> Result<(), Defect> {
        let is_complete = self.shards.iter().all(|shard| shard.base.is_some());
        if is_complete { Ok(()) } else { Err(Defect::corrupt("no manifest lists its base")) }
    }

    /// Forgets the files of the shards that own none of `wanted`, and of all but `only_shard`.
    pub(super) fn restrict(&mut self, wanted: &RangeSet, only_shard: Option<&str>) {
        for (listed, shard) in self.point.shards.iter().zip(&mut self.shards) {
            if only_shard.is_some_and(|name| name != listed.name)
                || !wanted.overlaps(&shard.ranges.iter().copied().collect())
            {
                shard.base = None;
                shard.log.clear();
            }
        }
    }

    pub(super) fn files(&self) -> impl Iterator<Item = (u64, &Segment)> {
        self.shards.iter().flat_map(ShardRecipe::files)
    }

    /// Estimates the space for the largest shard's store, and that for the resulting backup.
    pub(super) fn scratch_bytes(&self) -> (u64, u64) {
        let mut store_bytes = 0;
        let mut backup_bytes = 0;
        for (shard, recipe) in self.point.shards.iter().zip(&self.shards) {
            // A log that overwrites the same keys can be much larger than its result.
            let limit = shard.table_bytes.saturating_add(UNFLUSHED_BYTES);
            let raw_bytes = recipe.files().map(|(_, it)| it.raw_bytes).sum();
            store_bytes = limit.min(raw_bytes).max(store_bytes);
            backup_bytes += limit.min(recipe.files().map(|(_, it)| it.bytes).sum());
        }
        (store_bytes + store_bytes / 2 + WORKING_BYTES, backup_bytes)
    }
}

impl ShardRecipe {
    /// The segments in the order of replay, each with the Unix time from which points need it.
    pub(super) fn files(&self) -> impl Iterator<Item = (u64, &Segment)> {
        let base = self.base.iter().flat_map(|(ms, pages)| pages.iter().map(|page| (*ms, page)));
        base.chain(self.log.iter().rev().map(|segment| (segment.id.unix_ms(), segment)))
    }
}
