//! Shell. Operations on the data directory of a replica that is not running.

use std::path::PathBuf;
use std::sync::Arc;

use engine::ends_process;
use shell::clock::SystemClock;
use store::{OpenError, Store};

use super::storage::{CopyDisk, Holds, holds};
use super::{alone, storage};
use crate::config::{Config, Seat};
use crate::control;
use crate::control::STORE_DIR;
use crate::run_error::RunError;

/// Bootstraps a group with this data directory as its only member. The directory may be empty, or
/// hold an unreplicated store or a replica of another group; its data is preserved. Idempotent.
///
/// # Errors
/// The directory belongs to another shard, or cannot be opened or written.
pub fn found_group(config: &Config, seat: Seat) -> Result<(), RunError> {
    let (lock, dir) = (control::lock(config)?, config.data_dir.join(STORE_DIR));
    match holds(&dir)? {
        Holds::Copy(found) if found == seat => return Ok(()),
        Holds::Copy(_) => alone::end_group(&dir, config.store, true)?,
        Holds::EmptyCopy => drop(discard(dir.clone(), seat.group)?),
        Holds::Alone | Holds::Nothing => {}
    }
    // Opening the shard moves all of its state into the store, in the newest format.
    let wall = Arc::new(SystemClock::new());
    control::open_parts(config, Arc::clone(&lock), wall, |dir| Store::open(dir, config.store))?;
    Ok(CopyDisk::found(&dir, seat, config.store, &ends_process(&dir))?)
}

/// If this data directory, which is locked, holds the last replica of a group, converts it to an
/// unreplicated store.
pub(crate) fn convert_to_unreplicated(config: &Config) -> Result<(), RunError> {
    let dir = config.data_dir.join(STORE_DIR);
    match holds(&dir)? {
        Holds::Copy(_) => alone::end_group(&dir, config.store, false),
        Holds::EmptyCopy | Holds::Alone | Holds::Nothing => Ok(()),
    }
}

/// Deletes the data directory's replica of `group`. Any other data is renamed instead of deleted,
/// and its new path is returned.
///
/// # Errors
/// The directory is in use, or an I/O operation fails.
pub fn discard_copy(config: &Config, group: u64) -> Result<Option<PathBuf>, RunError> {
    let lock = control::lock(config)?;
    let aside = discard(config.data_dir.join(STORE_DIR), group)?;
    lock.remove_file();
    Ok(aside)
}

fn discard(path: PathBuf, group: u64) -> Result<Option<PathBuf>, OpenError> {
    storage::discard_copy(&path, group).map_err(|source| OpenError::Io { path, source })
}
