//! Pure. Tracks a client's requests in flight and the ordering constraints on its next command.
//!
//! A shard that refuses a part of a split command keeps refusing one key's range, but not those of
//! the part's other keys. A later command of the same client on one of those keys would overtake
//! the refused one, so it waits until nothing is in flight. Reads do not wait for each other.

use std::collections::BTreeMap;

use ring::Point;

use super::round::Round;

/// With this many keys in flight, every later command waits.
const MAX_KEYS: usize = 4_096;

/// What is true of a command, or of all those in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traits {
    /// The first point of the slot of a request for one shard. The shard keeps the order of the
    /// requests for a slot, also when it refuses one.
    pub(super) slot: Option<Point>,
    /// Whether it uses only its declared keys, publishes nothing, and is not atomic across slots.
    pub(super) is_plain: bool,
    pub(super) is_message: bool,
}

impl Traits {
    #[inline]
    fn shared_with(self, other: Self) -> Self {
        Self {
            slot: self.slot.filter(|_| self.slot == other.slot),
            is_plain: self.is_plain && other.is_plain,
            is_message: self.is_message && other.is_message,
        }
    }
}

/// The commands, and parts of commands, that were sent and have no reply yet.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    count: usize,
    /// `None` unless the requests were pipelined.
    traits: Option<Traits>,
    /// Set if the requests are reads with marks.
    pub(super) round: Option<Round>,
    /// The points of the keys of multi-key requests, and whether each may be written.
    keys: BTreeMap<Point, bool>,
    /// Whether a read has lost its reply for lack of memory, and the later ones must follow it.
    pub(super) has_dropped_read: bool,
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

    /// The round that a read joins, which must be sent next.
    #[inline]
    pub(crate) fn join_round(&mut self) -> &mut Round {
        self.round.get_or_insert_default()
    }

    /// Records a key of a multi-key request, until nothing is in flight.
    pub(crate) fn add_key(&mut self, point: Point, writes: bool) {
        if self.keys.len() < MAX_KEYS {
            *self.keys.entry(point).or_default() |= writes;
        }
    }

    /// Records a command that was just sent, and that later ones may follow.
    #[inline]
    pub(crate) fn add_traits(&mut self, traits: Traits) {
        self.traits = Some(self.traits.map_or(traits, |earlier| earlier.shared_with(traits)));
    }

    #[inline]
    pub(super) fn traits(&self) -> Traits {
        self.traits.unwrap_or_default()
    }

    pub(super) fn remove(&mut self) {
        self.count -= 1;
        if self.count == 0 {
            self.keys.clear();
            self.traits = None;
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

    /// Prepares to send the waiting commands again. Nothing is in flight.
    pub(crate) const fn start_over(&mut self) {
        self.has_dropped_read = false;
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
