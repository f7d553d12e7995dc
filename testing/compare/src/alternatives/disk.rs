//! Shell. Throttles a local disk to imitate a network-attached cloud volume.

use std::fs;
use std::num::NonZeroU32;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::Context;

/// The root cgroup's write limit, which also covers file system journal writes.
const BOUND: &str = "/sys/fs/cgroup/blkio/blkio.throttle.write_iops_device";

/// Guard that removes the throttle when dropped.
pub(super) struct Slowed {
    device: String,
}

impl Slowed {
    /// Limits the write IOPS of the disk that holds `directory`.
    pub(super) fn to(writes: NonZeroU32, directory: &Path) -> anyhow::Result<Self> {
        let device = fs::metadata(directory)?.dev();
        let device = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
        fs::write(BOUND, format!("{device} {writes}")).with_context(|| {
            format!(
                "cannot throttle disk {device} via {BOUND}; this needs root, cgroup v1, and a file \
                     system on a disk without partitions"
            )
        })?;
        println!(
            "if this process is killed, unthrottle the disk with: echo '{device} 0' > {BOUND}"
        );
        Ok(Self { device })
    }
}

impl Drop for Slowed {
    fn drop(&mut self) {
        if let Err(error) = fs::write(BOUND, format!("{} 0", self.device)) {
            println!("disk {} is still throttled: {error}", self.device);
        }
    }
}
