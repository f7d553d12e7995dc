//! Shell. Cgroups, which limit a process as a pod's memory or CPU limit does. They require root and
//! cgroup v1.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{self, Command};

use anyhow::Context as _;

/// A cgroup below that of this process. It is removed when dropped, if it is empty by then.
#[derive(Debug)]
pub struct Cgroup {
    path: PathBuf,
}

impl Cgroup {
    /// Creates a cgroup that may use `limit_mib`, and no swap.
    pub fn create(name: &str, limit_mib: u64) -> anyhow::Result<Self> {
        let group = Self::create_in("memory", name)?;
        group.write("memory.swappiness", 0)?;
        group.set_limit(limit_mib)?;
        Ok(group)
    }

    /// Creates a cgroup that may use `percent` of one core in every period of 100 ms.
    pub fn with_cpu_quota(name: &str, percent: u64) -> anyhow::Result<Self> {
        let group = Self::create_in("cpu", name)?;
        group.write("cpu.cfs_period_us", 100_000)?;
        group.write("cpu.cfs_quota_us", percent * 1_000)?;
        Ok(group)
    }

    fn create_in(controller: &str, name: &str) -> anyhow::Result<Self> {
        let memberships = fs::read_to_string("/proc/self/cgroup")?;
        let own = memberships.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|it| it == controller).then_some(path)
        });
        let own = own.with_context(|| format!("cgroup v1 has no {controller} controller"))?;
        let path = format!("/sys/fs/cgroup/{controller}{own}/ringkv-{}-{name}", process::id());
        fs::create_dir(&path).with_context(|| format!("cannot create {path}"))?;
        Ok(Self { path: path.into() })
    }

    /// Changes the memory limit.
    pub fn set_limit(&self, limit_mib: u64) -> anyhow::Result<()> {
        self.write("memory.limit_in_bytes", limit_mib << 20)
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
        // Recent kernels no longer move charges, which leaves out only the first few MiB.
        let _ = self.write("memory.move_charge_at_immigrate", 1);
        self.write("cgroup.procs", process.into())
    }

    /// The number of processes that the kernel has killed for exceeding the limit.
    pub fn n_kills(&self) -> anyhow::Result<u64> {
        self.read("memory.oom_control", "oom_kill ")
    }

    /// The anonymous memory in use, which the kernel cannot reclaim.
    pub fn anonymous_mib(&self) -> anyhow::Result<u64> {
        Ok(self.read("memory.stat", "total_rss ")? >> 20)
    }

    /// Describes how often the CPU quota has stopped the processes.
    pub fn throttling(&self) -> anyhow::Result<String> {
        Ok(format!(
            "throttled in {} of {} periods, for {} core-seconds",
            self.read("cpu.stat", "nr_throttled ")?,
            self.read("cpu.stat", "nr_periods ")?,
            self.read("cpu.stat", "throttled_time ")? / 1_000_000_000,
        ))
    }

    fn write(&self, file: &str, value: u64) -> anyhow::Result<()> {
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
