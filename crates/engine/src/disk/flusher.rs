//! Shell. The flush thread, which turns full memtables into SSTs and deletes their WAL files.

use std::fs::File;
use std::io;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use shell::durable_file::sync_dir;
use tokio::time::Instant;

use super::Shared;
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
        if self.tables.generation() < format::Generation::NEWEST
            && let Some(Ok(generation)) = self.dir.parent().map(format::generation)
        {
            self.tables.raise_generation(generation);
        }
    }

    /// Unlinks the WAL files before number `end`, except retained ones, and returns open handles.
    pub(super) fn remove_wals(&self, end: u64) -> io::Result<Vec<File>> {
        let _removing = self.wal_removal.lock();
        let end = self.first_retained_wal.load(Ordering::Relaxed).min(end);
        let mut removed = Vec::new();
        for number in list_wal_numbers(&self.dir)?.into_iter().take_while(|number| *number < end) {
            let path = wal_path(&self.dir, number);
            removed.push(File::options().write(true).open(&path)?);
            std::fs::remove_file(path)?;
        }
        if !removed.is_empty() {
            // If a crash restored an old file without the later ones, stale values would win.
            sync_dir(&self.dir).map_err(not_retryable)?;
        }
        Ok(removed)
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
