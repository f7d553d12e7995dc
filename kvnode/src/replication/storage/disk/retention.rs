//! Shell. Decides how much of its log a replica keeps, and reads the flushed part for its peers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::ReplicaId;
use engine::{ReplicaEngine, WalExtent, WalIndex};
use store::StoreError;

use super::ReplicaStorage;
use crate::config::RETAINED_WAL_FILES;
use crate::replication::storage::catch_up::{LogRead, ReadSpans};
use crate::replication::storage::spans::Span;

/// Once the newest file covers this much time, and no follower lags, a store retains at most its
/// size divided by [`QUIET_LOG_DIVISOR`], but at least one older file. The log would otherwise
/// outweigh a small store for good.
const QUIET_LOG_AGE: Duration = Duration::from_secs(60);
const QUIET_LOG_DIVISOR: u64 = 8;
/// A store keeps flushed log up to its own size, beyond which a snapshot is cheaper. For a
/// snapshot's receiver, it keeps at least as much as this many memtables hold.
const SNAPSHOT_MEMTABLES: u64 = 64;

/// What [`ReplicaStorage::start_log_read`] leaves to another thread.
enum Request {
    Entries(Vec<Span>),
    Index(WalExtent),
}

impl ReplicaStorage {
    /// Notes which entries the other members need, given the term and index of the last entry of
    /// each that is connected. Followers do this too, because any of them may be the next leader.
    pub(crate) fn track_members(
        &mut self,
        last_entry_of: impl Fn(ReplicaId) -> Option<(u64, u64)>,
    ) {
        let own_id = self.id();
        let (applied, members) = &self.applied;
        let ids = members.voters.iter().chain(&members.voters_outgoing).chain(&members.learners);
        if let Some(earlier_log) = self.earlier_log.get_mut() {
            let is_empty = |id: &_| last_entry_of(*id).is_some_and(|(_, index)| index == 0);
            earlier_log.empty_members = ids.clone().copied().filter(is_empty).collect();
        }
        let members = ids.filter(|id| **id != own_id).map(|&id| {
            let matched = last_entry_of(id).and_then(|(term, index)| {
                // Terms never decrease, and a later leader has every committed entry.
                let is_ahead = term >= applied.term && index > applied.index;
                (is_ahead || self.entries.term(index) == Some(term)).then_some(index)
            });
            (id, matched.map(|index| index.min(applied.index)))
        });
        let flushed_index = self.entries.last_flushed_index();
        self.holds.get_mut().update(members, self.entries.first_index(), flushed_index);
    }

    /// Releases the WAL files that neither this replica nor another member needs.
    pub(crate) fn compact(
        &mut self,
        lagging: &[ReplicaId],
        now: Duration,
    ) -> Result<(), StoreError> {
        let in_tables =
            self.engine.flushed_position().map_err(|it| StoreError::Corrupt(it.to_string()))?;
        let live_file_of = |index| self.entries.location(index).map(|(_, at)| at.wal_number);
        let Some(newest) = live_file_of(self.entries.last_index()) else { return Ok(()) };
        let first_unflushed = live_file_of(in_tables.index + 1).unwrap_or(newest);
        self.newest_wal.take_if(|(number, _)| *number != newest);
        let (_, since) = *self.newest_wal.get_or_insert((newest, now));
        let n_retained = match lagging.is_empty() && now >= since + QUIET_LOG_AGE {
            true => self.engine.n_bytes() / QUIET_LOG_DIVISOR / self.config.memtable_bytes,
            false => RETAINED_WAL_FILES,
        };
        // Overwritten data, such as messages, could otherwise keep a volume full for good.
        let is_short = lagging.is_empty() && self.is_short_of_space()?;
        let n_retained = if is_short { 0 } else { n_retained.clamp(1, RETAINED_WAL_FILES) };
        // The leader's audits keep the newest entry out of the files that have expired.
        let first_wanted = newest.saturating_sub(n_retained).max(self.engine.first_unexpired_wal());
        let first_live = first_unflushed.min(newest).min(first_wanted);
        self.entries.compact_before(first_live);
        self.trim_flushed_log();
        self.engine.retain_wals_from(first_live);
        self.read_ahead.get_mut().expire(now);
        Ok(())
    }

    /// Whether the volume is full, or would be after one more memtable.
    fn is_short_of_space(&self) -> Result<bool, StoreError> {
        let needed_bytes = self.config.disk_reserve_bytes + self.engine.headroom_bytes();
        Ok(self.engine.free_bytes()? < needed_bytes + self.config.memtable_bytes)
    }

    fn trim_flushed_log(&mut self) {
        let holds = self.holds.get_mut();
        let mut max_bytes = self.engine.n_bytes();
        let is_for_snapshot =
            holds.within(self.entries.first_index()).any(|hold| hold.is_for_snapshot);
        if is_for_snapshot {
            max_bytes = max_bytes.max(SNAPSHOT_MEMTABLES * self.config.memtable_bytes);
        }
        self.entries.flushed.trim(self.engine.first_intact_wal(), max_bytes);
        // What is left is useless to a replica whose next entry is gone.
        let first_held = holds.within(self.entries.first_index()).map(|hold| hold.index + 1).min();
        let earlier_log = self.earlier_log.get_mut();
        earlier_log.take_if(|it| {
            !it.precedes(&self.entries.flushed) || first_held.is_none_or(|held| held > it.end_index)
        });
        if earlier_log.is_some() {
            return self.engine.hold_wals_from(0, is_for_snapshot);
        }
        let first_file = first_held.and_then(|index| self.entries.wal_file_of(index));
        // A replica may lose the end of its log in a power loss, so one more file is kept.
        let first_file = first_file.map_or(u64::MAX, |number| number.saturating_sub(1));
        self.entries.flushed.trim(first_file, u64::MAX);
        let first_flushed = self.entries.flushed.starting_at(self.entries.first_index()).next();
        let first_file = first_flushed.map_or(u64::MAX, |span| span.frames.wal_number);
        self.engine.hold_wals_from(first_file, is_for_snapshot);
    }

    /// Returns a read of the flushed log that a follower waits for, if there is one. It blocks, and
    /// its result must be passed to [`Self::finish_log_read`].
    pub(crate) fn start_log_read(&mut self) -> Option<impl FnOnce() -> LogRead + Send + use<>> {
        let request = match self.read_ahead.get_mut().start_read() {
            Some(spans) => Request::Entries(spans),
            None => Request::Index(self.earlier_log.get_mut().as_mut()?.start_read()?),
        };
        let engine = Arc::clone(&self.engine);
        Some(move || match request {
            Request::Entries(spans) => LogRead::Entries(read_spans(&*engine, spans)),
            Request::Index(file) => LogRead::Index(index_file(&*engine, file)),
        })
    }

    /// Takes what has been read. If a file is unreadable, the log starts after it, so that the
    /// follower gets a snapshot.
    pub(crate) fn finish_log_read(&mut self, read: LogRead, now: Duration) {
        let flushed = &mut self.entries.flushed;
        match read {
            LogRead::Entries(read) => {
                if let Err(span) = read {
                    flushed.trim(span.frames.wal_number + 1, u64::MAX);
                }
                self.read_ahead.get_mut().finish_read(read.unwrap_or_default(), now);
            }
            LogRead::Index(file) => {
                let old_first_index = flushed.first_index();
                let read = self.earlier_log.take().zip(file);
                self.earlier_log
                    .replace(read.and_then(|(log, file)| log.finish_read(file, flushed)));
                self.holds.get_mut().extend(old_first_index, flushed.first_index());
            }
        }
    }
}

fn read_spans(engine: &dyn ReplicaEngine, spans: Vec<Span>) -> Result<ReadSpans, Span> {
    let read = |span| match read_span(engine, span) {
        Ok(bodies) => Ok((span, bodies)),
        Err(error) => {
            record_failure(engine, &error);
            Err(span)
        }
    };
    spans.into_iter().map(read).collect()
}

fn index_file(engine: &dyn ReplicaEngine, file: WalExtent) -> Option<WalIndex> {
    engine.index_wal(file).inspect_err(|error| record_failure(engine, error)).ok().flatten()
}

/// A file is not damaged if the engine has deleted or truncated it, to take its space back.
fn record_failure(engine: &dyn ReplicaEngine, error: &StoreError) {
    let gone = [io::ErrorKind::NotFound, io::ErrorKind::UnexpectedEof];
    if !matches!(error, StoreError::Io(error) if gone.contains(&error.kind())) {
        engine.read_failures().record(error);
    }
}

/// Reads one body for each entry of a span.
pub(super) fn read_span(engine: &dyn ReplicaEngine, span: Span) -> Result<Vec<Bytes>, StoreError> {
    let bodies = engine.read_entries(span.frames)?;
    if bodies.len() as u64 != span.last.index + 1 - span.first_index {
        return Err(StoreError::Io(io::ErrorKind::InvalidData.into()));
    }
    Ok(bodies)
}
