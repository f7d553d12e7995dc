//! Pure. Finds entries by key or by rank, and visits ranges of them.

use std::cmp::Ordering;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use crate::node::{Entry, FIRST_ENTRY, Node};
use crate::{Corrupt, Direction, PageSource, Tree};

/// Where a key is, or would be inserted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The number of entries with a smaller key.
    pub rank: u64,
    /// The value, if the key is present.
    pub value: Option<Bytes>,
}

/// A node on the path from the root, with the offsets of the selected entries. In the last node,
/// the span is empty if it marks the place for a new entry.
pub(crate) struct Step {
    pub(crate) node: Node,
    pub(crate) span: Range<usize>,
}

impl Step {
    /// The first selected entry.
    pub(crate) fn entry(&self) -> Result<Entry<'_>, Corrupt> {
        self.node.entry_at(self.span.start)?.ok_or(Corrupt)
    }
}

impl Tree {
    /// Returns the rank of a key, and its value if it is present.
    pub fn find<P: PageSource>(&self, pages: &mut P, key: &[u8]) -> Result<Found, P::Error> {
        self.find_with(pages, key, drop)
    }

    /// Like [`Self::find`], and passes each step from the root to the leaf to `record`.
    pub(crate) fn find_with<P: PageSource>(
        &self,
        pages: &mut P,
        key: &[u8],
        record: impl FnMut(Step),
    ) -> Result<Found, P::Error> {
        let mut rank = 0_u64;
        let count = |node: &Node, entry: &Entry<'_>| {
            rank = rank.saturating_add(node.weight(entry)?);
            Ok(())
        };
        let value = self.descend(pages, key, count, record)?;
        Ok(Found { rank, value })
    }

    /// Returns the value of a key. This is cheaper than [`Self::find`].
    pub fn get<P: PageSource>(&self, pages: &mut P, key: &[u8]) -> Result<Option<Bytes>, P::Error> {
        self.seek_key(pages, key, drop)
    }

    /// Returns the value of a key, and passes each step from the root to the leaf to `record`.
    pub(crate) fn seek_key<P: PageSource>(
        &self,
        pages: &mut P,
        key: &[u8],
        record: impl FnMut(Step),
    ) -> Result<Option<Bytes>, P::Error> {
        self.descend(pages, key, |_, _| Ok(()), record)
    }

    /// Like [`Self::seek_key`], and calls `skip` for each entry to the left of the path.
    fn descend<P: PageSource>(
        &self,
        pages: &mut P,
        key: &[u8],
        mut skip: impl FnMut(&Node, &Entry<'_>) -> Result<(), Corrupt>,
        mut record: impl FnMut(Step),
    ) -> Result<Option<Bytes>, P::Error> {
        let mut node = self.root.clone();
        while node.level() > 0 {
            let mut chosen = node.entry_at(FIRST_ENTRY)?.ok_or(Corrupt)?;
            while let Some(next) = node.entry_at(chosen.span.end)?
                && compare(next.key, key).is_le()
            {
                skip(&node, &chosen)?;
                chosen = next;
            }
            let (child, span) = (self.child(pages, &node, chosen.link()?.page)?, chosen.span);
            record(Step { node: std::mem::replace(&mut node, child), span });
        }
        let (mut span, mut value) = (FIRST_ENTRY..FIRST_ENTRY, None);
        while let Some(entry) = node.entry_at(span.end)? {
            match compare(entry.key, key) {
                Ordering::Less => span = entry.span.end..entry.span.end,
                Ordering::Equal => {
                    (span, value) = (entry.span, Some(node.bytes().slice_ref(entry.value)));
                    break;
                }
                Ordering::Greater => break,
            }
            skip(&node, &entry)?;
        }
        record(Step { node, span });
        Ok(value)
    }

    /// Returns the path to the entry at `rank`. If the subtree that starts with that entry has at
    /// most `max_subtree` entries, the path ends at the link to it.
    pub(crate) fn seek_rank<P: PageSource>(
        &self,
        pages: &mut P,
        mut rank: u64,
        max_subtree: u64,
    ) -> Result<Vec<Step>, P::Error> {
        let (mut node, mut path) = (self.root.clone(), Vec::new());
        loop {
            let mut entry = node.entry_at(FIRST_ENTRY)?.ok_or(Corrupt)?;
            while let Some(rest) = rank.checked_sub(node.weight(&entry)?) {
                (rank, entry) = (rest, node.entry_at(entry.span.end)?.ok_or(Corrupt)?);
            }
            let span = entry.span.clone();
            if node.level() == 0 || rank == 0 && entry.link()?.count <= max_subtree {
                path.push(Step { node, span });
                return Ok(path);
            }
            let child = self.child(pages, &node, entry.link()?.page)?;
            path.push(Step { node: std::mem::replace(&mut node, child), span });
        }
    }

    /// Calls `visit` with the key and the value of each entry in `ranks`, until it breaks. Ranks
    /// beyond the end are ignored.
    pub fn visit<P: PageSource>(
        &self,
        pages: &mut P,
        ranks: Range<u64>,
        direction: Direction,
        mut visit: impl FnMut(Bytes, Bytes) -> Result<ControlFlow<()>, P::Error>,
    ) -> Result<(), P::Error> {
        if ranks.is_empty() {
            return Ok(());
        }
        self.visit_node(pages, &self.root, ranks, direction, &mut visit).map(drop)
    }

    /// `ranks` is relative to the first entry below `node`.
    fn visit_node<P: PageSource>(
        &self,
        pages: &mut P,
        node: &Node,
        ranks: Range<u64>,
        direction: Direction,
        visit: &mut impl FnMut(Bytes, Bytes) -> Result<ControlFlow<()>, P::Error>,
    ) -> Result<ControlFlow<()>, P::Error> {
        let (mut selected, mut first_rank) = (Vec::new(), 0_u64);
        for entry in node.entries(FIRST_ENTRY) {
            let entry = entry?;
            let end = first_rank.saturating_add(node.weight(&entry)?);
            if end > ranks.start {
                selected.push((first_rank, entry));
            }
            if end >= ranks.end {
                break;
            }
            first_rank = end;
        }
        if direction == Direction::Backward {
            selected.reverse();
        }
        for (first_rank, entry) in selected {
            let flow = if node.level() == 0 {
                visit(node.bytes().slice_ref(entry.key), node.bytes().slice_ref(entry.value))?
            } else {
                let child = self.child(pages, node, entry.link()?.page)?;
                let ranks = ranks.start.saturating_sub(first_rank)..ranks.end - first_rank;
                self.visit_node(pages, &child, ranks, direction, visit)?
            };
            if flow.is_break() {
                return Ok(flow);
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// Compares like `Ord`. Keys usually differ within a few bytes, which is too few to pay for a call
/// of `memcmp`.
#[inline(always)]
pub(crate) fn compare(mut one: &[u8], mut other: &[u8]) -> Ordering {
    const INLINE_BYTES: usize = 8;
    for _ in 0..INLINE_BYTES {
        match (one.split_off_first(), other.split_off_first()) {
            (Some(a), Some(b)) if a == b => {}
            (a, b) => return a.cmp(&b),
        }
    }
    one.cmp(other)
}
