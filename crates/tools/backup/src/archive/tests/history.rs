//! Tests of the history of a key.

use bulk::Progress;
use engine::Change;
use ring::{DatabaseSet, RingRange};
use transactions::Write;

use super::builder::{Builder, INTERVAL_MS, flush, key, prepare, remove, set};
use crate::BackupId;
use crate::archive::Effect::{self, Created, Deleted, Flushed, Lost, Written};
use crate::archive::{HistoryQuery, KeyChange, history};
use crate::loss::tests::lost;

/// Adds a point at which one shard owns the whole ring.
async fn point(archive: &mut Builder, owner: usize, logs: &[&[Change]]) {
    let shards = logs.iter().enumerate().map(|(index, log)| {
        (Vec::from_iter((index == owner).then_some(RingRange::FULL)), log.to_vec())
    });
    archive.point(shards.collect()).await;
}

/// The changes, and the ends of the gaps, with points numbered from 1.
async fn find(archive: &Builder, name: &str, since: u64) -> (Vec<(u64, Effect)>, Vec<u64>) {
    let query = HistoryQuery { database: 0, name: name.into(), since_ms: since * INTERVAL_MS };
    let found = history(&archive.storage, &query, None, &Progress::new()).await.unwrap().remove(0);
    let number = |id: BackupId| id.unix_ms() / INTERVAL_MS;
    assert!(found.changes.iter().all(|it| it.before.is_some_and(|before| before < it.point)));
    let changes = found.changes.iter().map(|it| (number(it.point), it.effect));
    (changes.collect(), found.gaps.iter().map(|(_, end)| number(*end)).collect())
}

#[tokio::test]
async fn a_handoff_is_no_change_and_no_base_is_read() {
    for name in ["plain", "{tagged}:1"] {
        let ours = key(0, name);
        let mut archive = Builder::new();
        point(&mut archive, 0, &[&[set(&ours, 1)], &[]]).await;
        point(&mut archive, 0, &[&[set(&ours, 2)], &[]]).await;
        point(&mut archive, 1, &[&[remove(&ours)], &[set(&ours, 2)]]).await;
        point(&mut archive, 1, &[&[remove(&ours)], &[set(&key(1, name), 3)]]).await;
        point(&mut archive, 1, &[&[], &[remove(&ours)]]).await;
        point(&mut archive, 1, &[&[], &[set(&ours, 4)]]).await;
        archive.delete(archive.points[0].segments());
        let expected = vec![(2, Written), (5, Deleted), (6, Created)];
        assert_eq!(find(&archive, name, 0).await, (expected, vec![]));
        assert_eq!(find(&archive, name, 3).await, (vec![(5, Deleted), (6, Created)], vec![]));
    }
}

#[tokio::test]
async fn a_transaction_counts_once_at_the_point_at_which_it_has_committed() {
    let ours = key(0, "key");
    let mut archive = Builder::new();
    point(&mut archive, 0, &[&[set(&ours, 1)]]).await;
    point(&mut archive, 0, &[&[prepare(7, &ours, Write::Remove)]]).await;
    archive.committed.insert(7);
    point(&mut archive, 0, &[&[]]).await;
    point(&mut archive, 0, &[&[remove(&ours)]]).await;
    assert_eq!(find(&archive, "key", 0).await, (vec![(3, Deleted)], vec![]));
}

#[tokio::test]
async fn a_flush_counts_once_and_spares_later_writes() {
    let ours = key(0, "key");
    let mut archive = Builder::new();
    point(&mut archive, 0, &[&[set(&ours, 1)]]).await;
    archive.flushed = DatabaseSet::from_iter([0]);
    point(&mut archive, 0, &[&[flush(0, 2)]]).await;
    point(&mut archive, 0, &[&[remove(&ours)]]).await;
    archive.flushed = DatabaseSet::from_iter([0]);
    point(&mut archive, 0, &[&[flush(0, 3), set(&ours, 4)]]).await;
    assert_eq!(find(&archive, "key", 0).await, (vec![(2, Flushed), (4, Created)], vec![]));
}

#[tokio::test]
async fn a_new_shard_and_a_missing_segment_leave_gaps() {
    let ours = key(0, "key");
    let mut archive = Builder::new();
    point(&mut archive, 0, &[&[set(&ours, 1)]]).await;
    point(&mut archive, 1, &[&[remove(&ours)], &[set(&ours, 1)]]).await;
    point(&mut archive, 1, &[&[], &[set(&ours, 2)]]).await;
    point(&mut archive, 1, &[&[], &[]]).await;
    point(&mut archive, 1, &[&[], &[remove(&ours)]]).await;
    archive.delete(archive.points[2].segments());
    assert_eq!(find(&archive, "key", 0).await, (vec![(5, Deleted)], vec![2, 4]));
    archive.delete(archive.points[4].segments());
    assert_eq!(find(&archive, "key", 0).await, (vec![], vec![2, 4, 5]));
}

#[tokio::test]
async fn only_the_loss_of_its_own_shard_concerns_a_key() {
    let ours = key(0, "key");
    let mut archive = Builder::new();
    point(&mut archive, 0, &[&[set(&ours, 1)], &[]]).await;
    for shard in ["kv-1", "kv-0"] {
        archive.losses.push(lost(shard, 1));
        point(&mut archive, 0, &[&[], &[]]).await;
    }
    point(&mut archive, 0, &[&[set(&ours, 2)], &[]]).await;
    assert_eq!(find(&archive, "key", 0).await, (vec![(3, Lost), (4, Written)], vec![]));
}

#[tokio::test]
async fn a_loss_that_ends_a_lineage_names_the_last_point_of_the_old_archive() {
    let mut archive = Builder::new();
    point(&mut archive, 0, &[&[set(&key(0, "key"), 1)]]).await;
    let mut first = archive.points[0].clone();
    let before = first.name.id;
    first.source.lineage.id = "2".repeat(16);
    first.source.losses = Some(vec![lost("kv-0", 1)]);
    first.name = super::name(2 * INTERVAL_MS, 0, 1);
    // Another shard has taken over the ranges.
    first.shards[0].name = "kv-1".to_owned();
    super::store(&archive.storage, &[&first]).await;

    let query = HistoryQuery { database: 0, name: "key".into(), since_ms: 0 };
    let found = history(&archive.storage, &query, None, &Progress::new()).await.unwrap();
    let changes = Vec::from_iter(found.into_iter().flat_map(|it| it.changes));
    assert_eq!(changes, [KeyChange { point: first.name.id, before: Some(before), effect: Lost }]);
}
