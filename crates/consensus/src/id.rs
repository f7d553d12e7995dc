//! Pure. The names of copies.

/// Names a copy within its group. It belongs to one disk for ever: a copy that lost its memory is
/// another one.
pub type CopyId = u64;

/// The id of a new copy, on the host whose name has this checksum. A host has one copy of a server
/// at most, so whoever meets this one knows that those before it there are lost.
#[must_use]
pub fn copy_id(host: u32, random: u32) -> CopyId {
    u64::from(host) << u32::BITS | u64::from(random)
}

pub(crate) const fn share_host(one: CopyId, other: CopyId) -> bool {
    one >> u32::BITS == other >> u32::BITS
}
