//! Pure. The layout of a paged string (ADR 30).
//!
//! The string is cut into *chunks* of [`CHUNK_BYTES`]. Each is an entry of a tree, unless it has
//! only zeros. Its key is its index (4 bytes). Its value is the number of zeros that it starts with
//! (2 bytes), and then its other bytes, up to the last that is not zero. The metadata is the length
//! of the string (8 bytes). Integers are big-endian.

use std::ops::{ControlFlow, Range};

use btree::{Builder, Corrupt, Direction, PageSource};
use bytes::Bytes;
use store::{Kind, RecordKey};

use super::{Collection, Head, Loader, or_absent};
use crate::{CommandError, Context, Entry, Keyspace};

/// Part of the format. A change rewrites this much, and a page of this size is not yet a blob.
const CHUNK_BYTES: usize = 4_000;
/// The size of a chunk's entry without its bytes, at most.
const ENTRY_OVERHEAD_BYTES: usize = 10;

/// Bytes to write, and their offset in the string.
pub(crate) type Patch<'a> = (usize, &'a [u8]);

/// A string that is stored as a tree.
#[derive(Debug)]
pub(crate) struct PagedString {
    tree: Collection,
    len: usize,
}

impl PagedString {
    /// Opens the string whose head has been read.
    pub(crate) fn of(key: &RecordKey, entry: &Entry) -> Result<Self, CommandError> {
        let tree = Collection::of(key, entry)?;
        Ok(Self { len: length(&tree.head)?, tree })
    }

    /// Cuts `value` into chunks, which will replace whatever the command's first key holds.
    pub(crate) fn new(ctx: &mut Context<'_>, value: &[u8]) -> Result<Self, CommandError> {
        let mut loader = Loader::new(ctx.key, Kind::PagedString);
        entries(value).try_for_each(|(key, stored)| loader.push(ctx, &key, &stored))?;
        Ok(Self { tree: loader.finish(ctx)?, len: value.len() })
    }

    /// Replaces whatever `key` holds. This spills no pages, and so works wherever writing `value`
    /// as one record does, provided that the pages are smaller than that.
    pub(crate) fn put(
        ctx: &mut Context<'_>,
        key: &RecordKey,
        value: &[u8],
        expiry_ms: Option<u64>,
    ) -> Result<(), CommandError> {
        let mut chunks = Builder::default();
        entries(value).for_each(|(key, stored)| chunks.push(&key, &stored));
        let tree = Collection::new(key, Kind::PagedString, chunks);
        Self { tree, len: 0 }.write(ctx, &[], value.len(), expiry_ms)
    }

    /// The size of the entries that `value` would have, in bytes.
    pub(crate) fn entry_bytes(value: &[u8]) -> usize {
        let spans = value.chunks(CHUNK_BYTES).filter_map(trim);
        spans.map(|span| ENTRY_OVERHEAD_BYTES + span.len()).sum()
    }

    /// The length in bytes.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Calls `visit` with the stored pieces of `range` and their offsets, in order, until it
    /// breaks. All other bytes are zeros.
    pub(crate) fn visit(
        &self,
        keyspace: &mut dyn Keyspace,
        range: Range<usize>,
        visit: impl FnMut(usize, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), CommandError> {
        let range = range.start..range.end.min(self.len);
        if range.is_empty() {
            return Ok(());
        }
        let (first, last) = (range.start / CHUNK_BYTES, (range.end - 1) / CHUNK_BYTES);
        let (tree, pages) = (&self.tree.head.tree, &mut self.tree.pages(keyspace));
        if first == last {
            let stored = or_absent(tree.get(pages, &key_of(first)))?;
            let chunk = stored.map(|it| clipping(range, visit)(&key_of(first), &it));
            return chunk.transpose().map(drop);
        }
        let start = if first == 0 { 0 } else { tree.find(pages, &key_of(first))?.rank };
        let end = if range.end == self.len {
            tree.len()
        } else {
            let found = tree.find(pages, &key_of(last))?;
            found.rank.saturating_add(found.value.is_some().into())
        };
        let mut visit = clipping(range, visit);
        let visited = tree.visit(pages, start..end, Direction::Forward, |k, v| visit(&k, &v));
        if visited.is_err() && keyspace.is_listing_reads() {
            self.tree.list_reads(keyspace, start..end)?;
        }
        visited
    }

    /// Applies `patches`, which must be in order, and saves the string with a new version. It gets
    /// the length `len`, which must cover the patches and its old length.
    pub(crate) fn write(
        mut self,
        ctx: &mut Context<'_>,
        patches: &[Patch<'_>],
        len: usize,
        expiry_ms: Option<u64>,
    ) -> Result<(), CommandError> {
        let mut pieces = patches.iter().copied().flat_map(cut_at_chunks).peekable();
        while let Some(index) = pieces.peek().map(|(offset, _)| offset / CHUNK_BYTES) {
            let start = index * CHUNK_BYTES;
            let mut chunk = [0; CHUNK_BYTES];
            let (mut first, mut end) = (CHUNK_BYTES, 0);
            let mut put = |offset: usize, bytes: &[u8]| {
                let at = offset - start;
                chunk[at..][..bytes.len()].copy_from_slice(bytes);
                (first, end) = (first.min(at), end.max(at + bytes.len()));
                ControlFlow::Continue(())
            };
            self.visit(ctx.keyspace, start..start + CHUNK_BYTES, &mut put)?;
            while let Some((offset, bytes)) = pieces.next_if(|it| it.0 / CHUNK_BYTES == index) {
                let _ = put(offset, bytes);
            }
            match encode(first, &chunk[first..end]) {
                Some(stored) => self.tree.insert(ctx, &key_of(index), &stored)?,
                None => self.tree.remove(ctx, &key_of(index))?,
            };
        }
        self.tree.set_metadata(Bytes::copy_from_slice(&(len as u64).to_be_bytes()));
        self.tree.set_expiry(expiry_ms);
        self.tree.save(ctx)
    }
}

/// Reads a whole paged string outside of a command.
pub(crate) fn read_whole(
    head: &Head,
    pages: &mut impl PageSource<Error = CommandError>,
) -> Result<Vec<u8>, CommandError> {
    let mut whole = vec![0; length(head)?];
    let mut visit = clipping(0..whole.len(), |offset, piece| {
        whole[offset..][..piece.len()].copy_from_slice(piece);
        ControlFlow::Continue(())
    });
    head.tree.visit(pages, 0..u64::MAX, Direction::Forward, move |k, v| visit(&k, &v))?;
    Ok(whole)
}

fn length(head: &Head) -> Result<usize, Corrupt> {
    let length = u64::from_be_bytes(head.metadata[..].try_into().map_err(|_| Corrupt)?);
    usize::try_from(length).ok().filter(|length| *length <= resp::MAX_BULK_BYTES).ok_or(Corrupt)
}

const fn key_of(index: usize) -> [u8; 4] {
    (index as u32).to_be_bytes()
}

/// Encodes a chunk that has `bytes` at `start`, and zeros elsewhere, unless it has only zeros.
fn encode(start: usize, bytes: &[u8]) -> Option<Vec<u8>> {
    let span = trim(bytes)?;
    Some([&((start + span.start) as u16).to_be_bytes(), &bytes[span]].concat())
}

/// The part of a chunk from its first to its last byte that is not zero, if it has any.
fn trim(bytes: &[u8]) -> Option<Range<usize>> {
    // A comparison is many times faster than the searches.
    static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];
    if *bytes == ZEROS {
        return None;
    }
    let first = bytes.iter().position(|byte| *byte != 0)?;
    Some(first..bytes.iter().rposition(|byte| *byte != 0)? + 1)
}

/// The keys and values of the tree that stores `value`, in order.
fn entries(value: &[u8]) -> impl Iterator<Item = ([u8; 4], Vec<u8>)> {
    let chunks = value.chunks(CHUNK_BYTES).enumerate();
    chunks.filter_map(|(index, chunk)| Some((key_of(index), encode(0, chunk)?)))
}

/// Returns a visitor of entries that passes their bytes within `range` to `visit`.
fn clipping(
    range: Range<usize>,
    mut visit: impl FnMut(usize, &[u8]) -> ControlFlow<()>,
) -> impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, CommandError> {
    move |key, stored| {
        let index = u32::from_be_bytes(key.try_into().map_err(|_| Corrupt)?) as usize;
        let (n_zeros, bytes) = stored.split_first_chunk().ok_or(Corrupt)?;
        let n_zeros = usize::from(u16::from_be_bytes(*n_zeros));
        if n_zeros + bytes.len() > CHUNK_BYTES {
            return Err(Corrupt.into());
        }
        let offset = index * CHUNK_BYTES + n_zeros;
        let (start, end) = (offset.max(range.start), range.end.min(offset + bytes.len()));
        if start >= end {
            return Ok(ControlFlow::Continue(()));
        }
        Ok(visit(start, &bytes[start - offset..end - offset]))
    }
}

fn cut_at_chunks((mut offset, mut rest): Patch<'_>) -> impl Iterator<Item = Patch<'_>> {
    std::iter::from_fn(move || {
        let n_bytes = rest.len().min(CHUNK_BYTES - offset % CHUNK_BYTES);
        let piece = (offset, rest.split_off(..n_bytes).filter(|it| !it.is_empty())?);
        offset += n_bytes;
        Some(piece)
    })
}
