//! Shell. Starts the cluster's background processes, records their PIDs, and stops them.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use stages::processes::Stat;

use crate::layout::Layout;
use crate::programs::Program;
use crate::records::{Record, is_shim_of, parse_records};
use crate::wait::{self, Poll};

const KILL_TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a program in the background and records its PID.
pub(crate) fn start(layout: &Layout, program: &Program) -> anyhow::Result<()> {
    let path = layout.log(&program.name);
    let log = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    // A new session shields the daemon from terminal signals. `setsid` and `nsenter` both exec the
    // next program, so the PID stays the same.
    let mut command = Command::new("setsid");
    if let Some(node) = program.node {
        // `ip netns exec` would mount a /sys that lacks the cgroups.
        command.arg("nsenter").arg(format!("--net=/run/netns/{}", node.namespace()));
    }
    let child = command
        .arg(&program.binary)
        .args(&program.arguments)
        .current_dir(&layout.directory)
        .stdin(Stdio::null())
        .stdout(log.try_clone().context("cannot share the log")?)
        .stderr(log)
        .spawn()
        .with_context(|| format!("cannot start {}", program.name))?;
    let pid = i32::try_from(child.id()).context("PID out of range")?;
    let started = started(pid).with_context(|| format!("{} exited immediately", program.name))?;
    let record = Record { name: program.name.clone(), pid, started };
    let mut records = OpenOptions::new().create(true).append(true).open(records_path(layout))?;
    records.write_all(record.line().as_bytes()).context("cannot record the process")
}

/// Reads the records of all started processes.
pub(crate) fn records(layout: &Layout) -> Vec<Record> {
    parse_records(&fs::read_to_string(records_path(layout)).unwrap_or_default())
}

/// Whether the recorded process is still running. A reused PID does not count.
pub(crate) fn is_alive(record: &Record) -> bool {
    started(record.pid) == Some(record.started)
}

/// Kills the processes and waits for them to exit. They have no state worth saving.
pub(crate) fn stop(records: &[Record]) -> anyhow::Result<()> {
    for record in records.iter().filter(|record| is_alive(record)) {
        kill(record.pid)?;
    }
    wait::until("processes to exit", KILL_TIMEOUT, None, || {
        let alive = records.iter().find(|record| is_alive(record));
        Ok(alive.map_or(Poll::Ready(()), |record| Poll::Pending(record.name.clone())))
    })
}

/// Kills a program and removes its record.
pub(crate) fn remove(layout: &Layout, program: &Program) -> anyhow::Result<()> {
    let (own, others): (Vec<_>, Vec<_>) =
        records(layout).into_iter().partition(|record| record.name == program.name);
    stop(&own)?;
    Ok(fs::write(records_path(layout), others.iter().map(Record::line).collect::<String>())?)
}

/// Kills the shims of the containerd at `socket`. Shims outlive containerd itself.
pub(crate) fn kill_shims(socket: &Path) -> anyhow::Result<()> {
    wait::until("containerd's shims to exit", KILL_TIMEOUT, None, || {
        let shims = shims_of(socket);
        for pid in &shims {
            kill(*pid)?;
        }
        Ok(Poll::ready_if(shims.is_empty(), "some shims are still running"))
    })
}

/// Sends SIGKILL. Succeeds if the process has already exited.
pub(crate) fn kill(pid: i32) -> anyhow::Result<()> {
    let pid = Pid::from_raw(pid).context("invalid PID")?;
    match kill_process(pid, Signal::KILL) {
        Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
        Err(error) => Err(error).context("cannot kill the process"),
    }
}

fn shims_of(socket: &Path) -> Vec<i32> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let is_shim = |pid: &i32| {
        let command_line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        is_shim_of(&command_line, socket)
    };
    pids.filter(is_shim).collect()
}

fn started(pid: i32) -> Option<u64> {
    Some(Stat::of(pid)?.started)
}

fn records_path(layout: &Layout) -> PathBuf {
    layout.path("processes")
}
