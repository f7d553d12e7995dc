//! Shell. Re-executes the running program, even after its file has been replaced or deleted.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

/// On Linux, a link to the running program, which works even after its file is deleted.
const RUNNING: &str = "/proc/self/exe";

/// Returns a command that starts the version of the program that is running now.
///
/// A newer file at the same path is not started: it might not accept this version's arguments, and
/// it would upgrade stored data before anyone has decided to.
///
/// # Errors
/// The path of the running program cannot be determined.
pub fn command() -> io::Result<Command> {
    let inode = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    let path = env::current_exe();
    let Some(running) = inode(Path::new(RUNNING)) else { return path.map(Command::new) };
    // The path is preferred, because `ps` and `pgrep` name a process after its file.
    if let Some(path) = path.ok().filter(|path| inode(path) == Some(running)) {
        return Ok(Command::new(path));
    }
    let mut command = Command::new(RUNNING);
    command.arg0(env::args_os().next().unwrap_or_default());
    Ok(command)
}
