//! Shell. The values of a scan, which are read from their blobs and decompressed only on demand.

use std::sync::Arc;

use bytes::Bytes;

use super::failures::ReadFailures;
use super::run::{Run, resolve};
use crate::packing::{BlobId, blob_key, is_tagged, packed_bytes, referenced_blob, stored_summary};
use crate::{ReadMode, StoreError, Summary};

/// A value that a scan has found. It keeps the blob files of that scan from being deleted. If it
/// cannot be read, the scan can still continue.
pub struct LazyValue {
    stored: Bytes,
    /// The key and the blobs, unless `stored` is the value itself.
    source: Option<(Bytes, Arc<Blobs>)>,
}

/// The blob tree at the start of a scan.
pub(super) struct Blobs {
    pub(super) runs: Arc<[Run]>,
    pub(super) failures: ReadFailures,
}

impl LazyValue {
    /// `blobs` is `None` in a tree whose values are not packed.
    #[inline]
    pub(super) fn new(key: &Bytes, stored: Bytes, blobs: Option<&Arc<Blobs>>) -> Self {
        let source = blobs.filter(|_| is_tagged(&stored)).map(|it| (key.clone(), Arc::clone(it)));
        Self { stored, source }
    }

    /// Returns the start and the length of the value. This reads a blob, and fails if that is
    /// damaged, only if its reference is still in store format 11 or 12.
    #[inline]
    pub fn summary(&self) -> Result<Summary, StoreError> {
        let Some((key, blobs)) = &self.source else { return Ok(self.stored.clone().into()) };
        match stored_summary(&self.stored) {
            Some(summary) => Ok(summary),
            None => blobs.load(key, self.stored.clone()).map(|value| Summary::of(&value)),
        }
    }

    /// Estimates the bytes that the value takes in SSTs, or will once it is flushed. This does not
    /// read its blob.
    pub fn stored_bytes(&self) -> usize {
        let Some((key, blobs)) = &self.source else { return packed_bytes(&self.stored) };
        let blob_bytes = referenced_blob(&self.stored).and_then(|id| {
            let key = blob_key(id, key);
            Some(blobs.runs.iter().find_map(|run| run.find(&key))?.block_bytes(&key))
        });
        self.stored.len() + blob_bytes.unwrap_or(0)
    }

    /// The bytes of the value that lie among the keys, and that a scan therefore reads.
    pub const fn inline_bytes(&self) -> usize {
        self.stored.len()
    }

    /// Returns the ID of the value's blob, if the reference to it has no summary.
    pub(crate) fn bare_reference(&self) -> Option<BlobId> {
        self.source.as_ref()?;
        referenced_blob(&self.stored).filter(|_| stored_summary(&self.stored).is_none())
    }

    /// Returns the whole value, waiting for the disk if necessary. Fails if it is damaged.
    #[inline]
    pub fn load(self) -> Result<Bytes, StoreError> {
        match self.source {
            Some((key, blobs)) => blobs.load(&key, self.stored),
            None => Ok(self.stored),
        }
    }
}

impl From<Bytes> for LazyValue {
    fn from(value: Bytes) -> Self {
        Self { stored: value, source: None }
    }
}

impl Blobs {
    fn load(&self, key: &[u8], stored: Bytes) -> Result<Bytes, StoreError> {
        resolve(&self.runs, key, stored, ReadMode::Blocking)
            .inspect_err(|error| self.failures.record(error))
    }
}
