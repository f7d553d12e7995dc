//! Shell. A file system of a given size, which can run out of space.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate};
use stages::processes::output_of;

/// A tmpfs is sized in whole pages.
const PAGE_BYTES: u64 = 4_096;

/// A mount point that is unmounted on drop.
pub struct MountPoint(pub PathBuf);

impl MountPoint {
    /// Adds to a ballast file until at least `percent` of the file system is in use.
    ///
    /// # Errors
    /// Fails if the space runs out.
    pub fn fill_to(&self, percent: u64) -> io::Result<()> {
        let Usage { used_bytes, total_bytes } = self.usage()?;
        let missing = (total_bytes * percent).div_ceil(100).saturating_sub(used_bytes);
        let ballast = File::options().create(true).append(true).open(self.0.join("ballast"))?;
        if missing > 0 {
            let length = ballast.metadata()?.len() + missing.next_multiple_of(PAGE_BYTES);
            fallocate(&ballast, FallocateFlags::empty(), 0, length)?;
        }
        ballast.sync_all()
    }

    fn usage(&self) -> io::Result<Usage> {
        let stat = rustix::fs::statvfs(&self.0)?;
        Ok(Usage {
            used_bytes: (stat.f_blocks - stat.f_bfree) * stat.f_frsize,
            total_bytes: stat.f_blocks * stat.f_frsize,
        })
    }
}

impl Drop for MountPoint {
    fn drop(&mut self) {
        // Unmount lazily, because the file system may still be in use.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).output();
    }
}

/// A small, resizable tmpfs.
pub struct Disk(MountPoint);

impl Disk {
    /// Mounts a tmpfs on an existing directory. Returns `None` if mounting is not permitted.
    #[must_use]
    pub fn mount(path: &Path, size: &str) -> Option<Self> {
        let disk = Self(MountPoint(path.to_path_buf()));
        disk.mount_with(&format!("size={size}")).ok().map(|()| disk)
    }

    /// Resizes the file system.
    ///
    /// # Errors
    /// Fails if more than `size` is in use.
    pub fn resize(&self, size: &str) -> anyhow::Result<()> {
        self.mount_with(&format!("remount,size={size}"))
    }

    fn mount_with(&self, options: &str) -> anyhow::Result<()> {
        output_of(
            Command::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(&self.0.0),
        )
        .map(drop)
    }

    /// Shrinks the file system so that about `bytes` remain free.
    ///
    /// # Errors
    /// Fails if concurrent writes outgrow the new size before it takes effect.
    pub fn leave(&self, bytes: u64) -> anyhow::Result<()> {
        self.resize(&(self.usage()?.used_bytes + bytes + PAGE_BYTES).to_string())
    }

    /// See [`MountPoint::fill_to`].
    ///
    /// # Errors
    /// Fails if the space runs out.
    pub fn fill_to(&self, percent: u64) -> io::Result<()> {
        self.0.fill_to(percent)
    }

    /// Returns how full the file system is.
    ///
    /// # Errors
    /// Fails if the mount point is gone.
    pub fn usage(&self) -> io::Result<Usage> {
        self.0.usage()
    }
}

/// How full a file system is.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// The space that files take, including preallocated ones.
    pub used_bytes: u64,
    /// The size of the file system.
    pub total_bytes: u64,
}

impl Usage {
    /// The used share, rounded down.
    pub const fn percent(self) -> u64 {
        self.used_bytes * 100 / self.total_bytes
    }
}
