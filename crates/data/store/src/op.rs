//! Pure. The write operations that the executor submits to the store.

use bytes::Bytes;

use super::{Record, RecordError, RecordHeader, RecordKey};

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
    /// Like `PutHeader`, without the value. The header must be [`RecordHeader::is_separable`].
    PutHeaderOnly(RecordKey, RecordHeader, Option<u64>),
    /// Removes the record.
    Remove(RecordKey),
}

impl Op {
    /// Returns the key that the operation changes.
    #[inline]
    pub const fn key(&self) -> &RecordKey {
        match self {
            Self::Put(key, _)
            | Self::PutHeader(key, ..)
            | Self::PutHeaderOnly(key, ..)
            | Self::Remove(key) => key,
        }
    }

    /// Returns the new encoded record, if the operation holds all of it.
    #[inline]
    pub const fn record(&self) -> Option<&Bytes> {
        match self {
            Self::Put(_, record) | Self::PutHeader(_, record, _) => Some(record),
            Self::PutHeaderOnly(..) | Self::Remove(_) => None,
        }
    }

    /// Returns what readers see until the operation is committed.
    #[inline]
    pub fn written(&self) -> Written {
        match self {
            Self::Put(_, record) | Self::PutHeader(_, record, _) => Written::Record(record.clone()),
            Self::PutHeaderOnly(_, header, _) => Written::Header(*header),
            Self::Remove(_) => Written::Removal,
        }
    }

    /// Returns the approximate memory usage in bytes, which is also an estimate of the WAL
    /// usage. The key counts three times because the indexes may write it again.
    #[inline]
    pub fn n_bytes(&self) -> usize {
        ENTRY_OVERHEAD_BYTES + 3 * self.key().as_bytes().len() + self.record().map_or(0, Bytes::len)
    }

    /// Combines this operation with the next one on the same key.
    pub fn followed_by(&self, next: Self) -> Self {
        let mut next = next.with_value_of(self.record());
        if let Self::PutHeader(.., first) | Self::PutHeaderOnly(.., first) = self
            && let Self::PutHeader(.., previous) | Self::PutHeaderOnly(.., previous) = &mut next
        {
            *previous = *first;
        }
        match (self, next) {
            // The value has not been written yet.
            (Self::Put(..), Self::PutHeader(key, record, _)) => Self::Put(key, record),
            (_, next) => next,
        }
    }

    /// Completes a `PutHeaderOnly` with the value of the uncommitted record that it follows,
    /// because readers would not find that value in the engine.
    #[inline]
    pub(super) fn with_value_of(self, uncommitted: Option<&Bytes>) -> Self {
        if let Self::PutHeaderOnly(key, header, previous_expiry_ms) = &self
            && let Some(Ok(Record { value: Some(value), .. })) =
                uncommitted.cloned().map(Record::decode)
        {
            return Self::PutHeader(key.clone(), header.encode_with(value), *previous_expiry_ms);
        }
        self
    }
}

/// The effect of an uncommitted operation on its key.
#[derive(Clone, Debug)]
pub enum Written {
    /// The key has this encoded record.
    Record(Bytes),
    /// The key has this header, and the value that it had before.
    Header(RecordHeader),
    /// The key has no record.
    Removal,
}

impl Written {
    /// Returns the key's header, or `None` after a removal.
    pub fn header(&self) -> Result<Option<RecordHeader>, RecordError> {
        match self {
            Self::Record(record) => RecordHeader::decode(record).map(Some),
            Self::Header(header) => Ok(Some(*header)),
            Self::Removal => Ok(None),
        }
    }

    /// Returns the key's record. Calls `read_earlier` if the value was written earlier.
    #[inline]
    pub fn into_record<E: From<RecordError>>(
        self,
        read_earlier: impl FnOnce() -> Result<Option<Record>, E>,
    ) -> Result<Option<Record>, E> {
        Ok(match self {
            Self::Record(record) => Some(Record::decode(record)?),
            Self::Header(header) => read_earlier()?.map(|record| record.with_header(header)),
            Self::Removal => None,
        })
    }
}
