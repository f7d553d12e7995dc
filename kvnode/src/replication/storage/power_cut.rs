//! Shell. Detects a power loss that may have destroyed acknowledged entries. While a replica
//! acknowledges entries without syncing them, a marker file holds the kernel's boot ID.

use std::path::Path;
use std::{fs, io};

use engine::durable_file::{if_there, replace};
use store::Durability;

const FILE: &str = "UNSYNCED";
/// Changes on every boot. On a system without it, a power loss goes undetected.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Whether the replica last ran before the current boot and did not shut down cleanly.
pub(super) fn has_happened(dir: &Path) -> io::Result<bool> {
    Ok(noted(dir)?.is_some_and(|noted| noted != boot_id()))
}

/// Writes or removes the marker to match the durability from now on. The log must be synced.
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
