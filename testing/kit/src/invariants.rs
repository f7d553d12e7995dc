//! Shell. Enables ringkv's checks of its internal invariants, and finds violations in its logs. A
//! test would otherwise miss them, because a supervisor restarts the process that aborts.

use std::path::PathBuf;
use std::process::Command;
use std::{fs, thread};

use anyhow::bail;

/// How the panic message of `invariant!` starts.
const MESSAGE: &str = "invariant violated: ";

/// Enables the checks in the command's process and in all its descendants.
pub fn enable(command: &mut Command) -> &mut Command {
    command.env(invariant::VARIABLE, "1")
}

/// Searches log files, and directories of them. Missing ones are ignored.
///
/// # Errors
/// Fails with the first violation.
pub fn check(logs: &[PathBuf]) -> anyhow::Result<()> {
    let entries = logs.iter().flat_map(fs::read_dir).flatten().flatten();
    let paths = logs.iter().cloned().chain(entries.map(|entry| entry.path()));
    for path in paths.filter(|path| path.is_file()) {
        let bytes = fs::read(&path).unwrap_or_default();
        if let Some((_, rest)) = String::from_utf8_lossy(&bytes).split_once(MESSAGE) {
            bail!("{}: {MESSAGE}{}", path.display(), rest.lines().next().unwrap_or_default());
        }
    }
    Ok(())
}

/// Like [`check`], for a destructor.
///
/// # Panics
/// Panics on a violation. If the thread is panicking already, only prints it.
pub fn assert_held(logs: &[PathBuf]) {
    if let Err(violation) = check(logs) {
        assert!(thread::panicking(), "{violation}");
        eprintln!("{violation}");
    }
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    #[test]
    fn the_message_of_the_macro_is_found_in_a_directory_of_logs() {
        let directory = tempfile::tempdir().unwrap();
        let logs = [directory.path().to_owned()];
        fs::write(directory.path().join("router.log"), "started\n").unwrap();
        assert_held(&logs);

        invariant::enable();
        let panic = catch_unwind(|| invariant::invariant!(logs.is_empty(), "{} log", logs.len()));
        let message = panic.unwrap_err().downcast::<String>().unwrap();
        fs::write(directory.path().join("kv-0.log"), format!("{message}\nstarted\n")).unwrap();
        assert!(check(&logs).unwrap_err().to_string().ends_with(&format!("kv-0.log: {message}")));
        assert!(catch_unwind(|| assert_held(&logs)).is_err());
    }
}
