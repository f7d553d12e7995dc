//! Pure. Works out from the log alone what has happened to a key between two points.

use std::collections::{BTreeMap, BTreeSet};

use engine::{Change, ColumnFamily};
use store::{Flushes, MetaKey, Record, RecordKey, TransactionRecordKind, unix_ms_of};
use transactions::{Stored, Write};

use crate::archive::names::PointName;
use crate::crypto::Hex256;
use crate::layout::BackupId;

/// How far a shard's clock, which dates versions, may be behind the router's, which dates points.
const MAX_CLOCK_LAG_MS: u64 = 1_000;

/// What has become of a key. If it has several places, the first of these counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// It was written, and may have existed before.
    Written,
    /// It was written, and is known not to have existed before.
    Created,
    /// It was deleted, renamed or evicted, or it expired and its TTL is not in the log.
    Deleted,
    /// Its TTL has ended.
    Expired,
    /// Its database was flushed.
    Flushed,
    /// Its shard has lost its data.
    Lost,
}

/// Identifies the contents of a record.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stamp {
    /// An intent has none.
    version: Option<u64>,
    expiry_ms: Option<u64>,
    value: Option<Hex256>,
}

impl Stamp {
    /// Versions come first, because a collection can change while its head stays the same.
    fn matches(self, other: Self) -> bool {
        match self.version.zip(other.version) {
            Some((one, another)) => one == another,
            None => self.expiry_ms == other.expiry_ms && self.value == other.value,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum State {
    /// Only a base could tell.
    #[default]
    Unknown,
    Absent,
    Present(Stamp),
}

/// A write of the key, without its value.
#[derive(Clone, Copy, Debug)]
pub(super) enum Update {
    Replace(State),
    /// Keeps the value.
    Header {
        version: Option<u64>,
        expiry_ms: Option<u64>,
    },
}

impl Update {
    fn of(write: &Write) -> Self {
        match write {
            Write::Put { value, expiry_ms, .. } => {
                let value = Some(Hex256::sha256(&value.bytes));
                Self::Replace(State::Present(Stamp { version: None, expiry_ms: *expiry_ms, value }))
            }
            Write::SetExpiry(expiry_ms) => Self::Header { version: None, expiry_ms: *expiry_ms },
            Write::Remove => Self::Replace(State::Absent),
        }
    }

    fn apply(self, state: State) -> State {
        match (self, state) {
            (Self::Replace(next), _) => next,
            (Self::Header { .. }, State::Absent) => state,
            (Self::Header { version: Some(version), .. }, State::Present(stamp))
                if stamp.version >= Some(version) =>
            {
                state
            }
            (Self::Header { version, expiry_ms }, State::Present(stamp)) => {
                State::Present(Stamp { version, expiry_ms, ..stamp })
            }
            (Self::Header { version, expiry_ms }, State::Unknown) => {
                State::Present(Stamp { version, expiry_ms, value: None })
            }
        }
    }
}

/// A change in a segment that concerns the key.
#[derive(Debug)]
pub(super) enum Sighting {
    Stored(Update),
    Removed,
    /// The transaction with this ID has been prepared.
    Prepared(u64, Update),
    /// The intent of this transaction in the key's slot is gone.
    Finished(u64),
    Flushes(Flushes),
}

impl Sighting {
    pub(super) fn of(change: &Change, key: &RecordKey) -> Option<Self> {
        let (cf, raw, stored) = change.parts();
        if cf == ColumnFamily::Meta {
            let stored = stored.filter(|_| raw == MetaKey::Flushes.key())?;
            return Flushes::decode(stored).map(Self::Flushes);
        }
        let record = || Record::decode(stored?.clone()).ok();
        if raw != key.as_bytes() {
            let intent = RecordKey::from_raw(raw.clone())?.as_transaction_record()?;
            if intent.kind != TransactionRecordKind::Intent
                || intent.slot != key.point().slot().start()
            {
                return None;
            }
            let Some(value) = record().and_then(|it| it.value) else {
                return Some(Self::Finished(intent.id));
            };
            let Stored::Intent { writes, .. } = Stored::decode(&value)? else { return None };
            let (_, write) = writes.iter().rfind(|(written, _)| written == key)?;
            return Some(Self::Prepared(intent.id, Update::of(write)));
        }
        if stored.is_none() {
            return (cf == ColumnFamily::Records).then_some(Self::Removed);
        }
        let Record { version, expiry_ms, value, .. } = record()?;
        let version = Some(version);
        Some(Self::Stored(match value {
            None => Update::Replace(State::Absent),
            Some(_) if cf == ColumnFamily::Headers => Update::Header { version, expiry_ms },
            Some(value) => {
                let value = Some(Hex256::sha256(&value));
                Update::Replace(State::Present(Stamp { version, expiry_ms, value }))
            }
        }))
    }
}

/// What the logs of a [`Leg`](super::route::Leg) have.
#[derive(Debug)]
pub(super) struct Sightings {
    pub(super) key: RecordKey,
    pub(super) former: Option<Vec<Sighting>>,
    pub(super) own: Vec<Sighting>,
    pub(super) is_complete: bool,
    pub(super) is_lost: bool,
}

/// What a point has done to the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) effect: Option<Effect>,
    /// Whether there may be a change that is not in the log.
    pub(super) is_uncertain: bool,
    /// Whether the key may have been lost with its shard, before the effect.
    pub(super) is_lost: bool,
}

/// The state of the key at each of the places at which it may be stored.
#[derive(Debug, Default)]
pub(super) struct Trail(BTreeMap<RecordKey, Place>);

impl Trail {
    /// Moves on to a later point, at which the `committed` transactions count as applied.
    pub(super) fn advance(
        &mut self,
        point: PointName,
        committed: &BTreeSet<u64>,
        legs: Vec<Sightings>,
    ) -> Outcome {
        let mut outcomes = Vec::new();
        for leg in legs {
            let place = self.0.entry(leg.key.clone()).or_default();
            let outcome = place.advance(point, committed, leg);
            outcomes.push((place.is_used, outcome));
        }
        if outcomes.iter().any(|(is_used, _)| *is_used) {
            outcomes.retain(|(is_used, _)| *is_used);
        }
        Outcome {
            effect: outcomes.iter().filter_map(|(_, it)| it.effect).min(),
            is_uncertain: outcomes.iter().any(|(_, it)| it.is_uncertain),
            is_lost: outcomes.iter().any(|(_, it)| it.is_lost),
        }
    }
}

#[derive(Debug, Default)]
struct Place {
    stored: State,
    /// What a restore of the previous point has, which includes committed intents.
    shown: State,
    intents: BTreeMap<u64, Update>,
    /// Whether the log has had the key here.
    is_used: bool,
}

impl Place {
    fn advance(&mut self, point: PointName, committed: &BTreeSet<u64>, leg: Sightings) -> Outcome {
        let Sightings { key, former, own, is_complete, is_lost } = leg;
        let has_moved = former.is_some();
        let mut is_uncertain = !is_complete;
        let mut flushes = Flushes::default();
        let former = former.into_iter().flatten().map(|it| (it, false));
        for (sighting, is_owner) in former.chain(own.into_iter().map(|it| (it, true))) {
            match sighting {
                Sighting::Stored(update) => {
                    self.stored = update.apply(self.stored);
                    self.is_used = true;
                    is_uncertain &= !is_owner;
                }
                Sighting::Removed if is_owner => {
                    self.stored = State::Absent;
                    self.is_used = true;
                    is_uncertain = false;
                }
                // A shard also removes the records that it has handed off.
                Sighting::Removed => is_uncertain = true,
                Sighting::Prepared(id, update) => {
                    self.intents.insert(id, update);
                }
                Sighting::Finished(id) if is_owner => {
                    self.intents.remove(&id);
                }
                Sighting::Finished(_) => {}
                Sighting::Flushes(listed) => flushes = flushes.union(&listed),
            }
        }
        let has_flush = key.database().is_some_and(|database| point.flushed.contains(database));
        let is_hidden = match self.stored {
            State::Present(stamp) => stamp.version.is_some_and(|it| flushes.hides(&key, it)),
            State::Unknown => has_flush && flushes.hides(&key, 0),
            State::Absent => false,
        };
        if is_hidden {
            self.stored = State::Absent;
        }
        let applied = self.intents.iter().filter(|(id, _)| committed.contains(*id));
        let shown = applied.fold(self.stored, |state, (_, update)| update.apply(state));
        let previous_ms = point.previous.map_or(0, BackupId::unix_ms);
        let is_old = |version: u64| unix_ms_of(version) + MAX_CLOCK_LAG_MS < previous_ms;
        let effect = match (self.shown, shown) {
            (_, State::Unknown) | (State::Absent, State::Absent) => None,
            (_, State::Absent) if has_flush || is_hidden => Some(Effect::Flushed),
            (State::Present(Stamp { expiry_ms: Some(end_ms), .. }), State::Absent)
                if end_ms <= point.unix_ms() =>
            {
                Some(Effect::Expired)
            }
            (_, State::Absent) => Some(Effect::Deleted),
            (State::Absent, State::Present(_)) => Some(Effect::Created),
            (State::Present(old), State::Present(new)) => {
                (!old.matches(new)).then_some(Effect::Written)
            }
            (State::Unknown, State::Present(new)) => {
                // A handoff copies a record with its version.
                let is_copy = has_moved && new.version.is_some_and(is_old);
                (!is_copy).then_some(Effect::Written)
            }
        };
        self.shown = shown;
        if is_uncertain {
            self.stored = State::Unknown;
            self.shown = State::Unknown;
        }
        Outcome { effect, is_uncertain, is_lost }
    }
}
