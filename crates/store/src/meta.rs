//! Shell. What the store keeps beside the records: facts about its server, and notes of handoffs.

use bytes::Bytes;
use engine::{Change, Table};

use super::{Store, StoreError};

/// In front of the names of notes, among the other values about the store.
const NOTE_PREFIX: &[u8] = b"note/";

/// What is known of the server that has the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// What it has decided about the ranges of the ring.
    Decisions,
    /// Versions below this one may have been given.
    VersionLimit,
    /// The number of the newest decision, where decisions are in files: up to store format 5.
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
    /// What was recorded last.
    pub fn fact(&self, fact: Fact) -> Result<Option<Bytes>, StoreError> {
        self.engine.get(Table::Meta, fact.key())
    }

    /// Records a fact. On disk when this returns, with all that was committed before. Blocks.
    pub fn record(&self, fact: Fact, value: Bytes) -> Result<(), StoreError> {
        self.change(|_| Ok(vec![Change::Put(Table::Meta, fact.key().into(), value)]))?;
        self.sync()
    }

    /// The note of this name.
    pub fn note(&self, name: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.engine.get(Table::Meta, &note_key(name))
    }

    /// Removes the note of this name, if there is one.
    pub fn remove_note(&self, name: &[u8]) -> Result<(), StoreError> {
        self.change(|_| Ok(vec![Change::Remove(Table::Meta, note_key(name))]))
    }
}

pub(super) fn note_key(name: &[u8]) -> Bytes {
    [NOTE_PREFIX, name].concat().into()
}
