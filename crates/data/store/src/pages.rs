//! Shell. Finds the collections that have pages, and those that have garbage.
//!
//! The first page of such a collection names its key. All these *owner pages* have one reserved
//! expiry time, so the expiry index lists them, wherever they were written or received. *Garbage
//! lists* are pages that name other pages to delete, and are found in the same way.

use std::ops::{Bound, Range};

use engine::ColumnFamily;
use ring::{PAGE_DATABASE, PageRange};

use super::sweep::{decode_entry, index_entry};
use super::{RecordKey, Store, StoreError, TRANSACTION_EXPIRY_MS};

/// The number of the page that holds the record key of its collection. It exists as long as a head
/// refers to the pages.
pub const OWNER_PAGE: u64 = 0;
/// The expiry time of owner pages. It is never reached, and no client can set it.
pub const OWNER_EXPIRY_MS: u64 = u64::MAX - 1;
/// The expiry time of garbage lists.
pub const GARBAGE_EXPIRY_MS: u64 = u64::MAX - 2;
/// The page numbers of garbage lists. The pages of a tree have lower ones.
pub const GARBAGE_LISTS: Range<u64> = 1 << 62..1 << 63;
/// The number of the garbage list that is always empty, and asks for a check of its whole range.
pub const NOMINATION: u64 = 0;

impl RecordKey {
    /// Builds the record key for a page of a collection.
    #[inline]
    pub fn page(range: PageRange, number: u64) -> Self {
        Self::in_database(PAGE_DATABASE, range.point(number), &number.to_be_bytes())
    }

    /// Builds the record key for a garbage list of a collection.
    pub fn garbage_list(range: PageRange, number: u64) -> Self {
        Self::page(range, GARBAGE_LISTS.start + number % GARBAGE_LISTS.start)
    }

    /// If this is the key of a page, returns the arguments of [`Self::page`].
    #[inline]
    pub fn as_page(&self) -> Option<(PageRange, u64)> {
        let page = PageRange::of_page(self.key(), self.point());
        page.filter(|_| self.database() == Some(PAGE_DATABASE))
    }

    /// The expiry time of this record, if it is an owner page, a garbage list or a transaction's.
    #[inline]
    pub(super) fn reserved_expiry_ms(&self) -> Option<u64> {
        if self.as_transaction_record().is_some() {
            return Some(TRANSACTION_EXPIRY_MS);
        }
        let expiry_ms = match u64::from_be_bytes(self.key().try_into().ok()?) {
            OWNER_PAGE => OWNER_EXPIRY_MS,
            number if GARBAGE_LISTS.contains(&number) => GARBAGE_EXPIRY_MS,
            _ => return None,
        };
        self.as_page().map(|_| expiry_ms)
    }
}

impl Store {
    /// Iterates over the page ranges after `after` that have a committed owner page, in order.
    pub fn page_ranges(
        &self,
        after: Option<PageRange>,
    ) -> impl Iterator<Item = Result<PageRange, StoreError>> + use<> {
        let after = after.map(|range| RecordKey::page(range, OWNER_PAGE));
        self.indexed_pages(OWNER_EXPIRY_MS, after).map(|page| page.map(|(range, _)| range))
    }

    /// Iterates over the ranges and numbers of the committed garbage lists after `after`, in order.
    /// A list that an earlier release has removed is included until it is removed again.
    pub fn garbage_lists(
        &self,
        after: Option<(PageRange, u64)>,
    ) -> impl Iterator<Item = Result<(PageRange, u64), StoreError>> + use<> {
        let after = after.map(|(range, number)| RecordKey::garbage_list(range, number));
        let pages = self.indexed_pages(GARBAGE_EXPIRY_MS, after);
        pages.map(|page| page.map(|(range, number)| (range, number % GARBAGE_LISTS.start)))
    }

    fn indexed_pages(
        &self,
        expiry_ms: u64,
        after: Option<RecordKey>,
    ) -> impl Iterator<Item = Result<(PageRange, u64), StoreError>> + use<> {
        let start = match after {
            Some(page) => index_entry(expiry_ms, &page).0,
            None => expiry_ms.to_be_bytes().to_vec().into(),
        };
        let end = (expiry_ms + 1).to_be_bytes();
        let entries =
            self.engine.scan(ColumnFamily::Expiry, Bound::Excluded(&start), Bound::Excluded(&end));
        let page_of = |key: &[u8]| decode_entry(key, &[])?.1.as_page();
        entries.filter_map(move |entry| entry.map(|(key, _)| page_of(&key)).transpose())
    }
}
