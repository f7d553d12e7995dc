//! Pure. Which entries of the log a copy has, and where. The newest are in memory as well.

use std::collections::{BTreeSet, VecDeque};

use consensus::{Entry, EntryType};
use engine::{Change, Place, Position, Table, decode_changes, encode_changes};

/// Entries of so many bytes are kept in memory, for copies that are almost up to date.
const MAX_RECENT_BYTES: usize = 4 << 20;
/// In [`Table::Meta`], in entries alone: a change of the members, as the library needs it.
const CHANGE_KEY: &[u8] = b"change of members";
/// In [`Table::Meta`], in entries alone: all up to such an entry has to be on disk.
const BARRIER_KEY: &[u8] = b"barrier";

/// See the module.
#[derive(Debug)]
pub(super) struct Entries {
    /// The entry before the first one.
    before: Position,
    /// The term of each, and where it is.
    places: VecDeque<(u64, Place)>,
    /// The last of them.
    recent: VecDeque<Entry>,
    n_recent_bytes: usize,
}

impl Entries {
    /// None yet: the next one follows on this.
    pub(super) const fn after(before: Position) -> Self {
        Self { before, places: VecDeque::new(), recent: VecDeque::new(), n_recent_bytes: 0 }
    }

    /// What journals hold, in the order of writing. All that tables do not hold is there.
    pub(super) fn recovered(in_tables: Position, written: Vec<(Position, Place)>) -> Self {
        let mut entries = Self::after(in_tables);
        for (position, place) in written {
            if position.index == in_tables.index + 1 && !entries.reach(position.index) {
                entries = Self::after(in_tables);
            }
            if entries.reach(position.index) {
                entries.truncate(position.index);
                entries.places.push_back((position.term, place));
            } else {
                entries = Self::after(position);
            }
        }
        if entries.reach(in_tables.index + 1) { entries } else { Self::after(in_tables) }
    }

    /// Whether an entry with this index would leave no gap.
    fn reach(&self, index: u64) -> bool {
        (self.first_index()..=self.last_index() + 1).contains(&index)
    }

    pub(super) const fn first_index(&self) -> u64 {
        self.before.index + 1
    }

    pub(super) fn last_index(&self) -> u64 {
        self.before.index + self.places.len() as u64
    }

    /// That of an entry, or of the one before the first.
    pub(super) fn term(&self, index: u64) -> Option<u64> {
        if index == self.before.index {
            return Some(self.before.term);
        }
        self.place(index).map(|(term, _)| term)
    }

    /// The term of an entry, and where it is.
    pub(super) fn place(&self, index: u64) -> Option<(u64, Place)> {
        let place = usize::try_from(index.checked_sub(self.first_index())?).ok()?;
        self.places.get(place).copied()
    }

    /// The indexes of those of these entries that come `after` an index and were not replaced, in
    /// ascending order.
    pub(super) fn still_there(&self, written: Vec<Position>, after: u64) -> Vec<u64> {
        let is_there = |it: &Position| it.index > after && self.term(it.index) == Some(it.term);
        // An entry that was replaced can be written again by a later leader.
        let indexes: BTreeSet<_> =
            written.into_iter().filter(is_there).map(|it| it.index).collect();
        indexes.into_iter().collect()
    }

    /// An entry that is in memory.
    pub(super) fn recent(&self, index: u64) -> Option<&Entry> {
        let first = self.recent.front()?.index;
        self.recent.get(usize::try_from(index.checked_sub(first)?).ok()?)
    }

    /// Takes an entry in the place of those from its index on.
    pub(super) fn push(&mut self, entry: Entry, place: Place) {
        self.truncate(entry.index);
        self.places.push_back((entry.term, place));
        self.n_recent_bytes += n_bytes(&entry);
        self.recent.push_back(entry);
        while self.n_recent_bytes > MAX_RECENT_BYTES
            && let Some(oldest) = self.recent.pop_front()
        {
            self.n_recent_bytes -= n_bytes(&oldest);
        }
    }

    fn truncate(&mut self, index: u64) {
        let n_kept = index.saturating_sub(self.first_index());
        self.places.truncate(usize::try_from(n_kept).unwrap_or(usize::MAX));
        while self.recent.back().is_some_and(|last| last.index >= index) {
            self.n_recent_bytes -= self.recent.pop_back().map_or(0, |last| n_bytes(&last));
        }
    }

    /// Forgets what lies in journals before this one.
    pub(super) fn forget_before(&mut self, journal: u64) {
        while let Some((term, place)) = self.places.front().copied()
            && place.journal < journal
        {
            self.places.pop_front();
            self.before = Position { index: self.before.index + 1, term };
        }
        while self.recent.front().is_some_and(|first| first.index <= self.before.index) {
            self.n_recent_bytes -= self.recent.pop_front().map_or(0, |first| n_bytes(&first));
        }
    }
}

fn n_bytes(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.data.len()
}

/// An entry without changes; see [`BARRIER_KEY`].
pub(super) fn barrier() -> Vec<u8> {
    let mut entry = Vec::new();
    encode_changes(&[Change::Remove(Table::Meta, BARRIER_KEY.into())], &mut entry);
    entry
}

/// What the frame of an entry holds.
pub(super) fn body_of(entry: &Entry) -> bytes::Bytes {
    if entry.get_entry_type() == EntryType::EntryNormal {
        return entry.data.clone();
    }
    let mut body = Vec::new();
    let change = Change::Put(Table::Meta, CHANGE_KEY.into(), entry.context.clone());
    encode_changes(&[change], &mut body);
    body.into()
}

/// Whether a frame with these changes is that of a membership change.
pub(super) fn is_membership_change(changes: &[Change]) -> bool {
    matches!(changes, [Change::Put(Table::Meta, key, _)] if key == CHANGE_KEY)
}

/// The entry whose frame holds this.
pub(super) fn entry_of(position: Position, body: bytes::Bytes) -> Entry {
    let Position { index, term } = position;
    let mut entry = Entry { index, term, ..Entry::default() };
    if body.first() == Some(&(Table::Meta as u8))
        && let Some([Change::Put(Table::Meta, key, context)]) =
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

    fn at(journal: u64) -> Place {
        Place { journal, at: 0, n_bytes: 1 }
    }

    fn written(positions: &[(u64, u64)]) -> Vec<(Position, Place)> {
        let positions = positions.iter().map(|&(index, term)| Position { index, term });
        positions.zip(0..).map(|(position, journal)| (position, at(journal))).collect()
    }

    fn terms(entries: &Entries) -> Vec<(u64, Option<u64>)> {
        let indexes = entries.first_index() - 1..=entries.last_index();
        indexes.map(|index| (index, entries.term(index))).collect()
    }

    #[test]
    fn later_entries_take_the_place_of_earlier_ones() {
        let tables = Position { index: 4, term: 1 };
        let recovered =
            |positions: &[(u64, u64)]| terms(&Entries::recovered(tables, written(positions)));
        assert_eq!(recovered(&[]), [(4, Some(1))]);
        assert_eq!(
            recovered(&[(5, 1), (6, 1), (6, 2)]),
            [(4, Some(1)), (5, Some(1)), (6, Some(2))]
        );
        // The first one is left of a journal that is gone.
        assert_eq!(
            recovered(&[(3, 1), (4, 1), (5, 2)]),
            [(3, Some(1)), (4, Some(1)), (5, Some(2))]
        );
        assert_eq!(recovered(&[(1, 1), (2, 1)]), [(4, Some(1))]);
        // The oldest journal begins among entries that gave way later.
        assert_eq!(recovered(&[(7, 1), (8, 1), (5, 3)]), [(4, Some(1)), (5, Some(3))]);
    }

    #[test]
    fn what_is_forgotten_leaves_its_term() {
        let mut entries = Entries::after(Position::default());
        for index in 1..=4 {
            let entry = Entry { index, term: index, ..Entry::default() };
            entries.push(entry, at(index / 2));
        }
        entries.forget_before(2);
        assert_eq!(terms(&entries), [(3, Some(3)), (4, Some(4))]);
        assert!(entries.recent(3).is_none() && entries.recent(4).is_some());
        entries.push(Entry { index: 4, term: 9, ..Entry::default() }, at(3));
        assert_eq!(terms(&entries), [(3, Some(3)), (4, Some(9))]);
    }

    #[test]
    fn entries_are_read_as_they_were_written() {
        let mut change = Entry { index: 2, term: 1, ..Entry::default() };
        change.set_entry_type(EntryType::EntryConfChangeV2);
        change.context = b"members".to_vec().into();
        let mut data = Vec::new();
        encode_changes(&[Change::Remove(Table::Records, b"k"[..].into())], &mut data);
        let normal = Entry { index: 3, term: 1, data: data.into(), ..Entry::default() };
        let empty = Entry { index: 4, term: 2, ..Entry::default() };
        for entry in [change, normal, empty] {
            let position = Position { index: entry.index, term: entry.term };
            assert_eq!(entry_of(position, body_of(&entry)), entry);
        }
    }
}
