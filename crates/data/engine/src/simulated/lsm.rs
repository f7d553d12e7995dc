//! Pure. A model of the WAL, memtables and SSTs of [`DiskEngine`](crate::DiskEngine), which tracks
//! what a crash or a power loss would destroy.

use std::collections::VecDeque;

use bytes::Bytes;
use shell::rng::SplitMix64;

use crate::archive::index::page_of;
use crate::memory::MemoryTables;
use crate::{
    Change, ColumnFamily, FrameLocation, LogPage, LogQuery, Position, RecoveredLog, WalExtent,
    WalIndex, decode_changes,
};

const FRAME_HEADER_BYTES: u64 = 40;
/// Few enough that an archiver or a replica can fall too far behind.
const MAX_RETAINED_FRAMES: usize = 400;

/// The contents of all column families at a position of the log. It is cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Image {
    pub(super) tables: MemoryTables,
    pub(super) position: Position,
}

#[derive(Debug)]
struct Frame {
    position: Position,
    /// Offsets continue from one file to the next, and are never reused.
    location: FrameLocation,
    body: Bytes,
}

impl Frame {
    fn changes(&self) -> Vec<Change> {
        decode_changes(self.body.clone()).unwrap_or_default()
    }
}

/// A full memtable that is waiting to be flushed.
#[derive(Debug)]
struct Immutable {
    /// What the SSTs will hold after the flush.
    image: Image,
    wal_number: u64,
    wal_end: u64,
}

#[derive(Debug, Default)]
pub(super) struct Lsm {
    /// What the SSTs hold.
    pub(super) flushed: Image,
    /// What the SSTs and memtables hold together.
    pub(super) applied: Image,
    /// The highest index that any process has applied.
    max_applied_index: u64,
    /// Oldest first.
    immutable: VecDeque<Immutable>,
    memtable_bytes: u64,
    max_memtable_bytes: u64,
    frames: VecDeque<Frame>,
    /// The frames of flushed files, which only an archiver or a lagging replica reads.
    retained: VecDeque<Frame>,
    pub(super) last: Position,
    wal_number: u64,
    pub(super) first_retained_wal: u64,
    /// A replica may read the retained frames from this file on.
    pub(super) first_held_wal: Option<u64>,
    /// The offset of the next frame.
    pub(super) wal_end: u64,
    /// The frames before this offset are durable.
    synced_end: u64,
}

impl Lsm {
    pub(super) fn from_checkpoint(image: Image) -> Self {
        Self { flushed: image.clone(), applied: image, ..Self::default() }
    }

    /// Syncs what is left of the WAL, and starts a new file.
    pub(super) fn open(&mut self, max_memtable_bytes: u64) {
        let last_written = self.frames.back().map(|frame| frame.position);
        self.last = last_written.unwrap_or_default().max(self.flushed.position);
        self.max_memtable_bytes = max_memtable_bytes;
        self.synced_end = self.wal_end;
        self.wal_number += 1;
    }

    pub(super) fn replay(&mut self) {
        for frame in &self.frames {
            self.applied.tables.apply(&frame.changes());
        }
        self.applied.position = self.last;
    }

    pub(super) fn recovered_log(&self, marks: fn(&[Change]) -> bool) -> RecoveredLog {
        let marked = self.frames.iter().filter(|frame| marks(&frame.changes()));
        RecoveredLog {
            flushed_position: self.flushed.position,
            entries: self.frames.iter().map(|frame| (frame.position, frame.location)).collect(),
            marked: marked.map(|frame| frame.position).collect(),
            has_retained_files: !self.retained.is_empty(),
        }
    }

    pub(super) fn index_wal(&self, number: u64) -> Option<WalIndex> {
        let frames = self.retained.iter().chain(&self.frames);
        frames.clone().next().filter(|oldest| oldest.location.wal_number <= number)?;
        let frames = frames.filter(|frame| frame.location.wal_number == number);
        Some(WalIndex {
            entries: frames.map(|frame| (frame.position, frame.location)).collect(),
            previous: WalExtent { number: number.checked_sub(1)?, end: None },
        })
    }

    pub(super) const fn is_replaying(&self) -> bool {
        self.applied.position.index < self.max_applied_index
    }

    pub(super) fn append(&mut self, position: Position, body: Bytes) -> FrameLocation {
        let n_bytes = FRAME_HEADER_BYTES + body.len() as u64;
        let location = FrameLocation::plain(self.wal_number, self.wal_end, n_bytes);
        self.frames.push_back(Frame { position, location, body });
        self.wal_end += n_bytes;
        self.last = position;
        location
    }

    /// Returns `None` if the first of the frames has been deleted.
    pub(super) fn read(&self, frames: FrameLocation) -> Option<Vec<Bytes>> {
        let is_held = self.first_held_wal.is_some_and(|first| frames.wal_number >= first);
        let mut readable = std::iter::once(&self.frames).chain(is_held.then_some(&self.retained));
        let (all, first) = readable.find_map(|all| {
            Some((all, all.binary_search_by_key(&frames.offset, |it| it.location.offset).ok()?))
        })?;
        let end = frames.offset + frames.n_bytes;
        let found = all.range(first..).take_while(|frame| frame.location.offset < end);
        Some(found.map(|frame| frame.body.clone()).collect())
    }

    pub(super) fn read_log(&self, query: LogQuery) -> Option<LogPage> {
        let frames = self.retained.iter().chain(&self.frames);
        page_of(&Vec::from_iter(frames.map(|it| (it.position.index, it.body.clone()))), query)
    }

    /// Makes the frames before this offset durable.
    pub(super) fn sync_until(&mut self, end: u64) {
        self.synced_end = self.synced_end.max(end);
    }

    pub(super) fn apply(&mut self, changes: &[Change], position: Position) {
        if self.memtable_bytes >= self.max_memtable_bytes {
            self.rotate();
        }
        self.memtable_bytes += changes.iter().map(|change| change.n_bytes() as u64).sum::<u64>();
        self.applied.tables.apply(changes);
        self.applied.position = position;
        self.max_applied_index = self.max_applied_index.max(position.index);
    }

    /// Starts a new memtable and WAL file, and queues the previous memtable for flushing.
    pub(super) fn rotate(&mut self) {
        self.immutable.push_back(Immutable {
            image: self.applied.clone(),
            wal_number: self.wal_number,
            wal_end: self.wal_end,
        });
        self.memtable_bytes = 0;
        self.wal_number += 1;
    }

    /// Flushes the oldest memtables until at most `n_left` are waiting, and deletes their WAL files
    /// unless they are retained.
    pub(super) fn flush(&mut self, n_left: usize) {
        while self.immutable.len() > n_left
            && let Some(oldest) = self.immutable.pop_front()
        {
            self.sync_until(oldest.wal_end);
            self.flushed = oldest.image;
            let first_kept = self.first_retained_wal.min(oldest.wal_number + 1);
            let n_removed = self.frames.partition_point(|it| it.location.wal_number < first_kept);
            self.retained.extend(self.frames.drain(..n_removed));
            self.retained.drain(..self.retained.len().saturating_sub(MAX_RETAINED_FRAMES));
        }
    }

    /// Loses the memtables. The flush of the oldest one has finished some column families.
    pub(super) fn crash(&mut self, random: &mut SplitMix64) {
        if let Some(oldest) = self.immutable.pop_front() {
            let n_finished = random.below(ColumnFamily::FLUSH_ORDER.len() as u64) as usize;
            for cf in ColumnFamily::FLUSH_ORDER.into_iter().take(n_finished) {
                self.sync_until(oldest.wal_end);
                self.flushed.tables.copy_from(&oldest.image.tables, cf);
            }
        }
        self.immutable.clear();
        self.memtable_bytes = 0;
        self.applied = self.flushed.clone();
    }

    /// Keeps a random prefix of the unsynced frames. Recovery discards all frames after a gap.
    pub(super) fn lose_unsynced_tail(&mut self, random: &mut SplitMix64) {
        let n_synced = self.frames.partition_point(|it| it.location.offset < self.synced_end);
        let n_unsynced = (self.frames.len() - n_synced) as u64;
        self.frames.truncate(n_synced + random.below(n_unsynced + 1) as usize);
        self.synced_end = self.wal_end;
    }
}
