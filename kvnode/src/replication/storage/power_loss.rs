//! Shell. Detects a power loss that may have destroyed acknowledged entries. While a replica
//! acknowledges entries without syncing them, a marker file holds the kernel's boot ID.

use std::io;

use engine::Volume;
use store::Durability;

const FILE: &str = "UNSYNCED";

/// Whether the replica last ran before the current boot and did not shut down cleanly.
pub(super) fn is_detected(volume: &dyn Volume) -> io::Result<bool> {
    Ok(volume.read_file(FILE)?.is_some_and(|stored_boot_id| stored_boot_id != volume.boot_id()))
}

/// Writes or removes the marker to match the durability from now on. The log must be synced.
pub(super) fn update_marker(volume: &dyn Volume, durability: Durability) -> io::Result<()> {
    match durability {
        Durability::Always => volume.remove_file(FILE),
        Durability::EverySec if volume.read_file(FILE)? == Some(volume.boot_id()) => Ok(()),
        Durability::EverySec => volume.replace_file(FILE, &volume.boot_id()),
    }
}
