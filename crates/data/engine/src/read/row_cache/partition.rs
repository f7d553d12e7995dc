//! Pure. A part of the row cache: rows that are packed into segments, and an index of them.
//!
//! Rows are appended to one segment. To make room, a CLOCK hand *sweeps* the next segment: it
//! evicts the rows that have not been read lately, and moves the others to the segment's start.
//! No row has an allocation of its own, so the cache cannot fragment the heap.

use foldhash::HashMap;

use super::row::{Form, HEADER_BYTES, Header};

/// Longer values are left to the page cache, which is nearly as fast for them and gives its memory
/// back under pressure.
pub(super) const MAX_VALUE_BYTES: usize = 16 << 10;
/// A full cache admits one in this many new keys. Hot keys are still admitted quickly, while a
/// working set much larger than the cache rarely pays for evictions.
pub(super) const ADMISSION_INTERVAL: u64 = 16;
const MAX_SEGMENT_BYTES: usize = 128 << 10;
/// A small partition has smaller segments, so that one sweep does not empty it.
const MIN_SEGMENTS: usize = 16;
/// Bounds the time of an insertion. If all rows in this many segments are hot, it is skipped
/// unless its admission is [`Admission::Always`].
const MAX_SWEEPS: usize = 4;
const MAX_USES: u8 = 3;
/// Sweeps evict nothing while more than one in this many bytes belongs to removed rows.
const DEAD_BYTES_DIVISOR: usize = 4;
/// The memory of the index for each entry that it has room for.
const INDEX_ENTRY_BYTES: usize = 11;

/// When a key that is not cached yet is added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Never,
    /// While the cache is not full.
    IfRoom,
    /// Like `IfRoom`, and then once in [`ADMISSION_INTERVAL`] times.
    Sampled,
    Always,
}

/// A row's segment and its offset there.
#[derive(Clone, Copy)]
struct Location(u32);

impl Location {
    const fn new(segment: usize, offset: usize) -> Self {
        Self((segment * MAX_SEGMENT_BYTES + offset) as u32)
    }

    const fn segment(self) -> usize {
        self.0 as usize / MAX_SEGMENT_BYTES
    }

    const fn offset(self) -> usize {
        self.0 as usize % MAX_SEGMENT_BYTES
    }
}

#[derive(Default)]
pub(super) struct Partition {
    /// Indexed by *tag*, which is a hash of the key. Keys with the same tag replace each other.
    index: HashMap<u32, Location>,
    /// The allocated capacity. `HashMap::capacity` can drop after removals that free no memory.
    index_capacity: usize,
    segments: Vec<Vec<u8>>,
    segment_bytes: usize,
    /// The segment that rows are appended to.
    tail: usize,
    /// The segment to sweep next.
    hand: usize,
    max_bytes: usize,
    dead_bytes: usize,
    /// The number of new keys that were offered while the partition was full.
    n_candidates: u64,
}

impl Partition {
    pub(super) fn new(max_bytes: usize) -> Self {
        let segment_bytes = MAX_SEGMENT_BYTES.min(max_bytes / MIN_SEGMENTS);
        Self { segment_bytes, max_bytes, ..Self::default() }
    }

    pub(super) fn n_bytes(&self) -> usize {
        self.segments.len() * self.segment_bytes + self.index_capacity * INDEX_ENTRY_BYTES
    }

    pub(super) fn resize(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
        self.shrink_to_limit();
    }

    /// Returns the rest of the segment from the row with this tag, without reading the row.
    #[inline]
    pub(super) fn locate(&self, tag: u32) -> Option<&[u8]> {
        let location = self.index.get(&tag)?;
        Some(&self.segments[location.segment()][location.offset()..])
    }

    #[inline]
    fn locate_mut(&mut self, tag: u32) -> Option<&mut [u8]> {
        let location = self.index.get(&tag)?;
        Some(&mut self.segments[location.segment()][location.offset()..])
    }

    #[inline]
    pub(super) fn get(&mut self, tag: u32, key: &[u8]) -> Option<(Form, &[u8])> {
        let row = self.locate_mut(tag)?;
        let header = Header::read(row);
        if row[header.key()] != *key {
            return None;
        }
        if header.n_uses < MAX_USES {
            Header { n_uses: header.n_uses + 1, ..header }.write(row);
        }
        Some((header.form?, &row[header.value()]))
    }

    /// Replaces or adds a row. The previous row is gone even if the new one is not cached.
    pub(super) fn put(
        &mut self,
        tag: u32,
        key: &[u8],
        form: Form,
        value: &[u8],
        admission: Admission,
    ) {
        let fits = value.len() <= MAX_VALUE_BYTES
            && HEADER_BYTES + key.len() + value.len() <= self.segment_bytes;
        let Some(n_key_bytes) = u16::try_from(key.len()).ok().filter(|_| fits) else {
            return self.remove(tag);
        };
        let n_value_bytes = value.len() as u16;
        let mut header = Header { tag, n_key_bytes, n_value_bytes, form: Some(form), n_uses: 0 };
        if let Some(row) = self.locate_mut(tag) {
            let previous = Header::read(row);
            header.n_uses = previous.n_uses;
            if previous.row_bytes() == header.row_bytes() {
                header.write(row);
                row[header.key()].copy_from_slice(key);
                row[header.value()].copy_from_slice(value);
                return;
            }
            self.remove(tag);
            // If only the reference was cached, the full value is admitted like a new key.
            if previous.form < header.form && !self.admits(admission) {
                return;
            }
        } else if !self.admits(admission) {
            return;
        }
        if self.make_room(header.row_bytes(), admission) {
            self.append(header, key, value);
        }
    }

    pub(super) fn remove(&mut self, tag: u32) {
        let Some(location) = self.index.remove(&tag) else { return };
        let row = &mut self.segments[location.segment()][location.offset()..];
        let header = Header { form: None, ..Header::read(row) };
        header.write(row);
        self.dead_bytes += header.row_bytes();
    }

    fn admits(&mut self, admission: Admission) -> bool {
        match admission {
            Admission::Never => false,
            Admission::Always => true,
            _ if self.can_grow() || self.is_fragmented() => true,
            Admission::IfRoom => false,
            Admission::Sampled => {
                self.n_candidates += 1;
                self.n_candidates.is_multiple_of(ADMISSION_INTERVAL)
            }
        }
    }

    fn can_grow(&self) -> bool {
        self.n_bytes() + self.segment_bytes <= self.max_bytes
    }

    const fn is_fragmented(&self) -> bool {
        self.dead_bytes > self.segments.len() * self.segment_bytes / DEAD_BYTES_DIVISOR
    }

    fn append(&mut self, header: Header, key: &[u8], value: &[u8]) {
        let segment = &mut self.segments[self.tail];
        let offset = segment.len();
        segment.extend_from_slice(&[0; HEADER_BYTES]);
        segment.extend_from_slice(key);
        segment.extend_from_slice(value);
        header.write(&mut segment[offset..]);
        self.index.insert(header.tag, Location::new(self.tail, offset));
        self.index_capacity = self.index_capacity.max(self.index.capacity());
        self.shrink_to_limit();
    }

    /// Tries to make `tail` a segment with `n_bytes` free. Returns whether it is one.
    fn make_room(&mut self, n_bytes: usize, admission: Admission) -> bool {
        let mut n_sweeps = 0;
        while self.segments.get(self.tail).is_none_or(|it| it.len() + n_bytes > self.segment_bytes)
        {
            let may_sweep = n_sweeps < MAX_SWEEPS && !self.segments.is_empty();
            if may_sweep && (self.is_fragmented() || !self.can_grow()) {
                self.sweep();
                n_sweeps += 1;
            } else if self.can_grow() {
                self.tail = self.segments.len();
                self.segments.push(Vec::with_capacity(self.segment_bytes));
            } else if admission == Admission::Always && n_sweeps > 0 {
                self.compact(self.tail, MAX_USES + 1);
            } else {
                return false;
            }
        }
        true
    }

    fn sweep(&mut self) {
        self.tail = self.hand % self.segments.len();
        self.hand = self.tail + 1;
        self.compact(self.tail, if self.is_fragmented() { 0 } else { 1 });
    }

    /// Takes `n_uses` from each row of a segment, evicts those with fewer, and closes the gaps.
    fn compact(&mut self, number: usize, n_uses: u8) {
        let segment = &mut self.segments[number];
        let mut offset = 0;
        let mut n_kept = 0;
        while offset < segment.len() {
            let header = Header::read(&segment[offset..]);
            let row = offset..offset + header.row_bytes();
            offset = row.end;
            if header.form.is_none() {
                self.dead_bytes -= row.len();
            } else if let Some(n_uses) = header.n_uses.checked_sub(n_uses) {
                if row.start > n_kept {
                    segment.copy_within(row, n_kept);
                    if let Some(location) = self.index.get_mut(&header.tag) {
                        *location = Location::new(number, n_kept);
                    }
                }
                Header { n_uses, ..header }.write(&mut segment[n_kept..]);
                n_kept += header.row_bytes();
            } else {
                self.index.remove(&header.tag);
            }
        }
        segment.truncate(n_kept);
    }

    fn shrink_to_limit(&mut self) {
        while self.n_bytes() > self.max_bytes
            && let Some(last) = self.segments.len().checked_sub(1)
        {
            self.compact(last, MAX_USES + 1);
            self.segments.pop();
            if 4 * self.index.len() < self.index_capacity {
                self.index.shrink_to_fit();
                self.index_capacity = self.index.capacity();
            }
        }
    }
}
