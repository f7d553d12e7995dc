//! Pure. Which shards are too large to be counted on demand.

use shard_api::Usage;

use super::ShardStatus;

/// The most uncompressed bytes that a shard scans for a status or a preview. That takes a
/// few seconds on a cloud disk.
const MAX_SCANNED_BYTES: u64 = 256 << 20;

/// Whether a shard is too large to be scanned for a status or a preview.
pub(crate) fn is_large(usage: Option<Usage>) -> bool {
    let storage = usage.and_then(|usage| usage.storage);
    storage.is_some_and(|it| it.scanned_bytes > MAX_SCANNED_BYTES)
}

impl ShardStatus {
    /// Whether it is too large to be scanned, so that its keys and bytes are estimates.
    #[must_use]
    pub fn is_large(&self) -> bool {
        is_large(self.usage)
    }
}
