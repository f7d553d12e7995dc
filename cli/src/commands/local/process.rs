//! Shell. Runs a host or the router as a child process.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::component::{Component, StopReceiver};
use super::log_file;

/// Runs `program`, or else this program. Returns how it exited, or `None` if it was stopped.
pub(super) async fn run(
    component: &Component,
    program: Option<&Path>,
    arguments: Vec<OsString>,
    stop: &mut StopReceiver,
) -> anyhow::Result<Option<String>> {
    let opened = log_file::writer(&component.log);
    let log = opened.with_context(|| format!("cannot open the log {}", component.log.display()))?;
    let mut command = match program {
        Some(program) => Command::new(program),
        None => shell::program::command().context("cannot locate ringkv")?.into(),
    };
    let mut child = command
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(log.try_clone().context("cannot share the log file")?)
        .stderr(log)
        // Ctrl-C must reach only the supervisor, which stops the processes in the right order.
        .process_group(0)
        .spawn()
        .context("cannot spawn the process")?;
    // The child exits when this pipe closes, so it never outlives the supervisor.
    let stdin = child.stdin.take();
    let status = tokio::select! {
        status = child.wait() => Some(status),
        grace = stop => {
            drop(stdin);
            terminate(component, &mut child, grace.unwrap_or_default()).await;
            None
        }
    };
    Ok(status.map(|status| format!("{}; its log is {}", describe(status), component.log.display())))
}

/// Sends SIGTERM, and kills the process if it has not exited within `grace`.
async fn terminate(component: &Component, child: &mut Child, grace: Duration) {
    let pid = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
    if let Some(pid) = pid
        && let Err(error) = kill_process(pid, Signal::TERM)
    {
        tracing::warn!(name = component.name, %error, "cannot send SIGTERM");
    }
    if timeout(grace, child.wait()).await.is_err() {
        if !grace.is_zero() {
            component.report_slow_stop(grace, "killing it");
        }
        if let Err(error) = child.kill().await {
            component.terminal.eprintln(&format!("cannot kill {}: {error}", component.name));
        }
    }
}

fn describe(status: io::Result<ExitStatus>) -> String {
    let status = match status {
        Ok(status) => status,
        Err(error) => return format!("could not be monitored: {error}"),
    };
    let Some(code) = status.code() else {
        return match status.signal() {
            Some(signal) => format!("was killed by signal {signal}"),
            None => "exited".into(),
        };
    };
    let meaning = match code {
        0 => "clean shutdown",
        64 => "invalid arguments or configuration",
        69 => "a required resource is unavailable",
        74 => "storage error",
        _ => "failure",
    };
    format!("exited with code {code} ({meaning})")
}
