//! Pure. A model shard: its durable and in-memory state, with one key per point.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use handoff::invariants::{Records, Stored};
use handoff::{Cursor, Decisions, HandoffId, SourceState, Trim, TrimKind, Version};
use planted::Bug;
use ring::{Point, RangeSet};

use crate::sending::Sending;

/// A shard's records, and the cursors of its incoming handoffs. Both are written atomically.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(crate) struct Store {
    pub(crate) records: Records,
    /// The cursor that each incoming handoff has reached.
    pub(crate) cursors: BTreeMap<HandoffId, Cursor>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ShardModel {
    /// The shard's index in the world state.
    pub(crate) index: usize,
    /// Persisted on every change, after the store has been synced.
    pub(crate) decisions: Decisions,
    /// The state that survives a power loss.
    pub(crate) disk: Store,
    /// The state visible to commands.
    pub(crate) store: Store,
    /// The version clock. It survives a crash, because a real shard reserves versions on disk.
    pub(crate) clock: Version,
    /// The shard's own writes are on disk up to this version.
    pub(crate) durable: Version,
    /// Whether the process is running.
    pub(crate) up: bool,
    /// Whether the shard has been admitted since it started.
    pub(crate) admitted: bool,
    /// The outgoing handoff streams.
    pub(crate) sending: BTreeMap<HandoffId, Sending>,
}

/// The key of the only record at `point`.
pub(crate) fn name(point: Point) -> (Point, Vec<u8>) {
    (point, Vec::new())
}

impl ShardModel {
    /// Creates an empty shard that is running and admitted.
    pub(crate) fn new(index: usize, mut decisions: Decisions) -> Self {
        decisions.take_changed();
        Self {
            index,
            decisions,
            disk: Store::default(),
            store: Store::default(),
            clock: 0,
            durable: 0,
            up: true,
            admitted: true,
            sending: BTreeMap::new(),
        }
    }

    /// The ranges being served. They include those whose freeze is recorded but not yet in effect.
    pub(crate) fn serving(&self) -> RangeSet {
        if !self.up || !self.admitted {
            return RangeSet::default();
        }
        let freezing = self.sending.keys().filter(|id| self.is_freezing(**id));
        freezing.fold(self.decisions.serving(), |serving, id| {
            serving.union(&self.decisions.handoffs()[id].ranges)
        })
    }

    /// The state of a handoff, if this shard is its source.
    pub(crate) fn source(&self, id: HandoffId) -> Option<SourceState> {
        self.decisions.handoffs().get(&id)?.source_state()
    }

    /// Whether the handoff's freeze is recorded but not yet in effect.
    pub(crate) fn is_freezing(&self, id: HandoffId) -> bool {
        self.source(id) == Some(SourceState::Frozen)
            && self.sending.get(&id).is_some_and(|sending| !sending.held)
    }

    /// Whether a power loss would lose any data.
    pub(crate) fn is_dirty(&self) -> bool {
        self.disk != self.store || self.durable < self.clock
    }

    pub(crate) fn sync(&mut self) {
        if self.disk != self.store {
            self.disk = self.store.clone();
        }
        self.durable = self.clock;
    }

    /// Stops the process. A power loss also discards unsynced writes.
    pub(crate) fn crash(&mut self, loses_power: bool) {
        if loses_power {
            self.store = self.disk.clone();
        }
        self.sync();
        self.up = false;
        self.admitted = false;
        self.sending.clear();
    }

    /// The next trim that can run. Tombstones are kept in ranges that are being handed off.
    pub(crate) fn next_trim(&self) -> Option<Trim> {
        self.decisions.trims().iter().find_map(|trim| {
            let mut trim = trim.clone();
            if trim.kind == TrimKind::Tombstones {
                trim.ranges = trim.ranges.subtract(&self.decisions.captured());
                trim.max_version = trim.max_version.min(self.clock);
            }
            (!trim.ranges.is_empty()).then_some(trim)
        })
    }

    /// Writes a value if `live` is set, and otherwise deletes the key.
    pub(crate) fn write(&mut self, point: Point, live: bool) -> Stored {
        self.clock += 1;
        let stored = Stored { version: self.clock, live };
        let captured = self.decisions.captured().contains(point);
        if live || (captured && !planted::is(Bug::DelNotTransferred)) {
            self.store.records.insert(name(point), stored);
        } else {
            self.store.records.remove(&name(point));
        }
        for (id, sending) in &mut self.sending {
            if self.decisions.handoffs()[id].ranges.contains(point) {
                sending.queue.push((point, stored));
            }
        }
        stored
    }
}

/// Shards with equal hashes behave identically. The order of their handoffs is left out, because it
/// has no effect until `handoff::MAX_FINISHED_HANDOFFS` of them have finished.
impl Hash for ShardModel {
    fn hash<H: Hasher>(&self, to: &mut H) {
        let decisions = &self.decisions;
        (decisions.shard(), decisions.term(), decisions.ring()).hash(to);
        (decisions.granted(), decisions.retired(), decisions.version_floor()).hash(to);
        (decisions.owned(), decisions.given(), decisions.fences(), decisions.floors()).hash(to);
        for (id, handoff) in decisions.handoffs() {
            (id, handoff.side, handoff.terms()).hash(to);
        }
        decisions.trims().hash(to);
        (&self.disk, &self.store, &self.sending).hash(to);
        (self.clock, self.durable, self.up, self.admitted).hash(to);
    }
}
