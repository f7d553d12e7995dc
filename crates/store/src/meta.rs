//! Shell. Metadata stored alongside the records: the shard's state and the notes of handoffs.

use bytes::Bytes;
use engine::{Change, Table};

use super::{Store, StoreError};

/// Key prefix of handoff notes in the metadata column family.
const NOTE_PREFIX: &[u8] = b"note/";

/// Identifies an item of shard metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The shard's decisions about range ownership.
    Decisions,
    /// The limit up to which versions may have been issued.
    VersionLimit,
    /// The number of the latest decision. Used up to store format 5, which kept decisions in files.
    Stamp,
}

impl Fact {
    const fn key(self) -> &'static [u8] {
        match self {
            Self::Decisions => b"decisions",
            Self::VersionLimit => b"version limit",
            Self::Stamp => b"stamp",
        }
    }
}

impl Store {
    /// Reads an item of metadata.
    pub fn fact(&self, fact: Fact) -> Result<Option<Bytes>, StoreError> {
        self.engine.get(Table::Meta, fact.key())
    }

    /// Writes an item of metadata, and blocks until it and all earlier commits are durable.
    pub fn record(&self, fact: Fact, value: Bytes) -> Result<(), StoreError> {
        self.change(|_| Ok(vec![Change::Put(Table::Meta, fact.key().into(), value)]))?;
        self.sync()
    }

    /// Reads the handoff note with this name.
    pub fn note(&self, name: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.engine.get(Table::Meta, &note_key(name))
    }

    /// Removes the handoff note with this name, if it exists.
    pub fn remove_note(&self, name: &[u8]) -> Result<(), StoreError> {
        self.change(|_| Ok(vec![Change::Remove(Table::Meta, note_key(name))]))
    }
}

pub(super) fn note_key(name: &[u8]) -> Bytes {
    [NOTE_PREFIX, name].concat().into()
}
