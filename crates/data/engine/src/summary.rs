//! Pure. What the engine can tell about a value without reading all of it.

use bytes::Bytes;

/// The number of bytes at the start of a value that a [`Summary`] always includes. It is part of
/// the store format.
pub const PREFIX_BYTES: usize = 40;

/// The start and the length of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The whole value, or at least its first [`PREFIX_BYTES`] bytes.
    pub prefix: Bytes,
    /// The length of the whole value.
    pub n_bytes: usize,
}

impl Summary {
    /// Copies only the prefix of a value.
    pub fn of(value: &[u8]) -> Self {
        let prefix = Bytes::copy_from_slice(value.get(..PREFIX_BYTES).unwrap_or(value));
        Self { prefix, n_bytes: value.len() }
    }
}

impl From<Bytes> for Summary {
    #[inline]
    fn from(value: Bytes) -> Self {
        Self { n_bytes: value.len(), prefix: value }
    }
}
