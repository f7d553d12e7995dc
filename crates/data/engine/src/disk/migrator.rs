//! Shell. Paces the migrations from earlier store formats on the compaction thread.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::Shared;
use super::collector::FREE_SPACE_SHARES;
use crate::tables::CompressionPass;
use crate::{StoreError, Task};

/// The pause after a step that could not read the records, or had no room.
const RETRY_DELAY: Duration = Duration::from_secs(300);

/// A restart scans the keys again, but reads only the blobs that are left.
#[derive(Default)]
pub(super) struct Migrator {
    /// The last key that has been migrated.
    after: Option<Bytes>,
    pass: CompressionPass,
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
        if is_blocked || self.paused_until.is_some() {
            return Ok(false);
        }
        let has_advanced = if shared.tables.needs_migration() {
            self.add_summaries(shared)?
        } else if shared.tables.bytes_to_compress() > 0 {
            self.compress(shared)?
        } else {
            return Ok(false);
        };
        let pause = shared.pacer.pause_after(Task::Migration, started.elapsed());
        self.paused_until = Some(Instant::now() + if has_advanced { pause } else { RETRY_DELAY });
        Ok(has_advanced)
    }

    fn add_summaries(&mut self, shared: &Shared) -> Result<bool, StoreError> {
        let summaries = shared.tables.read_summaries(self.after.as_deref(), &shared.read_failures);
        let Ok(summaries) = summaries else { return Ok(false) };
        self.after = shared.tables.store_summaries(summaries)?;
        if self.after.is_none() {
            tracing::info!("migrated the references to large values");
        }
        Ok(true)
    }

    /// A failure neither stops regular compaction, nor takes the space that is reserved for it.
    fn compress(&mut self, shared: &Shared) -> Result<bool, StoreError> {
        let max_bytes = shared.reserve.free_bytes()? / FREE_SPACE_SHARES;
        // A backup or a replica's snapshot keeps the replaced SSTs, and would be revoked for space.
        if shared.snapshots.pinned_bytes() > max_bytes {
            return Ok(false);
        }
        match shared.tables.compress_next(&mut self.pass, max_bytes) {
            Ok(true) => Ok(true),
            Err(error) if !error.is_fatal() => {
                shared.read_failures.record(&error);
                Ok(true)
            }
            Err(error) if !error.is_no_space() => Err(error),
            Ok(false) | Err(_) => {
                self.pass = CompressionPass::default();
                Ok(false)
            }
        }
    }
}
