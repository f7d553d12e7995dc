//! Pure. Decides which flushed entries are kept for replicas that lag, and reads ahead for them.
//!
//! That part of the log can be as large as the store, and is rarely in the page cache. The Raft
//! loop therefore never reads it, but leaves that to another thread.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use consensus::ReplicaId;
use engine::WalIndex;

use super::spans::{Span, Spans};

/// A read ends with the span that brings it to this size.
const READ_BYTES: u64 = 4 << 20;
/// Enough for one read for each of two replicas. The latest read may exceed it.
const MAX_CACHED_BYTES: u64 = 2 * READ_BYTES;
/// Spans that no replica has asked for within this time are dropped.
const MAX_CACHED_AGE: Duration = Duration::from_secs(10);

/// Spans, each with the bodies of its entries.
pub(crate) type ReadSpans = Vec<(Span, Vec<Bytes>)>;

/// The result of a read of the flushed log.
#[derive(Debug)]
pub(crate) enum LogRead {
    /// The entries that were wanted, or the first span of them that is unreadable.
    Entries(Result<ReadSpans, Span>),
    /// The next file of the [earlier log](super::earlier_log), unless that has ended.
    Index(Option<WalIndex>),
}

/// Why the log after an index is kept for a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hold {
    /// The last entry that the replica has, or will have.
    pub(super) index: u64,
    /// Whether it is receiving a snapshot, or catching up after one.
    pub(super) is_for_snapshot: bool,
}

/// What each other member of the group needs.
#[derive(Debug, Default)]
pub(super) struct Holds(BTreeMap<ReplicaId, Hold>);

impl Holds {
    /// Takes the other members, each with its last entry if that is known and matches the local
    /// log. A member that has never reported may need everything from `first_index` on.
    pub(super) fn update(
        &mut self,
        members: impl Iterator<Item = (ReplicaId, Option<u64>)>,
        first_index: u64,
        flushed_index: u64,
    ) {
        let holds = members.map(|(id, matched)| {
            let earlier = self.0.get(&id).copied();
            let at = |index| Hold { index, is_for_snapshot: false };
            // Until a replica has caught up after its snapshot, the alternative is another one.
            let is_for_snapshot = earlier.is_some_and(|hold| hold.is_for_snapshot)
                && matched.is_none_or(|index| index < flushed_index);
            let hold = matched.map(at).or(earlier).unwrap_or(at(first_index - 1));
            (id, Hold { is_for_snapshot, ..hold })
        });
        self.0 = holds.collect();
    }

    pub(super) fn insert_for_snapshot(&mut self, replica: ReplicaId, index: u64) {
        self.0.insert(replica, Hold { index, is_for_snapshot: true });
    }

    /// Extends the holds on the whole log, whose first index has been lowered.
    pub(super) fn extend(&mut self, old_first_index: u64, first_index: u64) {
        let whole = self.0.values_mut().filter(|hold| hold.index + 1 == old_first_index);
        whole.for_each(|hold| hold.index = first_index - 1);
    }

    /// The holds that a log which starts at `first_index` can still serve.
    pub(super) fn within(&self, first_index: u64) -> impl Iterator<Item = Hold> {
        self.0.values().copied().filter(move |hold| hold.index + 1 >= first_index)
    }
}

#[derive(Debug, Default)]
enum ReadState {
    #[default]
    Idle,
    Wanted(Vec<Span>),
    Running,
}

/// The spans that have been read and not sent yet.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    state: ReadState,
    /// Oldest first.
    cached: VecDeque<(Span, Vec<Bytes>)>,
    read_at: Duration,
}

impl ReadAhead {
    /// Takes the span that holds an entry, if it has been read. Plans the next read in any case.
    pub(super) fn take(&mut self, spans: &Spans, index: u64) -> Option<(Span, Vec<Bytes>)> {
        let position = self
            .cached
            .iter()
            .position(|(it, _)| (it.first_index..=it.last.index).contains(&index));
        let taken = self.cached.remove(position.unwrap_or(usize::MAX));
        let next = taken.as_ref().map_or(index, |(span, _)| span.last.index + 1);
        let mut n_bytes = 0;
        let wanted = spans.starting_at(next).take_while(|span| {
            let has_room = n_bytes < READ_BYTES;
            n_bytes += span.frames.n_plain_bytes;
            has_room && self.cached.iter().all(|(cached, _)| cached != span)
        });
        let wanted: Vec<_> = wanted.collect();
        if matches!(self.state, ReadState::Idle) && !wanted.is_empty() {
            self.state = ReadState::Wanted(wanted);
        }
        taken
    }

    /// Returns the spans to read, if any. [`Self::finish_read`] must follow.
    pub(super) fn start_read(&mut self) -> Option<Vec<Span>> {
        let ReadState::Wanted(spans) = &mut self.state else { return None };
        let spans = std::mem::take(spans);
        self.state = ReadState::Running;
        Some(spans)
    }

    pub(super) fn finish_read(&mut self, read: ReadSpans, now: Duration) {
        let n_read = read.len();
        self.cached.extend(read);
        while self.n_bytes() > MAX_CACHED_BYTES && self.cached.len() > n_read {
            self.cached.pop_front();
        }
        self.state = ReadState::Idle;
        self.read_at = now;
    }

    /// Frees the memory of spans whose replica has gone away.
    pub(super) fn expire(&mut self, now: Duration) {
        if now >= self.read_at + MAX_CACHED_AGE {
            self.cached.clear();
        }
    }

    pub(super) fn n_bytes(&self) -> u64 {
        self.cached.iter().map(|(span, _)| span.frames.n_plain_bytes).sum()
    }
}
