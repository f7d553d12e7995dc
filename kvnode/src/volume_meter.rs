//! Shell. Measures the space on a host's volume.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use capacity::{StoreCosts, Volume};
use store::{Pacer, StoreConfig, Task};
use tokio::time::{Instant, sleep};

use crate::config::Config;

/// The bounds of the pause between two measurements. A large volume has tens of thousands of files,
/// but also takes long to fill.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// The unit of [`MetadataExt::blocks`](std::os::unix::fs::MetadataExt::blocks).
const BLOCK_BYTES: u64 = 512;

/// The directory of each replica's store, by shard.
pub(crate) type StoreDirs = BTreeMap<String, PathBuf>;

/// Keeps measuring the volume of the data directory.
pub(crate) async fn watch(
    config: &Config,
    stores: impl Fn() -> StoreDirs,
    publish: impl Fn(Volume),
) -> ! {
    // A simulation must not depend on the machine that runs it.
    if cfg!(feature = "simulation") {
        std::future::pending::<()>().await;
    }
    // A volume belongs to no store.
    let pacer = Pacer::default();
    loop {
        let started = Instant::now();
        let root = config.data_dir.clone();
        let store = config.store;
        let stores = stores();
        match shell::blocking::run(move || measure(&root, &store, stores)).await {
            Ok(Ok(volume)) => publish(volume),
            Ok(Err(error)) => tracing::debug!(%error, "cannot measure the volume"),
            Err(_) => {}
        }
        let pause = pacer.pause_after(Task::VolumeSize, started.elapsed());
        sleep(pause.clamp(MIN_PAUSE, MAX_PAUSE)).await;
    }
}

/// Measures the volume that holds `root`. This blocks on the disk.
pub(crate) fn measure(root: &Path, config: &StoreConfig, dirs: StoreDirs) -> io::Result<Volume> {
    let mut stores = BTreeMap::new();
    let mut occupied_bytes = 0;
    for (shard, dir) in dirs {
        let reserve_bytes = allocated_bytes(&engine::reserve_path(&dir));
        let retained_bytes = allocated_bytes(&engine::retained_log_path(&dir));
        let n_bytes = allocated_bytes(&dir);
        occupied_bytes += n_bytes;
        stores.insert(shard, n_bytes.saturating_sub(reserve_bytes + retained_bytes));
    }
    let space = rustix::fs::statvfs(root)?;
    let total_bytes = space.f_blocks.saturating_mul(space.f_frsize);
    let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
    Ok(Volume {
        total_bytes,
        usable_bytes: free_bytes.saturating_add(occupied_bytes).min(total_bytes),
        stores,
        costs: costs(config),
        memory: shard_api::memory_usage(),
    })
}

/// The space that a store with this configuration needs besides its data.
pub(crate) const fn costs(config: &StoreConfig) -> StoreCosts {
    let (flush_bytes, compaction_bytes) = config.usual_working_bytes();
    StoreCosts { reserve_bytes: config.disk_reserve_bytes, flush_bytes, compaction_bytes }
}

/// The disk space of a file, or of those below a directory, except any that vanish meanwhile.
pub(crate) fn allocated_bytes(path: &Path) -> u64 {
    let size =
        |metadata: io::Result<fs::Metadata>| metadata.map_or(0, |file| file.blocks() * BLOCK_BYTES);
    let Ok(entries) = fs::read_dir(path) else { return size(path.metadata()) };
    let sizes = entries.flatten().map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => allocated_bytes(&entry.path()),
        metadata => size(metadata),
    });
    sizes.sum()
}
