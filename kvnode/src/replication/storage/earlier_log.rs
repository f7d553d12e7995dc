//! Pure. Extends the log backwards over the files that an earlier process has retained.
//!
//! A start reads none of them. They are indexed one at a time, newest first, and only while a
//! follower would otherwise need a snapshot.

use consensus::ReplicaId;
use engine::{FrameLocation, WalExtent, WalIndex};

use super::spans::Spans;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadState {
    Idle,
    Wanted,
    Running,
}

/// The part of the retained log that has not been indexed.
#[derive(Debug)]
pub(super) struct EarlierLog {
    /// The log's first index at startup. A member that has this entry needs no earlier one.
    pub(super) end_index: u64,
    /// The members without data, which need a snapshot in any case.
    pub(super) empty_members: Vec<ReplicaId>,
    /// The log's first index as of the last file.
    first_index: u64,
    /// The frame of the entry before that one, once it has been found.
    frame_before: Option<FrameLocation>,
    next_file: WalExtent,
    state: ReadState,
}

impl EarlierLog {
    /// The log before `spans`, whose last entry is in the file `wal_number` or an older one.
    pub(super) const fn before(spans: &Spans, wal_number: u64) -> Self {
        Self {
            end_index: spans.first_index(),
            empty_members: Vec::new(),
            first_index: spans.first_index(),
            frame_before: None,
            next_file: WalExtent { number: wal_number, end: None },
            state: ReadState::Idle,
        }
    }

    /// Whether `spans` still start where this log ends.
    pub(super) const fn precedes(&self, spans: &Spans) -> bool {
        self.first_index == spans.first_index()
    }

    /// Plans the next read for a member that the log does not reach. Returns whether it may help.
    pub(super) fn request(&mut self, member: ReplicaId) -> bool {
        let may_help = !self.empty_members.contains(&member);
        if may_help && self.state == ReadState::Idle {
            self.state = ReadState::Wanted;
        }
        may_help
    }

    /// Returns the file to index, if any. [`Self::finish_read`] must follow.
    pub(super) fn start_read(&mut self) -> Option<WalExtent> {
        (self.state == ReadState::Wanted).then(|| {
            self.state = ReadState::Running;
            self.next_file
        })
    }

    /// Adds the entries of that file to `spans`. Returns what is left of the earlier log.
    pub(super) fn finish_read(mut self, file: WalIndex, spans: &mut Spans) -> Option<Self> {
        if !self.precedes(spans) {
            return None;
        }
        // An entry's predecessor is the last one that was written before it with a lower index.
        for (position, frame) in file.entries.into_iter().rev() {
            let before = spans.before();
            match self.frame_before {
                None if position == before => {}
                None => continue,
                Some(_) if position.index >= before.index => continue,
                Some(next) if position.index + 1 == before.index => {
                    spans.push_front(next, position);
                }
                Some(_) => return None,
            }
            self.frame_before = Some(frame);
        }
        let first_index = spans.first_index();
        Some(Self { first_index, next_file: file.previous, state: ReadState::Idle, ..self })
    }
}

#[cfg(test)]
mod tests {
    use engine::Position;

    use super::*;

    /// Indexes these files of (index, term) pairs, newest first, for a log that continues after
    /// entry 6 of term 3. Returns the term and file of each entry, and whether more may precede.
    fn index(files: &[&[(u64, u64)]]) -> (Vec<(u64, u64, u64)>, bool) {
        let mut spans = Spans::after(Position { index: 6, term: 3 });
        let mut earlier = Some(EarlierLog::before(&spans, files.len() as u64 - 1));
        for (number, written) in files.iter().enumerate().rev() {
            let wal_number = number as u64;
            let entries = written.iter().zip(0..).map(|(&(index, term), offset)| {
                (Position { index, term }, FrameLocation::plain(wal_number, offset, 1))
            });
            let previous = WalExtent { number: wal_number.saturating_sub(1), end: None };
            let file = WalIndex { entries: entries.collect(), previous };
            earlier = earlier.and_then(|it| it.finish_read(file, &mut spans));
        }
        let describe = |index| {
            let span = spans.starting_at(index).next().unwrap();
            (index, span.last.term, span.frames.wal_number)
        };
        ((spans.first_index()..=6).map(describe).collect(), earlier.is_some())
    }

    #[test]
    fn superseded_entries_are_skipped_within_and_across_files() {
        let files: [&[_]; 3] =
            [&[(2, 1), (3, 1), (4, 1), (5, 1)], &[(4, 2), (5, 2), (6, 2), (6, 3)], &[(7, 3)]];
        assert_eq!(index(&files), (vec![(3, 1, 0), (4, 2, 1), (5, 2, 1), (6, 3, 1)], true));
    }

    #[test]
    fn the_log_ends_at_a_gap_and_never_takes_an_entry_of_another_term() {
        assert_eq!(index(&[&[(1, 1), (2, 1)], &[(5, 3), (6, 3)]]), (vec![(6, 3, 1)], false));
        assert_eq!(index(&[&[(4, 2), (5, 2), (6, 2)]]).0, []);
    }
}
