//! Shell. Starts child processes that never outlive the plugin.
//!
//! A child is killed when its handle is dropped. That does not cover SIGKILL, so on Linux the child
//! also asks the kernel to kill it when the plugin dies. Only unsafe code can make that request
//! between fork and exec, so the child starts as a copy of this program, which makes the request
//! and then executes the real one.

use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io, process};

use anyhow::Context as _;
use shell::exit;
use tokio::process::Command;

use crate::failure::Failure;

/// The program name under which the binary runs [`launch`].
pub(super) const LAUNCHER_NAME: &str = "kubectl-ringkv (launcher)";

/// Finds an executable in PATH.
pub(super) fn find(name: &str) -> Option<PathBuf> {
    let is_executable = |path: &PathBuf| {
        fs::metadata(path).is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    env::split_paths(&env::var_os("PATH")?).map(|dir| dir.join(name)).find(is_executable)
}

/// Returns a command for `program`. Spawn it on the main thread, because the kernel watches the
/// thread rather than the process.
pub(super) fn command(program: &Path) -> Result<Command, Failure> {
    let mut command = shell::program::command().context("cannot find the plugin's own file")?;
    command.arg0(LAUNCHER_NAME).arg(process::id().to_string()).arg(program);
    let mut command = Command::from(command);
    command.kill_on_drop(true);
    Ok(command)
}

/// Replaces this process with the program that [`command`] was given. Returns only on failure.
pub(super) fn launch() -> Failure {
    let mut arguments = env::args_os().skip(1);
    let (parent, program) =
        (arguments.next().unwrap_or_default(), arguments.next().unwrap_or_default());
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL));
    let error = if parent == *std::os::unix::process::parent_id().to_string() {
        process::Command::new(&program).args(arguments).exec()
    } else {
        io::Error::other("the plugin has exited")
    };
    Failure::unavailable(format!("cannot start {}: {error}", program.display()))
}

/// The exit code by which shells report that a signal ended a process.
pub(super) fn exit_code(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(exit::FAILURE)
}
