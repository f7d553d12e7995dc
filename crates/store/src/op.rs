//! Pure. Writes as the executor makes them.

use bytes::Bytes;

use super::RecordKey;

/// What a write costs in memory beside its bytes, about.
const ENTRY_OVERHEAD_BYTES: usize = 200;

/// One change to a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Set the encoded record.
    Put(RecordKey, Bytes),
    /// The same where only the head differs from the record that is there, which has this expiry.
    /// Costs next to nothing on disk.
    PutHead(RecordKey, Bytes, Option<u64>),
    /// Remove the record.
    Remove(RecordKey),
}

impl Op {
    /// The key that it changes.
    #[inline]
    pub const fn key(&self) -> &RecordKey {
        match self {
            Self::Put(key, _) | Self::PutHead(key, ..) | Self::Remove(key) => key,
        }
    }

    /// The encoded record that is there after it.
    #[inline]
    pub const fn record(&self) -> Option<&Bytes> {
        match self {
            Self::Put(_, record) | Self::PutHead(_, record, _) => Some(record),
            Self::Remove(_) => None,
        }
    }

    /// About the bytes that it takes in memory, and at least those that it takes in the journal,
    /// where the expiry index may hold its key twice more.
    #[inline]
    pub fn n_bytes(&self) -> usize {
        ENTRY_OVERHEAD_BYTES + 3 * self.key().as_bytes().len() + self.record().map_or(0, Bytes::len)
    }

    /// One operation for this one and the next one on its key.
    pub fn followed_by(&self, next: Self) -> Self {
        match (self, next) {
            // The value is not written yet.
            (Self::Put(..), Self::PutHead(key, record, _)) => Self::Put(key, record),
            (Self::PutHead(_, _, former_ms), Self::PutHead(key, record, _)) => {
                Self::PutHead(key, record, *former_ms)
            }
            (_, next) => next,
        }
    }
}
