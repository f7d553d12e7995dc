//! Shell. An ext4 volume with the limits of a cloud disk, whose requests are counted.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;

use crate::processes::{command, output_of};

const TIMEOUT: Duration = Duration::from_secs(600);
/// The root cgroup's limits also cover writeback and the file system's journal.
const THROTTLES: &str = "/sys/fs/cgroup/blkio/blkio.throttle";
/// The limits of an AWS gp3 volume. The kernel applies them to reads and to writes separately.
const LIMITS: [(&str, u64); 4] = [
    ("read_iops_device", 3_000),
    ("write_iops_device", 3_000),
    ("read_bps_device", 125_000_000),
    ("write_bps_device", 125_000_000),
];
const QUEUE_SETTINGS: [(&str, &str); 2] = [("max_sectors_kb", "256"), ("read_ahead_kb", "128")];
const SECTOR_BYTES: f64 = 512.0;

/// A loop device, which is unmounted and detached on drop.
pub(super) struct CloudDisk {
    pub(super) mount: PathBuf,
    device: PathBuf,
    /// The device's directory in sysfs.
    system: PathBuf,
    /// The settings of its queue, as they were before.
    settings: Vec<(PathBuf, String)>,
}

/// What a disk has done since it was attached.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskCounts {
    pub(super) reads: f64,
    pub(super) read_bytes: f64,
    pub(super) writes: f64,
    pub(super) written_bytes: f64,
}

impl CloudDisk {
    /// Creates the directory `mount`, and the disk's image beside it.
    pub(super) fn new(mount: &Path, n_bytes: u64) -> anyhow::Result<Self> {
        let image = mount.with_extension("image");
        File::create(&image)?.set_len(n_bytes)?;
        let format = ["-q", "-m0", "-N65536", "-Enodiscard,lazy_itable_init=0,lazy_journal_init=0"];
        output_of(command("mkfs.ext4", TIMEOUT).args(format).arg(&image))?;
        let attach = ["--find", "--show", "--direct-io=on"];
        let device = output_of(command("losetup", TIMEOUT).args(attach).arg(&image))?;
        let device = PathBuf::from(device.trim());
        let system = Path::new("/sys/block").join(device.file_name().context("no loop device")?);
        let mut disk = Self { mount: mount.to_owned(), device, system, settings: Vec::new() };
        fs::create_dir(&disk.mount)?;
        output_of(command("mount", TIMEOUT).arg("-onoatime").arg(&disk.device).arg(&disk.mount))?;
        for (name, value) in QUEUE_SETTINGS {
            let path = disk.system.join("queue").join(name);
            disk.settings.push((path.clone(), fs::read_to_string(&path)?));
            fs::write(path, value)?;
        }
        for (name, limit) in LIMITS {
            disk.throttle(name, limit).context("limiting a disk needs root and cgroup v1")?;
        }
        Ok(disk)
    }

    fn throttle(&self, name: &str, limit: u64) -> anyhow::Result<()> {
        let number = fs::read_to_string(self.system.join("dev"))?;
        Ok(fs::write(format!("{THROTTLES}.{name}"), format!("{} {limit}", number.trim()))?)
    }

    pub(super) fn counts(&self) -> anyhow::Result<DiskCounts> {
        let text = fs::read_to_string(self.system.join("stat"))?;
        let fields: Vec<f64> = text.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
        let [reads, _, read, _, writes, _, written, ..] = fields[..] else {
            anyhow::bail!("unexpected disk statistics: {text}");
        };
        let read_bytes = read * SECTOR_BYTES;
        Ok(DiskCounts { reads, read_bytes, writes, written_bytes: written * SECTOR_BYTES })
    }

    /// Writes all dirty pages, so that they count towards the phase that has caused them.
    pub(super) fn sync(&self) -> anyhow::Result<()> {
        output_of(command("sync", TIMEOUT).arg("--file-system").arg(&self.mount)).map(drop)
    }

    /// Drops the disk's files from the page cache, as a move to another node does. No process may
    /// be using them.
    pub(super) fn remount(&self) -> anyhow::Result<()> {
        output_of(command("umount", TIMEOUT).arg(&self.mount))?;
        output_of(command("mount", TIMEOUT).arg("-onoatime").arg(&self.device).arg(&self.mount))?;
        Ok(())
    }

    pub(super) fn used_bytes(&self) -> anyhow::Result<f64> {
        let space = rustix::fs::statvfs(&self.mount)?;
        Ok(((space.f_blocks - space.f_bfree) * space.f_frsize) as f64)
    }
}

impl Drop for CloudDisk {
    fn drop(&mut self) {
        let unthrottled = LIMITS.map(|(name, _)| self.throttle(name, 0));
        let restored = self.settings.iter().map(|(path, value)| Ok(fs::write(path, value)?));
        let steps = Vec::from_iter(restored).into_iter().chain(unthrottled).chain([
            output_of(command("umount", TIMEOUT).arg("--lazy").arg(&self.mount)).map(drop),
            output_of(command("losetup", TIMEOUT).arg("--detach").arg(&self.device)).map(drop),
        ]);
        for error in steps.filter_map(Result::err) {
            println!("cannot release {}: {error:#}", self.device.display());
        }
    }
}
