//! Pure. A sparse index of the flushed part of the Raft log, which only lagging replicas read.

use std::collections::VecDeque;

use engine::{FrameLocation, Position};

/// A span fits into one message, unless it has only one entry.
const MAX_SPAN_BYTES: u64 = 1 << 20;

/// Consecutive entries of one term whose frames are adjacent in one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(super) first_index: u64,
    pub(super) last: Position,
    pub(super) frames: FrameLocation,
}

impl Span {
    pub(super) const fn of(entry: Position, frame: FrameLocation) -> Self {
        Self { first_index: entry.index, last: entry, frames: frame }
    }

    /// Adds the frames that follow the last one, up to `entry`. Returns `false` if they do not
    /// belong here.
    pub(super) fn extend(&mut self, entry: Position, frame: FrameLocation) -> bool {
        let joined = self.frames.joined(frame, MAX_SPAN_BYTES);
        let Some(frames) = joined.filter(|_| entry.term == self.last.term) else { return false };
        (self.last, self.frames) = (entry, frames);
        true
    }
}

/// A contiguous range of entries. It takes 56 bytes of memory for each MiB of log.
#[derive(Debug)]
pub(super) struct Spans {
    /// The position that precedes the first entry.
    before: Position,
    spans: VecDeque<Span>,
    n_bytes: u64,
}

impl Spans {
    /// An empty range that continues after this position.
    pub(super) const fn after(before: Position) -> Self {
        Self { before, spans: VecDeque::new(), n_bytes: 0 }
    }

    /// The position that precedes the first entry.
    pub(super) const fn before(&self) -> Position {
        self.before
    }

    pub(super) const fn first_index(&self) -> u64 {
        self.before.index + 1
    }

    /// Appends the entry that follows the last one.
    pub(super) fn push(&mut self, entry: Position, frame: FrameLocation) {
        if !self.spans.back_mut().is_some_and(|span| span.extend(entry, frame)) {
            self.spans.push_back(Span::of(entry, frame));
        }
        self.n_bytes += frame.n_plain_bytes;
    }

    /// Makes the entry that precedes the first one part of the range, given its frame and the
    /// position of its own predecessor.
    pub(super) fn push_front(&mut self, frame: FrameLocation, predecessor: Position) {
        let mut span = Span::of(std::mem::replace(&mut self.before, predecessor), frame);
        self.spans.pop_front_if(|first| span.extend(first.last, first.frames));
        self.spans.push_front(span);
        self.n_bytes += frame.n_plain_bytes;
    }

    /// The term of an entry. Also known for the index that precedes the first entry.
    pub(super) fn term(&self, index: u64) -> Option<u64> {
        if index == self.before.index {
            return Some(self.before.term);
        }
        self.starting_at(index).next().map(|span| span.last.term)
    }

    /// The span that holds an entry, followed by all later ones.
    pub(super) fn starting_at(&self, index: u64) -> impl Iterator<Item = Span> {
        let first = self.spans.partition_point(|span| span.last.index < index);
        let first = if index < self.first_index() { self.spans.len() } else { first };
        self.spans.range(first..).copied()
    }

    /// Drops the entries in files before `first_file`, and the oldest beyond `max_bytes`.
    pub(super) fn trim(&mut self, first_file: u64, max_bytes: u64) {
        while let Some(span) = self
            .spans
            .pop_front_if(|span| span.frames.wal_number < first_file || self.n_bytes > max_bytes)
        {
            self.n_bytes -= span.frames.n_plain_bytes;
            self.before = span.last;
        }
        if self.spans.is_empty() {
            self.spans.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entries of 1 KiB, with 4,096 in each file. The term changes after entry 1,500.
    fn spans(n_entries: u64) -> Spans {
        let mut spans = Spans::after(Position { index: 0, term: 1 });
        for n in 0..n_entries {
            let frame = FrameLocation::plain(n / 4_096, (n % 4_096) << 10, 1 << 10);
            spans.push(Position { index: n + 1, term: if n < 1_500 { 2 } else { 3 } }, frame);
        }
        spans
    }

    #[test]
    fn the_index_has_about_one_span_for_each_mib() {
        assert_eq!([10 << 10, 100 << 10].map(|n| spans(n).spans.len()), [11, 101]);
        assert_eq!(size_of::<Span>(), 56);
    }

    #[test]
    fn terms_stay_known_back_to_the_last_dropped_entry() {
        let mut spans = spans(10_000);
        let terms = [0, 1, 1_500, 1_501, 10_000, 10_001].map(|index| spans.term(index));
        assert_eq!(terms, [Some(1), Some(2), Some(2), Some(3), Some(3), None]);
        spans.trim(1, u64::MAX);
        assert_eq!([4_095, 4_096, 4_097].map(|index| spans.term(index)), [None, Some(3), Some(3)]);
        spans.trim(0, 1 << 20);
        assert_eq!(spans.first_index(), 9_217);
    }
}
