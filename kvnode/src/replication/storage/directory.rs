//! Shell. Identifies what a store directory holds, and discards it safely.

use std::io;
use std::path::PathBuf;

use engine::Volume;
use store::OpenError;

use super::metadata::{Content, ReplicaMetadata};
use crate::config::ReplicaAssignment;

/// What a store directory holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DirectoryKind {
    /// No store.
    Nothing,
    /// A replica that is waiting for its first snapshot.
    EmptyReplica,
    /// A replica with data.
    Replica(ReplicaAssignment),
    /// An unreplicated store.
    Unreplicated,
}

/// Inspects the directory without modifying it.
pub(crate) fn inspect(volume: &dyn Volume) -> Result<DirectoryKind, OpenError> {
    Ok(match ReplicaMetadata::load(volume)? {
        Some(ReplicaMetadata { content: Content::Empty, .. }) => DirectoryKind::EmptyReplica,
        Some(ReplicaMetadata { assignment, .. }) => DirectoryKind::Replica(assignment),
        None if volume.has_store() => DirectoryKind::Unreplicated,
        None => DirectoryKind::Nothing,
    })
}

/// Deletes the replica of `group`. Any other data may be irreplaceable, so it is renamed instead,
/// and its new path is returned.
pub(crate) fn discard(volume: &dyn Volume, group: u64) -> io::Result<Option<PathBuf>> {
    match inspect(volume) {
        Ok(DirectoryKind::Nothing) => Ok(None),
        Ok(DirectoryKind::EmptyReplica) => volume.remove().map(|()| None),
        Ok(DirectoryKind::Replica(assignment)) if assignment.group == group => {
            volume.remove().map(|()| None)
        }
        _ => volume.set_aside().map(Some),
    }
}
