//! Backups in real directories. The pages are given here; the end-to-end tests use a cluster.

#[cfg(feature = "cloud")]
mod buckets;

use std::cell::{Cell, RefCell};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bulk::{Page, Position, Progress};
use bytes::Bytes;
use rdb::{Entry, Fragment, Item, Reader, Value};
use ring::{Point, RingRange};
use shard_api::{ClusterSnapshot, ShardSnapshot};
use shell::clock::{Clock, SystemClock};

use crate::create::Draft;
use crate::read::Backup;
use crate::*;

const CLUSTER: &str = "0123456789abcdef0123456789abcdef";
const DAY_MS: u64 = 24 * 60 * 60 * 1000;
const PAGES_PER_SHARD: u128 = 3;

fn open(directory: &Path) -> Storage {
    Storage::new(Location::Directory(directory.into()), &StorageOptions::default()).unwrap()
}

fn key(byte: u8) -> Key {
    Key::parse(&[byte; 32]).unwrap()
}

fn draft<'a>(storage: &'a Storage, day: u64, key: Option<&Key>, n_shards: u128) -> Draft<'a> {
    let shard = |index| {
        let last = if index + 1 == n_shards { u128::MAX } else { 100 * index + 99 };
        let ranges = vec![RingRange::new(Point(100 * index), Point(last)).unwrap()];
        ShardSnapshot { name: format!("kv-{index}"), ranges }
    };
    let snapshot = ClusterSnapshot {
        id: "snapshot".to_owned(),
        cluster_id: CLUSTER.to_owned(),
        cluster_name: None,
        instance: None,
        colocated_databases: None,
        restoring: false,
        losses: None,
        created_at_ms: day * DAY_MS,
        pause_us: 0,
        shards: (0..n_shards).map(shard).collect(),
    };
    let lineage =
        Lineage { id: "lineage".to_owned(), parent: None, restored: None, repaired: Vec::new() };
    Draft::new(storage, &snapshot, lineage, false, key).unwrap()
}

fn page(shard: &str, Position { point: from, .. }: Position, value: &[u8]) -> Page {
    let mut fragment = Fragment::new();
    fragment.put_string(0, format!("{shard}:{}", from.0).as_bytes(), None, value);
    let next = from.next().filter(|next| next.0 < PAGES_PER_SHARD).map(Position::from);
    Page { fragment: fragment.into_bytes(), n_keys: 1, next, has_collections: false }
}

/// Stores the chunks of two shards, whose pages have one key each.
async fn copy<'a>(storage: &'a Storage, day: u64, key: Option<&Key>, value: &[u8]) -> Backup<'a> {
    let read_page = async |shard: &str, from, _| Ok(page(shard, from, value));
    draft(storage, day, key, 2).copy(read_page, None, &Progress::new()).await.unwrap()
}

fn creation_options(verify: bool) -> CreationOptions {
    CreationOptions {
        key: None,
        retention: Retention::default(),
        verify,
        max_pause: Duration::ZERO,
        namespace: None,
        protected: Vec::new(),
    }
}

async fn complete(backup: &mut Backup<'_>, verify: bool) -> Result<(), Error> {
    let options = creation_options(verify);
    Creation::new(backup.storage, &options, &Progress::new()).complete(backup, &[].into()).await
}

async fn create(storage: &Storage, day: u64, key: Option<&Key>) -> BackupPath {
    let mut backup = copy(storage, day, key, b"value").await;
    complete(&mut backup, true).await.unwrap();
    backup.manifest.path
}

#[tokio::test]
async fn a_backup_that_would_hide_a_protected_one_is_not_completed() {
    let location = tempfile::tempdir().unwrap();
    let storage = open(&location.path().join("new"));
    assert_eq!(crate::existing_states(&storage).await.unwrap(), []);
    let real = create(&storage, 1, None).await;
    let protected = crate::existing_states(&storage).await.unwrap();
    let (options, progress) =
        (CreationOptions { protected, ..creation_options(true) }, Progress::new());
    for (day, lineage, latest_day) in [(2, "another", 1), (3, "lineage", 3)] {
        let mut backup = copy(&storage, day, None, b"value").await;
        lineage.clone_into(&mut backup.manifest.lineage.as_mut().unwrap().id);
        let mut creation = Creation::new(&storage, &options, &progress);
        if let Err(error) = creation.complete(&mut backup, &[].into()).await {
            assert!(error.to_string().contains(&format!("would replace {}", real.id)), "{error}");
        }
        let latest = catalog::select(&storage, Selector::Latest, &progress).await.unwrap();
        assert_eq!(latest.id.unix_ms(), latest_day * DAY_MS);
    }
}

fn file(location: &Path, backup: &BackupPath, name: &str) -> PathBuf {
    location.join(backup.file(name))
}

async fn verify_latest(storage: &Storage, key: Option<&Key>) -> Result<Summary, String> {
    let result = verify(storage, Selector::Latest, key, &Progress::new()).await;
    result.map(|(_, summary)| summary).map_err(|error| error.to_string())
}

async fn contents(storage: &Storage, key: Option<&Key>) -> Vec<Item> {
    let path = catalog::select(storage, Selector::Latest, &Progress::new()).await.unwrap();
    let items = RefCell::new(Vec::new());
    let collect = async |rdb, ()| {
        items.borrow_mut().extend(Reader::from_bytes(rdb, chunk::LIMITS).map(Result::unwrap));
        Ok(())
    };
    let backup = Backup::open(storage, &path, key).await.unwrap();
    backup.for_each_chunk("reading", &Progress::new(), |(), _| {}, (), collect).await.unwrap();
    items.into_inner()
}

#[tokio::test]
async fn pages_are_divided_into_chunks_that_only_the_owner_can_read() {
    let directory = tempfile::tempdir().unwrap();
    let location = directory.path().join("new/location");
    let (storage, value) = (open(&location), Bytes::from(vec![7; 4 << 20]));
    let mut backup = copy(&storage, 1, None, &value).await;
    assert!(verify_latest(&storage, None).await.unwrap_err().contains("no complete backup"));
    complete(&mut backup, false).await.unwrap();

    assert_eq!(backup.manifest.format, 1, "earlier releases can restore strings and hashes");
    for shard in &backup.manifest.shards {
        let chunks: Vec<_> = shard.chunks.iter().map(|chunk| (chunk.last, chunk.keys)).collect();
        assert_eq!(chunks, [(Point(1), 2), (Point::MAX, 1)]);
    }
    let items = contents(&storage, None).await;
    assert_eq!(items.len(), 6);
    for key in ["kv-0:0", "kv-0:1", "kv-0:2", "kv-1:0", "kv-1:1", "kv-1:2"] {
        let value = Value::String(value.clone());
        let entry = Entry { database: 0, key: key.into(), expiry_ms: None, value };
        assert!(items.contains(&Item::Entry(entry)), "{key}");
    }
    let chunk = file(&location, &backup.manifest.path, "kv-1-000001.rdb.zst");
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let modes: Vec<_> = chunk.ancestors().take(5).map(mode).collect();
    assert_eq!(modes, [0o600, 0o700, 0o700, 0o700, 0o700]);
}

#[tokio::test]
async fn many_shards_are_read_at_once_but_few_large_pages() {
    for large_page in 0..PAGES_PER_SHARD {
        let directory = tempfile::tempdir().unwrap();
        let storage = open(directory.path());
        // The current and the greatest number of reads, with and without a tight limit.
        let reads: [(Cell<usize>, Cell<usize>); 2] = Default::default();
        let read_page = async |shard: &str, from: Position, max_bytes| {
            let has_room = max_bytes == shard_api::MAX_PAGE_BYTES;
            let (current, greatest) = &reads[usize::from(has_room)];
            current.set(current.get() + 1);
            greatest.set(greatest.get().max(current.get()));
            tokio::task::yield_now().await;
            current.set(current.get() - 1);
            if from.point.0 == large_page && !has_room {
                return Err(bulk::Error::ResponseTooLarge(max_bytes));
            }
            Ok(page(shard, from, b"value"))
        };
        let copied = draft(&storage, 1, None, 20).copy(read_page, None, &Progress::new()).await;
        complete(&mut copied.unwrap(), true).await.unwrap();
        assert_eq!(reads.map(|(_, greatest)| greatest.get()), [12, 3]);
        assert_eq!(contents(&storage, None).await.len(), 60);
    }
}

#[tokio::test]
async fn any_damage_to_a_chunk_is_reported_with_its_name() {
    for key in [None, Some(&key(1))] {
        let directory = tempfile::tempdir().unwrap();
        let storage = open(directory.path());
        let path = create(&storage, 1, key).await;
        let chunk = file(directory.path(), &path, "kv-0-000000.rdb.zst");
        let intact = fs::read(&chunk).unwrap();
        let swapped = fs::read(file(directory.path(), &path, "kv-1-000000.rdb.zst")).unwrap();
        let mut damaged = vec![swapped, Vec::new(), intact[1..].into(), intact.repeat(2)];
        for position in [0, intact.len() / 2, intact.len() - 1] {
            let mut flipped = intact.clone();
            flipped[position] ^= 1;
            damaged.push(flipped);
        }
        for contents in damaged {
            fs::write(&chunk, contents).unwrap();
            let error = verify_latest(&storage, key).await.unwrap_err();
            assert!(error.contains("kv-0-000000.rdb.zst is damaged"), "{error}");
        }
        fs::remove_file(&chunk).unwrap();
        let error = verify_latest(&storage, key).await.unwrap_err();
        assert!(error.contains("kv-0-000000.rdb.zst is missing"), "{error}");
        fs::write(&chunk, intact).unwrap();
        let summary = verify_latest(&storage, key).await.unwrap();
        assert_eq!(summary.keys, 6);
        assert_eq!(summary.database_keys[..2], [6, 0]);
    }
}

#[tokio::test]
async fn no_manifest_is_written_for_a_damaged_or_missing_chunk() {
    let directory = tempfile::tempdir().unwrap();
    let storage = open(directory.path());
    let mut backup = copy(&storage, 1, None, b"value").await;
    let chunk = file(directory.path(), &backup.manifest.path, "kv-0-000000.rdb.zst");
    fs::write(&chunk, vec![0; fs::read(&chunk).unwrap().len()]).unwrap();
    assert!(complete(&mut backup, true).await.is_err());
    fs::remove_file(&chunk).unwrap();
    assert!(complete(&mut backup, false).await.is_err());
    assert_eq!(list(&storage).await.unwrap()[0].state, State::Unfinished);
}

#[tokio::test]
async fn a_manifest_that_is_misplaced_or_oversized_is_unreadable() {
    let directory = tempfile::tempdir().unwrap();
    let storage = open(directory.path());
    let (old, new) = (create(&storage, 1, None).await, create(&storage, 2, None).await);
    let manifest = |backup| file(directory.path(), backup, "manifest.json");
    fs::copy(manifest(&old), manifest(&new)).unwrap();
    assert!(verify_latest(&storage, None).await.unwrap_err().contains("it belongs in"));
    let oversized = fs::File::create(manifest(&new)).unwrap();
    oversized.set_len(manifest::MAX_MANIFEST_BYTES + 1).unwrap();
    assert!(verify_latest(&storage, None).await.unwrap_err().contains("too large"));
}

#[tokio::test]
async fn pruning_needs_no_key_and_deletes_only_files_of_backups() {
    let directory = tempfile::tempdir().unwrap();
    let (location, storage) = (directory.path(), open(directory.path()));
    let mut paths = Vec::new();
    for day in 1..=3 {
        paths.push(create(&storage, day, Some(&key(1))).await);
    }
    let running = copy(&storage, 4, None, b"value").await.manifest.path;
    let foreign =
        [file(location, &paths[0], "notes.txt"), location.join(CLUSTER).join("old/manifest.json")];
    for path in &foreign {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "precious").unwrap();
    }
    let retention = Retention { keep_last: Some(1), ..Retention::default() };
    let prune = async |cluster, is_dry_run| {
        prune(&storage, cluster, retention, 5 * DAY_MS, is_dry_run).await
    };
    let paths_of = |backups: Vec<Listed>| backups.into_iter().map(|it| it.path).collect::<Vec<_>>();

    let before = list(&storage).await.unwrap();
    assert_eq!(paths_of(prune(None, true).await.unwrap().pruned), paths[..2]);
    assert_eq!(list(&storage).await.unwrap(), before);

    let other = BackupPath { cluster_id: "f".repeat(32), ..running.clone() };
    fs::create_dir_all(location.join(other.directory())).unwrap();
    assert!(prune(None, false).await.unwrap_err().to_string().contains("several clusters"));
    assert!(prune(Some("typo"), false).await.is_err());

    let kept = prune(Some(CLUSTER), false).await.unwrap().kept;
    assert_eq!(paths_of(kept), [paths[2].clone(), running]);
    assert!(foreign.iter().all(|path| path.exists()));
    assert_eq!(fs::read_dir(location.join(paths[0].directory())).unwrap().count(), 1);
    assert!(!location.join(paths[1].directory()).exists());
    assert!(verify_latest(&storage, Some(&key(1))).await.unwrap().encrypted);
}

#[tokio::test]
async fn nothing_is_pruned_while_the_newest_backup_lacks_a_chunk() {
    let directory = tempfile::tempdir().unwrap();
    let storage = open(directory.path());
    let (old, new) = (create(&storage, 1, None).await, create(&storage, 2, None).await);
    fs::remove_file(file(directory.path(), &new, "kv-1-000000.rdb.zst")).unwrap();
    let retention = Retention { keep_last: Some(1), ..Retention::default() };
    let error = prune(&storage, None, retention, 3 * DAY_MS, false).await.unwrap_err();
    assert!(error.to_string().contains("kv-1-000000.rdb.zst is missing"), "{error}");
    verify(&storage, Selector::Id(old.id), None, &Progress::new()).await.unwrap();
}

#[tokio::test]
async fn a_new_backup_survives_its_retention_even_if_another_seems_newer() {
    let directory = tempfile::tempdir().unwrap();
    let storage = open(directory.path());
    let (old, future) = (create(&storage, 1, None).await, create(&storage, 900, None).await);
    let new = create(&storage, 2, None).await;
    let retention = Retention { keep_last: Some(1), ..Retention::default() };
    assert_eq!(
        catalog::prune_before(&storage, &new, retention, &Progress::new()).await.unwrap(),
        [old.id]
    );
    let left: Vec<_> = list(&storage).await.unwrap().into_iter().map(|it| it.path).collect();
    assert_eq!(left, [new, future]);
}

/// Release 0.5.0 has made this backup. Its key starts like UTF-16, and ends with a line break.
#[tokio::test]
async fn a_backup_with_a_key_of_raw_bytes_stays_readable() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/raw-key");
    let key = Key::parse(include_bytes!("../fixtures/raw-key.bin")).unwrap();
    let value = Value::String("hello".into());
    let entry = Entry { database: 0, key: "greeting".into(), expiry_ms: None, value };
    assert_eq!(contents(&open(&fixture), Some(&key)).await, [Item::Entry(entry)]);
    assert!(verify_latest(&open(&fixture), None).await.is_err(), "it is not encrypted");
}

#[tokio::test]
async fn backups_of_format_1_stay_readable() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/format-1");
    let entry = |database, key: &'static str, expiry_ms, value| {
        Item::Entry(Entry { database, key: key.into(), expiry_ms, value })
    };
    let hash = Value::Hash(vec![("name".into(), "Ada".into())]);
    let expected = [
        entry(0, "greeting", None, Value::String("hello".into())),
        entry(15, "user", Some(4_102_444_800_000), hash),
        Item::Script("return 1".into()),
    ];
    for (name, key) in [("plain", None), ("encrypted", Some(&key(1)))] {
        let items = contents(&open(&fixtures.join(name)), key).await;
        assert_eq!(items.len(), expected.len(), "{name}: {items:?}");
        assert!(expected.iter().all(|item| items.contains(item)), "{name}: {items:?}");
    }
}

#[tokio::test]
async fn backups_of_format_2_stay_readable() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/format-2");
    let items = contents(&open(&fixture), None).await;
    assert_eq!(items.len(), 3, "{items:?}");
    for (key, value) in [
        ("list", Value::List(vec!["a".into(), "b".into()])),
        ("set", Value::Set(vec!["1".into()])),
        ("zset", Value::SortedSet(vec![("m".into(), 1.5)])),
    ] {
        let entry = Entry { database: 0, key: key.into(), expiry_ms: None, value };
        assert!(items.contains(&Item::Entry(entry)), "{items:?}");
    }
}

#[tokio::test]
async fn backups_of_format_3_stay_readable() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/format-3");
    let field = |name: &'static str, expiry_ms| rdb::HashField {
        name: name.into(),
        value: "1".into(),
        expiry_ms,
    };
    let value = Value::ExpiringHash(vec![field("b", None), field("a", Some(4_102_444_800_000))]);
    let entry = Entry { database: 0, key: "hash".into(), expiry_ms: None, value };
    assert_eq!(contents(&open(&fixture), None).await, [Item::Entry(entry)]);
}

#[tokio::test]
async fn backups_of_format_4_stay_readable() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/format-4");
    let value = Value::Json(r#"{"b":[1,2.5],"a":null}"#.into());
    let entry = Entry { database: 0, key: "document".into(), expiry_ms: None, value };
    assert_eq!(contents(&open(&fixture), None).await, [Item::Entry(entry)]);
}

#[tokio::test]
async fn a_backup_has_the_lowest_format_that_covers_all_its_pages() {
    let field = rdb::HashField { name: "f".into(), value: "v".into(), expiry_ms: Some(1) };
    for (value, format) in [
        (Value::List(vec!["a".into()]), 2),
        (Value::ExpiringHash(vec![field]), 3),
        (Value::Json("1".into()), 4),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let storage = open(directory.path());
        let mut fragment = Fragment::new();
        fragment
            .put_entry(&Entry { database: 0, key: "k".into(), expiry_ms: None, value })
            .unwrap();
        let first = fragment.into_bytes();
        let read_page = async |shard: &str, from: Position, _| {
            let mut page = Page { has_collections: true, ..page(shard, from, b"value") };
            if from.point == Point::MIN {
                page.fragment = first.clone();
            }
            Ok(page)
        };
        let copied = draft(&storage, 1, None, 1).copy(read_page, None, &Progress::new()).await;
        assert_eq!(copied.unwrap().manifest.format, format);
    }
}

#[tokio::test]
async fn the_cohorts_and_settings_of_a_manifest_stay_readable() {
    let storage = open(&Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/settings"));
    let path = catalog::select(&storage, Selector::Latest, &Progress::new()).await.unwrap();
    let (manifest, file) = catalog::read_manifest(&storage, &path).await.unwrap();
    assert_eq!(manifest.encode(None).unwrap(), file);
    let settings = manifest.settings.unwrap();
    assert!(settings.standalone_databases.iter().eq([1, 2]));
    assert_eq!(settings.notify_keyspace_events, "xE");
    let cohorts = manifest.cohorts.unwrap().into_iter();
    let cohorts = cohorts.map(|it| (it.database, it.min_ttl_ms.is_some(), it.evictable));
    assert_eq!(Vec::from_iter(cohorts), [(0, false, false), (1, true, true)]);
}

#[tokio::test]
async fn deleting_a_failed_backup_also_removes_its_temporary_files() {
    let directory = tempfile::tempdir().unwrap();
    let storage = open(directory.path());
    let (good, failed) = (create(&storage, 1, None).await, copy(&storage, 2, None, b"").await);
    let failed = failed.manifest.path;
    fs::write(file(directory.path(), &failed, "kv-0-000001.rdb.zst.tmp"), "torn").unwrap();
    catalog::delete(&storage, &failed).await.unwrap();
    let left: Vec<_> = list(&storage).await.unwrap().into_iter().map(|it| it.path).collect();
    assert_eq!(left, [good]);
}

#[tokio::test]
async fn a_router_whose_clock_is_years_ahead_expires_no_backup() {
    let directory = tempfile::tempdir().unwrap();
    let (storage, today) = (open(directory.path()), SystemClock::new().unix_ms() / DAY_MS);
    for day in [today - 2, today - 1] {
        create(&storage, day, None).await;
    }
    let new = create(&storage, today + 900, None).await;
    let retention = Retention { keep_days: Some(30), ..Retention::default() };
    assert!(
        catalog::prune_before(&storage, &new, retention, &Progress::new())
            .await
            .unwrap()
            .is_empty()
    );
}

#[tokio::test]
async fn pruning_a_linked_backup_removes_only_the_link() {
    let [location, archive] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (storage, archived) = (open(location.path()), open(archive.path()));
    let (old, new) = (create(&archived, 1, None).await, create(&storage, 2, None).await);
    let [link, target] = [&location, &archive].map(|root| root.path().join(old.directory()));
    std::os::unix::fs::symlink(target, &link).unwrap();
    let retention = Retention { keep_last: Some(1), ..Retention::default() };
    assert_eq!(
        catalog::prune_before(&storage, &new, retention, &Progress::new()).await.unwrap(),
        [old.id]
    );
    assert!(!link.exists());
    assert_eq!(verify_latest(&archived, None).await.unwrap().keys, 6);
}

#[tokio::test]
async fn only_a_location_without_any_trace_of_a_backup_is_unused() {
    let directory = tempfile::tempdir().unwrap();
    let location = directory.path().join("orders");
    let is_unused = async |path: &Path| catalog::is_unused(&open(path)).await;
    assert!(is_unused(&location).await.unwrap());
    fs::create_dir_all(location.join("lost+found")).unwrap();
    assert!(is_unused(&location).await.unwrap());

    let unfinished = copy(&open(&location), 1, None, b"").await.manifest.path;
    let chunk = file(&location, &unfinished, "kv-0-000000.rdb.zst");
    assert!(is_unused(&chunk).await.is_err());
    for level in chunk.ancestors().skip(1).take(4) {
        assert!(!is_unused(level).await.unwrap(), "{level:?}");
    }
}
