//! Shell. Deletes the pages of a collection that no key refers to any more, one batch at a time.

use commands::Keyspace as _;
use commands::collection::Head;
use planted::Bug;
use ring::PageRange;
use store::{OWNER_PAGE, Record, RecordKey, StoreError};

use crate::executor::Executor;
use crate::executor::check::check_point;
use crate::executor::keys::check_captures;

/// Maximum number of pages examined between two commands.
pub(crate) const MAX_BATCH_PAGES: usize = 256;
/// A batch also ends after this many bytes of pages.
const MAX_BATCH_BYTES: usize = 4 << 20;

/// The outcome of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Collected {
    /// Pages may remain after this one.
    Until(RecordKey),
    /// No page remains.
    All,
    /// The pages are in use, or cannot be deleted now.
    Nothing,
}

/// Whether `range` has an owner page whose key does not refer to it. `get` returns a record as it
/// is stored. An expired key keeps its pages until it has been removed.
pub(crate) fn is_garbage(
    range: PageRange,
    mut get: impl FnMut(&RecordKey) -> Result<Option<Record>, StoreError>,
) -> Result<bool, StoreError> {
    let damaged = || StoreError::Corrupt(format!("the owner of {range:?} is damaged"));
    let owner = get(&RecordKey::page(range, OWNER_PAGE))?.and_then(|page| page.value);
    let Some(owner) = owner else { return Ok(false) };
    let owner = RecordKey::from_raw(owner).ok_or_else(damaged)?;
    let head = get(&owner)?.filter(|record| record.kind.is_tree()).and_then(|record| record.value);
    let head = head.map(|head| Head::decode(&head).map_err(|_| damaged())).transpose()?;
    Ok(head.and_then(|head| head.pages(&owner)) != Some(range))
}

impl Executor {
    /// Deletes a batch of the pages that follow `after`, if they are garbage. The owner page goes
    /// last, so that a collection that was interrupted is found again.
    pub(super) fn collect(
        &mut self,
        range: PageRange,
        after: Option<&RecordKey>,
    ) -> Result<Collected, StoreError> {
        let owner_page = RecordKey::page(range, OWNER_PAGE);
        let point = owner_page.point();
        // In a range that is still being received, the key may be missing or outdated.
        let is_served =
            check_point(&self.range_table, point).is_ok() || planted::is(Bug::CollectUnservedPages);
        let is_held = self.check_backlog().is_err()
            || check_captures(&self.captures, |ranges| ranges.range_of(point)).is_err();
        let writer = &mut self.data.writer;
        if !is_served || is_held || !is_garbage(range, |key| Ok(writer.get(key)?.0))? {
            return Ok(Collected::Nothing);
        }
        let (mut pages, mut n_bytes, mut collected) = (Vec::new(), 0, Collected::All);
        let scan = writer.scan_from(range.points(), after.or(Some(&owner_page)));
        for (n_seen, entry) in (1..).zip(scan) {
            let (key, header) = entry?;
            let is_tombstone = header.as_ref().is_ok_and(|it| it.is_tombstone);
            if !is_tombstone && key != owner_page && key.as_page().is_some() {
                pages.push(key.clone());
            }
            n_bytes += header.map_or(0, |it| it.value_bytes);
            if n_seen >= MAX_BATCH_PAGES || n_bytes >= MAX_BATCH_BYTES {
                collected = Collected::Until(key);
                break;
            }
        }
        pages.extend((collected == Collected::All).then_some(owner_page));
        let mut transaction = self.transaction(0);
        pages.iter().for_each(|page| transaction.remove(page));
        Ok(collected)
    }
}
