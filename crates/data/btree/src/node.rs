//! Pure. The encoding of a node. Nodes are searched and edited in this form, without decoding.
//!
//! A node is its level (one byte, 0 for a leaf) followed by entries. An entry is a key and a value,
//! each preceded by its length as LEB128. In an interior node, the value is a [`Link`], and the key
//! is a *separator*: no key of that child is smaller, and all keys of earlier children are. The
//! first separator of a node has no meaning.

use std::ops::Range;

use bytes::Bytes;

use crate::{Corrupt, PAGE_BYTES, PageNo};

/// The offset of a node's first entry.
pub(crate) const FIRST_ENTRY: usize = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node(Bytes);

/// An entry of a node, and the offsets that it occupies there.
#[derive(Clone)]
pub(crate) struct Entry<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    pub(crate) span: Range<usize>,
}

/// A child's page number and the number of leaf entries below it, both as LEB128.
#[derive(Clone, Copy)]
pub(crate) struct Link {
    pub(crate) page: PageNo,
    pub(crate) count: u64,
}

/// One of the nodes that result from a split.
pub(crate) struct Piece<'a> {
    pub(crate) separator: &'a [u8],
    pub(crate) node: Node,
    pub(crate) count: u64,
}

impl Default for Node {
    fn default() -> Self {
        Self(Bytes::from_static(&[0]))
    }
}

impl Node {
    pub(crate) fn new(bytes: Bytes) -> Result<Self, Corrupt> {
        if bytes.is_empty() { Err(Corrupt) } else { Ok(Self(bytes)) }
    }

    /// Wraps bytes that start with a level.
    pub(crate) fn from_vec(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }

    pub(crate) const fn bytes(&self) -> &Bytes {
        &self.0
    }

    pub(crate) fn level(&self) -> u8 {
        self.0.first().copied().unwrap_or_default()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.len() <= FIRST_ENTRY
    }

    pub(crate) const fn end(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn slice(&self, span: Range<usize>) -> &[u8] {
        self.0.get(span).unwrap_or_default()
    }

    /// Returns the entry that starts at `offset`, or `None` at the end of the node.
    #[inline(always)]
    pub(crate) fn entry_at(&self, offset: usize) -> Result<Option<Entry<'_>>, Corrupt> {
        let Some(mut rest @ [_, ..]) = self.0.get(offset..) else { return Ok(None) };
        let (key, value) = (take_bytes(&mut rest)?, take_bytes(&mut rest)?);
        Ok(Some(Entry { key, value, span: offset..self.end() - rest.len() }))
    }

    /// Iterates over the entries from `offset`, and ends after an error.
    pub(crate) fn entries(
        &self,
        mut offset: usize,
    ) -> impl Iterator<Item = Result<Entry<'_>, Corrupt>> {
        std::iter::from_fn(move || {
            let entry = self.entry_at(offset).transpose()?;
            offset = entry.as_ref().map_or(usize::MAX, |entry| entry.span.end);
            Some(entry)
        })
    }

    /// Returns a copy in which `span` is replaced by the encoded `entries`.
    pub(crate) fn spliced(&self, span: &Range<usize>, entries: &[u8]) -> Self {
        let (before, after) = (self.slice(0..span.start), self.slice(span.end..self.end()));
        Self::from_vec([before, entries, after].concat())
    }

    /// The number of leaf entries that one of this node's entries stands for.
    #[inline]
    pub(crate) fn weight(&self, entry: &Entry<'_>) -> Result<u64, Corrupt> {
        if self.level() == 0 { Ok(1) } else { Ok(entry.link()?.count) }
    }

    /// Whether this is an interior node that adds a level without branching.
    pub(crate) fn has_one_child(&self) -> Result<bool, Corrupt> {
        let is_last = |entry: Entry<'_>| entry.span.end == self.end();
        Ok(self.level() > 0 && self.entry_at(FIRST_ENTRY)?.is_some_and(is_last))
    }

    /// Concatenates two siblings. `separator` is the parent's separator for `right`.
    pub(crate) fn joined(&self, separator: &[u8], right: &Self) -> Result<Self, Corrupt> {
        let first = right.entry_at(FIRST_ENTRY)?.ok_or(Corrupt)?;
        let mut bytes = self.0.to_vec();
        put_entry(&mut bytes, if self.level() == 0 { first.key } else { separator }, first.value);
        bytes.extend_from_slice(right.slice(first.span.end..right.end()));
        Ok(Self::from_vec(bytes))
    }

    /// Divides the node evenly into as few pieces as fit into pages. An interior piece gets at
    /// least two children, so that the tree stays shallow however long its separators are.
    pub(crate) fn split(&self) -> Result<Vec<Piece<'_>>, Corrupt> {
        let target_bytes = self.end() / self.end().div_ceil(PAGE_BYTES);
        let piece =
            |separator, span, count| self.part(span).map(|node| Piece { separator, node, count });
        let mut pieces = Vec::new();
        let (mut separator, mut previous_key): (&[u8], &[u8]) = (&[], &[]);
        let (mut start, mut n_entries, mut count) = (FIRST_ENTRY, 0, 0_u64);
        for entry in self.entries(FIRST_ENTRY) {
            let entry = entry?;
            let middle = entry.span.start + entry.span.len() / 2;
            let may_start_piece = match self.level() {
                0 => n_entries >= 1,
                _ => n_entries >= 2 && entry.span.end < self.end(),
            };
            if may_start_piece && middle - start > target_bytes {
                pieces.push(piece(separator, start..entry.span.start, count)?);
                separator = match self.level() {
                    0 => shortest_separator(previous_key, entry.key),
                    _ => entry.key,
                };
                (start, n_entries, count) = (entry.span.start, 0, 0);
            }
            n_entries += 1;
            count = count.checked_add(self.weight(&entry)?).ok_or(Corrupt)?;
            previous_key = entry.key;
        }
        pieces.push(piece(separator, start..self.end(), count)?);
        Ok(pieces)
    }

    /// Returns a node with the entries in `span`. Its first separator, which may be long, is empty.
    fn part(&self, span: Range<usize>) -> Result<Self, Corrupt> {
        let first = self.entry_at(span.start)?.ok_or(Corrupt)?;
        let key = if self.level() == 0 { first.key } else { &[] };
        let mut bytes = Vec::with_capacity(FIRST_ENTRY + span.len() - first.key.len() + key.len());
        bytes.push(self.level());
        put_bytes(&mut bytes, key);
        put_bytes(&mut bytes, first.value);
        bytes.extend_from_slice(self.slice(first.span.end..span.end));
        Ok(Self::from_vec(bytes))
    }
}

impl Entry<'_> {
    /// Decodes the value of an interior node's entry.
    #[inline]
    pub(crate) fn link(&self) -> Result<Link, Corrupt> {
        let mut value = self.value;
        let link = Link { page: take_varint(&mut value)?, count: take_varint(&mut value)? };
        if link.count == 0 { Err(Corrupt) } else { Ok(link) }
    }
}

/// Returns the shortest prefix of `right` that is greater than `left`.
fn shortest_separator<'a>(left: &[u8], right: &'a [u8]) -> &'a [u8] {
    let n_shared = left.iter().zip(right).take_while(|(one, other)| one == other).count();
    right.get(..=n_shared).unwrap_or(right)
}

pub(crate) fn put_entry(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    out.reserve(4 + key.len() + value.len());
    put_bytes(out, key);
    put_bytes(out, value);
}

pub(crate) fn put_link(out: &mut Vec<u8>, separator: &[u8], Link { page, count }: Link) {
    let width = |number: u64| u64::from((u64::BITS - (number | 1).leading_zeros()).div_ceil(7));
    put_bytes(out, separator);
    for number in [width(page) + width(count), page, count] {
        put_varint(out, number);
    }
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

pub(crate) fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline(always)]
fn take_bytes<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Corrupt> {
    let length = usize::try_from(take_varint(rest)?).map_err(|_| Corrupt)?;
    rest.split_off(..length).ok_or(Corrupt)
}

/// Nearly all lengths fit into one byte, and a search decodes two of them for each entry.
#[inline(always)]
pub(crate) fn take_varint(rest: &mut &[u8]) -> Result<u64, Corrupt> {
    match **rest {
        [byte @ ..0x80, ref tail @ ..] => {
            *rest = tail;
            Ok(byte.into())
        }
        _ => take_long_varint(rest),
    }
}

fn take_long_varint(rest: &mut &[u8]) -> Result<u64, Corrupt> {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = *rest.split_off_first().ok_or(Corrupt)?;
        number |= u64::from(byte & 0x7f).checked_shl(shift).ok_or(Corrupt)?;
        if byte < 0x80 {
            return Ok(number);
        }
        shift += 7;
    }
}
