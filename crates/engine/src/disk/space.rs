//! Shell. What the engine does on a volume that is full.
//!
//! A deletion frees nothing before it has reached the tables that hold what it deletes. So
//! memtables with deletions are written out early, and tables are merged that otherwise would be
//! left alone.

use std::time::Duration;

use tokio::time::Instant;

use super::{MAX_FULL, Shared, Work};
use crate::StoreError;

/// Between two times that deletions are brought to the tables.
const FLUSH_PAUSE: Duration = Duration::from_secs(5);
/// Between two attempts to write tables.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Shared {
    /// See [`Engine::manage_space`](super::Engine::manage_space).
    pub(super) fn manage_space(&self, is_full: bool) -> Result<(), StoreError> {
        self.reserve.maintain()?;
        let mut is_due = false;
        self.tell(|work| {
            work.is_uncompacted |= is_full && !work.is_full;
            work.is_full = is_full;
            is_due = is_full && work.flushed_at.is_none_or(|at| at.elapsed() >= FLUSH_PAUSE);
        });
        if is_due && self.flush_removals()? {
            self.work.lock().flushed_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Has the newest memtable written out, if it holds any deletion, and few others wait for that;
    /// whether it did.
    fn flush_removals(&self) -> Result<bool, StoreError> {
        let mut log = self.log.lock();
        let memtables = self.memtables.read();
        let is_due = memtables.full.len() < MAX_FULL && memtables.active.has_removals();
        drop(memtables);
        if is_due {
            self.begin_memtable(&mut log)?;
        }
        Ok(is_due)
    }

    /// The outcome of writing tables; `None` where there was no space, and it is to be tried again.
    /// By then the reserve was given up, or a while has passed.
    pub(super) fn unless_no_space<T>(
        &self,
        written: Result<T, StoreError>,
    ) -> Result<Option<T>, StoreError> {
        match written {
            Err(error) if error.is_no_space() => {
                if !self.reserve.give_up() {
                    tracing::warn!(%error, "no space to write tables; trying again");
                    let goes_on = |work: &mut Work| work.stopped.is_none();
                    self.changed.wait_while_for(&mut self.work.lock(), goes_on, RETRY_PAUSE);
                }
                Ok(None)
            }
            written => written.map(Some),
        }
    }
}
