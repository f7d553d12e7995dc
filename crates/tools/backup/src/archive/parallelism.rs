//! Pure. Decides how many shards a rebuild replays at once.

/// The memory limit to assume if the process has none. It is the default of a Job.
const DEFAULT_MEMORY_BYTES: u64 = 512 << 20;
/// The manifests, and the segments that all replays have in flight.
const SHARED_BYTES: u64 = 128 << 20;
/// The 56 MiB of buffers of one scratch store, the 74 MiB of chunks that are being written from it,
/// and a margin for compaction and compression.
const REPLAY_BYTES: u64 = 160 << 20;
/// A larger segment has a large value, which a replay holds several times.
const MAX_ORDINARY_SEGMENT_BYTES: u64 = 16 << 20;
const MAX_REPLAYS: u64 = 8;

/// `n_spare_stores` is the number of scratch stores for which there is room beside the first. One
/// replay is always allowed.
pub(super) fn replay_count(
    memory_bytes: Option<u64>,
    largest_segment_bytes: u64,
    n_spare_stores: u64,
) -> usize {
    if largest_segment_bytes > MAX_ORDINARY_SEGMENT_BYTES {
        return 1;
    }
    let free_bytes = memory_bytes.unwrap_or(DEFAULT_MEMORY_BYTES).saturating_sub(SHARED_BYTES);
    // The size of a store is only an estimate.
    let n_on_disk = 1 + n_spare_stores / 2;
    (free_bytes / REPLAY_BYTES).min(n_on_disk).clamp(1, MAX_REPLAYS) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_replayed_together_only_if_memory_and_space_allow_it() {
        let with_mib = |mib: u64| replay_count(Some(mib << 20), 0, 100);
        assert_eq!([64, 256, 512, 1_024, 8_192].map(with_mib), [1, 1, 2, 5, 8]);
        assert_eq!([0, 1, 2, 100].map(|n_spare| replay_count(None, 0, n_spare)), [1, 1, 2, 2]);
        assert_eq!(replay_count(None, MAX_ORDINARY_SEGMENT_BYTES + 1, 100), 1);
    }
}
