//! Shell. Deletes the pages that no key reaches any more, one batch at a time.

use commands::collection::{PageExtent, collect_list, preview_list};
use commands::{CommandError, Keyspace as _};
use handoff::Version;
use planted::Bug;
use ring::{PageRange, Point};
use store::{
    GARBAGE_LISTS, NOMINATION, OWNER_PAGE, ReadMode, Record, RecordHeader, RecordKey, Store,
    StoreError, Writer,
};

use crate::executor::context::TaskContext;

/// Maximum number of pages examined between two commands.
pub(crate) const MAX_BATCH_PAGES: usize = 256;

/// The outcome of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Collected {
    /// Garbage may remain. The next batch continues from here.
    Part(Option<Bookmark>),
    /// The garbage list is gone, and so are the pages that it stood for.
    All,
    /// The pages cannot be deleted now.
    Nothing,
}

/// How far a scan for garbage has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bookmark {
    after: RecordKey,
    /// Whether the collection was live, and the version of the garbage list. If either changes,
    /// there may be new garbage among the pages that the scan has passed.
    valid_for: (bool, Option<Version>),
}

/// Records as they are stored, including expired ones and tombstones.
pub(crate) trait StoredRecords {
    fn stored(&mut self, key: &RecordKey) -> Result<Option<Record>, StoreError>;
    fn stored_header(&mut self, key: &RecordKey) -> Result<Option<RecordHeader>, StoreError>;
}

impl StoredRecords for Store {
    fn stored(&mut self, key: &RecordKey) -> Result<Option<Record>, StoreError> {
        self.get(key)
    }

    fn stored_header(&mut self, key: &RecordKey) -> Result<Option<RecordHeader>, StoreError> {
        self.header(key, ReadMode::Blocking)
    }
}

impl StoredRecords for Writer {
    fn stored(&mut self, key: &RecordKey) -> Result<Option<Record>, StoreError> {
        Ok(self.get(key)?.0)
    }

    fn stored_header(&mut self, key: &RecordKey) -> Result<Option<RecordHeader>, StoreError> {
        Ok(self.header(key, ReadMode::Blocking)?.0)
    }
}

/// If a head refers to `range`, returns its point and its pages. An expired key keeps its pages
/// until it has been removed.
pub(crate) fn live_head(
    records: &mut impl StoredRecords,
    range: PageRange,
) -> Result<Option<(Point, PageExtent)>, StoreError> {
    let damaged = || StoreError::Corrupt(format!("the owner of {range:?} is damaged"));
    let owner = records.stored(&RecordKey::page(range, OWNER_PAGE))?.and_then(|page| page.value);
    let Some(owner) = owner else { return Ok(None) };
    let owner = RecordKey::from_raw(owner).ok_or_else(damaged)?;
    // The key may hold a large string by now.
    if !records.stored_header(&owner)?.is_some_and(|header| header.kind.is_tree()) {
        return Ok(None);
    }
    let head = records.stored(&owner)?.filter(|it| it.kind.is_tree()).and_then(|it| it.value);
    let Some(head) = head else { return Ok(None) };
    let pages = PageExtent::decode(&head).map_err(|_| damaged())?;
    let pages = pages.filter(|pages| PageRange::new(owner.point(), pages.generation) == range);
    Ok(pages.map(|pages| (owner.point(), pages)))
}

/// Reads what the next [`collect`] with these arguments will, so that the data thread finds it in
/// memory. This waits for the disk. A failure shows again in the collection.
pub(crate) fn preview_collection(
    mut store: Store,
    range: PageRange,
    list: u64,
    from: Option<&Bookmark>,
) {
    let last_page = live_head(&mut store, range).ok().flatten().map(|(_, pages)| pages.last_page);
    preview_list(range, list, MAX_BATCH_PAGES, |key| store.get(key).ok()??.value);
    if list == NOMINATION || last_page.is_none() {
        let first = RecordKey::page(range, last_page.unwrap_or(OWNER_PAGE));
        let after = from.map_or(&first, |from| &from.after);
        store.scan_headers(range.points(), Some(after)).take(MAX_BATCH_PAGES).for_each(drop);
    }
}

/// Deletes a batch of the pages that a garbage list stands for:
///
/// - if no head refers to `range`, all its pages;
/// - otherwise, for a nomination, those beyond the head's last page, which a command has
///   spilled before it failed;
/// - otherwise, those on the list.
///
/// The list and the owner page go last, so that interrupted work is found again.
pub(super) fn collect(
    context: &mut TaskContext<'_>,
    range: PageRange,
    list: u64,
    from: Option<Bookmark>,
) -> Result<Collected, CommandError> {
    let list_key = RecordKey::garbage_list(range, list);
    let point = list_key.point();
    // In a range that is still being received, the key may be missing or outdated.
    let is_served = context.serves(point) || planted::is(Bug::CollectUnservedPages);
    let is_held = context.holds_writes() || context.is_throttled(point);
    // An intent may give the pages to another key, even if their head has been flushed since.
    let is_locked = context.locks.is_locked(range.point(OWNER_PAGE));
    if !is_served || is_held || is_locked {
        return Ok(Collected::Nothing);
    }
    let writer = &mut context.data.writer;
    let last_page = live_head(writer, range)?.map(|(_, pages)| pages.last_page);
    let header = writer.stored_header(&list_key)?.filter(|header| !header.is_tombstone);
    if list != NOMINATION && (last_page.is_some() || header.is_none()) {
        let is_empty = collect_list(&mut context.transaction(0), range, list, MAX_BATCH_PAGES)?;
        return Ok(if is_empty { Collected::All } else { Collected::Part(None) });
    }

    let valid_for = (last_page.is_some(), header.map(|header| header.version));
    let last_kept = last_page.unwrap_or(OWNER_PAGE);
    let after = from.filter(|from| from.valid_for == valid_for);
    let after = after.map_or_else(|| RecordKey::page(range, last_kept), |from| from.after);
    let is_garbage =
        |number: u64| number > last_kept && (last_page.is_none() || number < GARBAGE_LISTS.start);
    let mut pages = Vec::new();
    let mut collected = Collected::All;
    for (n_seen, entry) in (1..).zip(writer.scan_from(range.points(), Some(&after))) {
        let (key, header) = entry?;
        if key != list_key
            && key.as_page().is_some_and(|(_, number)| is_garbage(number))
            && !header.is_ok_and(|header| header.is_tombstone)
        {
            pages.push(key.clone());
        }
        if n_seen >= MAX_BATCH_PAGES {
            collected = Collected::Part(Some(Bookmark { after: key, valid_for }));
            break;
        }
    }
    if collected == Collected::All {
        pages.push(list_key);
        pages.extend(last_page.is_none().then(|| RecordKey::page(range, OWNER_PAGE)));
    }
    let mut transaction = context.transaction(0);
    pages.iter().for_each(|page| transaction.remove(page));
    Ok(collected)
}
