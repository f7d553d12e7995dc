//! Shell. Remembers how many keys DBSIZE has found in each piece of the ring, so that the next one
//! scans only the pieces in which a record was written, was flushed or has expired.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use commands::{Chunk, ChunkKind, CommandError};
use parking_lot::Mutex;
use ring::{Point, RingRange};
use store::{Flushes, Slice, WriteCounts};

use super::committed::Committed;
use super::range::{ChunkResult, SEEK_RECORDS, examine};

/// The keys that are counted with one seek. Pieces within one slice are merged afterwards.
const PIECE_KEYS: usize = 256;
/// All pieces are forgotten beyond this number. A database has at most about two for each slice.
const MAX_PIECES: usize = 8 * Slice::COUNT;

/// The pieces of a shard, by their database and their first point.
#[derive(Clone, Default)]
pub(super) struct KnownCounts(Arc<Mutex<BTreeMap<(u8, Point), Piece>>>);

/// The number of keys in a range, and what that depends on.
struct Piece {
    range: RingRange,
    n_keys: usize,
    /// The writes to the slices that the range overlaps, since the store was opened.
    n_writes: u64,
    flushes: Arc<Flushes>,
    /// The times, in Unix milliseconds, between which none of its keys expires.
    valid_ms: Range<u64>,
}

/// Counts the keys of one snapshot.
pub(super) struct Counter {
    known: KnownCounts,
    /// For each slice, the writes to all slices up to and including it.
    write_totals: Vec<u64>,
}

impl Counter {
    /// Must be called just before the snapshot is taken, while a lock keeps out the writers of the
    /// database. A write that the snapshot lacks then changes the counts of a later one.
    pub(super) fn new(known: KnownCounts, writes: &WriteCounts) -> Self {
        let totals = writes.within(RingRange::FULL).scan(0, |total, n_writes| {
            *total += n_writes;
            Some(*total)
        });
        Self { known, write_totals: totals.collect() }
    }

    /// Counts the keys that `database` has in `range`, until it has examined `max_records`.
    pub(super) fn count(
        &self,
        source: &mut Committed<'_>,
        database: u8,
        range: RingRange,
        max_records: usize,
    ) -> Result<ChunkResult, CommandError> {
        let mut done = ChunkResult { next: Some(range.start()), ..ChunkResult::default() };
        while let Some(left) = done.next.and_then(|next| RingRange::new(next, range.last()))
            && done.n_records < max_records
        {
            let (last, n_keys) = match self.look_up(source, database, left) {
                Ok(known) => known,
                Err(unknown) => {
                    let (piece, n_records) = self.scan(source, database, unknown)?;
                    done.n_records += SEEK_RECORDS + n_records;
                    let found = (piece.range.last(), piece.n_keys);
                    self.remember(source, database, piece);
                    found
                }
            };
            done.n_live += n_keys;
            done.next = last.next().filter(|next| *next <= range.last());
        }
        Ok(ChunkResult { n_keys: done.n_live as u64, ..done })
    }

    /// Returns the last point and the keys of the piece with which `range` starts, or else the part
    /// of `range` before the next piece.
    fn look_up(
        &self,
        source: &Committed<'_>,
        database: u8,
        range: RingRange,
    ) -> Result<(Point, usize), RingRange> {
        let pieces = self.known.0.lock();
        let within = pieces.range((database, range.start())..=(database, range.last()));
        for (_, piece) in within {
            let before = piece.range.start().previous();
            if let Some(unknown) = before.and_then(|last| RingRange::new(range.start(), last)) {
                return Err(unknown);
            }
            if piece.range.last() <= range.last() && self.is_current(source, piece) {
                return Ok((piece.range.last(), piece.n_keys));
            }
        }
        Err(range)
    }

    /// Counts the first keys of `range`. Also returns the number of records that it has examined.
    fn scan(
        &self,
        source: &mut Committed<'_>,
        database: u8,
        range: RingRange,
    ) -> Result<(Piece, usize), CommandError> {
        let (chunk, now_ms) =
            (Chunk { range, limit: PIECE_KEYS, kind: ChunkKind::Count }, source.now_ms);
        let (done, _) = examine(source, database, range, &chunk, now_ms)?;
        let last = done.next.and_then(Point::previous);
        let range = last.and_then(|last| RingRange::new(range.start(), last)).unwrap_or(range);
        let piece = Piece {
            range,
            n_keys: done.n_live,
            n_writes: self.writes_to(range),
            flushes: Arc::clone(&source.flushes),
            valid_ms: source.take_valid_ms(),
        };
        Ok((piece, done.n_records))
    }

    fn remember(&self, source: &Committed<'_>, database: u8, piece: Piece) {
        let mut pieces = self.known.0.lock();
        let (start, last) = (piece.range.start(), piece.range.last());
        if let Some((_, previous)) =
            pieces.range_mut((database, Point::MIN)..(database, start)).next_back()
            && previous.range.last().next() == Some(start)
            && Slice::of(previous.range.start()) == Slice::of(last)
            && self.is_current(source, previous)
            && let Some(range) = RingRange::new(previous.range.start(), last)
        {
            let n_keys = previous.n_keys + piece.n_keys;
            let valid_ms = piece.valid_ms.start..piece.valid_ms.end.min(previous.valid_ms.end);
            *previous = Piece { range, n_keys, valid_ms, ..piece };
            pieces.remove(&(database, start));
            return;
        }
        if pieces.len() >= MAX_PIECES {
            pieces.clear();
        }
        pieces.insert((database, start), piece);
    }

    fn is_current(&self, source: &Committed<'_>, piece: &Piece) -> bool {
        piece.n_writes == self.writes_to(piece.range)
            && piece.valid_ms.contains(&source.now_ms)
            && piece.flushes == source.flushes
    }

    fn writes_to(&self, range: RingRange) -> u64 {
        let [first, last] = [range.start(), range.last()].map(|it| Slice::of(it).number());
        let total = |slice: u16| self.write_totals.get(usize::from(slice)).copied().unwrap_or(0);
        total(last) - first.checked_sub(1).map_or(0, total)
    }
}
