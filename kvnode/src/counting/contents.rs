//! Pure. Sums up the records of a slice while it is scanned.

use resp::redis::DATABASES;
use ring::{PageRange, Point};
use serde::{Deserialize, Serialize};
use shard_api::{CollectionSize, KeyName, LargeKey, MAX_LISTED_KEYS, MIN_LARGE_KEY_BYTES};
use store::{OWNER_PAGE, RecordKey};

use super::budget::ScanSize;
use super::slots::LargestSlots;
use super::tally::Tally;

/// Looks up the collection at a key, if it still has its pages in this range.
pub(super) type Describe<'a> = &'a dyn Fn(&RecordKey, PageRange) -> Option<CollectionSize>;

/// A collection whose pages are being scanned.
#[derive(Debug)]
struct Collection {
    key: RecordKey,
    database: u8,
    pages: PageRange,
    /// The size of its tree so far.
    n_bytes: u64,
}

/// What a scan has found.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Contents {
    pub(super) tally: Tally,
    /// The live keys and pages.
    pub(super) n_records: u64,
    pub(super) size: ScanSize,
    /// The largest keys, largest first.
    pub(super) large_keys: Vec<(Point, LargeKey)>,
    #[serde(skip)]
    collection: Option<Collection>,
    pub(super) slots: LargestSlots,
    /// The bytes that the records take on disk, in all and in the largest slots.
    pub(super) stored_bytes: f64,
    pub(super) stored_slots: LargestSlots,
}

impl Contents {
    /// Adds the size of a key or a page to its slot: uncompressed, and on disk.
    pub(super) fn add_size(&mut self, point: Point, n_bytes: u64, stored_bytes: u64) {
        self.slots.add(point, n_bytes);
        self.stored_slots.add(point, stored_bytes);
        self.stored_bytes += stored_bytes as f64;
    }

    /// Adds a live key whose name and value have `bytes` together.
    pub(super) fn add(&mut self, key: &RecordKey, database: u8, has_ttl: bool, bytes: u64) {
        self.n_records += 1;
        self.tally.add_key(database, has_ttl, bytes);
        self.add_if_large(key, database, bytes, None);
    }

    /// Attributes the following pages to `owner`. Those of one collection are adjacent, and the
    /// first names its key.
    pub(super) fn begin_collection(&mut self, pages: PageRange, owner: Option<RecordKey>) {
        self.collection = owner.and_then(|key| {
            let database = key.database().filter(|database| *database < DATABASES)?;
            Some(Collection { key, database, pages, n_bytes: 0 })
        });
    }

    /// Adds a page. One without an owner is garbage, and belongs to no database.
    pub(super) fn add_page(&mut self, range: PageRange, number: u64, n_bytes: u64) {
        self.n_records += 1;
        let collection = self.collection.as_mut().filter(|it| it.pages == range);
        self.tally.add_bytes(collection.as_ref().map(|it| it.database), n_bytes);
        if let Some(collection) = collection.filter(|_| number != OWNER_PAGE) {
            collection.n_bytes += n_bytes;
        }
    }

    /// Must be called after a collection's last page.
    pub(super) fn end_collection(&mut self, describe: Describe<'_>) {
        if let Some(Collection { key, database, pages, n_bytes }) = self.collection.take()
            && n_bytes >= MIN_LARGE_KEY_BYTES
            && let Some(size) = describe(&key, pages)
        {
            self.add_if_large(&key, database, n_bytes, Some(size));
        }
    }

    fn add_if_large(
        &mut self,
        key: &RecordKey,
        database: u8,
        bytes: u64,
        collection: Option<CollectionSize>,
    ) {
        if bytes >= MIN_LARGE_KEY_BYTES {
            let rank = self.large_keys.partition_point(|(_, other)| other.bytes >= bytes);
            let name = KeyName::new(database, key.key());
            self.large_keys.insert(rank, (key.point(), LargeKey { name, bytes, collection }));
            self.large_keys.truncate(MAX_LISTED_KEYS);
        }
    }
}
