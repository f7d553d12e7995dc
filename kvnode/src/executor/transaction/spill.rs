//! Shell. Commits the new pages of a collection while the command that writes them is still
//! running.
//!
//! No head reaches these pages, and batches are committed in order, so the command stays atomic.
//! The pages are nominated as garbage in the same batch, in case it never finishes.

use std::time::Duration;

use bytes::Bytes;
use commands::collection::nominate;
use commands::{CommandError, Keyspace as _};
use ring::PageRange;
use runner::too_many_writes;
use store::{BlockingLimit, OWNER_PAGE, RecordKey, StoreError};

use super::{OnCold, Transaction};

/// The size of a buffer for pages is the limit on a script's writes divided by this.
pub(crate) const BUFFERS_PER_TRANSACTION: usize = 8;
/// How long one wait for a commit lasts. In between, the shard reports that it is busy.
const COMMIT_WAIT: Duration = Duration::from_millis(100);
/// After this many waits, the disk or the other replicas are taken to be stuck.
const MAX_COMMIT_WAITS: usize = 150;

const NO_SPACE: &str = "ERR disk full: there is no room for the pages that this command rewrites; \
    nothing was changed; work in smaller batches, delete keys, or enlarge the volume";
const MOVING: &str = "ERR the command rewrites too much of a collection that is moving to another \
    shard; nothing was changed; try again after the rebalance, or work in smaller batches";
const STALLED: &str = "ERR the shard's disk or its other replicas are too slow for this command; \
    nothing was changed; try again";

impl Transaction<'_> {
    /// The most that a part of a unit may write, if this is one. It cannot spill, because its vote
    /// must hold all its writes.
    pub(super) fn max_part_bytes(&self) -> Option<usize> {
        self.staged.as_ref().filter(|staged| staged.is_part).map(|staged| staged.max_bytes)
    }

    /// Implements [`commands::Keyspace::spill`].
    pub(super) fn spill_pages(
        &mut self,
        range: PageRange,
        pages: Vec<(u64, Bytes)>,
    ) -> Result<(), CommandError> {
        if self.on_cold == OnCold::Fail || !self.cold_reads.is_empty() {
            return Err(StoreError::WouldBlock.into());
        }
        if let Some(max_bytes) = self.max_part_bytes() {
            return Err(too_many_writes(max_bytes));
        }
        if self.data.writer.store().is_disk_exhausted() {
            return Err(CommandError::limit(NO_SPACE));
        }
        if self.is_captured(&RecordKey::page(range, OWNER_PAGE)) {
            // A handoff queues writes in memory. It also needs them in the order of their versions,
            // so they must not overtake staged ones.
            self.n_captured_bytes += pages.iter().map(|(_, page)| page.len()).sum::<usize>();
            if self.n_captured_bytes > BUFFERS_PER_TRANSACTION * self.data.max_buffer_bytes {
                return Err(CommandError::limit(MOVING));
            }
            self.put_pages(range, pages);
        } else {
            let staged = self.staged.take();
            self.put_pages(range, pages);
            self.staged = staged;
        }
        self.commit_open_batch()
    }

    fn put_pages(&mut self, range: PageRange, pages: Vec<(u64, Bytes)>) {
        nominate(self, range);
        for (number, page) in pages {
            self.put(&RecordKey::page(range, number), page.into(), None);
        }
    }

    fn commit_open_batch(&mut self) -> Result<(), CommandError> {
        let Some(batch) = self.data.writer.seal(BlockingLimit::None) else { return Ok(()) };
        for _ in 0..MAX_COMMIT_WAITS {
            if self.data.writer.store().wait_for_release(batch, COMMIT_WAIT) {
                return Ok(());
            }
            self.check_time()?;
        }
        Err(CommandError::limit(STALLED))
    }
}
