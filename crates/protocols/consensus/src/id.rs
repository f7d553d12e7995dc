//! Pure. Replica ids.

/// Identifies a replica within its group. An id is tied to the replica's stored state: a replica
/// that loses that state rejoins under a new id.
pub type ReplicaId = u64;

/// Builds the id of a new replica from the checksum of its host's name and a random number. A host
/// runs at most one replica per shard, so a new id means that its earlier replicas are lost.
#[must_use]
pub fn replica_id(host_checksum: u32, random: u32) -> ReplicaId {
    u64::from(host_checksum) << u32::BITS | u64::from(random)
}

pub(crate) const fn share_host(one: ReplicaId, other: ReplicaId) -> bool {
    one >> u32::BITS == other >> u32::BITS
}
