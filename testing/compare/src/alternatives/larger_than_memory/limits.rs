//! Shell. Gives the servers of a benchmark a memory limit and a slow disk.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use testkit::cgroup::Cgroup;

use crate::processes::{Process, command, output_of};

/// The programs of [`SlowDisk`], each with its Debian package.
pub(super) const SLOW_DISK_PROGRAMS: [(&str, &str); 4] = [
    ("nbdkit", "nbdkit"),
    ("nbdfuse", "libnbd-bin"),
    ("fusermount3", "fuse3"),
    ("mkfs.ext4", "e2fsprogs"),
];
const TIMEOUT: Duration = Duration::from_secs(60);

/// Writes a script into `directory` that runs `program` in `cgroup`, and returns its path.
pub(crate) fn wrap(cgroup: &Cgroup, program: &Path, directory: &Path) -> anyhow::Result<PathBuf> {
    let path = directory.join(cgroup.path().file_name().context("the cgroup has no name")?);
    let (cgroup, program) = (cgroup.path().display(), program.display());
    let script =
        format!("#!/bin/sh -e\necho $$ > '{cgroup}/cgroup.procs'\nexec '{program}' \"$@\"\n");
    fs::write(&path, script)?;
    fs::set_permissions(&path, Permissions::from_mode(0o755))?;
    Ok(path)
}

/// An ext4 file system on a loop device whose reads are delayed, but may overlap.
pub(super) struct SlowDisk {
    pub(super) mount: PathBuf,
    _server: Process,
}

impl SlowDisk {
    pub(super) fn new(directory: &Path, n_bytes: u64, delay_ms: u32) -> anyhow::Result<Self> {
        let (home, mount) = (directory.join("slow-disk"), directory.join("mount"));
        fs::create_dir_all(home.join("fuse"))?;
        fs::create_dir(&mount)?;
        File::create(home.join("image"))?.set_len(n_bytes)?;
        let format = ["-q", "-E", "nodiscard,lazy_itable_init=0", "-N", "65536"];
        output_of(command("mkfs.ext4", TIMEOUT).args(format).arg(home.join("image")))?;
        let args = format!(
            "-P ready fuse/disk --command nbdkit -s --exit-with-parent --threads=64 \
             --filter=delay file image rdelay={delay_ms}ms"
        );
        let mut server = Process::start("slow-disk", directory, "nbdfuse", args.split(' '))?;
        server.wait_ready(TIMEOUT, |_| home.join("ready").exists())?;
        // Without direct I/O, the loop device would read one block at a time.
        let script = "device=$(losetup --find --show --direct-io=on \"$0\"); \
                      trap 'losetup --detach $device' EXIT; mount $device \"$1\"";
        let disk = home.join("fuse/disk");
        output_of(command("sh", TIMEOUT).args(["-ec", script]).arg(disk).arg(&mount))?;
        Ok(Self { mount, _server: server })
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        if let Err(error) = output_of(command("umount", TIMEOUT).arg(&self.mount)) {
            println!("{error:#}");
        }
    }
}
