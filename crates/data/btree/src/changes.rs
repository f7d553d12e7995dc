//! Pure. The pages that a tree has written and freed since it was decoded.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::garbage::{GarbageList, Subtree};
use crate::node::Node;
use crate::{Corrupt, PageNo};

/// The number of freed pages that are deleted along with an update. Further ones become garbage.
pub const MAX_DELETED_PAGES: usize = 256;
/// The memory that a written page needs on its way to the disk, in addition to its content.
const PAGE_OVERHEAD_BYTES: usize = 256;

#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    /// The highest page number that has been used.
    pub(crate) last_page: PageNo,
    /// The stored root reaches no higher page than this.
    last_stored_page: PageNo,
    /// The pages to write, or to delete if `None`.
    pub(crate) pages: BTreeMap<PageNo, Option<Bytes>>,
    pub(crate) garbage: Vec<GarbageList>,
    /// The approximate growth of `pages` since the last spill, in bytes.
    pub(crate) n_bytes: usize,
    n_deleted: usize,
    /// Whether a stored page gets a new number when it changes, so that it can be spilled.
    copies_on_write: bool,
}

impl Changes {
    pub(crate) fn after(last_page: PageNo) -> Self {
        Self { last_page, last_stored_page: last_page, ..Self::default() }
    }

    /// Writes a node to a new page.
    pub(crate) fn add(&mut self, node: &Node) -> Result<PageNo, Corrupt> {
        self.last_page = self.last_page.checked_add(1).ok_or(Corrupt)?;
        self.replace(self.last_page, node)
    }

    /// Writes a node in place of `page`, and returns its number.
    pub(crate) fn replace(&mut self, page: PageNo, node: &Node) -> Result<PageNo, Corrupt> {
        if self.copies_on_write && page <= self.last_stored_page {
            self.free(page);
            return self.add(node);
        }
        self.n_bytes += PAGE_OVERHEAD_BYTES + node.end();
        let replaced = self.pages.insert(page, Some(node.bytes().clone()));
        self.discount(replaced.flatten());
        Ok(page)
    }

    /// Frees a page, but not its children. A page that was only just added is deleted too, because
    /// this update or an abandoned one may have spilled a page with that number.
    pub(crate) fn free(&mut self, page: PageNo) {
        let replaced = if self.may_delete() {
            self.n_deleted += 1;
            self.pages.insert(page, None)
        } else {
            self.detach(Subtree { page, level: 0 });
            self.pages.remove(&page)
        };
        self.discount(replaced.flatten());
    }

    /// Whether another page may be deleted along with this update.
    pub(crate) const fn may_delete(&self) -> bool {
        self.n_deleted < MAX_DELETED_PAGES
    }

    /// Makes a subtree garbage. Its changed pages are still written, since they lead to the others.
    pub(crate) fn detach(&mut self, subtree: Subtree) {
        match self.garbage.last_mut().filter(|list| list.has_room()) {
            Some(list) => list.push(subtree),
            None => self.garbage.push(GarbageList::of(subtree)),
        }
    }

    pub(crate) fn spill(&mut self) -> Vec<(PageNo, Bytes)> {
        self.copies_on_write = true;
        self.n_bytes = 0;
        let mut spilled = Vec::new();
        self.pages.retain(|number, page| match page {
            Some(page) if *number > self.last_stored_page => {
                spilled.push((*number, std::mem::take(page)));
                false
            }
            _ => true,
        });
        spilled
    }

    fn discount(&mut self, replaced: Option<Bytes>) {
        let n_bytes = replaced.map_or(0, |page| PAGE_OVERHEAD_BYTES + page.len());
        self.n_bytes = self.n_bytes.saturating_sub(n_bytes);
    }
}
