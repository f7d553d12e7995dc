//! Pure. The default limit on the size of a value, which follows the cluster's memory (ADR 37).
//!
//! Each router tells the shards what its memory allows. Each shard reports the lowest of those
//! limits and its own, and each router applies the lowest that any shard reports.

const MIB: usize = 1 << 20;
/// The limit however little memory there is.
pub const MIN_BYTES: usize = 16 * MIB;
/// The limit with ample memory. Values up to it can be restored.
pub const MAX_BYTES: usize = 64 * MIB;

/// The limit for a process that has room for a value of `n_bytes`, in whole mebibytes.
pub fn within(n_bytes: usize) -> usize {
    (n_bytes / MIB * MIB).clamp(MIN_BYTES, MAX_BYTES)
}

/// The limit that suits all these processes, in bytes. One that reports none gets the lowest.
pub fn lowest(reported: impl IntoIterator<Item = Option<usize>>) -> usize {
    reported.into_iter().map(|limit| limit.map_or(MIN_BYTES, within)).min().unwrap_or(MAX_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_process_decides_between_the_bounds() {
        assert_eq!(lowest([Some(usize::MAX)]), MAX_BYTES);
        assert_eq!(lowest([Some(MAX_BYTES), Some(20 * MIB + 1)]), 20 * MIB);
        assert_eq!(lowest([Some(MAX_BYTES), Some(0)]), MIN_BYTES);
        assert_eq!(lowest([Some(MAX_BYTES), None]), MIN_BYTES);
    }
}
