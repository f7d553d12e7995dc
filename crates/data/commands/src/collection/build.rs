//! Pure. Builds a collection of any size in bounded memory, from entries in order or in any order.

use std::ops::ControlFlow;

use btree::{Builder, Corrupt};
use store::{Kind, RecordKey};

use super::Collection;
use super::combine::{Cursor, Operation, combine};
use crate::{CommandError, Context};

/// Entries are added to the tree once they have this size, so that its pages are nearly full.
const BATCH_BYTES: usize = 32 << 10;

/// Builds a collection from entries whose keys are strictly ascending, or all empty.
pub(crate) struct Loader {
    collection: Collection,
    batch: Builder,
}

impl Loader {
    /// See [`Collection::new`].
    pub(crate) fn new(key: &RecordKey, kind: Kind) -> Self {
        let collection = Collection::new(key, kind, Builder::default());
        Self { collection, batch: Builder::default() }
    }

    pub(crate) fn push(
        &mut self,
        ctx: &mut Context<'_>,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), CommandError> {
        self.batch.push(key, value);
        if self.batch.n_bytes() < BATCH_BYTES { Ok(()) } else { self.append_batch(ctx) }
    }

    /// Returns the collection, which has yet to be saved.
    pub(crate) fn finish(mut self, ctx: &mut Context<'_>) -> Result<Collection, CommandError> {
        self.append_batch(ctx)?;
        Ok(self.collection)
    }

    fn append_batch(&mut self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        let batch = std::mem::take(&mut self.batch);
        self.collection.update(ctx, |tree, pages| tree.append(pages, batch))
    }
}

/// Builds a collection from entries with distinct keys, with an external merge sort. A sorted run
/// is a collection that is spilled but never saved, so the garbage collector deletes it.
pub(crate) struct Sorter {
    key: RecordKey,
    kind: Kind,
    /// The keys and values of the next run.
    buffer: Vec<u8>,
    entries: Vec<Offsets>,
    runs: Vec<Collection>,
    duplicate_error: fn() -> CommandError,
}

/// Where an entry is in the buffer.
struct Offsets {
    key: usize,
    value: usize,
    end: usize,
}

impl Sorter {
    /// See [`Collection::new`].
    pub(crate) fn new(key: &RecordKey, kind: Kind) -> Self {
        Self {
            key: key.clone(),
            kind,
            buffer: Vec::new(),
            entries: Vec::new(),
            runs: Vec::new(),
            duplicate_error: || Corrupt.into(),
        }
    }

    /// Sets the error for a repeated key, which by default means that stored data is damaged.
    pub(crate) fn on_duplicate(self, duplicate_error: fn() -> CommandError) -> Self {
        Self { duplicate_error, ..self }
    }

    pub(crate) fn push(
        &mut self,
        ctx: &mut Context<'_>,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), CommandError> {
        if self.buffer.len() + size_of_val(&self.entries[..]) > ctx.keyspace.max_buffer_bytes() {
            let mut run = self.take_run(ctx)?;
            run.spill(ctx.keyspace)?;
            ctx.work.hold_head(run.head.encode().len())?;
            self.runs.push(run);
        }
        let start = self.buffer.len();
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(value);
        self.entries.push(Offsets { key: start, value: start + key.len(), end: self.buffer.len() });
        Ok(())
    }

    /// Returns the collection, which has yet to be saved.
    pub(crate) fn finish(mut self, ctx: &mut Context<'_>) -> Result<Collection, CommandError> {
        let last = self.take_run(ctx)?;
        if self.runs.is_empty() {
            return Ok(last);
        }
        let runs = self.runs.iter().chain([&last]).map(|run| Cursor::new(run, 0, &[]));
        let mut merged = Loader::new(&self.key, self.kind);
        combine(ctx, Operation::Union, runs.collect(), |ctx, key, occurrences| {
            let [(_, value)] = occurrences else { return Err((self.duplicate_error)()) };
            merged.push(ctx, &key, value).map(ControlFlow::Continue)
        })?;
        merged.finish(ctx)
    }

    fn take_run(&mut self, ctx: &mut Context<'_>) -> Result<Collection, CommandError> {
        let buffer = std::mem::take(&mut self.buffer);
        let mut entries = std::mem::take(&mut self.entries);
        let key_of = |entry: &Offsets| &buffer[entry.key..entry.value];
        entries.sort_unstable_by_key(key_of);
        if !entries.is_sorted_by(|left, right| key_of(left) < key_of(right)) {
            return Err((self.duplicate_error)());
        }
        let mut run = Loader::new(&self.key, self.kind);
        for Offsets { key, value, end } in entries {
            run.push(ctx, &buffer[key..value], &buffer[value..end])?;
        }
        run.finish(ctx)
    }
}
