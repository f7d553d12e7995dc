//! Shell. The directory of a copy as a whole: whose it is, and how it is replaced or removed so
//! that a crash leaves no half of it.

use std::path::{Path, PathBuf};
use std::{fs, io};

use engine::durable_file::{if_there, sync_dir};
use engine::format::{self, ENGINE_DIR};
use shell::clock::{Clock as _, SystemClock};
use store::OpenError;

use super::remembered::{Content, Remembered};
use crate::config::Seat;

/// Holds files of other copies while they arrive.
pub(super) const INCOMING_DIR: &str = "incoming";
/// All of them have, and take the place of the engine's at the next start.
pub(super) const NEXT_ENGINE_DIR: &str = "engine.next";

/// What the directory of a store holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Holds {
    /// No store.
    Nothing,
    /// A copy that is still to be filled.
    EmptyCopy,
    /// One of several copies.
    Copy(Seat),
    /// The only copy of a server.
    Alone,
}

/// Looks, and changes nothing.
pub(crate) fn holds(dir: &Path) -> Result<Holds, OpenError> {
    Ok(match Remembered::load(dir)? {
        Some(Remembered { content: Content::Empty, .. }) => Holds::EmptyCopy,
        Some(Remembered { seat, .. }) => Holds::Copy(seat),
        None if format::is_finished(dir) => Holds::Alone,
        None => Holds::Nothing,
    })
}

/// Deletes the copy of this group. Other data may be the last of its kind: that is renamed, to the
/// path that is given back.
pub(crate) fn discard(dir: &Path, group: u64) -> io::Result<Option<PathBuf>> {
    match holds(dir) {
        Ok(Holds::Nothing) => Ok(None),
        Ok(Holds::EmptyCopy) => remove(dir).map(|()| None),
        Ok(Holds::Copy(seat)) if seat.group == group => remove(dir).map(|()| None),
        _ => {
            let aside = dir.with_extension(format!("aside-{}", SystemClock::new().unix_ms()));
            fs::rename(dir, &aside).map(|()| Some(aside))
        }
    }
}

pub(super) fn remove(dir: &Path) -> io::Result<()> {
    let gone = dir.with_extension("gone");
    if_there(fs::remove_dir_all(&gone))?;
    fs::rename(dir, &gone)?;
    fs::remove_dir_all(gone)
}

/// Puts files in their place that have all arrived, and removes others.
pub(super) fn finish_filling(dir: &Path) -> io::Result<()> {
    if_there(fs::remove_dir_all(dir.join(INCOMING_DIR)))?;
    let (next, engine) = (dir.join(NEXT_ENGINE_DIR), dir.join(ENGINE_DIR));
    if next.try_exists()? {
        // The new files must not be lost once the old ones are.
        sync_dir(dir)?;
        if_there(fs::remove_dir_all(&engine))?;
        fs::rename(next, engine)?;
    }
    // In any case: a process may have died between renaming its vote into place and syncing that.
    sync_dir(dir)
}
