//! Pure. Moves forward through a tree, and holds one leaf at a time.

use std::cmp::Ordering;

use bytes::Bytes;

use crate::node::{FIRST_ENTRY, Node};
use crate::search::Step;
use crate::{Corrupt, PageSource, Tree};

/// A position between two entries of a tree.
#[derive(Debug)]
pub struct Cursor<'a> {
    tree: &'a Tree,
    /// The rank of the next entry.
    rank: u64,
    leaf: Node,
    /// The offset of the next entry in `leaf`, or its end if the entry is in another leaf.
    offset: usize,
}

impl<'a> Cursor<'a> {
    /// Creates a cursor before the entry at `rank`.
    pub fn new(tree: &'a Tree, rank: u64) -> Self {
        Self { tree, rank, leaf: Node::default(), offset: FIRST_ENTRY }
    }

    /// The size of the page that the cursor holds, in bytes.
    pub fn n_bytes(&self) -> usize {
        if self.tree.has_pages() { self.leaf.end() } else { 0 }
    }

    /// Moves past the next entry, and returns its key and value.
    pub fn advance<P: PageSource>(
        &mut self,
        pages: &mut P,
    ) -> Result<Option<(Bytes, Bytes)>, P::Error> {
        if self.rank >= self.tree.len() {
            return Ok(None);
        }
        if self.offset == self.leaf.end() {
            self.enter(self.tree.seek_rank(pages, self.rank, 0)?.pop().ok_or(Corrupt)?);
        }
        let entry = self.leaf.entry_at(self.offset)?.ok_or(Corrupt)?;
        self.rank += 1;
        self.offset = entry.span.end;
        let bytes = self.leaf.bytes();
        Ok(Some((bytes.slice_ref(entry.key), bytes.slice_ref(entry.value))))
    }

    /// Moves to just before `key`, which must not lie behind the cursor, and returns its value.
    /// Leaves in between are not read. After an error, it can still seek a later key.
    pub fn seek<P: PageSource>(
        &mut self,
        pages: &mut P,
        key: &[u8],
    ) -> Result<Option<Bytes>, P::Error> {
        while let Some(entry) = self.leaf.entry_at(self.offset)? {
            match entry.key.cmp(key) {
                Ordering::Less => self.offset = entry.span.end,
                Ordering::Equal => return Ok(Some(self.leaf.bytes().slice_ref(entry.value))),
                Ordering::Greater => return Ok(None),
            }
            self.rank = self.rank.saturating_add(1);
        }
        let mut leaf = None;
        let found = self.tree.find_with(pages, key, |step| leaf = Some(step))?;
        self.enter(leaf.ok_or(Corrupt)?);
        self.rank = found.rank;
        Ok(found.value)
    }

    fn enter(&mut self, step: Step) {
        self.leaf = step.node;
        self.offset = step.span.start;
    }
}
