//! Shell. Finds out how much memory the process may use, and uses. Only Linux reports this.

mod budget;

use std::fs::read_to_string;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

pub use budget::{MemoryBudget, Reservation, Reserved, TooLarge};

const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// Returns the size of the machine's memory, in bytes.
pub fn physical_bytes() -> Option<u64> {
    let info = read_to_string("/proc/meminfo").ok()?;
    let total = info.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1_024)
}

/// Returns the lowest memory limit of the process's cgroup and its ancestors, in bytes. In a pod
/// this is the container's limit. Returns `None` unless it is below the machine's memory.
pub fn limit_bytes() -> Option<u64> {
    effective_limit().map(|(limit, _)| limit)
}

/// Returns the anonymous memory of all processes that share [`limit_bytes`], and that limit. The
/// page cache is left out, because it fills whatever is free and is reclaimed on demand.
pub fn used_and_limit_bytes() -> Option<(u64, u64)> {
    let (limit, file) = effective_limit()?;
    let statistics = read_to_string(file.with_file_name("memory.stat")).ok()?;
    Some((anonymous_bytes(&statistics)?, limit))
}

/// Identifies the cgroup that sets [`limit_bytes`], among those of all machines.
pub fn cgroup_id() -> Option<u64> {
    kernel_object_id(effective_limit()?.1.parent()?, None)
}

/// Identifies this process, among those of all containers and machines.
pub fn process_id() -> Option<u64> {
    kernel_object_id(Path::new("/proc/self/ns/pid"), Some(std::process::id()))
}

/// Uses the inode, because paths and PIDs repeat in every container. The result has 53 bits, so
/// that JavaScript reads it exactly.
fn kernel_object_id(path: &Path, pid: Option<u32>) -> Option<u64> {
    let boot = read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let mut hasher = DefaultHasher::new();
    (boot, path.metadata().ok()?.ino(), pid).hash(&mut hasher);
    Some(hasher.finish() >> (u64::BITS - f64::MANTISSA_DIGITS))
}

fn anonymous_bytes(statistics: &str) -> Option<u64> {
    let mut fields = statistics.lines().filter_map(|line| line.split_once(' '));
    fields.find(|(name, _)| matches!(*name, "anon" | "total_rss"))?.1.parse().ok()
}

/// Returns the limit, and the file that sets it.
fn effective_limit() -> Option<(u64, PathBuf)> {
    let memberships = read_to_string("/proc/self/cgroup").ok()?;
    lowest_limit(Path::new(CGROUP_ROOT), &memberships)
        .filter(|(limit, _)| physical_bytes().is_some_and(|physical| *limit < physical))
}

/// A container may see its own cgroup at the root, so files that do not exist are skipped.
fn lowest_limit(root: &Path, memberships: &str) -> Option<(u64, PathBuf)> {
    let files = memberships.lines().filter_map(|line| limit_files(root, line)).flatten();
    files.filter_map(|file| Some((read_to_string(&file).ok()?.trim().parse().ok()?, file))).min()
}

/// Lists the files that may hold a limit, for one line of /proc/self/cgroup.
fn limit_files(root: &Path, membership: &str) -> Option<Vec<PathBuf>> {
    let (controllers, path) = membership.split_once(':')?.1.split_once(":/")?;
    let (mount, files): (_, &[&str]) = match controllers {
        // Above `memory.high`, a process is throttled so hard that it stops answering.
        "" => (root.to_owned(), &["memory.max", "memory.high"]),
        _ if controllers.split(',').any(|it| it == "memory") => {
            (root.join("memory"), &["memory.limit_in_bytes"])
        }
        _ => return None,
    };
    let cgroups = Path::new(path).ancestors().map(|cgroup| mount.join(cgroup));
    Some(cgroups.flat_map(|cgroup| files.iter().map(move |file| cgroup.join(file))).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn usage_excludes_the_page_cache_in_both_versions_of_cgroups() {
        assert_eq!(anonymous_bytes("file 9\nanon_thp 1\nanon 5\n"), Some(5));
        assert_eq!(anonymous_bytes("cache 9\nrss 2\ntotal_rss 5\n"), Some(5));
    }

    #[test]
    fn the_lowest_limit_on_the_path_applies_in_both_versions_of_cgroups() {
        let root = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("pod/memory.max", "2000\n"),
            ("pod/app/memory.max", "max\n"),
            ("pod/throttled/memory.high", "1500\n"),
            ("memory/memory.limit_in_bytes", "9000\n"),
            ("memory/pod/memory.limit_in_bytes", "3000\n"),
        ] {
            fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            fs::write(root.path().join(file), limit).unwrap();
        }
        let limit = |memberships| lowest_limit(root.path(), memberships).map(|(limit, _)| limit);
        assert_eq!(limit("0::/pod/app\n"), Some(2_000));
        assert_eq!(limit("0::/pod/throttled\n"), Some(1_500));
        assert_eq!(limit("5:cpu,cpuacct:/other\n4:memory:/pod\n0::/\n"), Some(3_000));
        assert_eq!(limit("4:memory:/docker/not-mounted\n"), Some(9_000));
        assert_eq!(limit("0::/\n"), None);
    }
}
