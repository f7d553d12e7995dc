//! Shell. Names and finds the hidden records of unfinished transactions across shards.
//!
//! From the most significant bit, the point of such a record consists of its slot (24 bits), the
//! transaction's ID (64), its kind (35) and [`TRANSACTION_DATABASE`] (5), so it moves with its
//! slot. Its name is the kind (1 byte) and the ID (8, big-endian). All these records have one
//! reserved expiry time, so the expiry index lists them, wherever they were written or received.

use std::ops::Bound;

use engine::ColumnFamily;
use ring::{Point, RingRange};

use super::sweep::{decode_entry, index_entry};
use super::{RecordKey, Store, StoreError};

/// The reserved database that holds intents and decisions. Clients cannot select it.
pub const TRANSACTION_DATABASE: u8 = 20;
/// The expiry time of intents and decisions, and the lowest that is reserved.
pub const TRANSACTION_EXPIRY_MS: u64 = u64::MAX - 3;

const ID_SHIFT: u32 = 40;
const KIND_SHIFT: u32 = 5;
const NAME_BYTES: usize = 9;

/// What a [`TransactionRecord`] holds. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TransactionRecordKind {
    /// The writes that the transaction makes in the slot if it commits.
    Intent = 0,
    /// The fact that the transaction has committed.
    Decision = 1,
}

/// Identifies a stored intent or decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransactionRecord {
    /// Which of the two it is.
    pub kind: TransactionRecordKind,
    /// The ID of the transaction's attempt.
    pub id: u64,
    /// The first point of the record's slot.
    pub slot: Point,
}

impl TransactionRecord {
    /// Builds the record's key.
    pub fn key(self) -> RecordKey {
        let mut name = [self.kind as u8; NAME_BYTES];
        name[1..].copy_from_slice(&self.id.to_be_bytes());
        RecordKey::in_database(TRANSACTION_DATABASE, self.point(), &name)
    }

    fn point(self) -> Point {
        let offset = u128::from(self.id) << ID_SHIFT | (self.kind as u128) << KIND_SHIFT;
        Point(self.slot.slot().start().0 | offset | u128::from(TRANSACTION_DATABASE))
    }
}

impl RecordKey {
    /// The inverse of [`TransactionRecord::key`]. A client's key would need 104 chosen bits of MD5
    /// to match.
    #[inline]
    pub fn as_transaction_record(&self) -> Option<TransactionRecord> {
        let [kind, id @ ..] = <[u8; NAME_BYTES]>::try_from(self.key()).ok()?;
        let kind = match kind {
            0 => TransactionRecordKind::Intent,
            1 => TransactionRecordKind::Decision,
            _ => return None,
        };
        let slot = self.point().slot().start();
        let record = TransactionRecord { kind, id: u64::from_be_bytes(id), slot };
        (record.point() == self.point()).then_some(record)
    }
}

impl Store {
    /// Iterates over the committed intents and decisions in `range`.
    pub fn transaction_records(
        &self,
        range: RingRange,
    ) -> impl Iterator<Item = Result<TransactionRecord, StoreError>> + use<> {
        let entry = |point, name: &[u8]| {
            index_entry(TRANSACTION_EXPIRY_MS, &RecordKey::with_point(point, name)).0
        };
        let start = entry(range.start(), &[]);
        let end = entry(range.last(), &[u8::MAX]);
        let entries =
            self.engine.scan(ColumnFamily::Expiry, Bound::Included(&start), Bound::Excluded(&end));
        let record_of = |key: &[u8]| decode_entry(key, &[])?.1.as_transaction_record();
        entries.filter_map(move |entry| entry.map(|(key, _)| record_of(&key)).transpose())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_keeps_its_stored_form_and_identifies_its_record() {
        let slot = Point(0xab_cdef << 104);
        let record = TransactionRecord { kind: TransactionRecordKind::Decision, id: 0x0102, slot };
        let point = Point(0xabcd_ef00_0000_0000_0001_0200_0000_0034);
        let stored = RecordKey::with_point(point, &[1, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(record.key(), stored);
        assert_eq!(stored.as_transaction_record(), Some(record));
        assert_eq!(stored.database(), Some(TRANSACTION_DATABASE));
        assert_eq!(RecordKey::new(stored.key()).as_transaction_record(), None);
    }
}
