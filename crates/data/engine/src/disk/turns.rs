//! Shell. The stores on a tight volume take turns to compact while they hold log for a replica.
//!
//! Shards take about equal shares of the writes, so their merges fall due at the same moment.
//! Together, these would take the space of the log for a few seconds, and cost a snapshot each.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use shell::file_lock::FileLock;
use tokio::time::Instant;

use super::{BackgroundState, Shared};
use crate::StoreError;

/// A volume is tight if it has no room for this many of a store's usual merges, besides its log.
const ROOMY_MERGES: u64 = 12;
/// A store goes ahead after this time, because the holder of the lock may be frozen.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// It also does so at this number of level 0 runs, before its writes would be paced.
const MAX_WAITING_L0_RUNS: usize = 12;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Shared {
    /// Whether compactions could take the space of log that a replica needs.
    pub(super) fn is_held_log_at_risk(&self) -> Result<bool, StoreError> {
        let (_, merge_bytes) = self.config.usual_working_bytes();
        Ok(self.retention.has_held_files()
            && self.reserve.free_bytes()? < merge_bytes.saturating_mul(ROOMY_MERGES))
    }

    /// Waits for this store's turn, if it needs one. The turn ends when the lock is dropped.
    pub(super) fn wait_for_turn(&self) -> Result<Option<FileLock>, StoreError> {
        let deadline = Instant::now() + MAX_WAIT;
        while self.is_held_log_at_risk()?
            && self.tables.n_l0_runs() < MAX_WAITING_L0_RUNS
            && Instant::now() < deadline
        {
            // Without locks, as on some network file systems, nobody waits.
            if let Some(locked) = try_lock_volume(&self.dir).transpose() {
                return Ok(locked.ok());
            }
            self.trim_retained_log()?;
            let is_running = |work: &mut BackgroundState| work.stop_reason.is_none();
            let mut work = self.background.lock();
            if !self.changed.wait_while_for(&mut work, is_running, POLL_INTERVAL).timed_out() {
                break;
            }
        }
        Ok(None)
    }
}

/// Locks the mount point of the volume that holds `dir`, which all of its stores can find.
fn try_lock_volume(dir: &Path) -> std::io::Result<Option<FileLock>> {
    let dir = dir.canonicalize()?;
    let device = dir.metadata()?.dev();
    let on_volume = |path: &&Path| path.metadata().is_ok_and(|it| it.dev() == device);
    FileLock::try_acquire_directory(dir.ancestors().take_while(on_volume).last().unwrap_or(&dir))
}

#[cfg(test)]
mod tests {
    use super::super::DiskEngine;
    use super::*;
    use crate::{Durability, Engine as _, ReplicaEngine as _, StoreConfig};

    /// No volume has room for the merges of such memtables.
    const CONFIG: StoreConfig =
        StoreConfig { memtable_bytes: 1 << 50, ..StoreConfig::small(Durability::EverySec) };

    /// A store that holds one file of log for a replica, if `is_held`.
    fn store(dir: &Path, is_held: bool) -> DiskEngine {
        let engine = DiskEngine::without_threads(dir, CONFIG).unwrap();
        let file = dir.join("flushed");
        std::fs::write(&file, "log").unwrap();
        engine.shared.retention.adopt(&file, 1, 1).unwrap();
        engine.hold_wals_from(if is_held { 1 } else { u64::MAX }, false);
        engine
    }

    #[test]
    fn a_store_waits_for_its_neighbour_only_while_it_holds_log() {
        let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let turn = store(dirs[0].path(), true).shared.wait_for_turn().unwrap();
        assert!(turn.is_some() && try_lock_volume(dirs[1].path()).unwrap().is_none());
        assert!(store(dirs[1].path(), false).shared.wait_for_turn().unwrap().is_none());

        // A store that waits still gives up its log when the space is needed, and then goes ahead.
        let waiting = store(dirs[2].path(), true);
        assert!(waiting.shared.wait_for_turn().unwrap().is_none());
        assert_eq!(waiting.retained_log().n_bytes, 0);
        drop(turn);
        assert!(try_lock_volume(dirs[1].path()).unwrap().is_some());
    }
}
