//! Shell. Metadata stored alongside the records: the shard's state and handoff notes, which are
//! named values that a handoff commits atomically with the records it applies.

use bytes::Bytes;
use engine::{Change, ColumnFamily, LogMarker};

use super::{Store, StoreError};

/// Key prefix of handoff notes in the metadata column family.
const NOTE_PREFIX: &[u8] = b"note/";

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
    /// The setting `notify-keyspace-events`.
    Notifications,
    /// The newest [`LogMarker`] of an archiver.
    LogMarker,
    /// The databases that clients have last flushed, as the big-endian bits of a
    /// [`DatabaseSet`](ring::DatabaseSet). An archiver looks for it in the log, because
    /// [`Self::Flushes`] also changes in handoffs.
    LastFlushed,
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
            Self::Notifications => b"notifications",
            Self::LogMarker => LogMarker::KEY,
            Self::LastFlushed => b"last flushed",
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
