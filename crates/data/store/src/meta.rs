//! Shell. Metadata stored alongside the records: the shard's state and handoff notes, which are
//! named values that a handoff commits atomically with the records it applies.

use std::collections::VecDeque;
use std::ops::Bound;

use bytes::Bytes;
use engine::{Change, ColumnFamily, LogMarker, TRIMMED_AT_KEY};
use receipts::{ReceiptLedger, SlotChange};

use super::commit_queue::SealedBatch;
use super::vote_log::MAX_SLOTS;
use super::{Slice, Store, StoreError, VoteLog};

/// Key prefix of handoff notes in the metadata column family.
const NOTE_PREFIX: &[u8] = b"note/";
/// Key prefix of the stored counts of the slices. The slice's number follows, in two big-endian
/// bytes. The prefix alone is the key of the writes that those counts lack.
const TALLY_PREFIX: &[u8] = b"tally/";
/// Key prefix of the slots of the [`ReceiptLedger`]. The slot's number follows, in eight big-endian
/// bytes.
pub(super) const RECEIPTS_PREFIX: &[u8] = b"receipts/";
/// Likewise for the slots of the [`VoteLog`].
pub(super) const VOTES_PREFIX: &[u8] = b"votes/";
/// Stands for a slot of the receipts that cannot be read.
const MALFORMED_SLOT: &[u8] = &[0];
const UNREADABLE_RECEIPTS: &str = "cannot read the receipts of recent writes";

/// Identifies an item of shard metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetaKey {
    /// The shard's decisions about range ownership.
    Decisions,
    /// The limit up to which versions may have been issued.
    VersionLimit,
    /// The number of the latest decision. Used up to store format 5, which kept decisions in files.
    Stamp,
    /// The flushes whose records may still be stored. Only the writer changes them.
    Flushes,
    /// The record of the cluster settings. Needs cluster version 0.6.
    Settings,
    /// The setting `notify-keyspace-events`, as stored before that.
    Notifications,
    /// Likewise `json-documents`.
    Documents,
    /// The newest [`LogMarker`] of an archiver.
    LogMarker,
    /// The databases that clients have last flushed, as the big-endian bits of a
    /// [`DatabaseSet`](ring::DatabaseSet). An archiver looks for it in the log, because
    /// [`Self::Flushes`] also changes in handoffs.
    LastFlushed,
    /// When ranges were last deleted after a handoff. It has every replica return their space.
    TrimmedAt,
}

impl MetaKey {
    /// The key in the engine's metadata column family.
    #[must_use]
    pub const fn key(self) -> &'static [u8] {
        match self {
            Self::Decisions => b"decisions",
            Self::VersionLimit => b"version limit",
            Self::Stamp => b"stamp",
            Self::Flushes => b"flushes",
            Self::Settings => b"settings",
            Self::Notifications => b"notifications",
            Self::Documents => b"documents",
            Self::LogMarker => LogMarker::KEY,
            Self::LastFlushed => b"last flushed",
            Self::TrimmedAt => TRIMMED_AT_KEY,
        }
    }
}

impl Store {
    /// Reads an item of metadata.
    pub fn get_meta(&self, meta_key: MetaKey) -> Result<Option<Bytes>, StoreError> {
        self.engine.get(ColumnFamily::Meta, meta_key.key())
    }

    /// Writes an item of metadata, and blocks until it and all earlier commits are durable.
    pub fn put_meta(&self, meta_key: MetaKey, value: Bytes) -> Result<(), StoreError> {
        self.commit_with(|_| {
            Ok(vec![Change::Put(ColumnFamily::Meta, meta_key.key().into(), value)])
        })?;
        self.sync()
    }

    /// Reads what [`Self::put_tallies`] has stored, in order.
    pub fn tallies(&self) -> Result<Vec<(Option<Slice>, Bytes)>, StoreError> {
        let end = [TALLY_PREFIX, &u16::MAX.to_be_bytes()].concat();
        let entries = self.engine.scan(
            ColumnFamily::Meta,
            Bound::Included(TALLY_PREFIX),
            Bound::Excluded(&end),
        );
        let slice_of = |key: &[u8]| {
            Slice::from_number(u16::from_be_bytes(*key.strip_prefix(TALLY_PREFIX)?.first_chunk()?))
        };
        entries.map(|entry| entry.map(|(key, value)| (slice_of(&key), value))).collect()
    }

    /// Replaces or removes the stored counts of some slices, and without a slice, the writes that
    /// they lack. Releases before cluster version 0.5 would let them go stale.
    pub fn put_tallies(
        &self,
        tallies: impl IntoIterator<Item = (Option<Slice>, Option<Bytes>)>,
    ) -> Result<(), StoreError> {
        let changes = tallies.into_iter().map(|(slice, value)| {
            let number = slice.iter().flat_map(|slice| slice.number().to_be_bytes());
            let key = TALLY_PREFIX.iter().copied().chain(number).collect();
            match value {
                Some(value) => Change::Put(ColumnFamily::Meta, key, value),
                None => Change::Remove(ColumnFamily::Meta, key),
            }
        });
        let changes = changes.collect();
        self.commit_with(|_| Ok(changes))
    }

    /// Reads the committed sessions and receipts. If that fails, they are forgotten.
    pub(super) fn load_receipts(&self) -> ReceiptLedger {
        let mut has_failed = false;
        ReceiptLedger::load((0..).map_while(|slot| {
            let read = (!has_failed).then(|| self.read_slot(RECEIPTS_PREFIX, slot))??;
            Some(read.unwrap_or_else(|error| {
                error.log_or_exit(UNREADABLE_RECEIPTS);
                has_failed = true;
                Bytes::from_static(MALFORMED_SLOT)
            }))
        }))
    }

    /// Reads a slot of the receipts from the newest of these batches that writes it, or else from
    /// the committed state.
    pub(super) fn read_receipts(
        &self,
        sealed: &VecDeque<SealedBatch>,
        slot: usize,
    ) -> Option<Bytes> {
        let key = slot_key(RECEIPTS_PREFIX, slot);
        let mut changes = sealed.iter().filter_map(|batch| batch.receipts.as_deref()).flatten();
        if let Some(Change::Put(.., value)) =
            changes.rfind(|change| matches!(change, Change::Put(_, at, _) if *at == key))
        {
            return Some(value.clone());
        }
        let read = self.read_slot(RECEIPTS_PREFIX, slot)?;
        read.map_err(|error| error.log_or_exit(UNREADABLE_RECEIPTS)).ok()
    }

    /// Reads the committed log of votes.
    pub(super) fn load_votes(&self) -> VoteLog {
        let values = (1..=MAX_SLOTS).map_while(|slot| self.read_slot(VOTES_PREFIX, slot));
        let log_failure = |error: StoreError| error.log_or_exit("cannot read the log of votes");
        VoteLog::load(&Vec::from_iter(values.map(|value| value.map_err(log_failure).ok())))
    }

    fn read_slot(&self, prefix: &[u8], slot: usize) -> Option<Result<Bytes, StoreError>> {
        self.engine.get(ColumnFamily::Meta, &slot_key(prefix, slot)).transpose()
    }

    /// Reads the handoff note with this name.
    pub fn note(&self, name: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.engine.get(ColumnFamily::Meta, &note_key(name))
    }

    /// Removes the handoff note with this name, if it exists.
    pub fn remove_note(&self, name: &[u8]) -> Result<(), StoreError> {
        self.commit_with(|_| Ok(vec![Change::Remove(ColumnFamily::Meta, note_key(name))]))
    }
}

pub(super) fn note_key(name: &[u8]) -> Bytes {
    [NOTE_PREFIX, name].concat().into()
}

fn slot_key(prefix: &[u8], slot: usize) -> Bytes {
    [prefix, &(slot as u64).to_be_bytes()].concat().into()
}

pub(super) fn slot_change(prefix: &[u8], (slot, value): SlotChange) -> Change {
    match value {
        Some(value) => Change::Put(ColumnFamily::Meta, slot_key(prefix, slot), value),
        None => Change::Remove(ColumnFamily::Meta, slot_key(prefix, slot)),
    }
}
