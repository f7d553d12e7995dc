//! Pure. Tells the garbage collector where its work is, and deletes the pages on a garbage list.

use btree::{GarbageList, PageNo, PageSource};
use bytes::Bytes;
use ring::PageRange;
use store::{GARBAGE_EXPIRY_MS, NOMINATION, RecordKey};

use super::Pages;
use crate::{CommandError, Keyspace};

/// Asks the collector to check `range` for pages that no head reaches. Harmless if there are none.
pub fn nominate(keyspace: &mut dyn Keyspace, range: PageRange) {
    put_list(keyspace, range, GarbageList { number: NOMINATION, bytes: Vec::new() });
}

pub(super) fn put_list(keyspace: &mut dyn Keyspace, range: PageRange, list: GarbageList) {
    let key = RecordKey::garbage_list(range, list.number);
    keyspace.put(&key, list.bytes.into(), Some(GARBAGE_EXPIRY_MS));
}

/// Calls `read` for each record that [`collect_list`] would read, so that another thread can bring
/// them into memory first.
pub fn preview_list(
    range: PageRange,
    number: u64,
    max_pages: usize,
    mut read: impl FnMut(&RecordKey) -> Option<Bytes>,
) {
    struct Reader<F>(PageRange, F);
    impl<F: FnMut(&RecordKey) -> Option<Bytes>> PageSource for Reader<F> {
        type Error = CommandError;

        fn page(&mut self, number: PageNo) -> Result<Option<Bytes>, CommandError> {
            Ok(self.1(&RecordKey::page(self.0, number)))
        }
    }
    let bytes = read(&RecordKey::garbage_list(range, number)).map(Vec::from).unwrap_or_default();
    // The collection itself reports a malformed list.
    let _ = GarbageList { number, bytes }.take(&mut Reader(range, read), max_pages);
}

/// Deletes up to `max_pages` of the pages on a garbage list, and the list itself once it is empty.
/// Returns whether it is. Fails, before writing anything, if a page cannot be read.
pub fn collect_list(
    keyspace: &mut dyn Keyspace,
    range: PageRange,
    number: u64,
    max_pages: usize,
) -> Result<bool, CommandError> {
    let key = RecordKey::garbage_list(range, number);
    let bytes = keyspace.page(&key)?.map(Vec::from).unwrap_or_default();
    let mut list = GarbageList { number, bytes };
    let pages = list.take(&mut Pages { keyspace: &mut *keyspace, range }, max_pages)?;
    pages.into_iter().for_each(|page| keyspace.remove(&RecordKey::page(range, page)));
    let is_empty = list.bytes.is_empty();
    if is_empty {
        keyspace.remove(&key);
    } else {
        put_list(keyspace, range, list);
    }
    Ok(is_empty)
}
