//! Shell. A stage that runs as a child process, so that neither a panic nor a hang ends the suite.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use stages::processes::Stat;
use stages::skips;

use super::schedule::Outcome;
use super::summary;

/// A running stage. Dropping it kills its processes.
pub(super) struct StageProcess {
    child: Child,
    started: Instant,
    timeout: Duration,
    log: PathBuf,
    skips: PathBuf,
    /// The log, positioned after the output that has been printed.
    unprinted: File,
}

impl StageProcess {
    /// Starts a command that writes to `log`. Unlike a pipe, a file cannot block the suite if the
    /// stage leaves a daemon behind.
    pub(super) fn start(
        mut command: Command,
        log: &Path,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        let output =
            File::create(log).with_context(|| format!("cannot create {}", log.display()))?;
        let unprinted = File::open(log)?;
        let skips = std::path::absolute(log.with_extension("skips"))?;
        File::create(&skips)?;
        command.env(skips::LOG_VARIABLE, &skips);
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;
        Ok(Self { child, started: Instant::now(), timeout, log: log.into(), skips, unprinted })
    }

    pub(super) fn print_new_output(&mut self) -> io::Result<()> {
        io::copy(&mut self.unprinted, &mut io::stdout()).map(drop)
    }

    /// Returns the outcome if the stage has exited or exceeded its timeout.
    pub(super) fn poll(&mut self) -> io::Result<Option<Outcome>> {
        let took = self.started.elapsed();
        let cpu_before = reaped_cpu_time();
        let failure = match self.child.try_wait()? {
            Some(status) if status.success() => None,
            Some(status) => {
                let failures = summary::failures(&String::from_utf8_lossy(&fs::read(&self.log)?));
                Some(if failures.is_empty() { status.to_string() } else { failures })
            }
            None if took >= self.timeout => {
                Some(format!("timed out{}", stages::log_tail(Some(&self.log))))
            }
            None => return Ok(None),
        };
        let cpu = reaped_cpu_time().saturating_sub(cpu_before);
        let skips: BTreeSet<String> =
            fs::read_to_string(&self.skips)?.lines().map(str::to_owned).collect();
        Ok(Some(Outcome::Ran { took, cpu, failure, skips: skips.into_iter().collect() }))
    }
}

impl Drop for StageProcess {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            kill_tree(Pid::from_child(&self.child));
            let _ = self.child.wait();
        }
    }
}

/// The CPU time of all children that this process has waited for. It is zero without /proc.
fn reaped_cpu_time() -> Duration {
    Duration::from_secs_f64(Stat::of("self").map_or(0.0, |own| own.children_cpu_seconds))
}

/// Kills a process and its descendants. A process group would not do: the stage has to stay in the
/// terminal's group to receive Ctrl-C, and tests start groups of their own.
fn kill_tree(root: Pid) {
    // Stop it first, so that it neither starts nor reaps a child. It may have exited already.
    let _ = kill_process(root, Signal::STOP);
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok())
        .filter(|id| Stat::of(id).is_some_and(|it| it.parent.cast_signed() == root.as_raw_pid()))
        .filter_map(Pid::from_raw)
        .for_each(kill_tree);
    let _ = kill_process(root, Signal::KILL);
}
