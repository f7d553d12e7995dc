//! Pure. The copied pages of one collection, and which others to fetch along with a missed one.

use std::collections::{BTreeMap, BTreeSet};

use btree::{Corrupt, PAGE_BYTES, PageNo, PageSource, Tree};
use bytes::Bytes;
use ring::Point;
use transactions::Fetched;

/// The read-ahead starts to double after this many rounds, which take a lookup to its leaf.
const ROUNDS_TO_DESCEND: u32 = 2;

/// A collection as it was when its head was locked.
#[derive(Debug)]
pub(super) struct CopiedTree {
    /// The point of its key.
    pub(super) head: Point,
    tree: Tree,
    pages: BTreeMap<PageNo, Fetched>,
    /// The total size of `pages` on their shard.
    stored_bytes: usize,
    /// The pages that commands have read.
    pub(super) used: BTreeSet<PageNo>,
    /// The rounds that have fetched missed pages.
    n_rounds: u32,
}

impl CopiedTree {
    pub(super) const fn new(head: Point, tree: Tree) -> Self {
        Self {
            head,
            tree,
            pages: BTreeMap::new(),
            stored_bytes: 0,
            used: BTreeSet::new(),
            n_rounds: 0,
        }
    }

    pub(super) fn insert(&mut self, number: PageNo, page: Fetched) {
        self.stored_bytes += stored_bytes(&page).unwrap_or(0);
        let replaced = self.pages.insert(number, page);
        self.stored_bytes -= replaced.as_ref().and_then(stored_bytes).unwrap_or(0);
    }

    /// Returns a page, unless it has yet to be fetched.
    pub(super) fn get(&self, number: PageNo) -> Option<&Fetched> {
        self.pages.get(&number).filter(|page| !matches!(page, Fetched::Unread | Fetched::Header(_)))
    }

    /// The size of a page, if it is known.
    pub(super) fn page_bytes(&self, number: PageNo) -> Option<usize> {
        self.pages.get(&number).and_then(stored_bytes)
    }

    /// The size to expect of a page. One with a long element exceeds the usual limit.
    pub(super) fn typical_page_bytes(&self) -> usize {
        (self.stored_bytes / self.pages.len().max(1)).max(PAGE_BYTES)
    }

    /// Returns more pages to fetch, given how many requests have missed each of `missed`.
    pub(super) fn read_ahead(&mut self, missed: &BTreeMap<PageNo, usize>) -> Vec<PageNo> {
        self.n_rounds += 1;
        let doubled = 2_usize.saturating_pow(self.n_rounds.saturating_sub(ROUNDS_TO_DESCEND));
        let share = doubled / missed.len().max(1);
        // Requests that meet at one page are likely to consume a queue.
        let mut pages = self.neighbours(|page| Some(share.max(missed.get(&page)? / 2)));
        pages.retain(|page| self.get(*page).is_none());
        pages
    }

    /// Returns the leaves that are within the radius of one that has any, the nearest first. An
    /// inner node without a copy counts as a leaf.
    pub(super) fn neighbours(&self, radius: impl Fn(PageNo) -> Option<usize>) -> Vec<PageNo> {
        let leaves = self.tree.leaves(&mut &*self, 0..u64::MAX).unwrap_or_default();
        let mut found = Vec::new();
        let mut sweep = |leaves: &mut dyn Iterator<Item = &PageNo>| {
            let mut distances = 0..0;
            for leaf in leaves {
                match radius(*leaf) {
                    Some(radius) => distances = 0..radius.max(distances.len()),
                    None => found.extend(distances.next().map(|distance| (distance, *leaf))),
                }
            }
        };
        sweep(&mut leaves.iter());
        sweep(&mut leaves.iter().rev());
        found.sort_unstable();
        found.into_iter().map(|(_, leaf)| leaf).collect()
    }
}

impl PageSource for &CopiedTree {
    type Error = Corrupt;

    fn page(&mut self, number: PageNo) -> Result<Option<Bytes>, Corrupt> {
        Ok(match self.pages.get(&number) {
            Some(Fetched::Whole(entry)) => Some(entry.value.clone()),
            _ => None,
        })
    }
}

fn stored_bytes(page: &Fetched) -> Option<usize> {
    match page {
        Fetched::Whole(entry) => Some(entry.value.len()),
        Fetched::Header(header) => Some(header.value_bytes),
        Fetched::Unread | Fetched::Missing | Fetched::Damaged(_) => None,
    }
}
