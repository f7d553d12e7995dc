//! Pure. An index of the Raft log's entries in the WAL, with a cache of the newest entries.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use consensus::{Entry, EntryType};
use engine::{Change, ColumnFamily, FrameLocation, Position, decode_changes, encode_changes};

use super::spans::{Span, Spans};

/// Size of the entry cache, which serves followers that are nearly up to date.
const MAX_RECENT_BYTES: usize = 4 << 20;
/// Key that marks an entry as a membership change. It is never stored in the tables.
const CHANGE_KEY: &[u8] = b"change of members";
/// Key that marks an entry as a barrier, which forces a log sync. It is never stored in the tables.
const BARRIER_KEY: &[u8] = b"barrier";

/// The contiguous range of entries that the log holds.
#[derive(Debug)]
pub(super) struct LogEntries {
    /// The oldest entries, whose files have been flushed and may be deleted at any time.
    pub(super) flushed: Spans,
    /// The position that precedes the other entries.
    before: Position,
    /// The term and WAL location of each of those.
    locations: VecDeque<(u64, FrameLocation)>,
    /// The cached suffix of the log.
    recent: VecDeque<Entry>,
    n_recent_bytes: usize,
}

impl LogEntries {
    /// An empty log that continues after this position.
    pub(super) const fn after(before: Position) -> Self {
        Self {
            flushed: Spans::after(before),
            before,
            locations: VecDeque::new(),
            recent: VecDeque::new(),
            n_recent_bytes: 0,
        }
    }

    /// Rebuilds the index from the WAL's entries, in write order. They must include every entry
    /// that the tables lack.
    pub(super) fn recovered(in_tables: Position, written: Vec<(Position, FrameLocation)>) -> Self {
        let mut entries = Self::after(in_tables);
        for (position, location) in written {
            if position.index == in_tables.index + 1 && !entries.is_contiguous(position.index) {
                entries = Self::after(in_tables);
            }
            if entries.is_contiguous(position.index) {
                entries.truncate(position.index);
                entries.locations.push_back((position.term, location));
            } else {
                // After a gap the previous term is unknown, so start the log after this entry.
                entries = Self::after(position);
            }
        }
        if entries.is_contiguous(in_tables.index + 1) { entries } else { Self::after(in_tables) }
    }

    /// Whether an entry with this index would leave no gap.
    fn is_contiguous(&self, index: u64) -> bool {
        (self.before.index + 1..=self.last_index() + 1).contains(&index)
    }

    pub(super) const fn first_index(&self) -> u64 {
        self.flushed.first_index()
    }

    pub(super) fn last_index(&self) -> u64 {
        self.before.index + self.locations.len() as u64
    }

    /// The term of an entry. Also known for the index that precedes the first entry.
    pub(super) fn term(&self, index: u64) -> Option<u64> {
        if index <= self.before.index {
            return self.flushed.term(index);
        }
        self.location(index).map(|(term, _)| term)
    }

    /// The index of the last entry that is among the [flushed](Self::flushed) ones, or older.
    pub(super) const fn last_flushed_index(&self) -> u64 {
        self.before.index
    }

    /// The number of the WAL file that holds an entry.
    pub(super) fn wal_file_of(&self, index: u64) -> Option<u64> {
        let flushed = || self.flushed.starting_at(index).next().map(|span| span.frames);
        self.location(index).map(|(_, frame)| frame).or_else(flushed).map(|it| it.wal_number)
    }

    /// The first of these entries that one read of at most `max_bytes` returns, and at least one.
    /// It ends before any entry that is cached.
    pub(super) fn span(&self, indexes: Range<u64>, max_bytes: u64) -> Option<Span> {
        let entry = |index| self.location(index).map(|(term, at)| (Position { index, term }, at));
        let mut span = entry(indexes.start).map(|(position, frame)| Span::of(position, frame))?;
        let uncached = indexes.skip(1).take_while(|index| self.recent(*index).is_none());
        for (position, frame) in uncached.map_while(entry) {
            if span.frames.n_plain_bytes + frame.n_plain_bytes > max_bytes
                || !span.extend(position, frame)
            {
                break;
            }
        }
        Some(span)
    }

    /// The term and WAL location of an entry that is not among the flushed ones.
    pub(super) fn location(&self, index: u64) -> Option<(u64, FrameLocation)> {
        let offset = usize::try_from(index.checked_sub(self.before.index + 1)?).ok()?;
        self.locations.get(offset).copied()
    }

    /// The indexes, ascending, of the given entries that follow `after` and were not overwritten.
    pub(super) fn surviving_indexes(&self, written: Vec<Position>, after: u64) -> Vec<u64> {
        let survives = |it: &Position| it.index > after && self.term(it.index) == Some(it.term);
        // A later leader can write an overwritten entry again, so there may be duplicates.
        let indexes: BTreeSet<_> =
            written.into_iter().filter(survives).map(|it| it.index).collect();
        indexes.into_iter().collect()
    }

    pub(super) fn recent(&self, index: u64) -> Option<&Entry> {
        let first = self.recent.front()?.index;
        self.recent.get(usize::try_from(index.checked_sub(first)?).ok()?)
    }

    /// Appends an entry, replacing all entries at or after its index.
    pub(super) fn push(&mut self, entry: Entry, location: FrameLocation) {
        self.truncate(entry.index);
        self.locations.push_back((entry.term, location));
        self.n_recent_bytes += n_bytes(&entry);
        self.recent.push_back(entry);
        // The newest entry stays even if it is too large, or applying it would read a second copy.
        self.evict_before(self.last_index());
    }

    /// Shrinks the cache to its limit, now that the entries up to `index` have been applied.
    pub(super) fn release_applied(&mut self, index: u64) {
        self.evict_before(index + 1);
    }

    pub(super) const fn cached_bytes(&self) -> usize {
        self.n_recent_bytes
    }

    fn evict_before(&mut self, index: u64) {
        while self.n_recent_bytes > MAX_RECENT_BYTES
            && self.recent.front().is_some_and(|oldest| oldest.index < index)
            && let Some(oldest) = self.recent.pop_front()
        {
            self.n_recent_bytes -= n_bytes(&oldest);
        }
    }

    fn truncate(&mut self, index: u64) {
        let n_kept = index.saturating_sub(self.before.index + 1);
        self.locations.truncate(usize::try_from(n_kept).unwrap_or(usize::MAX));
        while self.recent.back().is_some_and(|last| last.index >= index) {
            self.n_recent_bytes -= self.recent.pop_back().map_or(0, |last| n_bytes(&last));
        }
    }

    /// Moves the entries in WAL files older than the given one to the flushed ones.
    pub(super) fn compact_before(&mut self, wal_file: u64) {
        while let Some((term, location)) = self.locations.front().copied()
            && location.wal_number < wal_file
        {
            self.locations.pop_front();
            self.before = Position { index: self.before.index + 1, term };
            self.flushed.push(self.before, location);
        }
        while self.recent.front().is_some_and(|first| first.index <= self.before.index) {
            self.n_recent_bytes -= self.recent.pop_front().map_or(0, |first| n_bytes(&first));
        }
    }
}

fn n_bytes(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.data.len()
}

/// Encodes a barrier entry, which changes no data. See [`BARRIER_KEY`].
pub(super) fn barrier() -> Vec<u8> {
    let mut entry = Vec::new();
    encode_changes(&[Change::Remove(ColumnFamily::Meta, BARRIER_KEY.into())], &mut entry);
    entry
}

/// Encodes an entry as the body of a WAL frame.
pub(super) fn encode_entry(entry: &Entry) -> bytes::Bytes {
    if entry.get_entry_type() == EntryType::EntryNormal {
        return entry.data.clone();
    }
    let mut body = Vec::new();
    let change = Change::Put(ColumnFamily::Meta, CHANGE_KEY.into(), entry.context.clone());
    encode_changes(&[change], &mut body);
    body.into()
}

/// Whether a WAL frame with these changes holds a membership change.
pub(super) fn is_membership_change(changes: &[Change]) -> bool {
    matches!(changes, [Change::Put(ColumnFamily::Meta, key, _)] if key == CHANGE_KEY)
}

/// Decodes an entry from the body of its WAL frame.
pub(super) fn decode_entry(position: Position, body: bytes::Bytes) -> Entry {
    let Position { index, term } = position;
    let mut entry = Entry { index, term, ..Entry::default() };
    if body.first() == Some(&(ColumnFamily::Meta as u8))
        && let Some([Change::Put(ColumnFamily::Meta, key, context)]) =
            decode_changes(body.clone()).as_deref()
        && key == CHANGE_KEY
    {
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        entry.context = context.clone();
    } else {
        entry.data = body;
    }
    entry
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(wal_file: u64) -> FrameLocation {
        FrameLocation::plain(wal_file, 0, 1)
    }

    fn written(positions: &[(u64, u64)]) -> Vec<(Position, FrameLocation)> {
        let positions = positions.iter().map(|&(index, term)| Position { index, term });
        positions.zip(0..).map(|(position, wal_file)| (position, at(wal_file))).collect()
    }

    fn terms(entries: &LogEntries) -> Vec<(u64, Option<u64>)> {
        let indexes = entries.first_index() - 1..=entries.last_index();
        indexes.map(|index| (index, entries.term(index))).collect()
    }

    #[test]
    fn recovery_lets_later_entries_overwrite_earlier_ones() {
        let tables = Position { index: 4, term: 1 };
        let recovered =
            |positions: &[(u64, u64)]| terms(&LogEntries::recovered(tables, written(positions)));
        assert_eq!(recovered(&[]), [(4, Some(1))]);
        assert_eq!(
            recovered(&[(5, 1), (6, 1), (6, 2)]),
            [(4, Some(1)), (5, Some(1)), (6, Some(2))]
        );
        // The term of entry 2 is unknown, so the log starts after entry 3 and keeps only its term.
        assert_eq!(
            recovered(&[(3, 1), (4, 1), (5, 2)]),
            [(3, Some(1)), (4, Some(1)), (5, Some(2))]
        );
        assert_eq!(recovered(&[(1, 1), (2, 1)]), [(4, Some(1))]);
        // The oldest WAL file starts with entries that were later overwritten.
        assert_eq!(recovered(&[(7, 1), (8, 1), (5, 3)]), [(4, Some(1)), (5, Some(3))]);
    }

    #[test]
    fn compaction_keeps_the_term_of_the_last_dropped_entry() {
        let mut entries = LogEntries::after(Position::default());
        for index in 1..=4 {
            let entry = Entry { index, term: index, ..Entry::default() };
            entries.push(entry, at(index / 2));
        }
        entries.compact_before(2);
        assert_eq!(terms(&entries), Vec::from_iter((0..=4).map(|index| (index, Some(index)))));
        entries.flushed.trim(2, u64::MAX);
        assert_eq!(terms(&entries), [(3, Some(3)), (4, Some(4))]);
        assert!(entries.recent(3).is_none() && entries.recent(4).is_some());
        entries.push(Entry { index: 4, term: 9, ..Entry::default() }, at(3));
        assert_eq!(terms(&entries), [(3, Some(3)), (4, Some(9))]);
    }

    #[test]
    fn a_large_entry_is_cached_only_while_it_is_the_newest_and_unapplied() {
        let mut entries = LogEntries::after(Position::default());
        for index in 1..=2 {
            let data = vec![0; MAX_RECENT_BYTES].into();
            entries.push(Entry { index, data, ..Entry::default() }, at(0));
        }
        assert!(entries.recent(1).is_none());
        entries.release_applied(1);
        assert!(entries.recent(2).is_some());
        entries.release_applied(2);
        assert_eq!(entries.cached_bytes(), 0);
    }

    #[test]
    fn entries_round_trip() {
        let mut change = Entry { index: 2, term: 1, ..Entry::default() };
        change.set_entry_type(EntryType::EntryConfChangeV2);
        change.context = b"members".to_vec().into();
        let mut data = Vec::new();
        encode_changes(&[Change::Remove(ColumnFamily::Records, b"k"[..].into())], &mut data);
        let normal = Entry { index: 3, term: 1, data: data.into(), ..Entry::default() };
        let empty = Entry { index: 4, term: 2, ..Entry::default() };
        for entry in [change, normal, empty] {
            let position = Position { index: entry.index, term: entry.term };
            assert_eq!(decode_entry(position, encode_entry(&entry)), entry);
        }
    }
}
