//! Shell. Starts, inspects and reliably stops the child processes of a measurement.

mod proc_files;

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use stages::processes::Stat;
pub(crate) use stages::processes::output_of;
use stages::{log_tail, release};
use tempfile::TempDir;
use testkit::try_until;

pub(crate) use proc_files::Memory;

/// Grace period between SIGTERM and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(15);

/// Creates an empty data directory on the same disk as the build output. It is removed on drop, or
/// by the next run if this process is killed.
pub(crate) fn data_directory(task: &str) -> anyhow::Result<TempDir> {
    data_directory_in(&release::target_directory(), task)
}

/// Like [`data_directory`], on a file system in memory.
pub(crate) fn memory_directory(task: &str) -> anyhow::Result<TempDir> {
    data_directory_in(Path::new("/dev/shm"), &format!("ringkv-{task}"))
}

fn data_directory_in(parent: &Path, task: &str) -> anyhow::Result<TempDir> {
    let _ = fs::remove_dir_all(parent.join(task));
    let directory = tempfile::Builder::new().prefix(task).rand_bytes(0).tempdir_in(parent);
    directory.with_context(|| format!("cannot create {task} in {}", parent.display()))
}

/// Builds a command that is killed if this process dies.
pub(crate) fn bound_to_parent(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).arg(program);
    command
}

/// Builds a command that is killed if it exceeds the timeout.
pub(crate) fn command(program: impl AsRef<OsStr>, timeout: Duration) -> Command {
    let mut command = Command::new("timeout");
    command.args(["--foreground", "--signal=KILL", &timeout.as_secs().to_string()]).arg(program);
    command
}

/// A child process that is stopped on drop, and killed if its parent dies.
pub(crate) struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts a process in `parent/name`, with its output in a log file there.
    pub(crate) fn start<'a>(
        name: &str,
        parent: &Path,
        program: impl AsRef<OsStr>,
        args: impl IntoIterator<Item = &'a str>,
    ) -> anyhow::Result<Self> {
        let directory = parent.join(name);
        fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        let log = directory.join("log");
        let output = File::create(&log).with_context(|| log.display().to_string())?;
        let mut command = bound_to_parent(program);
        command.args(args).current_dir(&directory).stdin(Stdio::null());
        command.stdout(output.try_clone()?).stderr(output);
        let child = command.spawn().with_context(|| format!("cannot start {name}"))?;
        Ok(Self { name: name.to_owned(), child, log })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the process's output so far.
    pub(crate) fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    pub(crate) fn is_running(&mut self) -> anyhow::Result<bool> {
        Ok(self.child.try_wait()?.is_none())
    }

    /// Waits until `is_ready` holds. Fails on timeout or if the process exits first.
    pub(crate) fn wait_ready(
        &mut self,
        timeout: Duration,
        is_ready: impl Fn(&Self) -> bool,
    ) -> anyhow::Result<()> {
        let waited = try_until("it is ready", timeout, || {
            if let Some(status) = self.child.try_wait()? {
                bail!("the process exited: {status}");
            }
            Ok(is_ready(self))
        });
        waited.with_context(|| format!("{}{}", self.name, log_tail(Some(&self.log))))
    }

    /// Waits for the process to exit, and fails unless it succeeds.
    pub(crate) fn wait_for_success(&mut self, timeout: Duration) -> anyhow::Result<()> {
        try_until(&format!("{} has exited", self.name), timeout, || Ok(!self.is_running()?))?;
        let status = self.child.wait()?;
        ensure!(status.success(), "{}: {status}{}", self.name, log_tail(Some(&self.log)));
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if matches!(self.is_running(), Ok(true)) {
            let _ = signal(self.id(), Signal::TERM);
        }
        if try_until("it has exited", GRACE_PERIOD, || Ok(!self.is_running()?)).is_err() {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// Sends a signal to a process.
pub(crate) fn signal(pid: u32, signal: Signal) -> anyhow::Result<()> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).context("invalid PID")?;
    Ok(kill_process(pid, signal)?)
}

/// Returns the descendants of `parent` whose first argument is the subcommand `word`. The search
/// descends only through processes that match.
pub(crate) fn children_of(parent: u32, word: &str) -> Vec<u32> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let is_child = |pid: &u32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let argument = line.split(|byte| *byte == 0).nth(1);
        argument == Some(word.as_bytes()) && stat_of(*pid).is_ok_and(|stat| stat.parent == parent)
    };
    let children: Vec<u32> = pids.filter(is_child).collect();
    children.iter().flat_map(|child| children_of(*child, word)).chain(children.clone()).collect()
}

/// Returns the total CPU time of the processes in seconds. Fails if any of them has exited.
pub(crate) fn cpu_seconds(pids: &[u32]) -> anyhow::Result<f64> {
    pids.iter().map(|pid| Ok(stat_of(*pid)?.cpu_seconds)).sum()
}

/// The CPU time of a process in nanoseconds, where [`cpu_seconds`] has steps of 10 ms. Only what a
/// thread has used between the last reading and its end is counted in such steps.
pub(crate) struct CpuClock {
    pid: u32,
    thread_ns: HashMap<OsString, u64>,
    unseen_seconds: f64,
}

impl CpuClock {
    pub(crate) fn of(pid: u32) -> Self {
        Self { pid, thread_ns: HashMap::new(), unseen_seconds: 0.0 }
    }

    /// Whether a thread is running, or waits for a CPU or a disk.
    pub(crate) fn has_work(&self) -> anyhow::Result<bool> {
        let is_busy = |(_, text): (_, String)| {
            text.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with(['R', 'D']))
        };
        Ok(self.read_threads("stat")?.any(is_busy))
    }

    /// Reads a file of each thread, and returns it with the thread's ID.
    fn read_threads(
        &self,
        name: &'static str,
    ) -> anyhow::Result<impl Iterator<Item = (OsString, String)> + use<>> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid));
        let threads =
            threads.with_context(|| format!("process {} has exited", self.pid))?.flatten();
        Ok(threads.filter_map(move |it| {
            Some((it.file_name(), fs::read_to_string(it.path().join(name)).ok()?))
        }))
    }

    /// Returns the CPU time so far in seconds.
    pub(crate) fn seconds(&mut self) -> anyhow::Result<f64> {
        // This is rounded down and read first, so it exceeds the sum only by unseen time.
        let total_seconds = cpu_seconds(&[self.pid])?;
        let used =
            |(id, text): (_, String)| Some((id, text.split(' ').next()?.parse::<u64>().ok()?));
        self.thread_ns.extend(self.read_threads("schedstat")?.filter_map(used));
        ensure!(!self.thread_ns.is_empty(), "the kernel lacks /proc/PID/schedstat");
        let seen_seconds = self.thread_ns.values().sum::<u64>() as f64 / 1e9;
        self.unseen_seconds = self.unseen_seconds.max(total_seconds - seen_seconds);
        Ok(seen_seconds + self.unseen_seconds)
    }
}

/// Returns the total CPU time of all reaped child processes in seconds.
pub(crate) fn cpu_seconds_of_children() -> anyhow::Result<f64> {
    Ok(stat_of(std::process::id())?.children_cpu_seconds)
}

/// Returns a process's resident memory.
pub(crate) fn memory_of(pid: u32) -> anyhow::Result<Memory> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    Memory::parse(&status).with_context(|| format!("process {pid} has exited"))
}

/// Returns a process's proportional set size (PSS), which can be summed across processes.
pub(crate) fn proportional_mib(pid: u32) -> anyhow::Result<f64> {
    let sums = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
    proc_files::mib(&sums, "Pss:").with_context(|| format!("process {pid} has exited"))
}

/// Returns the number of bytes that a process has caused to be written to disk.
pub(crate) fn written_bytes(pid: u32) -> anyhow::Result<f64> {
    let io = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let bytes = io.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok());
    bytes.with_context(|| format!("process {pid} has exited"))
}

/// Returns the disk space that a directory uses.
pub(crate) fn disk_bytes(directory: &Path) -> anyhow::Result<f64> {
    // If a file disappears during the scan, du fails but still prints the total.
    let output = command("du", Duration::from_secs(60)).arg("-sB1").arg(directory).output()?.stdout;
    let output = String::from_utf8_lossy(&output);
    Ok(output.split_whitespace().next().context("du printed nothing")?.parse()?)
}

/// Waits until servers have finished their background work, and each uses less than a tenth of a
/// core.
pub(crate) fn wait_until_idle(pids: &[u32]) -> anyhow::Result<()> {
    const INTERVAL: Duration = Duration::from_millis(700);
    let used = || pids.iter().map(|pid| cpu_seconds(&[*pid])).collect::<anyhow::Result<Vec<_>>>();
    try_until(&format!("processes {pids:?} are idle"), Duration::from_secs(3_600), || {
        let before = used()?;
        sleep(INTERVAL);
        Ok(used()?.iter().zip(before).all(|(now, then)| now - then < INTERVAL.as_secs_f64() / 10.0))
    })
}

fn stat_of(pid: u32) -> anyhow::Result<Stat> {
    Stat::of(pid).with_context(|| format!("process {pid} has exited"))
}
