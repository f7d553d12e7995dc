//! Shell. Operations on the data directory of a replica that is not running.

use std::path::PathBuf;
use std::sync::Arc;

use engine::exit_on_failure;
use shell::clock::SystemClock;
use store::OpenError;

use super::storage::{DirectoryKind, ReplicaStorage, inspect};
use super::{convert, storage};
use crate::config::{Config, ReplicaAssignment};
use crate::control::STORE_DIR;
use crate::run_error::RunError;
use crate::{control, volumes};

/// Bootstraps a group with this data directory as its only member. The directory may be empty, or
/// hold an unreplicated store or a replica of another group; its data is preserved. Idempotent.
///
/// # Errors
/// The directory belongs to another shard, or cannot be opened or written.
pub fn bootstrap_group(config: &Config, assignment: ReplicaAssignment) -> Result<(), RunError> {
    let (lock, dir) = (control::lock(config)?, config.data_dir.join(STORE_DIR));
    let volume = volumes::at(&dir);
    match inspect(&*volume)? {
        DirectoryKind::Replica(found) if found == assignment => return Ok(()),
        DirectoryKind::Replica(_) => convert::dissolve_group(&dir, config.store, true)?,
        DirectoryKind::EmptyReplica => drop(discard(dir.clone(), assignment.group)?),
        DirectoryKind::Unreplicated | DirectoryKind::Nothing => {}
    }
    // Opening the shard moves all of its state into the store, in the newest format.
    let wall = Arc::new(SystemClock::new());
    control::open_parts(config, Arc::clone(&lock), wall, |dir| {
        volumes::open_store(dir, config.store)
    })?;
    Ok(ReplicaStorage::bootstrap(&*volume, assignment, config.store, &exit_on_failure(&dir))?)
}

/// Converts the last replica of a group to an unreplicated store. Does nothing if the data
/// directory holds no replica with data. The caller must hold the directory's lock.
pub(crate) fn convert_to_unreplicated(config: &Config) -> Result<(), RunError> {
    let dir = config.data_dir.join(STORE_DIR);
    match inspect(&*volumes::at(&dir))? {
        DirectoryKind::Replica(_) => convert::dissolve_group(&dir, config.store, false),
        DirectoryKind::EmptyReplica | DirectoryKind::Unreplicated | DirectoryKind::Nothing => {
            Ok(())
        }
    }
}

/// Deletes the store if it is a replica of `group`. If it holds anything else, renames it and
/// returns the new path.
///
/// # Errors
/// The directory is in use, or an I/O operation fails.
pub fn discard_replica(config: &Config, group: u64) -> Result<Option<PathBuf>, RunError> {
    let lock = control::lock(config)?;
    let aside = discard(config.data_dir.join(STORE_DIR), group)?;
    lock.remove_file();
    Ok(aside)
}

fn discard(path: PathBuf, group: u64) -> Result<Option<PathBuf>, OpenError> {
    storage::discard_replica(&*volumes::at(&path), group)
        .map_err(|source| OpenError::Io { path, source })
}
