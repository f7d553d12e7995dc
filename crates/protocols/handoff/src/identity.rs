//! Pure. The identifiers and counters of the ownership protocol.

use ring::{MAX_EPOCH, Member, RingDocument, hexadecimal};
use serde::{Deserialize, Serialize};

/// Orders changes of ownership. Of two claims to a point, the one with the higher epoch is newer.
pub type Epoch = u64;

/// The highest coordinator term that a ring document can hold.
pub const MAX_TERM: u64 = MAX_EPOCH;

/// The version of a record: its owner's hybrid clock at the time of the write (48 bits of
/// wall-clock milliseconds and a 16-bit counter). A key's version increases even across owners.
pub type Version = u64;

/// Identifies a handoff: 128 random bits. A replanned handoff gets a new id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HandoffId(pub u128);

/// Identifies a volume: 128 random bits, generated on first use. It distinguishes the volume from
/// later ones under the same shard name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub u128);

/// Identifies a cluster: 128 random bits, generated when the cluster is created.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u128);

hexadecimal!("an identity", HandoffId, Incarnation, ClusterId);

/// The identity of a shard: its name and the incarnation of its volume.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Shard {
    /// The name in the ring, such as `kv-1`.
    pub name: String,
    /// The incarnation of the shard's volume.
    pub incarnation: Incarnation,
}

impl Shard {
    /// Returns the identity of a ring member, or `None` if its incarnation is malformed.
    #[must_use]
    pub fn of(member: &Member) -> Option<Self> {
        let incarnation = member.incarnation.parse().ok()?;
        Some(Self { name: member.name.clone(), incarnation })
    }

    /// Whether `ring` lists this name with this incarnation.
    #[must_use]
    pub fn is_member_of(&self, ring: &RingDocument) -> bool {
        let incarnation = self.incarnation.to_string();
        ring.members.iter().any(|member| member.is(&self.name, &incarnation))
    }

    /// Whether `ring` declares this incarnation dead.
    #[must_use]
    pub fn is_dead_in(&self, ring: &RingDocument) -> bool {
        ring.is_dead(&self.name, &self.incarnation.to_string())
    }
}
