//! Shell. Runs a command when this process ends, however it ends.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};

/// Waits until stdin is closed, then runs its arguments with their output in the file `$0`. It does
/// so as an orphan, because the suite kills all descendants of a stage that times out.
const SCRIPT: &str = r#"exec 3<&0; { read -r _ <&3; "$@" >"$0" 2>&1 && echo succeeded; } &"#;

/// A command that waits for a pipe from this process to close. Unlike a destructor or a signal
/// handler, it runs even after SIGKILL.
pub struct Cleanup {
    shell: Child,
    log: PathBuf,
}

impl Cleanup {
    /// Schedules `command`. It writes to `log`, because the terminal may be gone by then.
    pub fn schedule(command: &Command, log: &Path) -> anyhow::Result<Self> {
        let mut shell = Command::new("sh");
        shell.args(["-c", SCRIPT]).arg(log).arg(command.get_program()).args(command.get_args());
        shell.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        // In a process group of its own, it does not receive Ctrl-C.
        let shell = shell.process_group(0).spawn().context("cannot start sh")?;
        Ok(Self { shell, log: log.to_owned() })
    }

    /// Runs the command now, and waits for it.
    pub fn run(self) -> anyhow::Result<()> {
        let succeeded = self.shell.wait_with_output()?.stdout == b"succeeded\n";
        ensure!(succeeded, "the cleanup failed{}", crate::log_tail(Some(&self.log)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_command_runs_last_and_its_failure_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("a cluster");
        let log = directory.path().join("log");
        let schedule = || Cleanup::schedule(Command::new("rm").arg(&file), &log).unwrap();

        let cleanup = schedule();
        fs::write(&file, "").unwrap();
        cleanup.run().unwrap();
        assert!(!file.exists());

        let error = schedule().run().unwrap_err().to_string();
        assert!(error.contains("a cluster"), "{error}");
    }
}
