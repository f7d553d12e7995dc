//! Shell. What a power cut does to copies that are synced once a second: each may lack what it has
//! confirmed, so together they cannot tell any more what counts. The longest log does then, and the
//! other copies are filled anew.

use std::fs;

use anyhow::Context as _;
use kvnode::store::Seat;
use shell::rng::{OsRng, Rng as _};

use super::cluster_file::{ClusterFile, Copy, GroupEntry, ServerEntry};
use super::data_dir::DataDir;
use crate::bars::Console;
use crate::options::Durability;

/// Differs after each start of the machine.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Where the system does not say, a power cut goes unnoticed.
fn boot_id() -> Option<String> {
    fs::read_to_string(BOOT_ID).ok().map(|id| id.trim().to_owned())
}

/// Names the start of the machine since which copies have written what may not be on disk.
pub(super) fn unsynced_since(cluster: &ClusterFile) -> Option<String> {
    let has_copies =
        cluster.copies > 1 || cluster.servers.iter().any(|entry| entry.group.is_some());
    let is_synced = cluster.durability == Durability::Always || !has_copies;
    if is_synced { None } else { boot_id() }
}

/// Leaves each server its longest log where the machine was started since the copies have run.
pub(super) fn recover(
    data: &DataDir,
    cluster: &mut ClusterFile,
    console: &Console,
) -> anyhow::Result<()> {
    let was_cut = cluster.unsynced_since.is_some() && cluster.unsynced_since != boot_id();
    for entry in cluster.servers.clone().iter().filter(|_| was_cut) {
        let (name, Some(former)) = (&entry.name, &entry.group) else { continue };
        let longest = longest(data, cluster, entry, former.id).with_context(|| {
            format!("compare the copies of {name} after a power cut; remove one that is damaged")
        })?;
        let Some(longest) = longest else { continue };
        cluster.server_mut(name).group = Some(GroupEntry::new(OsRng.next_u64(), &longest.host));
        data.store(cluster)?;
        for copy in entry.copies().iter().filter(|copy| **copy != longest) {
            data.discard(cluster.cluster, copy, former.id)?;
        }
        console.say(&format!("{name} goes on from its longest log after a power cut"));
    }
    cluster.unsynced_since = unsynced_since(cluster);
    Ok(())
}

/// `None` where only one copy has data. It may lack more than a second, so a person decides.
fn longest(
    data: &DataDir,
    cluster: &ClusterFile,
    entry: &ServerEntry,
    group: u64,
) -> anyhow::Result<Option<Copy>> {
    let mut logs = Vec::new();
    for copy in entry.copies() {
        let seat = Seat { group, host: copy.host.clone() };
        let last = kvnode::last_entry(&data.config(cluster.cluster, &copy), seat)?;
        logs.extend(last.map(|last| (last, copy)));
    }
    let Some((_, longest)) = logs.iter().max().filter(|_| logs.len() > 1) else { return Ok(None) };
    // The others are about to be deleted.
    kvnode::verify_copy(&data.config(cluster.cluster, longest))?;
    Ok(Some(longest.clone()))
}
