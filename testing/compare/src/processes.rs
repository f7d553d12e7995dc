//! Shell. The processes of a measurement: started, looked at, and ended whatever happens.

mod proc_files;

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use stages::processes::Stat;
pub(crate) use stages::processes::output_of;
use stages::{end_of_log, release};
use tempfile::TempDir;

pub(crate) use proc_files::Memory;

/// How long a process may take to end in order.
const ENDS_WITHIN: Duration = Duration::from_secs(15);
const BETWEEN_LOOKS: Duration = Duration::from_millis(10);

/// An empty directory for the data of a task, on the disk of the builds. It goes away with this
/// value, or at the next start if the task is killed.
pub(crate) fn data_directory(task: &str) -> anyhow::Result<TempDir> {
    let parent = release::target_directory();
    let _ = fs::remove_dir_all(parent.join(task));
    let directory = tempfile::Builder::new().prefix(task).rand_bytes(0).tempdir_in(&parent);
    directory.with_context(|| format!("no directory {task} in {}", parent.display()))
}

/// Ports that were free a moment ago.
pub(crate) fn free_ports<const N: usize>() -> io::Result<[u16; N]> {
    let listeners = [(); N].map(|()| TcpListener::bind(("127.0.0.1", 0)));
    let mut ports = [0; N];
    for (port, listener) in ports.iter_mut().zip(listeners) {
        *port = listener?.local_addr()?.port();
    }
    Ok(ports)
}

/// Looks until the condition holds; an error of it is the end.
pub(crate) fn wait_until(
    what: &str,
    within: Duration,
    mut holds: impl FnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let began = Instant::now();
    while !holds()? {
        ensure!(began.elapsed() < within, "not within {} s: {what}", within.as_secs());
        sleep(BETWEEN_LOOKS);
    }
    Ok(())
}

/// A command that is killed if it takes longer.
pub(crate) fn command(program: impl AsRef<OsStr>, within: Duration) -> Command {
    let mut command = Command::new("timeout");
    command.args(["--foreground", "--signal=KILL", &within.as_secs().to_string()]).arg(program);
    command
}

/// A process that ends with this value, and with this program.
pub(crate) struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts it in a directory of its own name, where its output goes too.
    pub(crate) fn start<'a>(
        name: &str,
        parent: &Path,
        program: impl AsRef<OsStr>,
        words: impl IntoIterator<Item = &'a str>,
    ) -> anyhow::Result<Self> {
        let directory = parent.join(name);
        fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        let log = directory.join("log");
        let output = File::create(&log).with_context(|| log.display().to_string())?;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]).arg(program).args(words);
        command.current_dir(&directory).stdin(Stdio::null());
        command.stdout(output.try_clone()?).stderr(output);
        let child = command.spawn().with_context(|| format!("cannot start {name}"))?;
        Ok(Self { name: name.to_owned(), child, log })
    }

    /// Its process id.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// What it has printed.
    pub(crate) fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Whether it has not ended.
    pub(crate) fn is_running(&mut self) -> anyhow::Result<bool> {
        Ok(self.child.try_wait()?.is_none())
    }

    /// Waits until it is ready; fails if it ends before, or takes too long.
    pub(crate) fn wait_ready(
        &mut self,
        within: Duration,
        is_ready: impl Fn(&Self) -> bool,
    ) -> anyhow::Result<()> {
        let waited = wait_until("ready", within, || {
            if let Some(status) = self.child.try_wait()? {
                bail!("it has ended: {status}");
            }
            Ok(is_ready(self))
        });
        waited.with_context(|| format!("{}{}", self.name, end_of_log(Some(&self.log))))
    }

    /// Waits until it has ended well.
    pub(crate) fn wait_for_success(&mut self, within: Duration) -> anyhow::Result<()> {
        wait_until(&format!("the end of {}", self.name), within, || Ok(!self.is_running()?))?;
        let status = self.child.wait()?;
        ensure!(status.success(), "{}: {status}{}", self.name, end_of_log(Some(&self.log)));
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if matches!(self.is_running(), Ok(true)) {
            let _ = signal(self.id(), Signal::TERM);
        }
        if wait_until("its end", ENDS_WITHIN, || Ok(!self.is_running()?)).is_err() {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// Sends a signal to a process.
pub(crate) fn signal(pid: u32, signal: Signal) -> anyhow::Result<()> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).context("no process id")?;
    Ok(kill_process(pid, signal)?)
}

/// The children of a process whose first argument is that word, and their children likewise.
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

/// Seconds of processor time that these processes have used; an error if one of them has ended.
pub(crate) fn cpu_seconds(pids: &[u32]) -> anyhow::Result<f64> {
    pids.iter().map(|pid| Ok(stat_of(*pid)?.cpu_seconds)).sum()
}

/// The same of all commands that have ended.
pub(crate) fn cpu_seconds_of_ended() -> anyhow::Result<f64> {
    Ok(stat_of(std::process::id())?.children_cpu_seconds)
}

/// What a process has in memory.
pub(crate) fn memory_of(pid: u32) -> anyhow::Result<Memory> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    Memory::parse(&status).with_context(|| format!("process {pid} has ended"))
}

/// The same where each page is divided among the processes that share it, so that it adds up.
pub(crate) fn proportional_mib(pid: u32) -> anyhow::Result<f64> {
    let sums = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
    proc_files::mib(&sums, "Pss:").with_context(|| format!("process {pid} has ended"))
}

fn stat_of(pid: u32) -> anyhow::Result<Stat> {
    Stat::of(pid).with_context(|| format!("process {pid} has ended"))
}
