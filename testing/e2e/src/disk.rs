//! Shell. Dedicated file systems for tests: one that can run out of space and one that can lose
//! power.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use stages::processes::output_of;
pub use testkit::disk::Disk;
use testkit::disk::MountPoint;

use crate::wait::until;

/// The size of the sparse image. It includes the free space that a shard reserves for its engine.
const IMAGE_BYTES: u64 = 1 << 30;
/// Timeout for other processes to release an unmounted file system.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
/// Calls ioctl `_IOR('X', 125, __u32)` with `EXT4_GOING_FLAGS_NOLOGFLUSH`. The ioctl has no safe
/// Rust wrapper and this repository forbids unsafe code, so it goes through Perl, which every
/// Debian system has (`perl-base`).
const SHUTDOWN: &str = "open(my $f, '<', $ARGV[0]) or die \"$ARGV[0]: $!\"; \
                        my $flags = pack('L', 2); \
                        ioctl($f, 0x8004587d, $flags) or die \"shutdown: $!\";";

/// An ext4 file system on a loop device, which can simulate a power loss.
///
/// The power loss is an ext4 shutdown without a journal flush, after which neither data nor journal
/// reaches the device. Earlier writes survive, as on a disk without a volatile cache.
pub struct PoweredDisk {
    image: PathBuf,
    pub(crate) mount_point: MountPoint,
}

impl PoweredDisk {
    /// Creates and mounts the file system. The inner `Err` explains why this machine cannot.
    ///
    /// # Errors
    /// Fails if `directory` is not writable.
    pub fn make(directory: &Path, name: &str) -> anyhow::Result<Result<Self, String>> {
        let image = directory.join(format!("{name}.ext4"));
        let path = directory.join(format!("{name}.mount"));
        File::create(&image)?.set_len(IMAGE_BYTES)?;
        fs::create_dir_all(&path)?;
        let made = output_of(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(&image));
        let disk = Self { image, mount_point: MountPoint(path) };
        let made = made.and_then(|_| disk.mount());
        Ok(made.map(|()| disk).map_err(|error| format!("{error:#}")))
    }

    /// The mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.mount_point.0
    }

    /// Simulates a power loss.
    ///
    /// # Errors
    /// Fails if the file system is not mounted.
    pub fn cut_power(&self) -> anyhow::Result<()> {
        output_of(Command::new("perl").args(["-e", SHUTDOWN]).arg(self.path())).map(drop)
    }

    /// Blocks all writes until the returned guard is dropped.
    ///
    /// # Errors
    /// Fails if the file system is not mounted.
    pub fn freeze(&self) -> anyhow::Result<Frozen<'_>> {
        output_of(Command::new("fsfreeze").arg("--freeze").arg(self.path()))?;
        Ok(Frozen(self))
    }

    /// Unmounts the dead file system and mounts the device again, as a reboot would.
    pub(crate) async fn reboot(&self) -> anyhow::Result<()> {
        output_of(Command::new("umount").arg(self.path()))?;
        // A container starting on this machine briefly holds a copy of every mount. Until it lets
        // go, mounting the image would return the dead file system.
        until("the dead file system is gone", RELEASE_TIMEOUT, async || {
            let devices = output_of(Command::new("losetup").arg("--associated").arg(&self.image))?;
            ensure!(devices.is_empty(), "still in use: {devices}");
            Ok(())
        })
        .await?;
        self.mount()
    }

    fn mount(&self) -> anyhow::Result<()> {
        output_of(Command::new("mount").args(["-o", "loop"]).arg(&self.image).arg(self.path()))
            .map(drop)
    }
}

/// A guard that keeps a disk hung until it is dropped.
pub struct Frozen<'a>(&'a PoweredDisk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        // If this fails, the next access to the disk times out and reports it.
        let _ = Command::new("fsfreeze").arg("--unfreeze").arg(self.0.path()).output();
    }
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use anyhow::Context;
    use tokio::io::AsyncReadExt;
    use tokio::process::Command;

    use super::PoweredDisk;

    #[test]
    fn a_reboot_waits_for_mounts_in_other_namespaces() -> anyhow::Result<()> {
        crate::scenario(async {
            let directory = tempfile::tempdir()?;
            let disk = match PoweredDisk::make(directory.path(), "disk")? {
                Ok(disk) => disk,
                Err(reason) => {
                    stages::skips::record(reason);
                    return Ok(());
                }
            };
            let mut container = Command::new("unshare")
                .args(["--mount", "sh", "-c", "echo; read line"])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()?;
            container.stdout.as_mut().context("no stdout")?.read_u8().await?;
            disk.cut_power()?;
            // `wait` closes the container's stdin, which makes it exit.
            let (rebooted, ended) = tokio::join!(disk.reboot(), container.wait());
            rebooted?;
            ended?;
            std::fs::write(disk.path().join("new"), "")?;
            Ok(())
        })
    }
}
