//! Shell. File systems of a test's own: a small one, whose room can be taken away, and one that can
//! lose its power.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use stages::processes::output_of;

use crate::wait::until;

/// What a file system may be larger than what it was asked for: sizes are in whole pages.
const PAGE_BYTES: u64 = 4_096;
/// Sparse; as much is used as is written. The server keeps some free for its engine's work.
const IMAGE_BYTES: u64 = 1 << 30;
/// How long other programs may hold on to a file system that is taken away.
const RELEASED_WITHIN: Duration = Duration::from_secs(30);
/// `_IOR('X', 125, __u32)` and `EXT4_GOING_FLAGS_NOLOGFLUSH`, by perl, which is on every Debian
/// (`perl-base` is essential): no safe wrapper of this ioctl exists, and this repository has no
/// unsafe code.
const SHUTDOWN: &str = "open(my $f, '<', $ARGV[0]) or die \"$ARGV[0]: $!\"; \
                        my $flags = pack('L', 2); \
                        ioctl($f, 0x8004587d, $flags) or die \"shutdown: $!\";";

/// A directory where something is mounted, until this is dropped.
struct MountPoint(PathBuf);

impl Drop for MountPoint {
    fn drop(&mut self) {
        // What is still in use goes when it is not any more.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).output();
    }
}

/// A small file system in memory.
pub struct Disk(MountPoint);

impl Disk {
    /// Mounts one of this size at a directory that there is; `None` where that is not allowed.
    #[must_use]
    pub fn mount(path: &Path, size: &str) -> Option<Self> {
        let disk = Self(MountPoint(path.to_path_buf()));
        disk.mount_with(&format!("size={size}")).ok().map(|()| disk)
    }

    /// Changes its size.
    ///
    /// # Errors
    /// More than that is in use.
    pub fn resize(&self, size: &str) -> anyhow::Result<()> {
        self.mount_with(&format!("remount,size={size}"))
    }

    fn mount_with(&self, options: &str) -> anyhow::Result<()> {
        output_of(
            Command::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(&self.0.0),
        )
        .map(drop)
    }

    /// Takes its room away, but for so many bytes.
    ///
    /// # Errors
    /// Somebody writes faster than the size can be set.
    pub fn leave(&self, bytes: u64) -> anyhow::Result<()> {
        let stat = rustix::fs::statvfs(&self.0.0)?;
        let used = (stat.f_blocks - stat.f_bfree) * stat.f_frsize;
        self.resize(&(used + bytes + PAGE_BYTES).to_string())
    }
}

/// An ext4 in a file, through a loop device.
///
/// The power goes by ext4's own shutdown without a flush of its log: from then on nothing reaches
/// the device any more, neither data nor journal. What the kernel had written before stays, so this
/// is a disk without a volatile cache of its own.
pub struct PoweredDisk {
    image: PathBuf,
    place: MountPoint,
}

impl PoweredDisk {
    /// Makes and mounts one; `Err` inside is why that is not possible here.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn make(directory: &Path, name: &str) -> anyhow::Result<Result<Self, String>> {
        let image = directory.join(format!("{name}.ext4"));
        let path = directory.join(format!("{name}.mount"));
        File::create(&image)?.set_len(IMAGE_BYTES)?;
        fs::create_dir_all(&path)?;
        let made = output_of(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(&image));
        let disk = Self { image, place: MountPoint(path) };
        let made = made.and_then(|_| disk.mount());
        Ok(made.map(|()| disk).map_err(|error| format!("{error:#}")))
    }

    /// Where it is mounted.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.place.0
    }

    /// Takes its power away.
    ///
    /// # Errors
    /// It is not mounted.
    pub fn cut_power(&self) -> anyhow::Result<()> {
        output_of(Command::new("perl").args(["-e", SHUTDOWN]).arg(self.path())).map(drop)
    }

    /// Has every write wait, for as long as the answer lives.
    ///
    /// # Errors
    /// It is not mounted.
    pub fn freeze(&self) -> anyhow::Result<Frozen<'_>> {
        output_of(Command::new("fsfreeze").arg("--freeze").arg(self.path()))?;
        Ok(Frozen(self))
    }

    /// Takes the dead file system away and mounts what is on the device, as after a reboot.
    pub(crate) async fn reboot(&self) -> anyhow::Result<()> {
        output_of(Command::new("umount").arg(self.path()))?;
        // A container that starts elsewhere on this machine has a copy of every mount for a moment.
        // Until that is gone, mounting the image would give the dead file system again.
        until("the dead file system is gone", RELEASED_WITHIN, async || {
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

/// A disk that hangs.
pub struct Frozen<'a>(&'a PoweredDisk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        // Whoever waits for the disk afterwards says so.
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
    fn a_reboot_outlives_copies_of_the_mount() -> anyhow::Result<()> {
        crate::scenario(async {
            let directory = tempfile::tempdir()?;
            let disk = match PoweredDisk::make(directory.path(), "disk")? {
                Ok(disk) => disk,
                Err(reason) => {
                    println!("    skipped: {reason}");
                    return Ok(());
                }
            };
            let mut container = Command::new("unshare")
                .args(["--mount", "sh", "-c", "echo; read line"])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()?;
            container.stdout.as_mut().context("its output")?.read_u8().await?;
            disk.cut_power()?;
            // `wait` closes its input, which ends it.
            let (rebooted, ended) = tokio::join!(disk.reboot(), container.wait());
            rebooted?;
            ended?;
            std::fs::write(disk.path().join("new"), "")?;
            Ok(())
        })
    }
}
