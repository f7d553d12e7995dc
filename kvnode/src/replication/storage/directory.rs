//! Shell. Identifies what a store directory holds, and replaces or removes it crash-safely.

use std::path::{Path, PathBuf};
use std::{fs, io};

use engine::format::{self, ENGINE_DIR};
use shell::clock::{Clock as _, SystemClock};
use shell::durable_file::{if_exists, sync_dir};
use store::OpenError;

use super::metadata::{Content, ReplicaMetadata};
use crate::config::ReplicaAssignment;

/// Holds a snapshot while it is being received.
pub(super) const INCOMING_DIR: &str = "incoming";
/// Holds a complete snapshot, which replaces the engine's directory at the next start.
pub(super) const NEXT_ENGINE_DIR: &str = "engine.next";
/// Marks a store that is being deleted.
const REMOVED_EXTENSION: &str = "gone";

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
pub(crate) fn inspect(dir: &Path) -> Result<DirectoryKind, OpenError> {
    Ok(match ReplicaMetadata::load(dir)? {
        Some(ReplicaMetadata { content: Content::Empty, .. }) => DirectoryKind::EmptyReplica,
        Some(ReplicaMetadata { assignment, .. }) => DirectoryKind::Replica(assignment),
        None if format::is_finished(dir) => DirectoryKind::Unreplicated,
        None => DirectoryKind::Nothing,
    })
}

/// Deletes the replica of `group`. Any other data may be irreplaceable, so it is renamed instead,
/// and its new path is returned.
pub(crate) fn discard(dir: &Path, group: u64) -> io::Result<Option<PathBuf>> {
    match inspect(dir) {
        Ok(DirectoryKind::Nothing) => Ok(None),
        Ok(DirectoryKind::EmptyReplica) => remove(dir).map(|()| None),
        Ok(DirectoryKind::Replica(assignment)) if assignment.group == group => {
            remove(dir).map(|()| None)
        }
        _ => {
            let aside = dir.with_extension(format!("aside-{}", SystemClock::new().unix_ms()));
            fs::rename(dir, &aside).map(|()| Some(aside))
        }
    }
}

pub(super) fn remove(dir: &Path) -> io::Result<()> {
    finish_removal(dir)?;
    fs::rename(dir, dir.with_extension(REMOVED_EXTENSION))?;
    // Otherwise a power loss could bring the replica back with only some of its files.
    dir.parent().map_or(Ok(()), sync_dir)?;
    finish_removal(dir)
}

/// Frees the space of a store whose removal may have been interrupted.
pub(super) fn finish_removal(dir: &Path) -> io::Result<()> {
    if_exists(fs::remove_dir_all(dir.with_extension(REMOVED_EXTENSION))).map(drop)
}

/// Installs a complete snapshot, if there is one, and removes incomplete ones.
pub(super) fn install_pending_snapshot(dir: &Path) -> io::Result<()> {
    if_exists(fs::remove_dir_all(dir.join(INCOMING_DIR)))?;
    let (next, engine) = (dir.join(NEXT_ENGINE_DIR), dir.join(ENGINE_DIR));
    if next.try_exists()? {
        // The snapshot must be durable before the old files are deleted.
        sync_dir(dir)?;
        if_exists(fs::remove_dir_all(&engine))?;
        fs::rename(next, engine)?;
    }
    // Always sync: a crash may have left a new vote in `copy.json` renamed but not yet durable.
    sync_dir(dir)
}
