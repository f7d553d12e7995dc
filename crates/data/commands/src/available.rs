//! Pure. Counts the elements that a key offers to blocked clients.

use btree::{Corrupt, PageNo, PageSource};
use bytes::Bytes;
use resp::redis::Awaited;
use ring::PageRange;
use store::{Kind, RecordKey};

use crate::collection::Head;
use crate::stream::layout::{Prefix, Progress};

/// Counts the elements of a list or sorted set, or the entries that a consumer group has not
/// received. `kind` is that of `key`, and `read` returns the value of a record.
///
/// Returns `None` if the key has another type, the group is missing, or a record is unreadable.
pub fn count_available(
    key: &RecordKey,
    kind: Kind,
    awaited: &Awaited,
    mut read: impl FnMut(&RecordKey) -> Option<Bytes>,
) -> Option<u64> {
    let group = match (awaited, kind) {
        (Awaited::ListElement, Kind::List) | (Awaited::SortedSetMember, Kind::SortedSet) => None,
        (Awaited::GroupEntry(group), Kind::Stream) => Some(group),
        _ => return None,
    };
    let head = Head::decode(&read(key)?).ok()?;
    let Some(group) = group else { return head.n_elements(kind) };
    let mut pages = Pages { range: head.pages(key), read };
    let mut find = |key: &[u8]| head.tree.find(&mut pages, key).ok();
    let progress = Progress::decode(&find(Prefix::groups().named(group).key())?.value?).ok()?;
    // No key is this long, so the lookup does not read the value of an entry.
    let after_last = [&Prefix::entries().id(progress.last_id)[..], &[0]].concat();
    find(&Prefix::entries().end())?.rank.checked_sub(find(&after_last)?.rank)
}

struct Pages<R> {
    range: Option<PageRange>,
    read: R,
}

impl<R: FnMut(&RecordKey) -> Option<Bytes>> PageSource for Pages<R> {
    type Error = Corrupt;

    fn page(&mut self, number: PageNo) -> Result<Option<Bytes>, Corrupt> {
        Ok(self.range.and_then(|range| (self.read)(&RecordKey::page(range, number))))
    }
}
