//! Pure. A counted B+tree of byte strings, which stores lists, sets, sorted sets, streams and large
//! hashes (ADR 30).
//!
//! Each link to a child holds the number of entries below it, so an entry can be found by its key
//! or by its *rank*, which is its position from 0. A list uses only ranks, and has empty keys.
//!
//! A [`Tree`] holds its root, and reads all other nodes from a [`PageSource`]. It writes nothing:
//! changed pages accumulate in memory until the caller takes them. To abandon an update, drop the
//! tree. After an error, the caller must do so.

#![cfg_attr(not(test), deny(clippy::indexing_slicing))]

mod batch;
mod changes;
mod cursor;
mod edit;
mod garbage;
mod leaves;
mod node;
mod search;

use bytes::Bytes;

use changes::Changes;
use node::{Node, put_entry, put_varint, take_varint};

pub use changes::MAX_DELETED_PAGES;
pub use cursor::Cursor;
pub use garbage::GarbageList;
pub use search::Found;

/// The size above which a node is split, in bytes. An entry is never split, so a long one gets a
/// larger page of its own. Trees that were written with another size remain valid.
pub const PAGE_BYTES: usize = 1_024;

/// Identifies a page within its tree. Numbers start at 1, and are never reused.
pub type PageNo = u64;

/// Stored bytes do not form a tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a page of a collection is missing or damaged")]
pub struct Corrupt;

/// The stored pages of one tree.
pub trait PageSource {
    /// Why a page could not be read.
    type Error: From<Corrupt>;

    /// Returns a page, or `None` if it does not exist.
    fn page(&mut self, number: PageNo) -> Result<Option<Bytes>, Self::Error>;
}

/// The order in which entries are visited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// By ascending rank.
    Forward,
    /// By descending rank.
    Backward,
}

/// A sequence of entries, each with a key and a value. See the [crate documentation](crate).
#[derive(Clone, Debug, Default)]
pub struct Tree {
    root: Node,
    len: u64,
    changes: Changes,
}

/// Builds a tree from entries that are already in order, which is faster than inserting them.
#[derive(Debug)]
pub struct Builder {
    leaf: Vec<u8>,
    len: u64,
}

impl Default for Builder {
    fn default() -> Self {
        Self { leaf: vec![0], len: 0 }
    }
}

impl Builder {
    /// Appends an entry. Keys must be strictly ascending, or all be empty.
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        put_entry(&mut self.leaf, key, value);
        self.len += 1;
    }

    /// The encoded size of the entries so far, in bytes.
    pub const fn n_bytes(&self) -> usize {
        self.leaf.len()
    }

    /// Returns a tree whose root holds all entries, however many. Its first update, or
    /// [`Tree::split_root`], divides it into pages.
    pub fn finish(self) -> Tree {
        Tree { root: Node::from_vec(self.leaf), len: self.len, ..Tree::default() }
    }
}

impl Tree {
    /// Decodes the output of [`Self::encode`].
    pub fn decode(bytes: &Bytes) -> Result<Self, Corrupt> {
        let mut rest = &bytes[..];
        let (len, last_page) = (take_varint(&mut rest)?, take_varint(&mut rest)?);
        let root = Node::new(bytes.slice_ref(rest))?;
        Ok(Self { root, len, changes: Changes::after(last_page) })
    }

    /// Returns the highest page number in the output of [`Self::encode`]. The tree reaches no page
    /// beyond it.
    pub fn last_page(mut bytes: &[u8]) -> Result<PageNo, Corrupt> {
        take_varint(&mut bytes)?;
        take_varint(&mut bytes)
    }

    /// Appends the number of entries and the highest page number, as LEB128, and then the root.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(20 + self.root.bytes().len());
        put_varint(out, self.len);
        put_varint(out, self.changes.last_page);
        out.extend_from_slice(self.root.bytes());
    }

    /// The number of entries.
    pub const fn len(&self) -> u64 {
        self.len
    }

    /// Whether the tree has no entries.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether the tree has nodes other than its root.
    pub fn has_pages(&self) -> bool {
        self.root.level() > 0
    }

    /// The approximate memory that pages have taken since the last [`Self::spill`], in bytes.
    pub const fn n_changed_bytes(&self) -> usize {
        self.changes.n_bytes
    }

    /// Takes the changed pages that the stored tree does not reach. The caller must add them to the
    /// [`PageSource`], and may store them at any time before the other changes.
    ///
    /// From now on, updates copy pages instead of overwriting them, so the next spill takes all the
    /// pages that they change.
    pub fn spill(&mut self) -> Vec<(PageNo, Bytes)> {
        self.changes.spill()
    }

    /// Takes the freed pages beyond the first [`MAX_DELETED_PAGES`]. The lists must be stored
    /// atomically with the output of [`Self::encode`].
    pub fn take_garbage(&mut self) -> Vec<GarbageList> {
        std::mem::take(&mut self.changes.garbage)
    }

    /// Returns the pages to write, or to delete if `None`. They must be stored atomically with the
    /// output of [`Self::encode`].
    pub fn into_changes(self) -> impl Iterator<Item = (PageNo, Option<Bytes>)> {
        self.changes.pages.into_iter()
    }

    /// Loads a child of `parent`. Levels must descend, so damaged links cannot form a cycle.
    fn child<P: PageSource>(
        &self,
        pages: &mut P,
        parent: &Node,
        number: PageNo,
    ) -> Result<Node, P::Error> {
        let page = match self.changes.pages.get(&number) {
            Some(changed) => changed.clone(),
            None => pages.page(number)?,
        };
        let node = Node::new(page.ok_or(Corrupt)?)?;
        let is_below = parent.level().checked_sub(1) == Some(node.level());
        if is_below { Ok(node) } else { Err(Corrupt.into()) }
    }
}

#[cfg(test)]
mod tests;
