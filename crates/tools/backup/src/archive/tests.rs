//! Tests of an archive's files, and shared fixtures. The end-to-end tests use a cluster.

mod builder;
mod history;
mod selection;
mod timeline;

use std::collections::BTreeSet;
use std::fs;

use bulk::Progress;
use bytes::Bytes;
use engine::{Change, ColumnFamily, LogMarker, encode_changes};
use ring::{DatabaseSet, RingRange};
use shard_api::SnapshotId;
use store::MetaKey;
use tempfile::TempDir;

use super::catalog::Archive;
use super::incomplete::newest_complete;
use super::names::PointName;
use super::point::{Base, FORMAT, LostLogs, RestorePoint, ShardPoint, Source};
use super::segment::{self, Findings, MAX_SEGMENT_BYTES, Segment};
use super::{Interval, list, prune, verify};
use crate::crypto::{Cipher, Hex256, NONCE_BYTES};
use crate::loss::tests::lost;
use crate::manifest::{Manifest, Settings, seal};
use crate::policy::DAY_MS;
use crate::{BackupId, Defect, Error, Key, Lineage, Retention, Selector, Storage};

pub(super) fn id(unix_ms: u64) -> BackupId {
    BackupId::new(unix_ms, 0).unwrap()
}

pub(super) fn source() -> Source {
    Source {
        cluster_id: "c".repeat(32),
        cluster_name: None,
        lineage: Lineage { id: "1".repeat(16), parent: None, restored: None, repaired: Vec::new() },
        colocated_databases: DatabaseSet::EMPTY,
        during_import: false,
        settings: Settings {
            standalone_databases: DatabaseSet::EMPTY,
            notify_keyspace_events: String::new(),
            json_documents: false,
            others: Default::default(),
        },
        losses: None,
    }
}

/// The first point of a chain has a `previous_ms` of 0.
fn name(unix_ms: u64, previous_ms: u64, since_ms: u64) -> PointName {
    let previous = (previous_ms > 0).then(|| id(previous_ms));
    let flushed = DatabaseSet::EMPTY;
    PointName { id: id(unix_ms), previous, since_ms, flushed, follows_gap: false }
}

fn put(cf: ColumnFamily, key: &[u8], value: &[u8]) -> Change {
    Change::Put(cf, Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))
}

async fn put_segment(storage: &Storage, id: BackupId) -> Segment {
    let changes = [put(ColumnFamily::Records, b"key", b"value")];
    let (file, segment) = segment::encode(id, &changes, None, [0; NONCE_BYTES]).unwrap();
    storage.put(&source().archive().segment(id), file).await.unwrap();
    segment
}

/// Stores a point for each of the days 1 to 6. The first and the fourth have a new base.
async fn six_days() -> (TempDir, Storage, Vec<RestorePoint>) {
    let builder::Builder { dir, storage, .. } = builder::Builder::new();
    let mut points = Vec::new();
    for day in 1..=6 {
        let started_ms = if day < 4 { 0 } else { 3 * DAY_MS };
        let name = name(day * DAY_MS, (day - 1) * DAY_MS, started_ms);
        let base_pages = match day {
            1 | 4 => Some(vec![put_segment(&storage, BackupId::new(started_ms, 1).unwrap()).await]),
            _ => None,
        };
        let shard = ShardPoint {
            name: "kv-0".to_owned(),
            index: day,
            table_bytes: 0,
            base: Base { started_ms, ..Base::default() },
            base_pages,
            ranges: Some(vec![RingRange::FULL]),
            log: vec![put_segment(&storage, name.id).await],
        };
        let point = RestorePoint {
            format: FORMAT,
            name,
            source: source(),
            encryption: None,
            marker: SnapshotId(day.into()),
            committed: BTreeSet::new(),
            shards: vec![shard],
            lost_logs: None,
        };
        store(&storage, &[&point]).await;
        points.push(point);
    }
    (dir, storage, points)
}

async fn verify_day(storage: &Storage, day: u64) -> Result<(), Error> {
    let verified = verify(storage, Selector::Id(id(day * DAY_MS)), None, &Progress::new()).await?;
    assert_eq!(verified.len(), 1);
    Ok(())
}

#[test]
fn a_name_has_one_spelling_and_refers_only_to_the_past() {
    let text = "19700101T000000.009Z-00000000_19700101T000000.005Z-00000000_3_800a_gap.json";
    let flushed = DatabaseSet::from_iter([1, 3, 15]);
    let expected = PointName { flushed, follows_gap: true, ..name(9, 5, 3) };
    assert_eq!(PointName::parse(text), Some(expected));
    for (valid, invalid) in [
        (".005Z", ".009Z"),
        (".005Z", "?"),
        ("_3_", "_9_"),
        ("_3_", "_03_"),
        ("800a", "800A"),
        ("gap", "copy"),
        (".json", ".json.tmp"),
    ] {
        assert_eq!(PointName::parse(&text.replace(valid, invalid)), None, "{invalid}");
    }
}

#[test]
fn a_page_collapses_to_the_last_changes_that_a_restore_reads() {
    let meta = |key: MetaKey, value: &[u8]| put(ColumnFamily::Meta, key.key(), value);
    let marker = |id| meta(MetaKey::LogMarker, &LogMarker { id, ..LogMarker::default() }.encode());
    let dropped = [
        put(ColumnFamily::Records, b"a", b"old"),
        put(ColumnFamily::Expiry, b"a", b""),
        Change::Remove(ColumnFamily::Records, "b".into()),
        meta(MetaKey::Decisions, b"ranges"),
        meta(MetaKey::LastFlushed, &[0, 1]),
        marker(7),
        meta(MetaKey::LastFlushed, &[1, 0]),
        marker(8),
    ];
    let kept = [
        Change::Remove(ColumnFamily::Records, "a".into()),
        put(ColumnFamily::Records, b"b", b"new"),
        put(ColumnFamily::Headers, b"b", b"header"),
        meta(MetaKey::Flushes, b"flushes"),
    ];
    let mut page = Vec::new();
    encode_changes(&dropped, &mut page);
    encode_changes(&kept, &mut page);
    let (changes, findings) = segment::collapse(page.clone().into()).unwrap();
    assert!(changes.len() == kept.len() && kept.iter().all(|it| changes.contains(it)));
    assert_eq!(findings, Findings { markers: vec![7, 8], flushed: DatabaseSet::from_iter([0, 8]) });
    page.pop();
    assert_eq!(segment::collapse(page.into()), None);
}

#[test]
fn a_segment_is_bound_to_its_size_its_name_and_its_key() {
    let [cipher, other] =
        [1, 2].map(|byte| Cipher::derive(&Key::parse(&[byte; 32]).unwrap(), Hex256([0; 32])));
    let changes = Vec::from_iter((0..200).map(|n| put(ColumnFamily::Records, &[n], b"value")));
    let (file, entry) = segment::encode(id(1), &changes, Some(&cipher), [0; NONCE_BYTES]).unwrap();
    assert_eq!(entry.decode(file.to_vec(), Some(&cipher)), Ok(changes));
    for (entry, cipher) in [
        (Segment { raw_bytes: entry.raw_bytes / 2, ..entry }, Some(&cipher)),
        (Segment { id: id(2), ..entry }, Some(&cipher)),
        (entry, Some(&other)),
        (entry, None),
    ] {
        assert!(entry.decode(file.to_vec(), cipher).is_err(), "{entry:?}");
    }
}

#[tokio::test]
async fn a_manifest_is_validated() {
    let (.., points) = six_days().await;
    let defect = |edit: fn(&mut RestorePoint)| {
        let mut point = points[5].clone();
        edit(&mut point);
        RestorePoint::decode(&seal(&point, None).unwrap()).unwrap_err()
    };
    assert_eq!(defect(|it| it.format += 1), Defect::NewerFormat(FORMAT + 1));
    assert!(matches!(defect(|it| it.name.since_ms += 1), Defect::Corrupt(_)));
    let too_large = defect(|it| it.shards[0].log[0].raw_bytes = MAX_SEGMENT_BYTES + 1);
    assert!(matches!(too_large, Defect::Corrupt(_)));
}

#[tokio::test]
async fn the_error_for_a_missing_or_damaged_file_names_the_nearest_good_points() {
    let (dir, storage, points) = six_days().await;
    let archive = source().archive();
    let good = format!("--id {} and --id {}", id(DAY_MS), id(4 * DAY_MS));
    for path in [archive.segment(id(2 * DAY_MS)), archive.point(&points[1].name)] {
        let path = dir.path().join(path);
        let intact = fs::read(&path).unwrap();
        for content in [Some(vec![0; intact.len()]), Some(Vec::new()), None] {
            content.map_or_else(|| fs::remove_file(&path), |it| fs::write(&path, it)).unwrap();
            let error = verify_day(&storage, 3).await.unwrap_err();
            assert!(error.to_string().ends_with(&good), "{error}");
            verify_day(&storage, 1).await.unwrap();
            verify_day(&storage, 4).await.unwrap();
        }
        fs::write(&path, intact).unwrap();
    }
}

#[tokio::test]
async fn verifying_reports_every_broken_period() {
    let (dir, storage, _) = six_days().await;
    let files = [2, 3, 6].map(|day| source().archive().segment(id(day * DAY_MS)));
    for file in &files {
        fs::remove_file(dir.path().join(file)).unwrap();
    }
    let error = verify(&storage, Selector::Latest, None, &Progress::new()).await.unwrap_err();
    let text = error.to_string();
    let (old, new) = text.split_once('\n').unwrap();
    assert!(old.contains(&files[0]) && old.contains(&files[1]), "{text}");
    assert!(old.ends_with(&format!("--id {} and --id {}", id(DAY_MS), id(4 * DAY_MS))), "{text}");
    assert!(new.contains(&files[2]) && new.contains(&id(5 * DAY_MS).to_string()), "{text}");
}

#[tokio::test]
async fn the_latest_point_goes_back_only_over_an_incomplete_end() {
    let (dir, storage, points) = six_days().await;
    let archive = Archive::open(&storage, source().archive(), 0).await.unwrap();
    // The point of day 4 is intact, but too old to be chosen.
    for (missing_day, chosen_day) in [(1, 6), (6, 5), (5, 6)] {
        let file = source().archive().segment(id(missing_day * DAY_MS));
        fs::remove_file(dir.path().join(file)).unwrap();
        let chosen = newest_complete(&archive, points[5].name).await.unwrap();
        assert_eq!(chosen, id(chosen_day * DAY_MS));
    }
}

#[tokio::test]
async fn pruning_deletes_old_points_and_leftovers_but_no_foreign_file() {
    let (dir, storage, _) = six_days().await;
    let old = dir.path().join(source().archive().segment(id(DAY_MS)));
    let [leftover, foreign] = ["zst.tmp", "txt"].map(|extension| old.with_extension(extension));
    fs::write(&leftover, "").unwrap();
    fs::write(&foreign, "").unwrap();
    for (keep_days, is_dry_run, n_pruned) in
        [(None, false, 0), (Some(1), true, 2), (Some(1), false, 2), (Some(1), false, 0)]
    {
        let retention = Retention { keep_days, ..Retention::default() };
        // The newest point stays, however old it is.
        let pruned = prune(&storage, None, retention, 100 * DAY_MS, is_dry_run).await;
        assert_eq!(pruned.unwrap(), n_pruned);
    }
    assert_eq!([old, leftover, foreign].map(|path| path.exists()), [false, false, true]);
    let left = Interval { first: id(4 * DAY_MS), last: id(6 * DAY_MS) };
    assert_eq!(list(&storage).await.unwrap()[0].intervals, [left]);
    for day in 4..=6 {
        verify_day(&storage, day).await.unwrap();
    }
}

async fn store(storage: &Storage, points: &[&RestorePoint]) {
    for point in points {
        let path = point.source.archive().point(&point.name);
        storage.put(&path, seal(point, None).unwrap().into()).await.unwrap();
    }
}

/// The points on both sides of each loss that `list` shows.
async fn listed_losses(storage: &Storage) -> Vec<[BackupId; 2]> {
    let losses = list(storage).await.unwrap().into_iter().flat_map(|archive| archive.losses);
    losses.map(|loss| [loss.before, loss.after]).collect()
}

#[tokio::test]
async fn a_lost_log_of_release_0_5_0_is_held_unless_a_record_rules_out_a_loss() {
    for (record, is_listed, is_held) in [
        (None, false, true),
        (Some(vec![]), false, false),
        (Some(vec![lost("kv-0", 1)]), true, true),
    ] {
        let (_dir, storage, points) = six_days().await;
        let before = points[5].name.id;
        let mut after = points[5].clone();
        after.name = PointName { follows_gap: true, ..name(8 * DAY_MS, 6 * DAY_MS, 7 * DAY_MS) };
        after.shards[0].base.started_ms = 7 * DAY_MS;
        let mut last = after.clone();
        last.name = name(9 * DAY_MS, 8 * DAY_MS, 7 * DAY_MS);
        last.source.losses = record;
        after.lost_logs = Some(LostLogs { shards: BTreeSet::from(["kv-0".to_owned()]) });
        store(&storage, &[&after, &last]).await;
        let expected = Vec::from_iter(is_listed.then_some([before, after.name.id]));
        assert_eq!(listed_losses(&storage).await, expected);

        for (hold_days, is_kept) in [(14, is_held), (0, false)] {
            let retention = Retention { keep_last: None, keep_days: Some(1), hold_days };
            prune(&storage, None, retention, 10 * DAY_MS, false).await.unwrap();
            let archive = Archive::open(&storage, source().archive(), 0).await.unwrap();
            assert_eq!(archive.timeline.is_restorable(before), is_kept);
        }
    }
}

#[tokio::test]
async fn a_loss_that_ends_a_lineage_is_listed_and_held_in_the_next_one() {
    let (_dir, storage, mut points) = six_days().await;
    points[5].source.losses = Some(Vec::new());
    let mut first = points[5].clone();
    first.source.lineage.id = "2".repeat(16);
    first.source.losses = Some(vec![lost("kv-7", 1)]);
    first.name = name(8 * DAY_MS, 0, 7 * DAY_MS);
    first.shards[0].base.started_ms = 7 * DAY_MS;
    let mut last = first.clone();
    last.name = name(10 * DAY_MS, 8 * DAY_MS, 9 * DAY_MS);
    last.shards[0].base.started_ms = 9 * DAY_MS;
    store(&storage, &[&points[5], &first, &last]).await;
    let retention = Retention { keep_days: Some(1), ..Retention::default() };
    prune(&storage, None, retention, 12 * DAY_MS, false).await.unwrap();
    assert_eq!(listed_losses(&storage).await, [[points[5].name.id, first.name.id]]);
}

#[test]
fn a_point_of_release_0_5_0_names_its_lost_logs_but_no_loss() {
    let fixture = include_bytes!("../../fixtures/point-with-lost-logs.json");
    let point = RestorePoint::decode(fixture).unwrap();
    assert!(point.name.follows_gap && point.source.losses.is_none());
    assert_eq!(point.lost_logs, Some(LostLogs { shards: BTreeSet::from(["kv-1".to_owned()]) }));
}

#[test]
fn stored_losses_and_repairs_stay_readable() {
    let point = RestorePoint::decode(include_bytes!("../../fixtures/point-with-losses.json"));
    let point = point.unwrap().record();
    let backup = Manifest::decode(include_bytes!("../../fixtures/manifest-with-losses.json"));
    let backup = backup.unwrap().summary();
    assert_eq!(point.repaired[0].shard, "kv-2");
    assert_eq!(point.losses, Some(point.repaired));
    assert_eq!(backup.losses, point.losses);
    assert_eq!(backup.losses, backup.lineage.map(|lineage| lineage.repaired));
}
