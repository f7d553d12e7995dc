//! Shell. Stages the writes of a part of a unit, and turns them into those of its vote (ADR 81).

use commands::{Change, Value};
use store::{Op, Record, RecordHeader, RecordKey, StoreError};
use transactions::{PubSubCommand, Write};

use super::{Staged, Transaction};

impl Transaction<'_> {
    /// Like [`Self::stage`], and keeps collections from spilling their pages.
    pub(in crate::executor) fn stage_part(&mut self, max_bytes: usize) {
        self.time_limit.start();
        self.staged = Some(Staged { max_bytes, is_part: true, ..Staged::default() });
    }

    /// Whether any keyspace events are staged.
    pub(in crate::executor) fn has_events(&self) -> bool {
        self.staged.as_ref().is_some_and(|staged| !staged.events.is_empty())
    }

    /// The size of the staged writes, in bytes.
    pub(in crate::executor) fn staged_bytes(&self) -> usize {
        self.staged.as_ref().map_or(0, |staged| staged.n_bytes)
    }

    /// Takes the staged keyspace events, encoded as the messages of a vote.
    pub(in crate::executor) fn take_events(&mut self) -> Vec<PubSubCommand> {
        let context = self.context;
        let events = self.staged.iter_mut().flat_map(|staged| staged.events.drain(..));
        events.map(|event| PubSubCommand { context, command: event.to_command() }).collect()
    }

    /// Takes the staged writes, in the order of their keys and without their versions.
    pub(in crate::executor) fn take_writes(
        &mut self,
    ) -> Result<Vec<(RecordKey, Write)>, StoreError> {
        let Staged { writes, minor_changes, .. } = self.staged.take().unwrap_or_default();
        let mut taken = Vec::with_capacity(writes.len());
        for (key, (_, op)) in writes {
            let write = match op {
                Op::Put(_, record) => match Record::decode(record)? {
                    Record { kind, value: Some(bytes), expiry_ms, .. } => {
                        let change = minor_changes.get(&key).copied().unwrap_or(Change::Content);
                        Write::Put { value: Value { kind, bytes }, expiry_ms, change }
                    }
                    Record { value: None, .. } => Write::Remove,
                },
                Op::PutHeader(_, record, _) => {
                    Write::SetExpiry(RecordHeader::decode(&record)?.expiry_ms)
                }
                Op::PutHeaderOnly(_, header, _) => Write::SetExpiry(header.expiry_ms),
                Op::Remove(_) => Write::Remove,
            };
            taken.push((key, write));
        }
        Ok(taken)
    }
}
