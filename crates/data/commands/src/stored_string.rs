//! Pure. Reads and changes parts of a string, whether it is one record or paged (ADR 30).

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use store::{Kind, RecordKey};

use crate::collection::{PagedString, Patch};
use crate::{CommandError, Context, Entry, Keyspace, client_database};

/// A shorter string is rewritten whole, which costs about as much as changing a page and its head.
const MIN_PAGED_BYTES: usize = 16 << 10;
/// The pages of a string exceed its size by less than that size divided by this.
const OVERHEAD_DIVISOR: usize = 16;

/// A string that a command has opened.
#[derive(Debug, Default)]
pub(crate) struct StoredString {
    value: Bytes,
    /// If this is set, `value` is empty.
    paged: Option<PagedString>,
    expiry_ms: Option<u64>,
}

impl StoredString {
    /// Opens the command's first key, unless it is missing. Fails if it has another type.
    pub(crate) fn open(ctx: &mut Context<'_>) -> Result<Option<Self>, CommandError> {
        ctx.entry()?.map(|entry| Self::of(ctx.key, entry)).transpose()
    }

    /// Opens the record that has been read from `key`. Fails if it has another type.
    #[inline]
    pub(crate) fn of(key: &RecordKey, entry: Entry) -> Result<Self, CommandError> {
        let expiry_ms = entry.expiry_ms;
        match entry.kind {
            Kind::String => Ok(Self { value: entry.value, paged: None, expiry_ms }),
            Kind::PagedString => {
                let paged = Some(PagedString::of(key, &entry)?);
                Ok(Self { value: Bytes::new(), paged, expiry_ms })
            }
            _ => Err(CommandError::WrongType),
        }
    }

    /// The length in bytes.
    pub(crate) fn len(&self) -> usize {
        self.paged.as_ref().map_or(self.value.len(), PagedString::len)
    }

    /// Calls `visit` with pieces of `range` and their offsets, in order, until it breaks. The bytes
    /// that it leaves out are zeros, or beyond the end.
    pub(crate) fn visit(
        &self,
        keyspace: &mut dyn Keyspace,
        range: Range<usize>,
        mut visit: impl FnMut(usize, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), CommandError> {
        if let Some(paged) = &self.paged {
            return paged.visit(keyspace, range, visit);
        }
        if let Some(piece @ [_, ..]) = self.value.get(range.start..range.end.min(self.len())) {
            let _ = visit(range.start, piece);
        }
        Ok(())
    }

    /// Returns the bytes in `range`, with zeros for those beyond the end.
    pub(crate) fn read(
        &self,
        keyspace: &mut dyn Keyspace,
        range: Range<usize>,
    ) -> Result<Vec<u8>, CommandError> {
        let mut bytes = Vec::with_capacity(range.len());
        self.visit(keyspace, range.clone(), |offset, piece| {
            bytes.resize(offset - range.start, 0);
            bytes.extend_from_slice(piece);
            ControlFlow::Continue(())
        })?;
        bytes.resize(range.len(), 0);
        Ok(bytes)
    }

    /// Writes the string to the command's first key, with `patches`, which must be in order. It is
    /// padded with zeros to at least `min_len`, which must cover the patches.
    pub(crate) fn write(
        self,
        ctx: &mut Context<'_>,
        patches: &[Patch<'_>],
        min_len: usize,
    ) -> Result<(), CommandError> {
        let len = self.len().max(min_len);
        let n_patched_bytes: usize = patches.iter().map(|(_, it)| it.len()).sum();
        let n_stored_bytes = self.value.len() + n_patched_bytes;
        let n_page_bytes = n_stored_bytes + n_stored_bytes / OVERHEAD_DIVISOR;
        let paged = match self.paged {
            Some(paged) => paged,
            None if len >= MIN_PAGED_BYTES
                && ctx.pages_strings
                && 2 * n_patched_bytes < len
                && (ctx.keyspace.can_spill()
                    || n_page_bytes <= ctx.keyspace.max_buffer_bytes())
                && client_database(ctx.key).is_some() =>
            {
                PagedString::new(ctx, &self.value)?
            }
            None => {
                let mut new = Vec::with_capacity(len);
                new.extend_from_slice(&self.value);
                new.resize(len, 0);
                for (offset, patch) in patches {
                    new[*offset..][..patch.len()].copy_from_slice(patch);
                }
                ctx.put(new, self.expiry_ms);
                return Ok(());
            }
        };
        paged.write(ctx, patches, len, self.expiry_ms)
    }
}

/// Replaces whatever `key` holds with a whole string, which is paged if it is sparse. Removes the
/// key if the expiry is in the past.
#[inline]
pub(crate) fn put_string(
    ctx: &mut Context<'_>,
    key: &RecordKey,
    value: Bytes,
    expiry_ms: Option<u64>,
) -> Result<(), CommandError> {
    if ctx.is_past(expiry_ms) {
        ctx.keyspace.remove(key);
    } else if value.len() >= MIN_PAGED_BYTES
        && ctx.pages_strings
        && client_database(key).is_some()
        && sparse_bytes(&value).is_some()
    {
        PagedString::put(ctx, key, &value, expiry_ms)?;
    } else {
        ctx.keyspace.put(key, value.into(), expiry_ms);
    }
    Ok(())
}

/// Approximately how many bytes a string takes once SET or RESTORE has written it. A sparse one
/// takes less than its length, from cluster version 0.6 on.
pub fn stored_string_bytes(value: &[u8]) -> usize {
    (value.len() >= MIN_PAGED_BYTES).then(|| sparse_bytes(value)).flatten().unwrap_or(value.len())
}

/// The size of a string's pages, if it is mostly zeros and they are smaller than the string. For
/// ordinary data, this looks at two bytes of each chunk.
#[cold]
fn sparse_bytes(value: &[u8]) -> Option<usize> {
    let n_entry_bytes = PagedString::entry_bytes(value);
    let n_page_bytes = n_entry_bytes + n_entry_bytes / OVERHEAD_DIVISOR;
    let half = value.len() / 2;
    let is_mostly_zeros =
        || n_entry_bytes < half || value.iter().filter(|byte| **byte != 0).count() < half;
    (n_page_bytes < value.len() && is_mostly_zeros()).then_some(n_page_bytes)
}

/// Returns the whole string whose record has been read from `key`. Fails if that has another type.
#[inline]
pub(crate) fn whole_string(
    keyspace: &mut dyn Keyspace,
    key: &RecordKey,
    entry: Entry,
) -> Result<Bytes, CommandError> {
    if entry.kind == Kind::String { Ok(entry.value) } else { join_pages(keyspace, key, entry) }
}

#[cold]
fn join_pages(
    keyspace: &mut dyn Keyspace,
    key: &RecordKey,
    entry: Entry,
) -> Result<Bytes, CommandError> {
    let string = StoredString::of(key, entry)?;
    Ok(string.read(keyspace, 0..string.len())?.into())
}

/// Lets a command go on to its other strings while the pages of one have yet to be fetched, so that
/// one run finds the pages of all of them.
#[derive(Default)]
pub(crate) struct WholeStrings(Option<CommandError>);

impl WholeStrings {
    /// Like [`whole_string`], but may return an empty string and fail in [`Self::finish`] instead.
    #[inline]
    pub(crate) fn read(
        &mut self,
        keyspace: &mut dyn Keyspace,
        key: &RecordKey,
        entry: Entry,
    ) -> Result<Bytes, CommandError> {
        match whole_string(keyspace, key, entry) {
            Err(error) if error.aborts() && keyspace.is_listing_reads() => {
                self.0.get_or_insert(error);
                Ok(Bytes::new())
            }
            result => result,
        }
    }

    /// Fails if a string could not be read.
    #[inline]
    pub(crate) fn finish(self) -> Result<(), CommandError> {
        self.0.map_or(Ok(()), Err)
    }
}
