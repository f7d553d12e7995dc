//! Pure. Parses process records, mounts and CNI cache entries, so that teardown touches only what
//! belongs to the cluster.

use std::path::{Path, PathBuf};

/// A started process. The start time guards against PID reuse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) name: String,
    pub(crate) pid: i32,
    /// Start time, in clock ticks since boot.
    pub(crate) started: u64,
}

impl Record {
    /// Formats the record as one line.
    pub(crate) fn line(&self) -> String {
        format!("{} {} {}\n", self.pid, self.started, self.name)
    }
}

/// Parses lines written by [`Record::line`], skipping partially written ones.
pub(crate) fn parse_records(text: &str) -> Vec<Record> {
    let parse = |line: &str| {
        let mut words = line.split_ascii_whitespace();
        let pid = words.next()?.parse().ok()?;
        let started = words.next()?.parse().ok()?;
        Some(Record { name: words.next()?.to_owned(), pid, started })
    };
    text.lines().filter_map(parse).collect()
}

/// Whether the contents of /proc/PID/cmdline belong to a shim of the containerd at `socket`.
pub(crate) fn is_shim_of(command_line: &[u8], socket: &Path) -> bool {
    let mut words = command_line.split(|byte| *byte == 0);
    let program = words.next().unwrap_or_default();
    program.ends_with(b"containerd-shim-runc-v2")
        && words.any(|word| word == socket.as_os_str().as_encoded_bytes())
}

/// A mounted file system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mount {
    pub(crate) target: PathBuf,
    pub(crate) kind: String,
    pub(crate) options: String,
}

/// Parses /proc/mounts, preserving the mount order.
pub(crate) fn parse_mounts(text: &str) -> Vec<Mount> {
    let parse = |line: &str| {
        let mut words = line.split(' ').skip(1);
        let target = PathBuf::from(unescape(words.next()?));
        let kind = words.next()?.to_owned();
        Some(Mount { target, kind, options: words.next()?.to_owned() })
    };
    text.lines().filter_map(parse).collect()
}

/// Lists the mount points at or below `directory`, most recent first.
pub(crate) fn mounts_below<'a>(mounts: &'a [Mount], directory: &Path) -> Vec<&'a Path> {
    let targets = mounts.iter().rev().map(|mount| mount.target.as_path());
    targets.filter(|target| target.starts_with(directory)).collect()
}

/// Lists the mount points of cgroup hierarchies of the given types: `cgroup` (v1) or `cgroup2`.
pub(crate) fn cgroup_hierarchies<'a>(
    mounts: &'a [Mount],
    kinds: &'a [&str],
) -> impl Iterator<Item = &'a Path> {
    let cgroups = mounts.iter().filter(|mount| kinds.contains(&mount.kind.as_str()));
    cgroups.map(|mount| mount.target.as_path())
}

/// Whether the cgroup v1 memory controller is mounted.
pub(crate) fn has_memory_hierarchy(mounts: &[Mount]) -> bool {
    mounts.iter().any(|mount| {
        mount.kind == "cgroup" && mount.options.split(',').any(|option| option == "memory")
    })
}

/// Extracts the path of a pod's network namespace from its CNI cache entry.
pub(crate) fn namespace_of_attachment(json: &str) -> Option<&str> {
    let values = json.split("\"sandbox\":").skip(1);
    let mut paths =
        values.filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next());
    paths.find(|path| path.contains("/run/netns/cni-") && !path.contains(".."))
}

/// Returns the name of the CNI cache entry for the same pod's loopback interface.
pub(crate) fn loopback_of_attachment(name: &str) -> Option<String> {
    let (_, container) = name.strip_suffix("-eth0")?.rsplit_once('-')?;
    Some(format!("cni-loopback-{container}-lo"))
}

/// Decodes the octal escapes that /proc/mounts uses for whitespace and backslashes.
fn unescape(text: &str) -> String {
    text.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\")
}
