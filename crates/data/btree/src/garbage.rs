//! Pure. Lists of subtrees that have left their tree, and whose pages are deleted later.
//!
//! A list holds the page number (LEB128) and the level (one byte) of each subtree. Page numbers are
//! never reused, so these pages stay garbage whatever happens to the tree.

use crate::node::{FIRST_ENTRY, Node, put_varint, take_varint};
use crate::{Corrupt, PAGE_BYTES, PageNo, PageSource};

/// A batch ends once it has read this many bytes of interior pages.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// A page and the given number of levels below it.
#[derive(Clone, Copy)]
pub(crate) struct Subtree {
    pub(crate) page: PageNo,
    pub(crate) level: u8,
}

/// Subtrees to delete.
#[derive(Clone, Debug)]
pub struct GarbageList {
    /// Differs from 0, and from the numbers of all other lists of the tree.
    pub number: PageNo,
    /// The encoded subtrees. Empty once all their pages have been taken.
    pub bytes: Vec<u8>,
}

impl GarbageList {
    /// A page is freed only once, so its number can identify the list.
    pub(crate) fn of(first: Subtree) -> Self {
        let mut list = Self { number: first.page, bytes: Vec::new() };
        list.push(first);
        list
    }

    pub(crate) const fn has_room(&self) -> bool {
        self.bytes.len() < PAGE_BYTES
    }

    pub(crate) fn push(&mut self, Subtree { page, level }: Subtree) {
        put_varint(&mut self.bytes, page);
        self.bytes.push(level);
    }

    /// Takes up to `max_pages` pages off the list, without reading any leaf. The caller must delete
    /// them and store the rest of the list atomically.
    ///
    /// The children of a missing or malformed page are unknown, so they are left out.
    pub fn take<P: PageSource>(
        &mut self,
        pages: &mut P,
        max_pages: usize,
    ) -> Result<Vec<PageNo>, P::Error> {
        let mut stack = self.subtrees()?;
        let mut taken = Vec::new();
        let mut n_bytes = 0;
        while taken.len() < max_pages
            && n_bytes < MAX_BATCH_BYTES
            && let Some(Subtree { page, level }) = stack.pop()
        {
            taken.push(page);
            if level > 0
                && let Some(Ok(node)) = pages.page(page)?.map(Node::new)
                && node.level() == level
            {
                n_bytes += node.end();
                stack.extend(children(&node).unwrap_or_default());
            }
        }
        self.bytes.clear();
        stack.into_iter().for_each(|subtree| self.push(subtree));
        Ok(taken)
    }

    fn subtrees(&self) -> Result<Vec<Subtree>, Corrupt> {
        let mut rest = self.bytes.as_slice();
        let mut subtrees = Vec::new();
        while !rest.is_empty() {
            let page = take_varint(&mut rest)?;
            subtrees.push(Subtree { page, level: *rest.split_off_first().ok_or(Corrupt)? });
        }
        Ok(subtrees)
    }
}

fn children(node: &Node) -> Result<Vec<Subtree>, Corrupt> {
    let level = node.level().checked_sub(1).ok_or(Corrupt)?;
    node.entries(FIRST_ENTRY)
        .map(|entry| Ok(Subtree { page: entry?.link()?.page, level }))
        .collect()
}
