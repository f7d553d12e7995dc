//! Shell. The flush thread, which turns full memtables into SSTs and deletes their WAL files.

use std::fs::File;
use std::io;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use invariant::invariant;
use shell::durable_file::sync_dir;
use tokio::time::Instant;

use super::{Shared, read_flushed_position};
use crate::memtable::Memtable;
use crate::wal::{list_wal_numbers, not_retryable, wal_path};
use crate::{StoreError, format};

impl Shared {
    pub(super) fn run_flusher(&self) -> Result<(), StoreError> {
        while let Some(oldest) = self.next_to_flush() {
            let started = Instant::now();
            self.follow_format();
            if self.recover_from_no_space(self.flush_durably(&oldest))?.is_none() {
                continue;
            }
            let removed = self.remove_wals(oldest.wal_number + 1)?;
            // Free the memtable on this thread and outside the lock, where it delays no request.
            let mut memtables = self.memtables.write();
            let written = memtables.immutable.pop_back();
            invariant!(
                written.as_ref().is_some_and(|written| Arc::ptr_eq(written, &oldest)),
                "only a memtable that has been flushed is dropped"
            );
            self.write_buffer.retire(&oldest);
            drop(memtables);
            self.notify(|work| {
                (work.needs_compaction, work.flush_time) = (true, started.elapsed());
            });
            drop((oldest, written));
            self.notify(|_| ());
            // Free the blocks on this thread. Otherwise that cost falls on the last thread to close
            // the file, which may be a committer.
            for wal in removed {
                wal.set_len(0)?;
            }
            self.trim_retained_log()?;
        }
        Ok(())
    }

    /// Writes a memtable to SSTs while its WAL file is being synced. Without that sync, a power
    /// loss could leave the SSTs ahead of the WAL.
    fn flush_durably(&self, memtable: &Memtable) -> Result<(), StoreError> {
        // Open the file directly, because a commit that waits for this thread may hold its lock.
        let wal = File::options().write(true).open(wal_path(&self.dir, memtable.wal_number))?;
        std::thread::scope(|scope| {
            let mut sync =
                Some(std::thread::Builder::new().spawn_scoped(scope, || wal.sync_data()));
            let mut wait_for_wal = || {
                let synced = match sync.take() {
                    Some(Ok(thread)) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
                    Some(Err(_)) => wal.sync_data(),
                    None => Ok(()),
                };
                synced.map_err(not_retryable)
            };
            let flushed =
                self.tables.flush_memtable(memtable, self.is_flush_behind(), &mut wait_for_wal);
            // Report a failed sync even if the flush has failed first with a retryable error.
            wait_for_wal()?;
            flushed
        })
    }

    /// Packs values as the format of the enclosing store allows.
    pub(super) fn follow_format(&self) {
        if !self.tables.is_newest()
            && let Some(Ok(generation)) = self.dir.parent().map(format::generation)
        {
            self.tables.raise_generation(generation);
        }
    }

    /// Removes the WAL files before number `end`, except those that Raft retains. Returns open
    /// handles of those that are not kept for an archiver or a lagging replica either.
    pub(super) fn remove_wals(&self, end: u64) -> io::Result<Vec<File>> {
        let _removing = self.wal_removal.lock();
        let end = self.first_retained_wal.load(Ordering::SeqCst).min(end);
        let mut numbers = list_wal_numbers(&self.dir)?;
        numbers.retain(|number| *number < end);
        invariant!(
            end <= self.memtables.read().active.wal_number,
            "the WAL file that receives commits is never removed"
        );
        let mut removed = Vec::new();
        for &number in &numbers {
            let path = wal_path(&self.dir, number);
            if !self.retain(&path, number) {
                self.retention.record_deletion(number);
                removed.push(File::options().write(true).open(&path)?);
                std::fs::remove_file(path)?;
            }
        }
        if !numbers.is_empty() {
            // If a crash restored an old file without the later ones, stale values would win.
            sync_dir(&self.dir).map_err(not_retryable)?;
        }
        Ok(removed)
    }

    /// Returns whether the file has been moved. A failure costs only a gap in the archive, or a
    /// snapshot.
    fn retain(&self, path: &Path, number: u64) -> bool {
        if !self.retention.is_held(number) && self.live_marker().is_none() {
            return false;
        }
        let flushed = read_flushed_position(&self.dir, &self.tables).map_err(io::Error::other);
        let adopted = flushed.and_then(|flushed| self.retention.adopt(path, number, flushed.index));
        adopted.inspect_err(|error| tracing::warn!(%error, "cannot retain a WAL file")).is_ok()
    }

    /// Waits until a memtable can be flushed. Returns `None` once the engine has stopped.
    fn next_to_flush(&self) -> Option<Arc<Memtable>> {
        let mut work = self.background.lock();
        loop {
            if work.stop_reason.is_some() {
                return None;
            }
            let oldest = self.memtables.read().immutable.back().cloned();
            if oldest.is_some() && self.tables.n_l0_runs() < work.max_l0_runs() {
                return oldest;
            }
            self.changed.wait(&mut work);
        }
    }
}
