//! Shell. Directories and files that other users of the machine cannot read.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use rustix::fs::Mode;

/// Who may access a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Only its owner.
    Owner,
    /// Its owner and its group.
    Group,
}

impl Audience {
    /// The permissions of everyone else.
    const fn mask(self) -> Mode {
        match self {
            Self::Owner => Mode::RWXG.union(Mode::RWXO),
            Self::Group => Mode::RWXO,
        }
    }
}

/// Limits the files that this process and its children create from now on to `audience`.
pub fn set_umask(audience: Audience) {
    rustix::process::umask(audience.mask());
}

/// Removes the access of everyone but `audience` from a directory, and so from all that it holds.
///
/// # Errors
/// The directory does not exist, or others have access and its mode cannot be changed.
pub fn restrict(dir: &Path, audience: Audience) -> io::Result<()> {
    let mode = Mode::from_raw_mode(rustix::fs::stat(dir)?.st_mode);
    if mode.intersects(audience.mask()) {
        rustix::fs::chmod(dir, mode - audience.mask())?;
    }
    Ok(())
}

/// Creates a directory with mode 0700. Missing parents follow the umask, and an existing directory
/// keeps the mode that its owner chose.
///
/// # Errors
/// The directory or one of its parents cannot be created.
pub fn create(dir: &Path) -> io::Result<()> {
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}
