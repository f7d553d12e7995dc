//! Shell. Cgroups of version 1 or 2, which limit a process as a pod's memory or CPU limit does.
//! They require root.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{self, Command};

use anyhow::{Context as _, ensure};

const MOUNT: &str = "/sys/fs/cgroup";
const CPU_PERIOD_MICROS: u64 = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// A cgroup that is removed when it is dropped, if it is empty by then.
#[derive(Debug)]
pub struct Cgroup {
    path: PathBuf,
    version: Version,
}

impl Cgroup {
    /// Creates a cgroup that may use `limit_mib`, and no swap.
    pub fn create(name: &str, limit_mib: u64) -> anyhow::Result<Self> {
        let group = Self::create_in("memory", name)?;
        let swap = group.by_version("memory.swappiness", "memory.swap.max");
        // A kernel without swap lacks the second file.
        if group.path.join(swap).exists() {
            group.write(swap, 0)?;
        }
        group.set_limit(limit_mib)?;
        Ok(group)
    }

    /// Creates a cgroup that may use `percent` of one core in every period of 100 ms.
    pub fn with_cpu_quota(name: &str, percent: u64) -> anyhow::Result<Self> {
        let group = Self::create_in("cpu", name)?;
        let quota_micros = CPU_PERIOD_MICROS * percent / 100;
        match group.version {
            Version::V1 => {
                group.write("cpu.cfs_period_us", CPU_PERIOD_MICROS)?;
                group.write("cpu.cfs_quota_us", quota_micros)?;
            }
            Version::V2 => group.write("cpu.max", format!("{quota_micros} {CPU_PERIOD_MICROS}"))?,
        }
        Ok(group)
    }

    fn create_in(controller: &str, name: &str) -> anyhow::Result<Self> {
        let memberships = fs::read_to_string("/proc/self/cgroup")?;
        let (parent, version) = find_parent(Path::new(MOUNT), &memberships, controller)?;
        let path = parent.join(format!("ringkv-{}-{name}", process::id()));
        fs::create_dir(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self { path, version })
    }

    /// The cgroup's directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Changes the memory limit.
    pub fn set_limit(&self, limit_mib: u64) -> anyhow::Result<()> {
        self.write(self.by_version("memory.limit_in_bytes", "memory.max"), limit_mib << 20)
    }

    /// Returns a command that starts `program` inside the cgroup.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ > "$0/cgroup.procs" && exec "$@""#]);
        command.arg(&self.path).arg(program);
        command
    }

    /// Moves a running process into the cgroup, along with the memory that it has allocated.
    pub fn adopt(&self, process: u32) -> anyhow::Result<()> {
        // Version 2 and recent kernels move no charges, which leaves out only the first few MiB.
        let _ = self.write("memory.move_charge_at_immigrate", 1);
        self.write("cgroup.procs", process)
    }

    /// The number of processes that the kernel has killed for exceeding the limit.
    pub fn n_kills(&self) -> anyhow::Result<u64> {
        self.read(self.by_version("memory.oom_control", "memory.events"), "oom_kill ")
    }

    /// The anonymous memory in use, which the kernel cannot reclaim.
    pub fn anonymous_mib(&self) -> anyhow::Result<u64> {
        Ok(self.read("memory.stat", self.by_version("total_rss ", "anon "))? >> 20)
    }

    /// Describes how often the CPU quota has stopped the processes.
    pub fn throttling(&self) -> anyhow::Result<String> {
        let (label, per_second) =
            self.by_version(("throttled_time ", 1_000_000_000), ("throttled_usec ", 1_000_000));
        Ok(format!(
            "throttled in {} of {} periods, for {} core-seconds",
            self.read("cpu.stat", "nr_throttled ")?,
            self.read("cpu.stat", "nr_periods ")?,
            self.read("cpu.stat", label)? / per_second,
        ))
    }

    fn by_version<T>(&self, v1: T, v2: T) -> T {
        match self.version {
            Version::V1 => v1,
            Version::V2 => v2,
        }
    }

    fn write(&self, file: &str, value: impl Display) -> anyhow::Result<()> {
        fs::write(self.path.join(file), value.to_string()).with_context(|| file.to_owned())
    }

    fn read(&self, file: &str, label: &str) -> anyhow::Result<u64> {
        let text = fs::read_to_string(self.path.join(file))?;
        let value = text.lines().find_map(|line| line.strip_prefix(label));
        Ok(value.with_context(|| format!("{file} lacks {label}"))?.parse()?)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.path);
    }
}

/// Finds the cgroup below which new ones get `controller`, given the text of /proc/self/cgroup.
///
/// In version 1, that is this process's own cgroup. In version 2, a cgroup with processes cannot
/// pass on controllers, so it is the nearest ancestor that already does, or else the root.
fn find_parent(
    mount: &Path,
    memberships: &str,
    controller: &str,
) -> anyhow::Result<(PathBuf, Version)> {
    let own_cgroup = |wanted: &str| {
        memberships.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let path = Path::new(path.trim_start_matches('/'));
            controllers.split(',').any(|name| name == wanted).then_some(path)
        })
    };
    if let Some(own) = own_cgroup(controller) {
        return Ok((mount.join(controller).join(own), Version::V1));
    }
    let own = own_cgroup("").with_context(|| format!("no cgroup has a {controller} controller"))?;
    let control_file = |cgroup: &Path| cgroup.join("cgroup.subtree_control");
    let passes_it_on = |cgroup: &PathBuf| {
        let enabled = fs::read_to_string(control_file(cgroup)).unwrap_or_default();
        enabled.split_whitespace().any(|name| name == controller)
    };
    if let Some(parent) = own.ancestors().map(|path| mount.join(path)).find(passes_it_on) {
        return Ok((parent, Version::V2));
    }
    // Only the machine's root lacks this file, and only there may processes and controllers mix.
    let is_in_container = mount.join("cgroup.type").exists();
    ensure!(!is_in_container, "this container does not pass on the {controller} controller");
    fs::write(control_file(mount), format!("+{controller}"))
        .with_context(|| format!("cannot enable the {controller} controller"))?;
    Ok((mount.to_owned(), Version::V2))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{TIMEOUT, try_until};

    #[test]
    fn the_parent_is_the_nearest_cgroup_that_can_pass_on_the_controller() {
        let directory = tempfile::tempdir().unwrap();
        let mount = directory.path();
        let find = |memberships, controller| find_parent(mount, memberships, controller).unwrap();
        let hybrid = "4:memory:/job\n2:cpuset:/\n1:cpu,cpuacct:/a\n0::/b\n";
        assert_eq!(find(hybrid, "memory"), (mount.join("memory/job"), Version::V1));
        assert_eq!(find(hybrid, "cpu"), (mount.join("cpu/a"), Version::V1));

        fs::create_dir_all(mount.join("user.slice/session.scope")).unwrap();
        fs::write(mount.join("user.slice/cgroup.subtree_control"), "cpuset memory\n").unwrap();
        let unified = "0::/user.slice/session.scope\n";
        assert_eq!(find(unified, "memory"), (mount.join("user.slice"), Version::V2));
        assert_eq!(find(unified, "cpu"), (mount.to_owned(), Version::V2));
        assert_eq!(fs::read_to_string(mount.join("cgroup.subtree_control")).unwrap(), "+cpu");

        fs::write(mount.join("cgroup.type"), "domain\n").unwrap();
        assert!(find_parent(mount, "0::/\n", "memory").is_err());
    }

    #[test]
    fn a_process_is_killed_for_exceeding_the_memory_limit() {
        let group = match Cgroup::create("memory-test", 16) {
            Ok(group) => group,
            Err(error) => return stages::skips::record(format!("cgroups need root: {error:#}")),
        };
        let fills_buffer = |size: &str| {
            let mut dd = group.command(Path::new("dd"));
            let arguments = ["if=/dev/zero", "of=/dev/null", "count=1", &format!("bs={size}")];
            dd.args(arguments).output().unwrap().status.success()
        };
        assert!(fills_buffer("1M"));
        assert_eq!((group.n_kills().unwrap(), group.anonymous_mib().unwrap()), (0, 0));
        assert!(!fills_buffer("64M"));
        assert_eq!(group.n_kills().unwrap(), 1);
        group.set_limit(128).unwrap();
        assert!(fills_buffer("64M"));
    }

    #[test]
    fn an_adopted_process_is_throttled() {
        let group = match Cgroup::with_cpu_quota("cpu-test", 1) {
            Ok(group) => group,
            Err(error) => return stages::skips::record(format!("cgroups need root: {error:#}")),
        };
        let mut busy = Command::new("sh").args(["-c", "while :; do :; done"]).spawn().unwrap();
        let adopted = group.adopt(busy.id());
        let is_throttled = || Ok(!group.throttling()?.ends_with(" 0 core-seconds"));
        let throttled = try_until("the process is throttled", TIMEOUT, is_throttled);
        busy.kill().unwrap();
        busy.wait().unwrap();
        adopted.and(throttled).unwrap();
    }
}
