//! Pure. Lists the leaves that a visit will need, so that they can be read from disk together.

use std::ops::Range;

use crate::node::{FIRST_ENTRY, Node};
use crate::{Corrupt, PageNo, PageSource, Tree};

impl Tree {
    /// Returns the pages that hold the entries in `ranks`, without reading them. An inner node
    /// that cannot be read stands for the leaves below it.
    pub fn leaves(
        &self,
        pages: &mut impl PageSource,
        ranks: Range<u64>,
    ) -> Result<Vec<PageNo>, Corrupt> {
        let mut leaves = Vec::new();
        if self.has_pages() && !ranks.is_empty() {
            self.collect_leaves(pages, &self.root, ranks, &mut leaves)?;
        }
        Ok(leaves)
    }

    /// `ranks` is relative to the first entry below `node`.
    fn collect_leaves(
        &self,
        pages: &mut impl PageSource,
        node: &Node,
        mut ranks: Range<u64>,
        leaves: &mut Vec<PageNo>,
    ) -> Result<(), Corrupt> {
        for entry in node.entries(FIRST_ENTRY) {
            let link = entry?.link()?;
            if ranks.start < link.count {
                if node.level() == 1 {
                    leaves.push(link.page);
                } else if let Ok(child) = self.child(pages, node, link.page) {
                    self.collect_leaves(pages, &child, ranks.clone(), leaves)?;
                } else {
                    leaves.push(link.page);
                }
            }
            if ranks.end <= link.count {
                break;
            }
            ranks = ranks.start.saturating_sub(link.count)..ranks.end - link.count;
        }
        Ok(())
    }
}
