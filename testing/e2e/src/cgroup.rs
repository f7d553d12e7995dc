//! Shell. Memory cgroups, which limit a process as a pod's memory limit does. They require root and
//! cgroup v1.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{self, Command};

use anyhow::Context as _;

/// A memory cgroup below that of this process. It is removed when dropped, if it is empty by then.
#[derive(Debug)]
pub(crate) struct Cgroup {
    path: PathBuf,
}

impl Cgroup {
    /// Creates a cgroup that may use `limit_mib`, and no swap.
    pub(crate) fn create(name: &str, limit_mib: u64) -> anyhow::Result<Self> {
        let memberships = fs::read_to_string("/proc/self/cgroup")?;
        let own = memberships.lines().find_map(|line| Some(line.split_once(":memory:")?.1));
        let own = own.context("the memory controller of cgroup v1 is not mounted")?;
        let path = format!("/sys/fs/cgroup/memory{own}/ringkv-{}-{name}", process::id());
        fs::create_dir(&path).with_context(|| format!("cannot create {path}"))?;
        let group = Self { path: path.into() };
        group.write("memory.swappiness", 0)?;
        group.set_limit(limit_mib)?;
        Ok(group)
    }

    pub(crate) fn set_limit(&self, limit_mib: u64) -> anyhow::Result<()> {
        self.write("memory.limit_in_bytes", limit_mib << 20)
    }

    /// Returns a command that starts `program` inside the cgroup.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ > "$0/cgroup.procs" && exec "$@""#]);
        command.arg(&self.path).arg(program);
        command
    }

    /// Moves a running process into the cgroup, along with the memory that it has allocated.
    pub(crate) fn adopt(&self, process: u32) -> anyhow::Result<()> {
        // Recent kernels no longer move charges, which leaves out only the first few MiB.
        let _ = self.write("memory.move_charge_at_immigrate", 1);
        self.write("cgroup.procs", process.into())
    }

    /// The number of processes that the kernel has killed for exceeding the limit.
    pub(crate) fn n_kills(&self) -> anyhow::Result<u64> {
        self.read("memory.oom_control", "oom_kill ")
    }

    /// The anonymous memory in use, which the kernel cannot reclaim.
    pub(crate) fn anonymous_mib(&self) -> anyhow::Result<u64> {
        Ok(self.read("memory.stat", "total_rss ")? >> 20)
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
