//! Pure. Intents and decisions: their stored format, and a shard's copy of them in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ring::Point;
use store::{RecordKey, TransactionRecord, TransactionRecordKind};

use crate::codec::{self, Codec, Sink, enum_codec};
use crate::message::{TransactionId, Write, slot_of};

/// The age at which a record is reported to routers, since its own router may have died. This
/// affects only availability: recovery is safe at any time.
pub const ABANDONED_AFTER: Duration = Duration::from_secs(2);
/// The most attempts in one report.
pub(crate) const MAX_REPORTED_ATTEMPTS: usize = 256;
/// The most slots in one report.
pub(crate) const MAX_REPORTED_SLOTS: usize = 8_192;
/// The memory that is charged for each record and each write, besides their encoding.
pub(crate) const OVERHEAD_BYTES: usize = 256;

/// The value of a [`TransactionRecord`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stored {
    /// The writes of a prepared attempt to one slot.
    Intent {
        /// The slot that has the decision if the attempt has committed.
        home: Point,
        /// What to apply in that case.
        writes: Vec<(RecordKey, Write)>,
    },
    /// The attempt has committed, and may still have intents in these slots.
    Decision(Vec<Point>),
}

enum_codec!(Stored {
    1 => Intent { home, writes },
    2 => Decision(slots),
});

impl Stored {
    /// Encodes the value for storage.
    pub fn encode(&self) -> Bytes {
        codec::encode(self)
    }

    /// Decodes a value without copying it. Returns `None` if it is corrupt.
    pub fn decode(stored: &Bytes) -> Option<Self> {
        codec::decode(stored)
    }

    pub(crate) fn writes(&self) -> &[(RecordKey, Write)] {
        match self {
            Self::Intent { writes, .. } => writes,
            Self::Decision(_) => &[],
        }
    }

    const fn kind(&self) -> TransactionRecordKind {
        match self {
            Self::Intent { .. } => TransactionRecordKind::Intent,
            Self::Decision(_) => TransactionRecordKind::Decision,
        }
    }
}

/// An attempt that a router should recover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Abandoned {
    /// The attempt.
    pub id: TransactionId,
    /// The slot that may hold its decision.
    pub home: Point,
    /// Slots of the reporting shard in which it has intents.
    pub slots: Vec<Point>,
}

#[derive(Debug)]
struct Indexed<W> {
    stored: Stored,
    n_bytes: usize,
    owner: Owner<W>,
}

/// Who is expected to finish the attempt of a record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Owner<W> {
    /// The connection on which the attempt has locked its keys, if known.
    pub(crate) connection: Option<W>,
    /// When to presume that it has died.
    pub(crate) deadline: Duration,
}

/// All intents and decisions in a shard's ranges.
#[derive(Debug)]
pub(crate) struct Index<W> {
    readable: BTreeMap<TransactionRecord, Indexed<W>>,
    pub(crate) damaged: Vec<TransactionRecord>,
    /// The memory of the readable records.
    pub(crate) n_bytes: usize,
    /// The ID at which the next report starts, so that stuck attempts do not hide the others.
    next_reported: u64,
}

impl<W: Copy + Ord> Index<W> {
    pub(crate) const fn new() -> Self {
        Self { readable: BTreeMap::new(), damaged: Vec::new(), n_bytes: 0, next_reported: 0 }
    }

    pub(crate) fn get(&self, record: TransactionRecord) -> Option<&Stored> {
        self.readable.get(&record).map(|indexed| &indexed.stored)
    }

    pub(crate) fn owner(&self, record: TransactionRecord) -> Option<Owner<W>> {
        self.readable.get(&record).map(|indexed| indexed.owner)
    }

    /// Makes the records of a connection count as abandoned. Returns whether it has any.
    pub(crate) fn abandon(&mut self, connection: W) -> bool {
        let mut has_records = false;
        for Indexed { owner, .. } in self.readable.values_mut() {
            if owner.connection == Some(connection) {
                owner.deadline = Duration::ZERO;
                has_records = true;
            }
        }
        has_records
    }

    /// Adds a record that is not in the index. Returns `None` if it is damaged.
    pub(crate) fn insert(
        &mut self,
        record: TransactionRecord,
        value: Option<Bytes>,
        owner: Owner<W>,
    ) -> Option<&Stored> {
        let value = value.unwrap_or_default();
        let Some(stored) = Stored::decode(&value).filter(|it| it.kind() == record.kind) else {
            self.damaged.push(record);
            return None;
        };
        let n_bytes = value.len() + (1 + stored.writes().len()) * OVERHEAD_BYTES;
        self.n_bytes += n_bytes;
        Some(&self.readable.entry(record).or_insert(Indexed { stored, n_bytes, owner }).stored)
    }

    pub(crate) fn remove(&mut self, record: TransactionRecord) -> Option<Stored> {
        self.damaged.retain(|damaged| *damaged != record);
        let indexed = self.readable.remove(&record)?;
        self.n_bytes -= indexed.n_bytes;
        Some(indexed.stored)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = TransactionRecord> {
        self.readable.keys().chain(&self.damaged).copied()
    }

    pub(crate) fn intent_keys(&self) -> impl Iterator<Item = &RecordKey> {
        self.readable.values().flat_map(|indexed| indexed.stored.writes()).map(|(key, _)| key)
    }

    /// Whether an unreadable intent may write the key at `point`.
    pub(crate) fn is_closed(&self, point: Point) -> bool {
        self.damaged.iter().any(|record| {
            record.kind == TransactionRecordKind::Intent && record.slot == slot_of(point)
        })
    }

    pub(crate) fn flush(
        &mut self,
        includes: impl Fn(&RecordKey) -> bool,
    ) -> Vec<(TransactionRecord, Bytes)> {
        let mut changed = Vec::new();
        for (record, indexed) in &mut self.readable {
            let Stored::Intent { writes, .. } = &mut indexed.stored else { continue };
            let mut is_changed = false;
            for (_, write) in writes.iter_mut().filter(|(key, _)| includes(key)) {
                is_changed |= std::mem::replace(write, Write::Remove) != Write::Remove;
            }
            changed.extend(is_changed.then(|| (*record, indexed.stored.encode())));
        }
        changed
    }

    pub(crate) fn abandoned(&mut self, now: Duration) -> Vec<Abandoned> {
        let mut old = BTreeMap::new();
        for (record, indexed) in &self.readable {
            if now < indexed.owner.deadline {
                continue;
            }
            let abandoned =
                old.entry(record.id.wrapping_sub(self.next_reported)).or_insert(Abandoned {
                    id: TransactionId(record.id),
                    home: record.slot,
                    slots: Vec::new(),
                });
            if let Stored::Intent { home, .. } = indexed.stored {
                abandoned.home = home;
                abandoned.slots.push(record.slot);
            }
        }
        let mut report = Vec::new();
        let mut n_slots_left = MAX_REPORTED_SLOTS;
        for mut abandoned in old.into_values() {
            if report.len() == MAX_REPORTED_ATTEMPTS || n_slots_left == 0 {
                self.next_reported = abandoned.id.0;
                break;
            }
            abandoned.slots.truncate(n_slots_left);
            n_slots_left -= abandoned.slots.len();
            report.push(abandoned);
        }
        report
    }
}
