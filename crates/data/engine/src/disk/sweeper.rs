//! Shell. Decides when the compaction thread looks for dead blobs.

use lsm_tree::UserKey;
use tokio::time::Instant;

use super::Shared;
use crate::StoreError;
use crate::garbage::dead_blob_percent;
use crate::tables::Swept;

/// Ratio of the pause after a step that has freed nothing to its duration.
const PAUSE_FACTOR: u32 = 20;
/// Small SSTs of blobs are merged while there are more than this. Every flush lists all of them in
/// a new manifest.
const MAX_BLOB_TABLES: usize = 1_024;

#[derive(Default)]
pub(super) struct Sweeper {
    /// The last key that the current pass has examined, or `None` between passes.
    after: Option<UserKey>,
    /// The manifest number of the records, the threshold and the number of damaged SSTs when the
    /// last pass started. Another pass would find nothing until one of them changes.
    last_pass: Option<(u64, u64, usize)>,
    /// When [`Sweeper::step`] is due even if no table has changed.
    pub(super) paused_until: Option<Instant>,
}

impl Sweeper {
    /// Runs the next step, if one is due. Returns whether it did.
    pub(super) fn step(&mut self, shared: &Shared, is_full: bool) -> Result<bool, StoreError> {
        let started = Instant::now();
        self.paused_until.take_if(|until| *until <= started);
        let Some(manifest) = shared.tables.manifest_if_has_blobs() else { return Ok(false) };
        let work = shared.background.lock();
        // A store that is running out of space cannot tolerate more garbage for being busy.
        let filled_at = work.filled_at.filter(|_| !work.is_reclaiming_early);
        drop(work);
        let since_full_memtable = filled_at.map(|at| at.elapsed());
        let percent = dead_blob_percent(&shared.config, since_full_memtable, is_full);
        let pass = Some((manifest, percent, shared.tables.n_damaged_blob_tables()));
        if self.paused_until.is_some()
            || self.after.is_none() && std::mem::replace(&mut self.last_pass, pass) == pass
        {
            return Ok(false);
        }
        let max_tables = if is_full { usize::MAX } else { MAX_BLOB_TABLES };
        match shared.tables.sweep_blobs(&mut self.after, percent, max_tables) {
            Ok(Swept::Freed) => return Ok(true),
            Ok(Swept::Nothing) => {}
            Err(error) if error.is_fatal() => {
                // The caller tries again if the volume was full.
                self.last_pass = None;
                return Err(error);
            }
            Err(error) => shared.read_failures.record(&error),
        }
        self.paused_until = Some(Instant::now() + started.elapsed() * PAUSE_FACTOR);
        Ok(true)
    }
}
