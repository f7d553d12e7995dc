//! Shell. Finds and signals a cluster's processes through /proc, so that tests do not depend on
//! what the cluster reports about itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;

use anyhow::Context;
pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

use crate::wait::{TIMEOUT, try_until};

/// The inode number of a socket.
pub type SocketNumber = u64;

/// A process found in /proc.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// The process ID.
    pub id: u32,
    /// The command line, starting with the program.
    pub arguments: Vec<String>,
}

impl Process {
    /// Whether the process has this role and name. An empty name matches any process. The role is
    /// the subcommand, or `host` for a `ringkv node` that runs replicas.
    pub fn is(&self, role: &str, name: &str) -> bool {
        let has_host_file = |dir| Path::new(dir).join("host.json").exists();
        let is_host =
            self.option("--group").is_none() && self.option("--data").is_some_and(has_host_file);
        let own = if is_host { Some("host") } else { self.arguments.get(1).map(String::as_str) };
        own == Some(role) && (name.is_empty() || self.shard().as_deref() == Some(name))
    }

    /// The name of the shard or replica that this process runs.
    pub fn shard(&self) -> Option<String> {
        let shard = self.option("--name")?;
        Some(replica_name(shard, self.option("--host").unwrap_or(shard)))
    }

    /// The value of an option, given as `--name value` or `--name=value`. The last occurrence wins,
    /// because a replica's command line is that of its host followed by overrides.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.arguments.iter().enumerate().rev().find_map(|(index, argument)| {
            match argument.strip_prefix(name)? {
                "" => self.arguments.get(index + 1).map(String::as_str),
                value => value.strip_prefix('='),
            }
        })
    }

    /// The environment with which the process was started. It is empty once the process has exited.
    pub fn environment(&self) -> BTreeMap<String, String> {
        let bytes = fs::read(format!("/proc/{}/environ", self.id)).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let variables = text.split('\0').filter_map(|variable| variable.split_once('='));
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Whether the process is still running. A zombie counts as exited.
    pub fn is_alive(&self) -> bool {
        let stat = stat(Path::new(&format!("/proc/{}", self.id)));
        stat.is_some_and(|(state, _)| state != 'Z')
    }
}

/// Names a shard's replica on a host: `shard@host`, or just `shard` if the names are equal.
#[must_use]
pub fn replica_name(shard: &str, host: &str) -> String {
    if shard == host { shard.to_owned() } else { format!("{shard}@{host}") }
}

/// Returns the direct children of a process.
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

/// The state letter (see proc(5)) and parent ID of a process or thread.
fn stat(directory: &Path) -> Option<(char, u32)> {
    let stat = fs::read_to_string(directory.join("stat")).ok()?;
    let mut words = stat.rsplit(") ").next()?.split(' ');
    Some((words.next()?.chars().next()?, words.next()?.parse().ok()?))
}

/// Whether no thread of the process can still run user code. Some may be blocked on I/O.
fn is_stopped(id: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten();
    let mut stats = threads.map(|thread| stat(&thread.path()));
    stats.all(|stat| stat.is_none_or(|(state, _)| matches!(state, 'T' | 't' | 'D' | 'Z' | 'X')))
}

/// Returns the sockets that a process has open.
pub fn sockets_of(id: u32) -> Vec<SocketNumber> {
    let files = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
    let links = files.filter_map(|file| fs::read_link(file.path()).ok());
    links
        .filter_map(|link| link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok())
        .collect()
}

/// Returns the IPv4 addresses on which these processes accept TCP connections.
///
/// # Errors
/// Fails if the kernel's table of sockets cannot be read.
pub fn listeners_of(ids: &[u32]) -> anyhow::Result<BTreeSet<SocketAddrV4>> {
    const LISTEN: &str = "0A";
    let sockets: Vec<SocketNumber> = ids.iter().copied().flat_map(sockets_of).collect();
    let listener = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [_, local, _, LISTEN, _, _, _, _, _, socket, ..] = words[..] else { return None };
        let (ip, port) = local.split_once(':')?;
        let ip = Ipv4Addr::from(u32::from_str_radix(ip, 16).ok()?.to_ne_bytes());
        let address = SocketAddrV4::new(ip, u16::from_str_radix(port, 16).ok()?);
        sockets.contains(&socket.parse().ok()?).then_some(address)
    };
    Ok(fs::read_to_string("/proc/net/tcp")?.lines().filter_map(listener).collect())
}

/// Sends a signal to a process.
///
/// # Errors
/// Fails if the process does not exist.
pub fn send(id: u32, signal: Signal) -> anyhow::Result<()> {
    let pid = i32::try_from(id).ok().and_then(Pid::from_raw).context("no such process id")?;
    kill_process(pid, signal).with_context(|| format!("cannot send {signal:?} to {id}"))
}

/// Sends SIGSTOP and waits until every thread has stopped.
///
/// # Errors
/// Fails if the process does not exist or does not stop in time.
pub fn freeze(id: u32) -> anyhow::Result<()> {
    send(id, Signal::STOP)?;
    try_until(&format!("process {id} has stopped"), TIMEOUT, || Ok(is_stopped(id)))
}
