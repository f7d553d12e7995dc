//! Pure. The format versions of the ring document. A temporary state has a format of its own, so
//! that a release that would ignore the state refuses the document.

use super::DocumentError;

/// The oldest format version, used by rings without hash tags.
pub const FIRST_FORMAT: u32 = 1;
/// The format version of a ring that has hash tags, but does not support collections yet.
pub const TAGGED_FORMAT: u32 = 2;
/// The format version used while keys migrate to the slots of their hash tags.
pub const MIGRATING_FORMAT: u32 = 3;
/// Like [`RESTORING_FORMAT`], for a ring that continues in [`TAGGED_FORMAT`].
pub const TAGGED_RESTORING_FORMAT: u32 = 4;
/// The format version used for new rings, which adds collections and colocated databases.
pub const DEFAULT_FORMAT: u32 = 5;
/// The format version of a new ring until its cluster has been restored from a backup. Routers
/// serve no clients meanwhile. The fields are those of [`DEFAULT_FORMAT`].
pub const RESTORING_FORMAT: u32 = 6;
/// The newest format version that this release reads.
pub const NEWEST_FORMAT: u32 = RESTORING_FORMAT;

pub(super) fn check(format: u32) -> Result<(), DocumentError> {
    match format {
        FIRST_FORMAT..=NEWEST_FORMAT => Ok(()),
        _ => Err(DocumentError::UnknownFormat(format)),
    }
}
