//! Pure. The format versions of the ring document. A temporary state has a format of its own, so
//! that a release that would ignore the state refuses the document.

use super::DocumentError;

/// The oldest format version, used by rings without hash tags.
pub const FIRST_FORMAT: u32 = 1;
/// The format version used for new rings.
pub const DEFAULT_FORMAT: u32 = 2;
/// The format version used while keys migrate to the slots of their hash tags.
pub const MIGRATING_FORMAT: u32 = 3;
/// The format version of a new ring until its cluster has been restored from a backup. Routers
/// serve no clients meanwhile. The fields are those of [`DEFAULT_FORMAT`].
pub const RESTORING_FORMAT: u32 = 4;
/// The newest format version that this release reads.
pub const NEWEST_FORMAT: u32 = RESTORING_FORMAT;

pub(super) fn check(format: u32) -> Result<(), DocumentError> {
    match format {
        FIRST_FORMAT..=NEWEST_FORMAT => Ok(()),
        _ => Err(DocumentError::UnknownFormat(format)),
    }
}
