//! Shell. Directories that other users of the machine cannot enter.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

/// Creates a directory with mode 0700. Missing parents follow the umask, and an existing directory
/// keeps the mode that its owner chose.
///
/// # Errors
/// The directory or one of its parents cannot be created.
pub fn create(dir: &Path) -> io::Result<()> {
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}
