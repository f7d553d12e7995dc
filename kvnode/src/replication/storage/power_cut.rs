//! Shell. Whether a copy may have lost entries that it has confirmed. While it confirms what is not
//! synced, a file names the start of the machine whose memory holds that.

use std::path::Path;
use std::{fs, io};

use engine::durable_file::{if_there, replace};
use store::Durability;

const FILE: &str = "UNSYNCED";
/// Differs after each start of a machine. Where the system lacks it, a power cut goes unnoticed.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Whether the copy last ran under another start of a machine, and did not end in order.
pub(super) fn has_happened(dir: &Path) -> io::Result<bool> {
    Ok(noted(dir)?.is_some_and(|noted| noted != boot_id()))
}

/// Notes how the log is written from now on. What it holds has to be on disk.
pub(super) fn expect(dir: &Path, durability: Durability) -> io::Result<()> {
    match durability {
        Durability::Always => if_there(fs::remove_file(dir.join(FILE))).map(drop),
        Durability::EverySec if noted(dir)? == Some(boot_id()) => Ok(()),
        Durability::EverySec => replace(&dir.join(FILE), &boot_id()),
    }
}

fn noted(dir: &Path) -> io::Result<Option<Vec<u8>>> {
    if_there(fs::read(dir.join(FILE)))
}

fn boot_id() -> Vec<u8> {
    fs::read(BOOT_ID).unwrap_or_default()
}
