//! Pure. A shard's or a replica's share of its host's memory, and the cache that follows from it.

/// A host runs three replicas, and a fourth while one is being moved to it.
pub(crate) const REPLICAS_PER_HOST: usize = 4;
/// Left for the program, the allocator, sockets, and the buffers of flushes and compactions.
const MIN_OVERHEAD_BYTES: usize = 64 << 20;
/// The budget that values of 16 MiB need. The cache gives up to half of its size to reach it.
pub(crate) const WANTED_BUDGET_BYTES: usize = 160 << 20;

/// The memory of a host that gives each shard or replica a cache of this size, rounded up to a
/// power of two. It thus leaves room to grow, and rarely changes.
pub(crate) fn host_bytes_for_cache(n_bytes: u64, is_replica: bool) -> u64 {
    let n_shares = if is_replica { REPLICAS_PER_HOST } else { 1 };
    let mut sizes = (20..u64::BITS).map(|shift| 1_u64 << shift);
    sizes.find(|host| cache_bytes(to_usize(*host) / n_shares) as u64 >= n_bytes).unwrap_or(u64::MAX)
}

/// What the cache and the budget may use together.
pub(crate) fn usable_bytes(share: usize) -> usize {
    share - MIN_OVERHEAD_BYTES.clamp(share / 8, share / 2)
}

/// The default size of the cache.
pub(crate) fn cache_bytes(share: usize) -> usize {
    usable_bytes(share).saturating_sub(WANTED_BUDGET_BYTES).clamp(share / 8, share / 4)
}

pub(crate) fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
