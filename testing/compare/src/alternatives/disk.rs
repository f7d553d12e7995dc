//! Shell. Throttles a local disk to imitate a network-attached cloud volume.

use std::fs;
use std::num::NonZeroU32;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::Context;

/// The root cgroup's write limit, which also covers file system journal writes.
const WRITE_IOPS_FILE: &str = "/sys/fs/cgroup/blkio/blkio.throttle.write_iops_device";

/// Guard that removes the throttle when dropped.
pub(super) struct DiskThrottle {
    device: String,
}

impl DiskThrottle {
    /// Limits the write IOPS of the disk that holds `directory`.
    pub(super) fn new(writes: NonZeroU32, directory: &Path) -> anyhow::Result<Self> {
        let device = fs::metadata(directory)?.dev();
        let device = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
        fs::write(WRITE_IOPS_FILE, format!("{device} {writes}")).with_context(|| {
            format!(
                "cannot throttle disk {device} via {WRITE_IOPS_FILE}; this needs root, cgroup v1, \
                 and a file system on a disk without partitions"
            )
        })?;
        println!(
            "if this process is killed, unthrottle the disk with: \
             echo '{device} 0' > {WRITE_IOPS_FILE}"
        );
        Ok(Self { device })
    }
}

impl Drop for DiskThrottle {
    fn drop(&mut self) {
        if let Err(error) = fs::write(WRITE_IOPS_FILE, format!("{} 0", self.device)) {
            println!("disk {} is still throttled: {error}", self.device);
        }
    }
}
