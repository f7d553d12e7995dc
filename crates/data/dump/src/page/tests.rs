//! Tests of reading pages from a snapshot.

use std::sync::Arc;

use commands::collection::{Builder, Head};
use engine::MemoryEngine;
use rdb::{Entry, Item, Limits, Reader, Value};
use ring::{KeyHash, RangeSet};
use store::{
    BlockingLimit, Durability, Flushes, Op, Scope, Store, StoreConfig, TRANSACTION_EXPIRY_MS,
    TransactionRecord, TransactionRecordKind,
};
use transactions::{Stored, Write};

use super::*;
use crate::apply_intents;

const NOW_MS: u64 = 1_000;
const CONFIG: StoreConfig = StoreConfig::small(Durability::EverySec);

fn key(database: u8, name: &str) -> RecordKey {
    RecordKey::of(KeyHash { database, ..KeyHash::default() }, name.as_bytes())
}

fn put(key: RecordKey, kind: Kind, value: &[u8], expiry_ms: Option<u64>) -> Op {
    let value = Some(Bytes::copy_from_slice(value));
    Op::Put(key, Record { version: 1, expiry_ms, kind, value }.encode())
}

fn snapshot_of(ops: &[Op]) -> Snapshot {
    let store = Store::without_thread(Arc::new(MemoryEngine::default()), CONFIG);
    store.commit(ops).unwrap();
    store.snapshot().unwrap()
}

fn first_page(snapshot: &Snapshot) -> Result<SnapshotPage, PageError> {
    read_page(snapshot, &[RingRange::FULL], PageQuery::default(), NOW_MS)
}

fn all_pages(
    snapshot: &Snapshot,
    ranges: &[RingRange],
    from: Point,
    to: Option<Point>,
) -> Vec<SnapshotPage> {
    let read = |from, offset| {
        let query = PageQuery { from: Some(from), to, offset: Some(offset) };
        read_page(snapshot, ranges, query, NOW_MS).unwrap()
    };
    let next = |page: &SnapshotPage| page.next.map(|next| read(next, page.next_offset));
    std::iter::successors(Some(read(from, 0)), next).collect()
}

fn items(page: &SnapshotPage) -> Vec<Item> {
    Reader::from_fragment(page.fragment.clone(), Limits::default()).map(Result::unwrap).collect()
}

/// Returns the keys of pages that contain only entries of database 0.
fn keys(pages: &[SnapshotPage]) -> Vec<RecordKey> {
    let keys = pages.iter().flat_map(items).map(|item| match item {
        Item::Entry(entry) => RecordKey::new(&entry.key),
        other => panic!("{other:?}"),
    });
    keys.collect()
}

fn sorted_keys(n_keys: usize) -> Vec<RecordKey> {
    let mut keys: Vec<_> = (0..n_keys).map(|n| key(0, &n.to_string())).collect();
    keys.sort();
    keys
}

#[test]
fn a_page_has_the_live_records_and_scripts_but_no_internal_state() {
    let tombstone = Record { version: 1, expiry_ms: None, kind: Kind::String, value: None };
    let page = first_page(&snapshot_of(&[
        put(key(0, "string"), Kind::String, b"", None),
        put(key(15, "hash"), Kind::Hash, b"\0\0\0\x01f\0\0\0\x01v", Some(NOW_MS + 1)),
        put(key(16, "digest"), Kind::String, b"return 1", Some(NOW_MS + 1)),
        put(key(0, "expired"), Kind::String, b"v", Some(NOW_MS)),
        put(key(16, "expired"), Kind::String, b"return 2", Some(NOW_MS)),
        put(key(17, "string"), Kind::String, b"intents", Some(u64::MAX)),
        put(key(18, "marker"), Kind::String, b"running", None),
        Op::Put(key(0, "deleted"), tombstone.encode()),
    ]))
    .unwrap();
    let entry = |database, key: &'static str, expiry_ms, value| {
        Item::Entry(Entry { database, key: key.into(), expiry_ms, value })
    };
    let expected = [
        entry(0, "string", None, Value::String(Bytes::new())),
        entry(15, "hash", Some(NOW_MS + 1), Value::Hash(vec![("f".into(), "v".into())])),
        Item::Script("return 1".into()),
    ];
    let found = items(&page);
    assert!(expected.iter().all(|item| found.contains(item)), "{found:?}");
    assert_eq!((found.len(), page.n_keys, page.next), (3, 2, None));
}

#[test]
fn the_users_are_only_in_the_page_that_selects_just_their_point() {
    let point = UsersRecord::point();
    let page = |snapshot: &Snapshot, ranges: &[RingRange], to| {
        Vec::from_iter(all_pages(snapshot, ranges, point, to).iter().flat_map(items))
    };
    let users = |record: &'static str| {
        let value = Value::String(record.into());
        [Item::Entry(Entry { database: 18, key: USERS_KEY.into(), expiry_ms: None, value })]
    };
    let snapshot = snapshot_of(&[put(key(18, USERS_KEY), Kind::String, b"hashes", None)]);
    assert_eq!(items(&first_page(&snapshot).unwrap()), []);
    assert_eq!(page(&snapshot, &[RingRange::FULL], None), []);
    assert_eq!(page(&snapshot, &[], point.next()), []);
    assert_eq!(page(&snapshot, &[RingRange::FULL], point.next()), users("hashes"));
    assert_eq!(page(&snapshot_of(&[]), &[RingRange::FULL], point.next()), users(""));
}

#[test]
fn pages_cover_the_requested_part_of_the_ranges_exactly_once() {
    let (all, value) = (sorted_keys(40), vec![b'v'; MAX_PAGE_BYTES / 8]);
    let puts = all.iter().map(|key| put(key.clone(), Kind::String, &value, None));
    let snapshot = snapshot_of(&Vec::from_iter(puts));
    let point = |index: usize| all[index].point();
    let ranges = [(2, 11), (20, 38)].map(|(a, b)| RingRange::new(point(a), point(b)).unwrap());

    let pages = all_pages(&snapshot, &ranges, Point(0), None);
    assert_eq!(keys(&pages), [&all[2..=11], &all[20..=38]].concat());
    assert_eq!(Vec::from_iter(pages.iter().map(|page| page.n_keys)), [8, 8, 8, 5]);
    let part = all_pages(&snapshot, &ranges, point(5), Some(point(30)));
    assert_eq!(keys(&part), [&all[5..=11], &all[20..30]].concat());
    for (from, to) in [(Point(0), Point(0)), (point(5), point(5)), (point(6), point(5))] {
        assert_eq!(keys(&all_pages(&snapshot, &ranges, from, Some(to))), []);
    }
}

/// The head and the pages of a list.
fn list(key: &RecordKey, elements: &[Bytes]) -> Vec<Op> {
    let mut builder = Builder::default();
    elements.iter().for_each(|element| builder.push(b"", element));
    let mut head = Head { generation: 1, metadata: Bytes::new(), tree: builder.finish() };
    head.tree.split_root().unwrap();
    let (range, first) =
        (head.pages(key).unwrap(), put(key.clone(), Kind::List, &head.encode(), None));
    let page = |(number, page): (_, Option<Bytes>)| {
        Some(put(RecordKey::page(range, number), Kind::String, &page?, None))
    };
    head.tree.into_changes().filter_map(page).chain([first]).collect()
}

#[test]
fn a_large_list_spans_pages_and_is_refused_to_an_old_reader() {
    let elements = Vec::from_iter((0..5_000).map(|n| Bytes::from(format!("{n:0500}"))));
    let (others, mut ops) = (sorted_keys(20), list(&key(0, "list"), &elements));
    ops.extend(others.iter().map(|key| put(key.clone(), Kind::String, b"v", None)));
    let snapshot = snapshot_of(&ops);
    let pages = all_pages(&snapshot, &[RingRange::FULL], Point(0), None);
    let (mut joined, mut n_whole) = (Vec::new(), 0);
    for item in pages.iter().flat_map(items) {
        match item {
            Item::Part(Part { entry: Entry { value: Value::List(part), .. }, offset, is_last }) => {
                assert_eq!(offset, joined.len() as u64);
                joined.extend(part);
                assert_eq!(is_last, joined.len() == elements.len());
            }
            _ => n_whole += 1,
        }
    }
    assert!(joined == elements && pages[0].next_offset > 0);
    assert_eq!((n_whole, pages.iter().map(|page| page.n_keys).sum()), (20, 21_u64));
    assert!(matches!(first_page(&snapshot), Err(PageError::ReaderTooOld)));

    let query = PageQuery { offset: Some(0), ..PageQuery::default() };
    let error = read_page(&snapshot_of(&ops[1..]), &[RingRange::FULL], query, NOW_MS).unwrap_err();
    assert!(error.to_string().contains("list"), "a missing page names its key: {error}");
}

#[test]
fn a_page_does_not_split_a_point() {
    // Expired, because live keys share a point only if their MD5 digests collide.
    let value = vec![0; MAX_SCANNED_BYTES];
    let at = |point, name: &str, value| {
        put(RecordKey::with_point(Point(point), name.as_bytes()), Kind::String, value, Some(0))
    };
    let snapshot = snapshot_of(&[at(1, "a", &value[..]), at(1, "b", b""), at(2, "c", b"")]);
    assert_eq!(first_page(&snapshot).unwrap().next, Some(Point(2)));
}

#[test]
fn the_work_for_a_page_is_bounded_after_a_mass_deletion() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), StoreConfig { memtable_bytes: 1 << 30, ..CONFIG }).unwrap();
    let name = vec![b'k'; 60_000];
    let removals = (0..300).map(|n| Op::Remove(RecordKey::with_point(Point(n), &name)));
    store.commit(&Vec::from_iter(removals)).unwrap();
    store.commit(&[put(key(0, "live"), Kind::String, b"v", None)]).unwrap();
    let snapshot = store.snapshot().unwrap();
    let pages = all_pages(&snapshot, &[RingRange::FULL], Point(0), None);
    assert!(pages[0].fragment.is_empty());
    assert_eq!(keys(&pages), [key(0, "live")]);

    drop(store);
    assert!(matches!(first_page(&snapshot), Err(PageError::Store(StoreError::SnapshotRevoked(_)))));
}

#[test]
fn a_corrupt_record_fails_the_page() {
    for op in [
        Op::Put(key(0, "bad"), "?".into()),
        put(key(0, "bad"), Kind::Hash, b"\0\0\0\x09f", None),
        put(RecordKey::with_point(Point(1), b"bad"), Kind::String, b"v", None),
    ] {
        let error = first_page(&snapshot_of(&[op])).unwrap_err();
        assert!(
            matches!(&error, PageError::Store(it) if it.to_string().contains("bad")),
            "{error}"
        );
    }
}

#[test]
fn a_damaged_block_is_skipped_only_if_it_holds_nothing_but_unused_pages() {
    for (damaged, n_keys) in [("page 10 ", Some(1)), ("a string", None)] {
        let dir = tempfile::tempdir().unwrap();
        let open = || Store::open(dir.path(), CONFIG).unwrap();
        let pages = (0..20).map(|number| {
            let key = RecordKey::page(PageRange::new(Point::MIN, 1), number);
            put(key, Kind::String, format!("page {number:<1000}").as_bytes(), None)
        });
        let string = put(key(0, "k"), Kind::String, b"a string", None);
        open().commit(&Vec::from_iter(pages.chain([string]))).unwrap();
        let first_table = || std::fs::read_dir(dir.path().join("engine/1/tables")).unwrap().next();
        // Recovery flushes the WAL in the background. Closing waits for a flush that has begun.
        let recovered = open();
        testkit::until("the flush has begun", || first_table().is_some());
        drop(recovered);
        let table = first_table().unwrap().unwrap().path();
        let mut bytes = std::fs::read(&table).unwrap();
        let offset = bytes.windows(damaged.len()).position(|it| it == damaged.as_bytes()).unwrap();
        bytes[offset] ^= 1;
        std::fs::write(table, bytes).unwrap();
        let store = open();
        assert_eq!(first_page(&store.snapshot().unwrap()).ok().map(|page| page.n_keys), n_keys);
    }
}

const fn intent(id: u64) -> TransactionRecord {
    TransactionRecord { kind: TransactionRecordKind::Intent, id, slot: Point::MIN }
}

fn put_intent(id: u64, writes: Vec<(RecordKey, Write)>) -> Op {
    let stored = Stored::Intent { home: Point::MIN, writes }.encode();
    put(intent(id).key(), Kind::String, &stored, Some(TRANSACTION_EXPIRY_MS))
}

/// Turns an [`Op::Put`] into the write of a transaction.
fn write_of(op: &Op) -> (RecordKey, Write) {
    let record = Record::decode(op.record().unwrap().clone()).unwrap();
    let value = commands::Value { kind: record.kind, bytes: record.value.unwrap() };
    let change = commands::Change::Content;
    (op.key().clone(), Write::Put { value, expiry_ms: record.expiry_ms, change })
}

fn all_items(snapshot: &Snapshot) -> Vec<Item> {
    all_pages(snapshot, &[RingRange::FULL], Point::MIN, None).iter().flat_map(items).collect()
}

#[test]
fn only_committed_intents_are_applied() {
    let old = |name, expiry_ms| put(key(0, name), Kind::String, b"old", expiry_ms);
    let elements = Vec::from_iter((0..200).map(|n| Bytes::from(format!("{n:0500}"))));
    let mut expected = list(&key(0, "list"), &elements);
    expected.push(put(key(0, "replaced"), Kind::String, b"new", Some(NOW_MS + 1)));
    let snapshot = snapshot_of(&[
        old("replaced", None),
        old("removed", None),
        old("persisted", Some(NOW_MS)),
        old("undecided", None),
        put_intent(1, expected.iter().map(write_of).collect()),
        put_intent(2, vec![(key(0, "removed"), Write::Remove)]),
        put_intent(3, vec![(key(0, "persisted"), Write::SetExpiry(None))]),
        put_intent(4, vec![(key(0, "undecided"), Write::Remove)]),
    ]);
    // Transaction 5 has already finished here.
    apply_intents(&snapshot, [1, 2, 3, 5].map(intent)).unwrap();
    expected.extend([old("persisted", None), old("undecided", None)]);
    assert_eq!(all_items(&snapshot), all_items(&snapshot_of(&expected)));
}

#[test]
fn an_earlier_flush_hides_no_intent_and_an_intent_revives_no_flushed_key() {
    let store = Store::without_thread(Arc::new(MemoryEngine::default()), CONFIG);
    let new = put(key(0, "new"), Kind::String, b"v", None);
    let writes = vec![write_of(&new), (key(0, "old"), Write::SetExpiry(None))];
    store.commit(&[put(key(0, "old"), Kind::String, b"v", None), put_intent(1, writes)]).unwrap();
    let mut writer = store.writer().unwrap();
    writer.add_flushes(&Flushes::new(Scope::All, &RangeSet::full(), 9));
    writer.seal(BlockingLimit::None);
    let snapshot = store.snapshot().unwrap();
    apply_intents(&snapshot, [intent(1)]).unwrap();
    assert_eq!(keys(&[first_page(&snapshot).unwrap()]), [key(0, "new")]);
}

#[test]
fn a_malformed_intent_is_an_error() {
    let damaged = put(intent(1).key(), Kind::String, b"?", Some(TRANSACTION_EXPIRY_MS));
    let applied = apply_intents(&snapshot_of(&[damaged]), [intent(1)]);
    assert!(matches!(applied, Err(StoreError::Corrupt(_))));
}

#[test]
fn a_document_keeps_its_type_and_is_withheld_from_a_reader_of_strings() {
    let snapshot = snapshot_of(&[put(key(0, "k"), Kind::Json, b"[1]", None)]);
    assert!(matches!(first_page(&snapshot), Err(PageError::ReaderTooOld)));
    let ranges = [RingRange::new(Point::MIN, Point::MAX).unwrap()];
    let query = PageQuery { from: None, to: None, offset: Some(0) };
    let page = read_page(&snapshot, &ranges, query, NOW_MS).unwrap();
    let value = Value::Json("[1]".into());
    let entry = Entry { database: 0, key: "k".into(), expiry_ms: None, value };
    assert_eq!(items(&page), [Item::Entry(entry)]);
}
