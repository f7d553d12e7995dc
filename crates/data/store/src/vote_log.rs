//! Pure. The log of a shard's votes (ADR 81). It knows where entries are, but not what they mean.
//!
//! The entries of one batch form a *segment*, which is one value in a reused slot. Segments are
//! freed strictly in order, so an entry is stored for as long as any earlier one that it
//! supersedes. Each segment names the oldest one that is still needed, because a freed slot keeps
//! its value until it is reused.

use std::collections::VecDeque;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use invariant::invariant;
use receipts::{SlotChange, Slots};

/// The most slots that are loaded.
pub(crate) const MAX_SLOTS: usize = 1 << 17;
/// With this many segments, the log is full. The other slots are for the outcomes of its votes.
const MAX_SEGMENTS: usize = MAX_SLOTS / 4;
/// An entry that keeps this many later segments from being freed should be appended again.
const MAX_TRAILING_SEGMENTS: u64 = 256;
/// The first byte of a segment.
const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 17;

/// The number of the segment that has an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(u64);

#[derive(Debug)]
struct Segment {
    slot: usize,
    /// How many of its entries are still needed.
    n_needed: usize,
}

/// The segments that a shard has stored, and the one for its open batch.
#[derive(Debug, Default)]
pub struct VoteLog {
    slots: Slots,
    segments: VecDeque<Segment>,
    /// The number of the first of `segments`.
    first: u64,
    /// The open segment, including room for its header. It is empty without entries.
    open: BytesMut,
    n_open_needed: usize,
    n_appended: u64,
    /// The erasure of free slots, for the next batch.
    erasures: Vec<SlotChange>,
    loaded: Option<Vec<(Position, Bytes)>>,
}

impl VoteLog {
    /// Loads the values of the slots, in order from slot 1. `None` is one that cannot be read.
    pub fn load(values: &[Option<Bytes>]) -> Self {
        let needed = needed_segments(values);
        let mut log = Self::default();
        let mut is_needed = vec![false; values.len()];
        for (number, index, _) in needed.iter().flatten() {
            log.first = number - log.segments.len() as u64;
            log.segments.push_back(Segment { slot: index + 1, n_needed: 0 });
            is_needed[*index] = true;
        }
        for (value, is_needed) in values.iter().zip(is_needed) {
            // A slot keeps its value in memory, and only needs to know whether there is one.
            let is_erased = value.as_ref().is_some_and(Bytes::is_empty);
            let stand_in = if is_erased { Bytes::new() } else { Bytes::from_static(&[FORMAT]) };
            log.slots.load(stand_in, usize::from(is_needed));
        }
        let entries = |(number, _, entries)| (Position(number), entries);
        log.loaded = needed.map(|needed| needed.into_iter().map(entries).collect());
        log
    }

    /// Takes the entries of each loaded segment, oldest first. The caller must [keep](Self::keep)
    /// those that it needs. Returns `None` if the log is damaged.
    pub const fn take_loaded(&mut self) -> Option<Vec<(Position, Bytes)>> {
        self.loaded.take()
    }

    /// Adds an entry to the open batch. It is kept until it is [released](Self::release).
    pub fn append(&mut self, n_bytes: usize, encode: impl FnOnce(&mut BytesMut)) -> Position {
        self.open.reserve(HEADER_BYTES + n_bytes);
        if self.open.is_empty() {
            self.open.put_bytes(0, HEADER_BYTES);
        }
        encode(&mut self.open);
        self.n_appended += 1;
        self.n_open_needed += 1;
        Position(self.next())
    }

    /// Keeps a loaded entry until it is released.
    pub fn keep(&mut self, position: Position) {
        *self.n_needed(position) += 1;
    }

    /// Lets an entry go, which takes no write of its own. Until then, it may be loaded again.
    pub fn release(&mut self, position: Position) {
        let n_needed = self.n_needed(position);
        invariant!(*n_needed > 0, "an entry of the log of votes is released once");
        *n_needed = n_needed.saturating_sub(1);
    }

    fn n_needed(&mut self, Position(number): Position) -> &mut usize {
        let segment = self.segments.get_mut((number - self.first) as usize);
        segment.map_or(&mut self.n_open_needed, |segment| &mut segment.n_needed)
    }

    fn next(&self) -> u64 {
        self.first + self.segments.len() as u64
    }

    /// Whether the entry at `position` should move to the end of the log.
    pub fn is_far_behind(&self, position: Position) -> bool {
        position.0 + MAX_TRAILING_SEGMENTS < self.next()
    }

    /// Whether no more votes may be added.
    pub fn is_full(&self) -> bool {
        self.segments.len() >= MAX_SEGMENTS
    }

    /// A counter that increases with every entry.
    #[inline]
    pub const fn n_appended(&self) -> u64 {
        self.n_appended
    }

    /// Erases the segments that are no longer needed, because they hold users' values.
    pub fn sweep(&mut self) {
        self.free_segments();
        self.slots.sweep(&mut self.erasures);
    }

    fn free_segments(&mut self) {
        while let Some(segment) = self.segments.pop_front_if(|segment| segment.n_needed == 0) {
            self.slots.release(segment.slot);
            self.first += 1;
        }
    }

    /// Whether there must be a batch.
    #[inline]
    pub fn needs_commit(&self) -> bool {
        !self.open.is_empty() || !self.erasures.is_empty()
    }

    /// Returns what the batch that is being sealed must store.
    pub fn seal(&mut self) -> Vec<SlotChange> {
        let mut changes = std::mem::take(&mut self.erasures);
        if self.open.is_empty() {
            return changes;
        }
        self.free_segments();
        let (number, slot) = (self.next(), self.slots.next());
        let mut value = std::mem::take(&mut self.open);
        let mut header = &mut value[..HEADER_BYTES];
        header.put_u8(FORMAT);
        header.put_u64(number);
        header.put_u64(self.first);
        self.slots.fill(Bytes::new(), 1);
        self.segments
            .push_back(Segment { slot, n_needed: std::mem::take(&mut self.n_open_needed) });
        changes.retain(|(erased, _)| *erased != slot);
        changes.push((slot, Some(value.freeze())));
        changes
    }
}

/// The number, the index among `values` and the entries of each segment that the newest one needs,
/// oldest first. Returns `None` if a value is damaged, or if there is a gap.
fn needed_segments(values: &[Option<Bytes>]) -> Option<Vec<(u64, usize, Bytes)>> {
    let mut segments = Vec::new();
    let mut first_needed = 0;
    for (index, value) in values.iter().enumerate() {
        let mut value = value.clone()?;
        if value.is_empty() {
            continue;
        }
        value.try_get_u8().ok().filter(|format| *format == FORMAT)?;
        let number = value.try_get_u64().ok().filter(|number| *number < u64::MAX / 2)?;
        first_needed = first_needed.max(value.try_get_u64().ok().filter(|it| *it <= number)?);
        segments.push((number, index, value));
    }
    segments.retain(|(number, ..)| *number >= first_needed);
    segments.sort_unstable_by_key(|(number, ..)| *number);
    segments.is_sorted_by(|earlier, later| earlier.0 + 1 == later.0).then_some(segments)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use shell::rng::SplitMix64;

    use super::*;

    fn store(disk: &mut BTreeMap<usize, Bytes>, log: &mut VoteLog) {
        for (slot, value) in log.seal() {
            match value {
                Some(value) => disk.insert(slot, value),
                None => disk.remove(&slot),
            };
        }
    }

    fn load(disk: &BTreeMap<usize, Bytes>) -> VoteLog {
        VoteLog::load(&Vec::from_iter((1..).map_while(|slot| disk.get(&slot).cloned().map(Some))))
    }

    #[test]
    fn a_restart_finds_every_needed_entry_and_all_that_follow_it() {
        for seed in 0..50 {
            let mut random = SplitMix64::new(seed);
            let (mut disk, mut log) = (BTreeMap::new(), load(&BTreeMap::new()));
            let (mut needed, mut next) = (BTreeMap::new(), 0_u8);
            while next < u8::MAX {
                match random.next_u64() % 8 {
                    0..=2 => {
                        needed.insert(next, log.append(1, |out| out.put_u8(next)));
                        next += 1;
                    }
                    3..=5 => {
                        let index = random.next_u64() as usize % needed.len().max(1);
                        let entry = needed.keys().nth(index).copied();
                        entry.and_then(|it| needed.remove(&it)).inspect(|it| log.release(*it));
                    }
                    6 => log.sweep(),
                    _ => {
                        store(&mut disk, &mut log);
                        let mut restarted = load(&disk);
                        let loaded = restarted.take_loaded().unwrap();
                        let entries = Vec::from_iter(loaded.iter().flat_map(|it| it.1.to_vec()));
                        let first = next - entries.len() as u8;
                        assert_eq!(entries, Vec::from_iter(first..next), "seed {seed}");
                        assert!(needed.keys().all(|entry| *entry >= first), "seed {seed}");
                        if random.next_u64().is_multiple_of(2) {
                            needed.values().for_each(|position| restarted.keep(*position));
                            log = restarted;
                        }
                    }
                }
            }
            needed.values().for_each(|position| log.release(*position));
            store(&mut disk, &mut log);
            log.sweep();
            store(&mut disk, &mut log);
            assert_eq!(disk, BTreeMap::new(), "seed {seed}");
        }
    }

    #[test]
    fn slots_are_reused_and_an_old_entry_fills_the_log() {
        let (mut disk, mut log) = (BTreeMap::new(), load(&BTreeMap::new()));
        let mut pass = |log: &mut VoteLog| {
            let position = log.append(1, |out| out.put_u8(0));
            store(&mut disk, log);
            log.release(position);
            disk.len()
        };
        assert!((0..10).all(|_| pass(&mut log) == 1));
        let old = log.append(1, |out| out.put_u8(1));
        assert!(!log.is_far_behind(old));
        assert!((1..=MAX_SEGMENTS).all(|n_slots| !log.is_full() && pass(&mut log) == n_slots));
        assert!(log.is_full() && log.is_far_behind(old));
    }

    #[test]
    fn an_unreadable_or_missing_segment_is_damage_until_it_is_swept() {
        let segment =
            |number: u8| Some(Bytes::from([&[1][..], &[0; 7], &[number], &[0; 8]].concat()));
        assert!(VoteLog::load(&[segment(1), segment(0)]).take_loaded().is_some());
        for damaged in [None, segment(2), Some(Bytes::from_static(b"\x01short"))] {
            let mut log = VoteLog::load(&[segment(0), damaged]);
            assert_eq!(log.take_loaded(), None);
            log.sweep();
            assert_eq!(log.seal(), [(2, None), (1, None)]);
        }
    }
}
