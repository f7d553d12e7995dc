//! Pure. Decides which records a rebuild needs for the keys that a restore selects. It may keep
//! more, because the restore applies its selection again.

use std::collections::BTreeSet;

use engine::{Change, ColumnFamily};
use resp::redis::DATABASES;
use ring::{DatabaseSet, PAGE_DATABASE, Point, RangeSet, RingRange, SLOTS};
use shard_api::UsersRecord;
use store::{RecordHeader, RecordKey, TransactionRecord, TransactionRecordKind};

use super::point::{RestorePoint, Source};

/// The part of a point to rebuild.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Selection {
    All,
    /// These databases, and the scripts, libraries and users, which any shard may have.
    Databases(DatabaseSet),
    /// The keys with these names in these databases.
    Keys(DatabaseSet, BTreeSet<Vec<u8>>),
    /// The stored users.
    Users,
}

impl Selection {
    /// `patterns` are those of `--only`.
    pub(crate) fn new(databases: DatabaseSet, patterns: &[Vec<u8>], needs_libraries: bool) -> Self {
        let names: Option<BTreeSet<_>> = patterns.iter().map(|it| literal(it)).collect();
        match names {
            Some(names) if !names.is_empty() && !needs_libraries => Self::Keys(databases, names),
            _ if databases.bits() == u16::MAX => Self::All,
            _ => Self::Databases(databases),
        }
    }

    /// The part of the ring to read. A key's pages and intents are in its slot.
    pub(super) fn ranges(&self, source: &Source) -> RangeSet {
        let (databases, names) = match self {
            Self::All | Self::Databases(_) => return RangeSet::full(),
            Self::Users => return RangeSet::from(vec![UsersRecord::point().slot()]),
            Self::Keys(databases, names) => (databases, names),
        };
        let mut slots = Vec::new();
        for database in databases.iter() {
            let keys = names.iter().flat_map(|name| source.record_keys(database, name));
            slots.extend(keys.map(|key| key.point().slot()));
        }
        slots.sort_unstable();
        slots.dedup();
        RangeSet::from(slots)
    }
}

/// The only name that a glob pattern matches, unless it has a wildcard.
fn literal(pattern: &[u8]) -> Option<Vec<u8>> {
    let mut name = Vec::new();
    let mut bytes = pattern.iter().copied();
    while let Some(byte) = bytes.next() {
        name.push(match byte {
            b'*' | b'?' | b'[' => return None,
            b'\\' => bytes.next().unwrap_or(byte),
            _ => byte,
        });
    }
    Some(name)
}

/// Filters the changes of one shard.
///
/// A page does not tell its database, and MOVE gives it another. A selection of databases thus
/// defers the pages to a second pass, which knows the slots in which those have collections.
pub(super) struct Filter<'a> {
    selection: &'a Selection,
    committed: &'a BTreeSet<u64>,
    /// The ranges that are both owned and selected.
    pub(super) ranges: RangeSet,
    /// The intents that count as applied.
    pub(super) intents: BTreeSet<TransactionRecord>,
    /// One bit for each slot whose deferred pages are needed. Empty if there is none.
    paged_slots: Vec<u8>,
}

impl<'a> Filter<'a> {
    pub(super) fn new(
        selection: &'a Selection,
        point: &'a RestorePoint,
        owned: &[RingRange],
    ) -> Self {
        let owned: RangeSet = owned.iter().copied().collect();
        Self {
            selection,
            committed: &point.committed,
            ranges: owned.intersection(&selection.ranges(&point.source)),
            intents: BTreeSet::new(),
            paged_slots: Vec::new(),
        }
    }

    /// Keeps the changes of the first pass. Returns whether it has deferred any.
    pub(super) fn retain(&mut self, changes: &mut Vec<Change>) -> bool {
        let selection = self.selection;
        let mut has_deferred = false;
        changes.retain(|change| {
            let Some(key) = record_key(change) else { return true };
            if !self.ranges.contains(key.point()) {
                return false;
            }
            if let Some(record) = key.as_transaction_record() {
                let is_applied = record.kind == TransactionRecordKind::Intent
                    && self.committed.contains(&record.id);
                if is_applied {
                    self.intents.insert(record);
                    self.need_pages(key.point());
                }
                return is_applied;
            }
            match selection {
                Selection::All | Selection::Users => true,
                Selection::Keys(databases, names) => match key.database() {
                    Some(database @ ..DATABASES) => {
                        databases.contains(database) && names.contains(key.key())
                    }
                    _ => true,
                },
                Selection::Databases(databases) => match key.database() {
                    Some(PAGE_DATABASE) => {
                        has_deferred = true;
                        false
                    }
                    Some(database @ ..DATABASES) => {
                        let is_selected = databases.contains(database);
                        if is_selected && may_have_pages(change) {
                            self.need_pages(key.point());
                        }
                        is_selected
                    }
                    _ => true,
                },
            }
        });
        has_deferred
    }

    /// Whether the second pass can keep anything.
    pub(super) fn needs_pages(&self) -> bool {
        !self.paged_slots.is_empty()
    }

    /// Keeps the changes of the second pass.
    pub(super) fn retain_pages(&self, changes: &mut Vec<Change>) {
        changes.retain(|change| {
            record_key(change).is_some_and(|key| {
                let (index, mask) = slot_bit(key.point());
                self.paged_slots.get(index).is_some_and(|bits| *bits & mask != 0)
                    && self.ranges.contains(key.point())
                    && key.database() == Some(PAGE_DATABASE)
            })
        });
    }

    fn need_pages(&mut self, point: Point) {
        self.paged_slots.resize(SLOTS as usize / 8, 0);
        let (index, mask) = slot_bit(point);
        if let Some(bits) = self.paged_slots.get_mut(index) {
            *bits |= mask;
        }
    }
}

fn slot_bit(point: Point) -> (usize, u8) {
    let slot = point.slot_number();
    (slot as usize / 8, 1 << (slot % 8))
}

fn record_key(change: &Change) -> Option<RecordKey> {
    let (cf, key, _) = change.parts();
    RecordKey::from_raw(key.clone()).filter(|_| cf != ColumnFamily::Meta)
}

fn may_have_pages(change: &Change) -> bool {
    let (.., stored) = change.parts();
    stored.is_some_and(|stored| RecordHeader::decode(stored).is_ok_and(|it| it.kind.is_tree()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use resp::redis::Glob;

    use super::*;

    proptest! {
        #[test]
        fn a_literal_pattern_matches_only_its_name(
            pattern in r"[ab*?\[\]\\]{0,4}",
            text in r"[ab*\]\\]{0,2}",
        ) {
            if let Some(name) = literal(pattern.as_bytes()) {
                let glob = Glob::new(pattern.as_bytes());
                prop_assert_eq!(glob.matches(&name), Ok(true));
                prop_assert_eq!(glob.matches(text.as_bytes()), Ok(name == text.as_bytes()));
            }
        }
    }
}
