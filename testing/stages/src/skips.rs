//! Shell. Makes skipped tests visible. Rust's test harness cannot skip a test at run time: it
//! reports one that returns early as passed, and hides its output.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write as _};
use std::process::{Command, ExitStatus};
use std::{env, thread};

use tempfile::NamedTempFile;

use crate::packages;

/// The environment variable that names the file in which `cargo xtask test` collects the skips of a
/// stage, one on each line.
pub const LOG_VARIABLE: &str = "RINGKV_SKIP_LOG";

/// Reports that the current test, or a part of it, cannot run on this machine.
///
/// # Panics
/// Panics if the log cannot be written, because the test would otherwise count as passed.
pub fn record(reason: impl Display) {
    let reason = reason.to_string().replace('\n', " ");
    // The harness names each thread after its test.
    let line = match thread::current().name() {
        Some("main") | None => format!("{reason}\n"),
        Some(test) => format!("{test}: {reason}\n"),
    };
    // Unlike `eprintln!`, this is not captured by the harness.
    let _ = write!(io::stderr(), "skipped: {line}");
    if let Some(path) = env::var_os(LOG_VARIABLE) {
        let log = File::options().create(true).append(true).open(path);
        log.and_then(|mut log| log.write_all(line.as_bytes())).expect("a writable log of skips");
    }
}

/// Runs a command, and lists the skips that it records. If a log is set already, as in a stage,
/// its owner lists them.
pub(crate) fn run_and_list(command: &mut Command) -> io::Result<ExitStatus> {
    let has_own_log = command.get_envs().any(|(name, _)| name == LOG_VARIABLE);
    if has_own_log || env::var_os(LOG_VARIABLE).is_some() {
        return command.status();
    }
    let mut log = NamedTempFile::new()?;
    let status = command.env(LOG_VARIABLE, log.path()).status()?;
    let skips = io::read_to_string(&mut log)?;
    if !skips.is_empty() {
        print!("\n{} skipped:\n{skips}", skips.lines().count());
    }
    Ok(status)
}

/// Whether `program` is installed. If not, records a skip that names its Debian `package`.
#[must_use]
pub fn is_installed(program: &str, package: &str) -> bool {
    let is_found = packages::exists(program);
    if !is_found {
        record(format!("{program} is not installed; on Debian: apt-get install {package}"));
    }
    is_found
}
