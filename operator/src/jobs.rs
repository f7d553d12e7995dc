//! Pure. Decisions about the Jobs and the archiver, and the status that follows from them.

pub(crate) mod archive;
pub(crate) mod backup;
mod check;
mod cleanup;
pub(crate) mod first_backup;
pub(crate) mod restore;
pub(crate) mod sidecars;
pub(crate) mod storage;
