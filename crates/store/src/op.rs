//! Pure. The write operations that the executor submits to the store.

use bytes::Bytes;

use super::RecordKey;

/// Approximate memory overhead of an operation.
const ENTRY_OVERHEAD_BYTES: usize = 200;

/// One change to a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Writes the encoded record.
    Put(RecordKey, Bytes),
    /// Writes an encoded record that differs from the stored one only in its header, so a large
    /// value need not be rewritten. The last field is the previous expiry.
    PutHeader(RecordKey, Bytes, Option<u64>),
    /// Removes the record.
    Remove(RecordKey),
}

impl Op {
    /// Returns the key that the operation changes.
    #[inline]
    pub const fn key(&self) -> &RecordKey {
        match self {
            Self::Put(key, _) | Self::PutHeader(key, ..) | Self::Remove(key) => key,
        }
    }

    /// Returns the new encoded record, or `None` for a removal.
    #[inline]
    pub const fn record(&self) -> Option<&Bytes> {
        match self {
            Self::Put(_, record) | Self::PutHeader(_, record, _) => Some(record),
            Self::Remove(_) => None,
        }
    }

    /// Returns the approximate memory usage in bytes, which is also an upper limit on the WAL
    /// usage. The key counts three times because the expiry index may write it twice more.
    #[inline]
    pub fn n_bytes(&self) -> usize {
        ENTRY_OVERHEAD_BYTES + 3 * self.key().as_bytes().len() + self.record().map_or(0, Bytes::len)
    }

    /// Combines this operation with the next one on the same key.
    pub fn followed_by(&self, next: Self) -> Self {
        match (self, next) {
            // The value has not been written yet.
            (Self::Put(..), Self::PutHeader(key, record, _)) => Self::Put(key, record),
            (Self::PutHeader(_, _, previous_expiry_ms), Self::PutHeader(key, record, _)) => {
                Self::PutHeader(key, record, *previous_expiry_ms)
            }
            (_, next) => next,
        }
    }
}
