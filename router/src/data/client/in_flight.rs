//! Pure. Tracks a client's requests in flight and the ordering constraints on its next command.
//!
//! A shard that refuses a multi-key command keeps refusing one key's range, but not those of
//! the command's other keys. A later command of the same client on one of those keys would overtake
//! the refused one, so it waits until nothing is in flight. Reads do not wait for each other: one
//! that has overtaken a refused read is repeated, or it could return the older value of the two.

use std::collections::{BTreeMap, BTreeSet};

use ring::{Point, RingRange};

/// With this many keys in flight, every later command waits.
const MAX_KEYS: usize = 4_096;

/// The commands, and parts of commands, that were sent and have no reply yet.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    count: usize,
    /// The points of the keys of multi-key requests, and whether each may be written.
    keys: BTreeMap<Point, bool>,
    /// The points of the keys of the multi-key or strict reads that are about to be sent again.
    repeated_keys: BTreeSet<Point>,
    /// The slot of the scripts in flight, or the whole ring if they have several.
    script_slot: Option<RingRange>,
    on_read_connections: bool,
    /// Whether the client has ever sent a write over a read connection.
    has_mixed_writes: bool,
}

impl InFlight {
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn add(&mut self) {
        self.count += 1;
    }

    /// Records a key of a multi-key request, until nothing is in flight.
    pub(crate) fn add_key(&mut self, point: Point, writes: bool) {
        if self.keys.len() < MAX_KEYS {
            *self.keys.entry(point).or_default() |= writes;
        }
    }

    /// Records a script, until nothing is in flight.
    pub(crate) fn add_script(&mut self, point: Point) {
        let is_alone = self.script_slot.is_none_or(|slot| slot == point.slot());
        self.script_slot = Some(if is_alone { point.slot() } else { RingRange::FULL });
    }

    /// Whether a command on this point could overtake a script that leaves its slot.
    pub(super) fn may_overtake_script(&self, point: Point) -> bool {
        self.script_slot.is_some_and(|slot| slot != point.slot())
    }

    pub(super) fn remove(&mut self) {
        self.count -= 1;
        if self.count == 0 {
            self.keys.clear();
            self.script_slot = None;
            self.on_read_connections = false;
        }
    }

    /// Whether a command on this point conflicts with a multi-key request in flight.
    #[inline]
    pub(super) fn conflicts(&self, point: Point, writes: bool) -> bool {
        self.keys.len() >= MAX_KEYS
            || self.keys.get(&point).is_some_and(|written| *written || writes)
    }

    pub(super) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Records the keys of a read that will be sent again.
    pub(super) fn add_repeated_keys(&mut self, points: impl Iterator<Item = Point>) {
        self.repeated_keys.extend(points);
    }

    pub(super) fn has_repeated_keys(&self) -> bool {
        !self.repeated_keys.is_empty()
    }

    pub(super) fn is_repeated(&self, point: Point) -> bool {
        self.repeated_keys.contains(&point)
    }

    pub(crate) fn clear_repeated_keys(&mut self) {
        self.repeated_keys.clear();
    }

    /// Decides whether the next command uses the read connections, which spare reads the wait for
    /// other clients' fsyncs. The choice changes only while nothing is in flight, because two
    /// connections to a shard would not preserve order. A client that pipelines writes behind reads
    /// would delay other clients' reads, so such a client stops using the read connections.
    pub(crate) fn choose_read_connections(&mut self, writes: bool) -> bool {
        if self.count == 0 {
            self.on_read_connections = !writes && !self.has_mixed_writes;
        }
        self.has_mixed_writes |= writes && self.on_read_connections;
        self.on_read_connections
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_on_one_key_conflict_unless_both_are_reads() {
        let mut keys = InFlight::default();
        keys.add();
        assert!(!keys.conflicts(Point(1), true));
        keys.add_key(Point(1), false);
        keys.add_key(Point(2), true);
        keys.add_key(Point(2), false);
        assert!(keys.conflicts(Point(1), true) && !keys.conflicts(Point(1), false));
        assert!(keys.conflicts(Point(2), true) && keys.conflicts(Point(2), false));
        assert!(!keys.conflicts(Point(3), true));
        keys.remove();
        assert!(!keys.conflicts(Point(2), true));
        (0..MAX_KEYS as u128).for_each(|n| keys.add_key(Point(n), false));
        assert!(keys.conflicts(Point(u128::MAX), false), "at MAX_KEYS, every key must conflict");
    }
}
