//! Pure. Sets many keys in one pass, which reads and rewrites each node on their paths once.

use std::iter::Peekable;

use crate::node::{FIRST_ENTRY, Link, Node, put_entry};
use crate::search::compare;
use crate::{Corrupt, PageSource, Tree};

/// A pass ends once it has visited this many bytes of nodes and new entries, so that the caller can
/// check the time and the memory.
const MAX_PASS_BYTES: usize = 64 << 10;

struct Pass<'a, P: PageSource, I: Iterator, F> {
    pages: &'a mut P,
    entries: &'a mut Peekable<I>,
    on_replaced: F,
    n_bytes: usize,
    n_added: u64,
    /// Why a page could not be read. The pass still stores what it has changed.
    failure: Option<P::Error>,
}

impl Tree {
    /// Takes the next keys and values, at least one and at most a bounded amount, and sets them.
    /// The keys must be strictly ascending. Passes each key that was present to `on_replaced`, with
    /// its previous value.
    ///
    /// If a page cannot be read, the entry that needed it is taken without being set.
    pub fn insert_sorted<'e, P: PageSource>(
        &mut self,
        pages: &mut P,
        entries: &mut Peekable<impl Iterator<Item = (&'e [u8], &'e [u8])>>,
        on_replaced: impl FnMut(&[u8], &[u8]),
    ) -> Result<(), P::Error> {
        let mut pass = Pass { pages, entries, on_replaced, n_bytes: 0, n_added: 0, failure: None };
        let root = self.root.clone();
        self.root = pass.update(self, &root, None)?;
        self.len = self.len.checked_add(pass.n_added).ok_or(Corrupt)?;
        self.split_root()?;
        pass.failure.map_or(Ok(()), Err)
    }
}

impl<'e, P, I, F> Pass<'_, P, I, F>
where
    P: PageSource,
    I: Iterator<Item = (&'e [u8], &'e [u8])>,
    F: FnMut(&[u8], &[u8]),
{
    /// The next entry, unless the pass is over or its key is not below `end`.
    fn peek(&mut self, end: Option<&[u8]>) -> Option<(&'e [u8], &'e [u8])> {
        let is_open = self.n_bytes < MAX_PASS_BYTES && self.failure.is_none();
        let next = self.entries.peek().copied().filter(|_| is_open);
        next.filter(|(key, _)| end.is_none_or(|end| compare(key, end).is_lt()))
    }

    /// Returns the new content of a node whose keys are below `end`, and stores its children.
    fn update(
        &mut self,
        tree: &mut Tree,
        node: &Node,
        end: Option<&[u8]>,
    ) -> Result<Node, Corrupt> {
        let mut updated = Vec::with_capacity(node.end() + node.end() / 8);
        // The node has been searched up to `offset`, and has been copied up to `copied`.
        let (mut offset, mut copied) = (FIRST_ENTRY, 0);
        while let Some((key, value)) = self.peek(end) {
            if node.level() == 0 {
                while let Some(old) = node.entry_at(offset)?
                    && compare(old.key, key).is_lt()
                {
                    offset = old.span.end;
                }
                updated.extend_from_slice(node.slice(copied..offset));
                put_entry(&mut updated, key, value);
                match node.entry_at(offset)?.filter(|old| compare(old.key, key).is_eq()) {
                    Some(old) => {
                        (self.on_replaced)(key, old.value);
                        offset = old.span.end;
                    }
                    None => self.n_added += 1,
                }
                self.n_bytes += key.len() + value.len();
                self.entries.next();
            } else {
                let mut entry = node.entry_at(offset)?.ok_or(Corrupt)?;
                while let Some(next) = node.entry_at(entry.span.end)?
                    && compare(next.key, key).is_le()
                {
                    entry = next;
                }
                let Link { page, count } = entry.link()?;
                let before = match tree.child(self.pages, node, page) {
                    Ok(child) => child,
                    Err(error) => {
                        self.failure = Some(error);
                        self.entries.next();
                        break;
                    }
                };
                let child_end = node.entry_at(entry.span.end)?.map(|next| next.key).or(end);
                let n_added_before = self.n_added;
                let after = self.update(tree, &before, child_end)?;
                self.n_bytes += before.end();
                offset = entry.span.end;
                if after == before {
                    continue;
                }
                let count = count.checked_add(self.n_added - n_added_before).ok_or(Corrupt)?;
                updated.extend_from_slice(node.slice(copied..entry.span.start));
                tree.store_child(&entry, &before, &after, Link { page, count }, &mut updated)?;
            }
            copied = offset;
        }
        updated.extend_from_slice(node.slice(copied..node.end()));
        Ok(Node::from_vec(updated))
    }
}
