//! Pure. Updates a tree. Every update replaces a span of one node, and then repairs the path from
//! that node to the root.
//!
//! No update leaves an interior node with one child, so the height is logarithmic. A stored tree
//! may still have such nodes. Each is merged with a sibling when a single update passes
//! through it.

use std::ops::Range;

use bytes::Bytes;

use crate::garbage::Subtree;
use crate::node::{Entry, FIRST_ENTRY, Link, Node, put_entry, put_link};
use crate::search::Step;
use crate::{Builder, Corrupt, PAGE_BYTES, PageNo, PageSource, Tree};

/// A node that shrinks below this size is merged with a sibling, if both fit into one page.
const MIN_PAGE_BYTES: usize = PAGE_BYTES / 4;

impl Tree {
    /// Sets the value of a key, and returns the previous one.
    pub fn insert<P: PageSource>(
        &mut self,
        pages: &mut P,
        key: &[u8],
        value: &[u8],
    ) -> Result<Option<Bytes>, P::Error> {
        let mut path = Vec::new();
        let previous = self.seek_key(pages, key, |step| path.push(step))?;
        if previous.as_deref() != Some(value) {
            self.splice(pages, path, encoded(key, value), previous.is_none().into())?;
        }
        Ok(previous)
    }

    /// Removes a key, and returns its value.
    pub fn remove<P: PageSource>(
        &mut self,
        pages: &mut P,
        key: &[u8],
    ) -> Result<Option<Bytes>, P::Error> {
        let mut path = Vec::new();
        let previous = self.seek_key(pages, key, |step| path.push(step))?;
        if previous.is_some() {
            self.splice(pages, path, Vec::new(), -1)?;
        }
        Ok(previous)
    }

    /// Inserts values before the entry at `rank`, or at the end if there is none. Their keys are
    /// empty, so this is only for lists.
    pub fn insert_at<P: PageSource>(
        &mut self,
        pages: &mut P,
        rank: u64,
        values: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<(), P::Error> {
        let mut entries = Vec::new();
        let mut n_added = 0;
        for value in values {
            put_entry(&mut entries, &[], value.as_ref());
            n_added += 1;
        }
        let path = self.seek_gap(pages, rank)?;
        self.splice(pages, path, entries, n_added)
    }

    /// Appends entries. Their keys must follow all keys that the tree has ever had.
    pub fn append<P: PageSource>(
        &mut self,
        pages: &mut P,
        entries: Builder,
    ) -> Result<(), P::Error> {
        let Builder { mut leaf, len } = entries;
        leaf.drain(..FIRST_ENTRY);
        let path = self.seek_gap(pages, self.len)?;
        self.splice(pages, path, leaf, i64::try_from(len).map_err(|_| Corrupt)?)
    }

    /// Returns the path to the place before the entry at `rank`, or to the end if there is none.
    fn seek_gap<P: PageSource>(&self, pages: &mut P, rank: u64) -> Result<Vec<Step>, P::Error> {
        let mut path = match self.len.checked_sub(1) {
            Some(last) => self.seek_rank(pages, rank.min(last), 0)?,
            None => vec![Step { node: self.root.clone(), span: FIRST_ENTRY..FIRST_ENTRY }],
        };
        let Step { span, .. } = path.last_mut().ok_or(Corrupt)?;
        let offset = if rank < self.len { span.start } else { span.end };
        *span = offset..offset;
        Ok(path)
    }

    /// Replaces the value at `rank`, which must be less than the length.
    pub fn set_at<P: PageSource>(
        &mut self,
        pages: &mut P,
        rank: u64,
        value: &[u8],
    ) -> Result<(), P::Error> {
        let path = self.seek_rank(pages, rank, 0)?;
        let entry = encoded(path.last().ok_or(Corrupt)?.entry()?.key, value);
        self.splice(pages, path, entry, 0)
    }

    /// Removes the entries in `ranks`, at a cost that hardly depends on their number: subtrees that
    /// lie wholly within them are dropped. Ranks beyond the end are ignored.
    pub fn remove_range<P: PageSource>(
        &mut self,
        pages: &mut P,
        ranks: Range<u64>,
    ) -> Result<(), P::Error> {
        let mut n_left = ranks.end.min(self.len).saturating_sub(ranks.start);
        while n_left > 0 {
            let mut path = self.seek_rank(pages, ranks.start, n_left)?;
            let Step { node, span } = path.last_mut().ok_or(Corrupt)?;
            let mut n_removed = 0;
            for entry in node.entries(span.start) {
                let entry = entry?;
                let weight = node.weight(&entry)?;
                if weight > n_left - n_removed {
                    break;
                }
                if node.level() > 0 {
                    self.free_subtree(pages, node, entry.link()?.page)?;
                }
                (n_removed, span.end) = (n_removed + weight, entry.span.end);
            }
            n_left -= n_removed;
            let n_removed = i64::try_from(n_removed).map_err(|_| Corrupt)?;
            self.splice(pages, path, Vec::new(), -n_removed)?;
        }
        Ok(())
    }

    /// Examines those of `ranks` that lie in the same leaf as the first, and removes the entries
    /// whose key and value fail `keep`. Returns the new ranks of the entries that are left to
    /// examine. `ranks` must lie within the tree, and must not be empty.
    pub fn retain_in_leaf<P: PageSource>(
        &mut self,
        pages: &mut P,
        mut ranks: Range<u64>,
        mut keep: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<Range<u64>, P::Error> {
        let mut path = self.seek_rank(pages, ranks.start, 0)?;
        let Step { node, span } = path.last_mut().ok_or(Corrupt)?;
        let mut kept = Vec::new();
        let mut delta = 0;
        for (_, entry) in ranks.clone().zip(node.entries(span.start)) {
            let entry = entry?;
            span.end = entry.span.end;
            if keep(entry.key, entry.value) {
                kept.extend_from_slice(node.slice(entry.span));
                ranks.start += 1;
            } else {
                ranks.end -= 1;
                delta -= 1;
            }
        }
        self.splice(pages, path, kept, delta)?;
        Ok(ranks)
    }

    /// Moves the entries of an oversized root into pages.
    pub fn split_root(&mut self) -> Result<(), Corrupt> {
        while self.root.end() > PAGE_BYTES
            && let Some(level) = self.root.level().checked_add(1)
        {
            let root = self.root.clone();
            let pieces = root.split()?;
            if pieces.len() < 2 {
                break;
            }
            let mut parent = vec![level];
            for piece in pieces {
                let page = self.changes.add(&piece.node)?;
                put_link(&mut parent, piece.separator, Link { page, count: piece.count });
            }
            self.root = Node::from_vec(parent);
        }
        Ok(())
    }

    /// Replaces the span at the end of `path` with `entries`, which changes the number of leaf
    /// entries by `delta`.
    fn splice<P: PageSource>(
        &mut self,
        pages: &mut P,
        mut path: Vec<Step>,
        mut entries: Vec<u8>,
        delta: i64,
    ) -> Result<(), P::Error> {
        self.len = self.len.checked_add_signed(delta).ok_or(Corrupt)?;
        while let Some(Step { node, span }) = path.pop() {
            if node.slice(span.clone()) == entries {
                return Ok(());
            }
            let changed = node.spliced(&span, &entries);
            match path.last_mut() {
                Some(parent) => entries = self.store(pages, parent, &node, &changed, delta)?,
                None => self.root = changed,
            }
        }
        self.collapse_root(pages)?;
        Ok(self.split_root()?)
    }

    /// Stores the new content of the child that `parent` selects. Returns the links that replace
    /// the parent's span, which a merge extends.
    fn store<P: PageSource>(
        &mut self,
        pages: &mut P,
        parent: &mut Step,
        before: &Node,
        after: &Node,
        delta: i64,
    ) -> Result<Vec<u8>, P::Error> {
        let (entry, mut links) = (parent.entry()?, Vec::new());
        let Link { page, count } = entry.link()?;
        let count = count.checked_add_signed(delta).ok_or(Corrupt)?;
        let is_underfull =
            after.end() < before.end().min(MIN_PAGE_BYTES) || after.has_one_child()?;
        if after.is_empty() {
            self.changes.free(page);
        } else if is_underfull && let Some(span) = self.merge(pages, parent, after, &mut links)? {
            parent.span = span;
        } else {
            self.store_child(&entry, before, after, Link { page, count }, &mut links)?;
        }
        Ok(links)
    }

    /// Stores `after` in place of the child of `entry`, and appends the links to it or its pieces.
    /// `link` has the child's page and its new count.
    pub(crate) fn store_child(
        &mut self,
        entry: &Entry<'_>,
        before: &Node,
        after: &Node,
        link: Link,
        links: &mut Vec<u8>,
    ) -> Result<(), Corrupt> {
        if after.end() > PAGE_BYTES {
            return self.store_pieces(entry, Some(before), after, links);
        }
        put_link(links, entry.key, Link { page: self.changes.replace(link.page, after)?, ..link });
        Ok(())
    }

    /// Splits `node`, stores the pieces in place of the child of `entry`, and appends their links.
    /// `stored` is the content of that child, if it is known.
    fn store_pieces(
        &mut self,
        entry: &Entry<'_>,
        stored: Option<&Node>,
        node: &Node,
        links: &mut Vec<u8>,
    ) -> Result<(), Corrupt> {
        let page = entry.link()?.page;
        let pieces = node.split()?;
        // A push next to a long element must not rewrite it.
        let unchanged = pieces.iter().position(|piece| Some(&piece.node) == stored);
        for (index, piece) in pieces.iter().enumerate() {
            let page = match unchanged {
                Some(unchanged) if index == unchanged => page,
                None if index == 0 => self.changes.replace(page, &piece.node)?,
                _ => self.changes.add(&piece.node)?,
            };
            let separator = if index == 0 { entry.key } else { piece.separator };
            put_link(links, separator, Link { page, count: piece.count });
        }
        Ok(())
    }

    /// Merges `node`, the child that `parent` selects, with an adjacent one if both fit into a
    /// page. A node with one child is merged in any case, and the result is split again. Appends
    /// the new links to `links`, and returns the span of the two old ones.
    fn merge<P: PageSource>(
        &mut self,
        pages: &mut P,
        parent: &Step,
        node: &Node,
        links: &mut Vec<u8>,
    ) -> Result<Option<Range<usize>>, P::Error> {
        let entry = parent.entry()?;
        for other in parent.node.entries(FIRST_ENTRY) {
            let other = other?;
            let is_left = other.span.end == entry.span.start;
            if !is_left && other.span.start != entry.span.end {
                continue;
            }
            let sibling = self.child(pages, &parent.node, other.link()?.page)?;
            let ((left, left_node), (right, right_node)) = if is_left {
                ((&other, &sibling), (&entry, node))
            } else {
                ((&entry, node), (&other, &sibling))
            };
            let fits = left_node.end() + right.key.len() + right_node.end() <= PAGE_BYTES;
            if fits || node.has_one_child()? {
                self.store_pieces(left, None, &left_node.joined(right.key, right_node)?, links)?;
                self.changes.free(right.link()?.page);
                return Ok(Some(left.span.start..right.span.end));
            }
        }
        Ok(None)
    }

    /// Removes levels from the top while the root has fewer than two children.
    fn collapse_root<P: PageSource>(&mut self, pages: &mut P) -> Result<(), P::Error> {
        while self.root.level() > 0 {
            self.root = match self.root.entry_at(FIRST_ENTRY)? {
                None => Node::default(),
                Some(only) if only.span.end == self.root.end() => {
                    let page = only.link()?.page;
                    let child = self.child(pages, &self.root, page)?;
                    self.changes.free(page);
                    child
                }
                Some(_) => break,
            };
        }
        Ok(())
    }

    fn free_subtree<P: PageSource>(
        &mut self,
        pages: &mut P,
        parent: &Node,
        page: PageNo,
    ) -> Result<(), P::Error> {
        if parent.level() > 1 {
            if !self.changes.may_delete() {
                self.changes.detach(Subtree { page, level: parent.level() - 1 });
                return Ok(());
            }
            let node = self.child(pages, parent, page)?;
            for entry in node.entries(FIRST_ENTRY) {
                self.free_subtree(pages, &node, entry?.link()?.page)?;
            }
        }
        self.changes.free(page);
        Ok(())
    }
}

fn encoded(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut entry = Vec::new();
    put_entry(&mut entry, key, value);
    entry
}
