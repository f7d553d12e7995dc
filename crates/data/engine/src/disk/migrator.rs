//! Shell. Paces the migration from store formats 11 and 12 on the compaction thread.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::Shared;
use crate::StoreError;

/// Ratio of the pause after a step to its duration.
const PAUSE_FACTOR: u32 = 4;
/// The pause after a step that could not read the records.
const RETRY_DELAY: Duration = Duration::from_secs(300);

/// A restart scans the keys again, but reads only the blobs that are left.
#[derive(Default)]
pub(super) struct Migrator {
    /// The last key that has been migrated.
    after: Option<Bytes>,
    /// When [`Migrator::step`] is due even if no table has changed.
    pub(super) paused_until: Option<Instant>,
}

impl Migrator {
    /// Runs the next step, if one is due. Returns whether it did. A step adds an SST to level 0,
    /// so it `is_blocked` unless compaction has caught up and the volume has room.
    pub(super) fn step(&mut self, shared: &Shared, is_blocked: bool) -> Result<bool, StoreError> {
        let started = Instant::now();
        self.paused_until.take_if(|until| *until <= started);
        shared.follow_format();
        if is_blocked || self.paused_until.is_some() || !shared.tables.needs_migration() {
            return Ok(false);
        }
        let summaries = shared.tables.read_summaries(self.after.as_deref(), &shared.read_failures);
        let Ok(summaries) = summaries else {
            self.paused_until = Some(started + RETRY_DELAY);
            return Ok(false);
        };
        self.after = shared.tables.store_summaries(summaries)?;
        if self.after.is_none() {
            tracing::info!("migrated the references to large values");
        }
        self.paused_until = Some(Instant::now() + started.elapsed() * PAUSE_FACTOR);
        Ok(true)
    }
}
