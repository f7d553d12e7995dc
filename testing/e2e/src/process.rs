//! Shell. The processes of a cluster, found in /proc, so that no test has to believe what the
//! cluster says about itself.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};
use stages::packages;

use crate::wait;

/// How long killed processes may take to be gone.
const GONE_WITHIN: Duration = Duration::from_secs(60);
/// Between two looks at whether one stands still.
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// The number of a socket, as the kernel has it.
pub(crate) type SocketNumber = u64;

/// A process that another one started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// Its number.
    pub id: u32,
    arguments: Vec<String>,
}

impl Process {
    /// Whether it has this role and, unless empty, this name. The role is its subcommand, or `host`
    /// for a `node` that runs replicas instead of serving a shard itself.
    pub(crate) fn is(&self, role: &str, name: &str) -> bool {
        let has_host_file = |dir| Path::new(dir).join("host.json").exists();
        let is_host =
            self.option("--group").is_none() && self.option("--data").is_some_and(has_host_file);
        let own = if is_host { Some("host") } else { self.arguments.get(1).map(String::as_str) };
        own == Some(role) && (name.is_empty() || self.server().as_deref() == Some(name))
    }

    /// The server that it is, or the copy of one.
    pub(crate) fn server(&self) -> Option<String> {
        let server = self.option("--name")?;
        Some(copy_name(server, self.option("--host").unwrap_or(server)))
    }

    /// The last value of an option, as `--name value` or `--name=value`. A replica has the options
    /// of its host first.
    pub(crate) fn option(&self, name: &str) -> Option<&str> {
        self.arguments.iter().enumerate().rev().find_map(|(index, argument)| {
            match argument.strip_prefix(name)? {
                "" => self.arguments.get(index + 1).map(String::as_str),
                value => value.strip_prefix('='),
            }
        })
    }

    /// Whether it still runs: a process that has ended and whose parent has not looked is gone.
    fn is_alive(&self) -> bool {
        let stat = stat(Path::new(&format!("/proc/{}", self.id)));
        stat.is_some_and(|(state, _)| state != 'Z')
    }
}

/// What the copy of a server on a host is called.
#[must_use]
pub fn copy_name(server: &str, host: &str) -> String {
    if server == host { server.to_owned() } else { format!("{server}@{host}") }
}

/// Whether there is such a program; says so if not, with the package of Debian that has it, or
/// fails where the variable is set that forbids to skip anything.
///
/// # Errors
/// It has to be there, and is not.
pub fn is_installed(program: &str, package: &str, required: &str) -> anyhow::Result<bool> {
    let found = packages::is_there(program);
    if !found {
        let advice = format!("{program} is not installed; on Debian: apt-get install {package}");
        ensure!(env::var_os(required).is_none(), "{advice}");
        println!("    skipped: {advice}");
    }
    Ok(found)
}

/// Waits until none of the processes runs any more.
///
/// # Errors
/// One of them does not end.
pub async fn wait_gone(processes: &[Process]) -> anyhow::Result<()> {
    wait::until("the processes of the cluster end", GONE_WITHIN, async || {
        let alive: Vec<u32> = processes.iter().filter(|p| p.is_alive()).map(|p| p.id).collect();
        if alive.is_empty() { Ok(()) } else { Err(alive) }
    })
    .await
}

/// The processes that a process started. Looks through /proc.
#[must_use]
pub fn children_of(parent: u32) -> Vec<Process> {
    let children = parents().into_iter().filter(|(_, its_parent)| *its_parent == parent);
    children.map(|(id, _)| process(id)).collect()
}

/// The children and grandchildren of a process: the router, the hosts and their replicas.
#[must_use]
pub fn descendants_of(ancestor: u32) -> Vec<Process> {
    let parents = parents();
    let is_ours = |parent: &u32| *parent == ancestor || parents.get(parent) == Some(&ancestor);
    parents.iter().filter(|(_, parent)| is_ours(parent)).map(|(id, _)| process(*id)).collect()
}

/// The parent of every process.
fn parents() -> BTreeMap<u32, u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|it| Some((it.file_name().to_str()?.parse().ok()?, stat(&it.path())?.1)))
        .collect()
}

fn process(id: u32) -> Process {
    let line = fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default();
    let arguments = line.split(|byte| *byte == 0).filter(|word| !word.is_empty());
    let arguments = arguments.map(|word| String::from_utf8_lossy(word).into_owned()).collect();
    Process { id, arguments }
}

/// What a process or a thread does, as a letter of proc(5), and the process that started it.
fn stat(directory: &Path) -> Option<(char, u32)> {
    let stat = fs::read_to_string(directory.join("stat")).ok()?;
    let mut words = stat.rsplit(") ").next()?.split(' ');
    Some((words.next()?.chars().next()?, words.next()?.parse().ok()?))
}

/// Whether no thread of a stopped process executes anything of its own any more; some may still
/// wait in the kernel for a device.
fn stands_still(id: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten();
    let mut stats = threads.map(|thread| stat(&thread.path()));
    stats.all(|stat| stat.is_none_or(|(state, _)| matches!(state, 'T' | 't' | 'D' | 'Z' | 'X')))
}

/// Every socket that a process has.
pub(crate) fn sockets_of(id: u32) -> Vec<SocketNumber> {
    let files = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
    let links = files.filter_map(|file| fs::read_link(file.path()).ok());
    links
        .filter_map(|link| link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok())
        .collect()
}

/// Sends a signal to a process.
///
/// # Errors
/// There is no such process.
pub fn send(id: u32, signal: Signal) -> anyhow::Result<()> {
    let pid = i32::try_from(id).ok().and_then(Pid::from_raw).context("no such process id")?;
    kill_process(pid, signal).with_context(|| format!("cannot send {signal:?} to {id}"))
}

/// Stops a process (SIGSTOP), and waits until it stands still.
///
/// # Errors
/// There is none, or it does not stop.
pub fn freeze(id: u32) -> anyhow::Result<()> {
    send(id, Signal::STOP)?;
    let deadline = Instant::now() + GONE_WITHIN;
    while !stands_still(id) {
        ensure!(Instant::now() < deadline, "process {id} does not stop");
        std::thread::sleep(LOOK_EVERY);
    }
    Ok(())
}
