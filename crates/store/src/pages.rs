//! Shell. Finds the collections that have pages.
//!
//! The first page of such a collection names its key. All these *owner pages* have one reserved
//! expiry time, so the expiry index lists them, wherever they were written or received.

use std::ops::Bound;

use engine::ColumnFamily;
use ring::{PAGE_DATABASE, PageRange};

use super::sweep::{decode_entry, index_entry};
use super::{RecordKey, Store, StoreError};

/// The number of the page that holds the record key of its collection. It exists as long as any
/// other page of the collection does.
pub const OWNER_PAGE: u64 = 0;
/// The expiry time of owner pages. It is never reached, and no client can set it.
pub const OWNER_EXPIRY_MS: u64 = u64::MAX - 1;

impl RecordKey {
    /// Builds the record key for a page of a collection.
    #[inline]
    pub fn page(range: PageRange, number: u64) -> Self {
        Self::with_point(range.point(number), &number.to_be_bytes())
    }

    /// If this is the key of a page, returns the arguments of [`Self::page`].
    #[inline]
    pub fn as_page(&self) -> Option<(PageRange, u64)> {
        let page = PageRange::of_page(self.key(), self.point());
        page.filter(|_| self.database() == Some(PAGE_DATABASE))
    }

    #[inline]
    pub(super) fn is_owner_page(&self) -> bool {
        self.key() == OWNER_PAGE.to_be_bytes() && self.as_page().is_some()
    }
}

impl Store {
    /// Iterates over the page ranges after `after` that have a committed owner page, in order.
    pub fn page_ranges(
        &self,
        after: Option<PageRange>,
    ) -> impl Iterator<Item = Result<PageRange, StoreError>> + use<> {
        let start = match after {
            Some(range) => index_entry(OWNER_EXPIRY_MS, &RecordKey::page(range, OWNER_PAGE)).0,
            None => OWNER_EXPIRY_MS.to_be_bytes().to_vec().into(),
        };
        let end = (OWNER_EXPIRY_MS + 1).to_be_bytes();
        let entries =
            self.engine.scan(ColumnFamily::Expiry, Bound::Excluded(&start), Bound::Excluded(&end));
        let range_of = |key: &[u8]| Some(decode_entry(key, &[])?.1.as_page()?.0);
        entries.filter_map(move |entry| entry.map(|(key, _)| range_of(&key)).transpose())
    }
}
