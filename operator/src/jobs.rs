//! Pure. Decisions about the backup and restore Jobs, and the status that follows from them.

pub(crate) mod backup;
pub(crate) mod restore;
