//! Shell. Detects a power loss that may have destroyed acknowledged entries. While a replica
//! acknowledges entries without syncing them, a marker file holds the kernel's boot ID.

use std::path::Path;
use std::{fs, io};

use shell::durable_file::{if_exists, replace};
use store::Durability;

const FILE: &str = "UNSYNCED";
/// Changes on every boot. On a system without it, a power loss goes undetected.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Whether the replica last ran before the current boot and did not shut down cleanly.
pub(super) fn is_detected(dir: &Path) -> io::Result<bool> {
    Ok(stored_boot_id(dir)?.is_some_and(|stored_boot_id| stored_boot_id != boot_id()))
}

/// Writes or removes the marker to match the durability from now on. The log must be synced.
pub(super) fn update_marker(dir: &Path, durability: Durability) -> io::Result<()> {
    match durability {
        Durability::Always => if_exists(fs::remove_file(dir.join(FILE))).map(drop),
        Durability::EverySec if stored_boot_id(dir)? == Some(boot_id()) => Ok(()),
        Durability::EverySec => replace(&dir.join(FILE), &boot_id()),
    }
}

fn stored_boot_id(dir: &Path) -> io::Result<Option<Vec<u8>>> {
    if_exists(fs::read(dir.join(FILE)))
}

fn boot_id() -> Vec<u8> {
    fs::read(BOOT_ID).unwrap_or_default()
}
