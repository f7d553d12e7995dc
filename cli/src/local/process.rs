//! Shell. A server or the router as a process of its own.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::log_file;
use super::role::{Role, Stop};

/// Runs this program with the arguments. Returns how it exited, or `None` if it was stopped.
pub(super) async fn run(
    role: &Role,
    arguments: Vec<OsString>,
    stop: &mut Stop,
) -> anyhow::Result<Option<String>> {
    let opened = log_file::writer(&role.log);
    let log = opened.with_context(|| format!("open the log {}", role.log.display()))?;
    let mut child = Command::from(shell::program::command().context("find this program")?)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(log.try_clone().context("open its log")?)
        .stderr(log)
        // A group of its own: Ctrl-C reaches the supervisor alone, which stops all in order.
        .process_group(0)
        .spawn()
        .context("start the process")?;
    // The process ends when this pipe does, so it never outlives its supervisor.
    let stdin = child.stdin.take();
    let status = tokio::select! {
        status = child.wait() => Some(status),
        grace = stop => {
            drop(stdin);
            end(role, &mut child, grace.unwrap_or_default()).await;
            None
        }
    };
    Ok(status.map(|status| format!("{}; its log is {}", describe(status), role.log.display())))
}

/// Asks it to end, and kills it where that takes too long.
async fn end(role: &Role, child: &mut Child, grace: Duration) {
    let pid = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
    if let Some(pid) = pid
        && let Err(error) = kill_process(pid, Signal::TERM)
    {
        tracing::warn!(name = role.name, %error, "cannot ask the process to end");
    }
    if timeout(grace, child.wait()).await.is_err() {
        if !grace.is_zero() {
            role.say_late(grace, "killing it");
        }
        if let Err(error) = child.kill().await {
            role.console.say(&format!("{} cannot be killed: {error}", role.name));
        }
    }
}

fn describe(status: io::Result<ExitStatus>) -> String {
    let status = match status {
        Ok(status) => status,
        Err(error) => return format!("is lost: {error}"),
    };
    let Some(code) = status.code() else {
        return match status.signal() {
            Some(signal) => format!("was killed by signal {signal}"),
            None => "ended".into(),
        };
    };
    let meaning = match code {
        0 => "it ended by itself",
        64 => "wrong arguments or configuration",
        69 => "something that it needs is not available",
        74 => "its storage failed or was refused",
        _ => "it failed",
    };
    format!("ended with code {code} ({meaning})")
}
