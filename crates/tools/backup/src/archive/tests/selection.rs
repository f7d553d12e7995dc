//! Tests that the rebuild of a selection has the same values as that of the whole point.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bulk::Progress;
use commands::Value;
use engine::Change;
use rdb::{Item, Part};
use ring::{DatabaseSet, Point, RingRange};
use store::Kind;
use transactions::Write;

use super::builder::{Builder, COLOCATED, flush, key, list_of, prepare, remove, set, write};
use crate::archive::select::find;
use crate::archive::selection::Filter;
use crate::archive::{Scratch, Selection, list, rebuild};
use crate::read::Backup;
use crate::{BackupId, Location, Storage, StorageOptions};

const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "{a}1", "{a}2", "{z}"];
/// A list of this length has several pages.
const PAGED_ELEMENTS: usize = 40;
/// Only transactions set an expiry time from this Unix time on.
const TRANSACTION_EXPIRY_MS: u64 = 1 << 42;

/// The items of each database and name.
type Contents = BTreeMap<(u32, Vec<u8>), Vec<Item>>;

async fn contents(storage: &Storage, id: BackupId, selection: &Selection) -> Contents {
    shard_contents(storage, id, selection, None, None).await
}

async fn shard_contents(
    storage: &Storage,
    id: BackupId,
    selection: &Selection,
    shard: Option<&str>,
    cache: Option<PathBuf>,
) -> Contents {
    let directory = tempfile::tempdir().unwrap();
    let scratch = Scratch { directory: directory.path().into(), cache };
    let progress = Progress::new();
    let (archive, id) = find(storage, id).await.unwrap().unwrap();
    let rebuilt = Box::pin(rebuild(archive, id, None, selection, shard, &scratch, &progress));
    let rebuilt = rebuilt.await.unwrap();
    let backup = Backup::open(&rebuilt.storage, &rebuilt.path, None).await.unwrap();
    let contents = RefCell::new(Contents::new());
    let add = |items: &mut Vec<Item>, item: Item| items.push(item);
    let merge = async |_, items: Vec<Item>| {
        for item in items {
            let (Item::Entry(entry) | Item::Part(Part { entry, .. })) = &item else { continue };
            let place = (entry.database, entry.key.to_vec());
            contents.borrow_mut().entry(place).or_default().push(item);
        }
        Ok(())
    };
    Box::pin(backup.for_each_chunk("reading", &progress, add, Vec::new(), merge)).await.unwrap();
    contents.into_inner()
}

fn select(database: u8, name: Option<&str>) -> Selection {
    let patterns = Vec::from_iter(name.map(|name| name.as_bytes().to_vec()));
    Selection::new(DatabaseSet::from_iter([database]), &patterns, false)
}

fn is_from_transaction(item: &Item) -> bool {
    let (Item::Entry(entry) | Item::Part(Part { entry, .. })) = item else { return false };
    entry.expiry_ms >= Some(TRANSACTION_EXPIRY_MS)
}

/// Returns the number of selected keys.
async fn compare(
    storage: &Storage,
    id: BackupId,
    whole: &Contents,
    database: u8,
    name: Option<&str>,
) -> usize {
    let is_selected = |(number, key): &(u32, Vec<u8>)| {
        *number == u32::from(database) && name.is_none_or(|name| key.as_slice() == name.as_bytes())
    };
    let mut expected = whole.clone();
    expected.retain(|place, _| is_selected(place));
    let mut found = contents(storage, id, &select(database, name)).await;
    // An intent is replayed whole, and the restore passes over the other keys that it writes.
    found.retain(|place, items| is_selected(place) || !items.iter().all(is_from_transaction));
    assert_eq!(found, expected, "database {database}, key {name:?}");
    expected.len()
}

/// Numbers that depend only on the seed.
struct Random(u128);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = Point::of(&self.0.to_be_bytes()).0;
        (self.0 % limit as u128) as usize
    }

    /// Also writes keys that the shard does not own, as a handoff does.
    fn changes(&mut self, version: u64) -> Vec<Change> {
        let database = [0, 1, COLOCATED][self.below(3)];
        let key = key(database, NAMES[self.below(NAMES.len())]);
        let transaction = self.below(8) as u64;
        let (value, mut changes) = match self.below(6) {
            0 => (Value::from(version.to_string()), Vec::new()),
            1 => (Value { kind: Kind::Hash, bytes: "\0\0\0\x01f\0\0\0\x01v".into() }, Vec::new()),
            2 => list_of(&key, version, 2),
            _ => list_of(&key, version, PAGED_ELEMENTS),
        };
        let expiry_ms = Some(TRANSACTION_EXPIRY_MS + version);
        let change = commands::Change::Content;
        changes.push(match self.below(40) {
            0 => flush(database, version / 2),
            1..5 => remove(&key),
            5..8 => prepare(transaction, &key, Write::Remove),
            8..12 => prepare(transaction, &key, Write::SetExpiry(expiry_ms)),
            12..20 => prepare(transaction, &key, Write::Put { value, expiry_ms, change }),
            // The first has expired by the time of any point.
            20..22 => write(&key, version, value, Some(1)),
            22..30 => write(&key, version, value, Some((1 << 41) + version)),
            _ => write(&key, version, value, None),
        });
        changes
    }

    fn ranges(&mut self, n_shards: usize) -> Vec<Vec<RingRange>> {
        let mut ranges = vec![Vec::new(); n_shards];
        for sixteenth in 0..16_usize {
            let start = (sixteenth as u128) << 124;
            let range = RingRange::new(Point(start), Point(start | (u128::MAX >> 4)));
            // A point lists only the shards that own something.
            let owner = if sixteenth < n_shards { sixteenth } else { self.below(n_shards) };
            ranges[owner].extend(range);
        }
        ranges
    }
}

#[tokio::test]
async fn a_selection_equals_the_whole_point_through_rescaling_and_transactions() {
    let mut n_compared = 0;
    let mut entries = Vec::new();
    for seed in 0..4 {
        let mut random = Random(seed);
        let mut archive = Builder::new();
        let mut ids = Vec::new();
        for (round, n_shards) in (0_u64..).zip([2, 4, 3]) {
            let versions = round * 40 + 1..=round * 40 + 40;
            let mut shards = Vec::new();
            for ranges in random.ranges(n_shards) {
                let changes = versions.clone().flat_map(|version| random.changes(version));
                shards.push((ranges, Vec::from_iter(changes)));
            }
            archive.committed = (0..3).map(|_| random.below(8) as u64).collect();
            ids.push(archive.point(shards).await);
        }
        let round = 1 + seed as usize % 2;
        let id = ids[round];
        let whole = contents(&archive.storage, id, &Selection::All).await;
        for database in [0, 1, COLOCATED] {
            for name in [None, Some(NAMES[random.below(5)]), Some(NAMES[5 + random.below(3)])] {
                n_compared += compare(&archive.storage, id, &whole, database, name).await;
            }
        }
        let mut joined = Contents::new();
        for shard in &archive.points[round].shards {
            let name = Some(shard.name.as_str());
            let part = shard_contents(&archive.storage, id, &Selection::All, name, None).await;
            assert!(part.keys().all(|key| !joined.contains_key(key)), "seed {seed}");
            joined.extend(part);
        }
        assert_eq!(joined, whole, "seed {seed}");
        entries.extend(whole.into_values().flatten().filter_map(|item| match item {
            Item::Entry(entry) | Item::Part(Part { entry, .. }) => Some(entry),
            _ => None,
        }));
    }
    assert!(n_compared > 20, "{n_compared}");
    let expiries = Vec::from_iter(entries.iter().filter_map(|entry| entry.expiry_ms));
    assert!(expiries.iter().any(|ms| *ms < TRANSACTION_EXPIRY_MS), "no TTL");
    assert!(expiries.iter().any(|ms| *ms >= TRANSACTION_EXPIRY_MS), "no transaction");
    assert!(entries.iter().any(|it| it.value.n_elements() == PAGED_ELEMENTS), "no pages");
}

#[tokio::test]
async fn a_selection_has_the_pages_of_its_collections_in_an_archive_of_format_1() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/archive-1");
    let storage = Storage::new(Location::Directory(fixture), &StorageOptions::default()).unwrap();
    let id = list(&storage).await.unwrap()[0].intervals[0].last;
    let whole = contents(&storage, id, &Selection::All).await;
    for (database, name, n_keys) in [(0, None, 6), (1, None, 1), (0, Some("ranks"), 1)] {
        assert_eq!(compare(&storage, id, &whole, database, name).await, n_keys);
    }
}

#[tokio::test]
async fn a_key_or_a_shard_needs_no_other_shard_and_the_cache_gets_the_whole_point() {
    let [ours, other] = ["ours", "other"].map(|name| key(0, name));
    let slot = ours.point().slot();
    let rest = ring::RangeSet::from(slot).complement();
    let mut archive = Builder::new();
    let shards = vec![(vec![slot], vec![set(&ours, 1)]), (rest.into(), vec![set(&other, 1)])];
    let id = archive.point(shards).await;
    let selection = select(0, Some("ours"));
    let directory = tempfile::tempdir().unwrap();
    let cache = Some(directory.path().into());
    let cached = shard_contents(&archive.storage, id, &selection, Some("kv-0"), cache).await;
    assert_eq!(cached.len(), 2);
    archive.delete(archive.points[0].shards[1].base_pages.iter().flatten());
    assert_eq!(contents(&archive.storage, id, &selection).await.len(), 1);
    let shard = shard_contents(&archive.storage, id, &Selection::All, Some("kv-0"), None).await;
    assert_eq!(shard.len(), 1);
}

#[tokio::test]
async fn the_pages_of_other_databases_are_not_stored() {
    let mut archive = Builder::new();
    archive.point(vec![(vec![RingRange::FULL], Vec::new())]).await;
    let selection = select(0, None);
    let mut filter = Filter::new(&selection, &archive.points[0], &[RingRange::FULL]);
    let other = key(1, "other");
    let page = store::RecordKey::page(ring::PageRange::new(other.point(), 1), 1);
    let mut changes = vec![set(&key(0, "ours"), 1), set(&other, 1), set(&page, 1)];
    assert!(filter.retain(&mut changes));
    assert_eq!(changes, [set(&key(0, "ours"), 1)]);
    assert!(!filter.needs_pages());
}
