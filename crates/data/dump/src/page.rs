//! Pure. Reads one page of a snapshot, and encodes it as a fragment of an RDB file.
//!
//! The intents of a RENAME across shards are left out. No barrier holds between the commit of a
//! rename and the deletion of its source, so snapshots of one instant have one of its names.

use bytes::Bytes;
use commands::{CommandError, Elements};
use rdb::{Entry, Fragment, MAX_PART_ELEMENTS, Part, Value};
use resp::redis::{Catalog, MARKER_DATABASE, USERS_KEY};
use ring::{KeyHash, PageRange, Point, RingRange};
use shard_api::{PageQuery, SnapshotPage, UsersRecord};
use store::{FieldExpiry, Kind, Record, RecordKey, Snapshot, StoreError};

use crate::DurableState;

/// A page ends at the first new point or part after it has reached this size.
const MAX_PAGE_BYTES: usize = 1 << 20;
/// A hash that is not split into parts is restored from a single argument, which must stay
/// below the target's limit on values even if that has been lowered a lot.
const MAX_WHOLE_HASH_BYTES: usize = 64 << 10;
/// Limits the work for a page when most records are deleted or expired.
const MAX_SCANNED_BYTES: usize = 16 << 20;
/// The cost of visiting a key, in addition to the size of the key and its value.
const KEY_OVERHEAD_BYTES: usize = 128;
/// Extra capacity, so that a small last record does not make the buffer grow.
const SPARE_BYTES: usize = 16 << 10;
/// After this many pages of collections in a row, the scan seeks past the current collection.
const MAX_PASSED_PAGES: usize = 32;

/// Why a page cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum PageError {
    /// The snapshot has been revoked, or a record is corrupt or unreadable.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The page has a tree or a document, but the query has no offset.
    #[error("the reader does not know collections")]
    ReaderTooOld,
}

/// Reads the first page of the records in `ranges` that `query` selects and that are live at
/// `now_ms`. The ranges must be sorted and disjoint. Blocks on disk reads.
///
/// The stored users have password hashes, and readers copy pages into exports. So they are only in
/// the page that selects just [their point](UsersRecord::point), as a string of their database.
pub fn read_page(
    snapshot: &Snapshot,
    ranges: &[RingRange],
    query: PageQuery,
    now_ms: u64,
) -> Result<SnapshotPage, PageError> {
    snapshot.check()?;
    let from = query.from.unwrap_or(Point::MIN);
    let last = query.to.map_or(Some(Point::MAX), Point::previous);
    let wanted = last.and_then(|last| RingRange::new(from, last));
    let mut ranges = ranges.iter().filter_map(|range| range.intersection(&wanted?)).peekable();
    let fragment = Fragment::with_capacity(MAX_PAGE_BYTES + SPARE_BYTES);
    let mut page = Page { snapshot, fragment, n_keys: 0, scanned_bytes: 0, offset: 0 };
    if Some(from) == last && from == UsersRecord::point() && ranges.peek().is_some() {
        let (database, key) = (MARKER_DATABASE.into(), USERS_KEY.as_bytes());
        page.fragment.put_string(database, key, None, &read_users(snapshot)?);
        return Ok(page.finish(None));
    }
    let mut previous = None;
    for entry in ranges.flat_map(|range| scan(snapshot, range)) {
        let (key, record) = entry?;
        let point = Some(key.point());
        if point != previous {
            (previous, page.offset) = (point, 0);
            if page.is_full() {
                return Ok(page.finish(point));
            }
        }
        page.scanned_bytes += KEY_OVERHEAD_BYTES + key.key().len();
        let Some(Record { value: Some(value), expiry_ms, kind, .. }) = record else { continue };
        page.scanned_bytes += value.len();
        let last_field_ms = FieldExpiry::of(&key, kind, &value).map(|fields| fields.last_ms);
        if expiry_ms.into_iter().chain(last_field_ms).any(|end_ms| end_ms <= now_ms) {
            continue;
        }
        let database = key
            .database()
            .ok_or_else(|| StoreError::Corrupt(format!("{key:?} has the wrong point")))?;
        // Several keys share a point only if their hashes collide. Their elements count together.
        let n_skipped = query.offset.filter(|_| point == Some(from)).unwrap_or(0);
        let record = Live { key, database: database.into(), expiry_ms, kind, value };
        match DurableState::of_record(database, record.key.key(), kind) {
            Some(DurableState::Key(kind)) if kind.is_tree() && !kind.is_string() => {
                query.offset.ok_or(PageError::ReaderTooOld)?;
                if !page.put_tree(&record, n_skipped)? {
                    return Ok(page.finish(point));
                }
                continue;
            }
            Some(DurableState::Key(Kind::Json)) if query.offset.is_none() => {
                return Err(PageError::ReaderTooOld);
            }
            _ if page.offset < n_skipped => {}
            Some(DurableState::Key(_)) => page.put_record(&record)?,
            Some(DurableState::Script) => page.fragment.put_script(&record.value),
            Some(DurableState::Libraries) => {
                let catalog = Catalog::decode(&record.value);
                let catalog = catalog.ok_or_else(|| corrupt(&record.key, "invalid libraries"))?;
                catalog.libraries().for_each(|it| page.fragment.put_library(&it.source));
            }
            // A backup reads these two by themselves, and has them in its manifest.
            Some(DurableState::StoredUsers | DurableState::Settings) | None => {}
        }
        page.offset += 1;
    }
    page.offset = 0;
    Ok(page.finish(None))
}

/// Reads the encoded [`UsersRecord`], which is empty if there has been none. Blocks on disk reads.
pub fn read_users(snapshot: &Snapshot) -> Result<Bytes, StoreError> {
    let hash = KeyHash { database: MARKER_DATABASE, ..KeyHash::default() };
    let record = snapshot.get(&RecordKey::of(hash, USERS_KEY.as_bytes()))?;
    Ok(record.and_then(|record| record.value).unwrap_or_default())
}

/// Scans a range, but leaves out most pages of large collections. They are read through their head.
fn scan(
    snapshot: &Snapshot,
    range: RingRange,
) -> impl Iterator<Item = Result<(RecordKey, Option<Record>), StoreError>> {
    let scan_after = move |pages: PageRange| {
        Some(snapshot.scan(RingRange::new(pages.points().last().next()?, range.last())?))
    };
    let mut records = Some(snapshot.scan(range));
    let mut pages = None;
    let mut n_pages = 0;
    std::iter::from_fn(move || {
        let mut entry = records.as_mut()?.next()?;
        // The collection may have been deleted. Damage that extends beyond it is met again.
        if let Some(pages) = pages.filter(|_| entry.as_ref().is_err_and(StoreError::is_damage)) {
            records = scan_after(pages);
            entry = records.as_mut()?.next()?;
        }
        pages = entry.as_ref().ok().and_then(|(key, _)| Some(key.as_page()?.0));
        n_pages = if pages.is_some() { n_pages + 1 } else { 0 };
        if let Some(pages) = pages.filter(|_| n_pages == MAX_PASSED_PAGES) {
            records = scan_after(pages);
            n_pages = 0;
        }
        Some(entry)
    })
}

/// A record that has a value and has not expired.
struct Live {
    key: RecordKey,
    database: u32,
    expiry_ms: Option<u64>,
    kind: Kind,
    value: Bytes,
}

/// A page that is being filled.
struct Page<'a> {
    snapshot: &'a Snapshot,
    fragment: Fragment,
    n_keys: u64,
    scanned_bytes: usize,
    /// The number of elements at the current point that are in this page or an earlier one.
    offset: u64,
}

impl Page<'_> {
    fn is_full(&self) -> bool {
        self.fragment.len() >= MAX_PAGE_BYTES || self.scanned_bytes >= MAX_SCANNED_BYTES
    }

    fn finish(self, next: Option<Point>) -> SnapshotPage {
        let Self { fragment, n_keys, offset: next_offset, .. } = self;
        SnapshotPage { fragment: fragment.into_bytes(), n_keys, next, next_offset }
    }

    fn put_record(&mut self, record: &Live) -> Result<(), StoreError> {
        let Live { ref key, database, expiry_ms, kind, ref value } = *record;
        match kind {
            Kind::String => self.fragment.put_string(database, key.key(), expiry_ms, value),
            Kind::PagedString => {
                let read = |page: &_| Ok(self.snapshot.get(page)?.and_then(|record| record.value));
                let string = Elements::new(key, kind, value).and_then(|it| it.read_string(read));
                let string = string.map_err(|error| damaged(key, error))?;
                self.fragment.put_string(database, key.key(), expiry_ms, &string);
            }
            Kind::Hash => {
                let (n_fields, fields) = commands::hash_fields(value)
                    .ok_or_else(|| corrupt(key, "the hash is invalid"))?;
                self.fragment.put_hash(database, key.key(), expiry_ms, n_fields, fields);
            }
            Kind::Json => {
                let name = Bytes::copy_from_slice(key.key());
                let entry =
                    Entry { database, key: name, expiry_ms, value: Value::Json(value.clone()) };
                self.fragment.put_entry(&entry).map_err(|it| corrupt(key, &it.to_string()))?;
            }
            Kind::LargeHash
            | Kind::ExpiringHash
            | Kind::List
            | Kind::Set
            | Kind::SortedSet
            | Kind::Stream => return Err(corrupt(key, "a tree is not a single record")),
        }
        self.n_keys += 1;
        Ok(())
    }

    /// Appends the parts of a collection that follow the first `n_skipped` elements of its point,
    /// until the page is full. Returns whether the collection is complete.
    fn put_tree(&mut self, record: &Live, n_skipped: u64) -> Result<bool, StoreError> {
        let Live { ref key, database, expiry_ms, kind, ref value } = *record;
        let damaged = |error| damaged(key, error);
        let elements = Elements::new(key, kind, value).map_err(damaged)?;
        let (count, name) = (elements.count(), Bytes::copy_from_slice(key.key()));
        let mut offset = n_skipped.saturating_sub(self.offset).min(count);
        while offset < count {
            let indexes = offset..offset.saturating_add(MAX_PART_ELEMENTS as u64);
            let read = |page: &_| Ok(self.snapshot.get(page)?.and_then(|record| record.value));
            let value = elements.read(indexes, MAX_PAGE_BYTES, read).map_err(damaged)?;
            let end = offset + value.n_elements() as u64;
            let max_bytes =
                if kind == Kind::LargeHash { MAX_WHOLE_HASH_BYTES } else { MAX_PAGE_BYTES };
            let is_small = value.n_bytes() <= max_bytes;
            let (entry, is_last) =
                (Entry { database, key: name.clone(), expiry_ms, value }, end == count);
            if offset == 0 && is_last && is_small {
                self.fragment.put_entry(&entry).map_err(|it| corrupt(key, &it.to_string()))?;
            } else {
                self.fragment.put_part(&Part { entry, offset, is_last });
            }
            self.n_keys += u64::from(is_last);
            offset = end;
            if self.is_full() {
                break;
            }
        }
        self.offset += offset;
        Ok(offset == count)
    }
}

fn damaged(key: &RecordKey, error: CommandError) -> StoreError {
    match error {
        CommandError::Store(error) => key.name_in(error),
        other => corrupt(key, &other.to_string()),
    }
}

fn corrupt(key: &RecordKey, detail: &str) -> StoreError {
    key.name_in(StoreError::Corrupt(detail.to_owned()))
}

#[cfg(test)]
mod tests;
