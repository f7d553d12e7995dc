//! Faults of object storage. Each test runs against an imitation of every provider.

mod imitation;

use std::time::Duration;

use bulk::Progress;
use bytes::Bytes;
use futures_util::future::join_all;

use self::imitation::{Action, Fault, Imitation};
use super::{create, verify_latest};
use crate::Provider::{Azure, Google, S3};
use crate::{BackupId, Defect, Error, Retention, Storage, catalog};

/// Half the time after which a request would time out by itself.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than a request may go without a response or progress, but less than twice that.
const SLOW: Duration = Duration::from_secs(3);
/// More refusals than the client library retries by itself.
const OVERLOAD: [Fault; 4] = [Fault::Busy; 4];
const DATA: Bytes = Bytes::from_static(b"data");

async fn with_each_provider(test: impl AsyncFn(Imitation, Storage)) {
    let started = join_all([S3, Google, Azure].map(Imitation::start)).await;
    let runs = started.into_iter().map(async |(imitation, storage)| {
        let provider = imitation.provider;
        let result = tokio::time::timeout(TIMEOUT, test(imitation, storage)).await;
        assert!(result.is_ok(), "{provider:?} has timed out");
    });
    join_all(runs).await;
}

/// Creates a backup, and returns its ID and those that `--keep-last 1` has pruned.
async fn replace_backup(storage: &Storage, day: u64) -> (BackupId, Vec<BackupId>) {
    let path = create(storage, day, None).await;
    let retention = Retention { keep_last: Some(1), ..Retention::default() };
    (path.id, catalog::prune_before(storage, &path, retention, &Progress::new()).await.unwrap())
}

#[tokio::test]
async fn a_slow_upload_succeeds_although_its_copy_is_refused() {
    with_each_provider(async |imitation, storage| {
        imitation.inject(Action::Put, [Fault::Slow(SLOW * 2)].into_iter().chain([Fault::Busy; 99]));
        storage.put("file", DATA).await.unwrap();
        assert_eq!(storage.get("file", 4).await.unwrap(), DATA);
    })
    .await;
}

#[tokio::test]
async fn a_bucket_that_is_busy_from_the_start_is_awaited_and_gets_no_copies() {
    with_each_provider(async |imitation, storage| {
        imitation.inject(Action::List, OVERLOAD);
        storage.prepare().await.unwrap();
        imitation.inject(Action::Put, [Fault::Slow(SLOW)]);
        storage.put("file", DATA).await.unwrap();
        assert_eq!(imitation.bucket().n_requests[&Action::Put], 1, "{}", storage.location());
    })
    .await;
}

#[tokio::test]
async fn a_backup_outlasts_refusals_of_every_kind_of_request() {
    with_each_provider(async |imitation, storage| {
        let (old, _) = replace_backup(&storage, 1).await;
        for action in [Action::Put, Action::Get, Action::List] {
            imitation.inject(action, OVERLOAD);
        }
        imitation.inject(Action::Delete, [Fault::Busy]);
        assert_eq!(replace_backup(&storage, 2).await.1, [old]);
        assert_eq!(verify_latest(&storage, None).await.unwrap().keys, 6);
        let bucket = imitation.bucket();
        assert!(bucket.faults.values().all(|faults| faults.is_empty()));
        assert!(!bucket.objects.keys().any(|name| name.contains(&old.to_string())));
    })
    .await;
}

#[tokio::test]
async fn a_download_that_stalls_is_repeated_and_one_that_always_pauses_succeeds() {
    let download = async |faults: &[Fault]| {
        with_each_provider(async |imitation, storage| {
            storage.put("file", DATA).await.unwrap();
            imitation.inject(Action::Get, faults.iter().copied());
            assert_eq!(storage.get("file", 4).await.unwrap(), DATA);
        })
        .await;
    };
    let (dead, slow) = ([Fault::Stall(TIMEOUT * 2)], [Fault::Stall(SLOW); 99]);
    join_all([&dead[..], &slow, &[Fault::LostResponse]].map(download)).await;
}

#[tokio::test]
async fn a_write_once_bucket_may_lose_the_response_to_an_upload() {
    with_each_provider(async |imitation, storage| {
        imitation.bucket().is_write_once = true;
        storage.put("first", DATA).await.unwrap();
        imitation.inject(Action::Put, [Fault::LostResponse]);
        storage.put("second", DATA).await.unwrap();
        assert!(storage.put("second", "else".into()).await.is_err(), "{}", storage.location());
    })
    .await;
}

#[tokio::test]
async fn a_refused_deletion_names_its_remedy() {
    with_each_provider(async |imitation, storage| {
        storage.put("file", DATA).await.unwrap();
        let locked = if imitation.provider == S3 { "permissions" } else { "--keep-days" };
        for (fault, remedy) in [(Fault::Denied, "permissions"), (Fault::Locked, locked)] {
            imitation.inject(Action::Delete, [fault]);
            let error = storage.delete("file").await.unwrap_err().to_string();
            assert!(error.contains(remedy), "{error}");
        }
        for _ in 0..2 {
            storage.delete("file").await.unwrap();
            assert!(imitation.bucket().objects.is_empty());
        }
    })
    .await;
}

#[tokio::test]
async fn only_the_provider_can_say_that_a_file_is_missing() {
    with_each_provider(async |imitation, storage| {
        storage.put("file", DATA).await.unwrap();
        imitation.inject(Action::Get, [Fault::ProxyNotFound]);
        assert_eq!(storage.get("file", 4).await.unwrap(), DATA);
        let error = storage.get("other", 4).await.unwrap_err();
        assert!(matches!(error, Error::Unusable { defect: Defect::Missing, .. }), "{error}");
    })
    .await;
}

#[tokio::test]
async fn neither_a_lock_nor_an_archived_backup_prevents_later_backups() {
    with_each_provider(async |imitation, storage| {
        // Google's archive class can be read directly.
        let has_archive = imitation.provider != Google;
        imitation.bucket().is_write_once = true;
        create(&storage, 1, None).await;
        if has_archive {
            imitation.bucket().objects.values_mut().for_each(|data| *data = None);
            assert!(verify_latest(&storage, None).await.unwrap_err().contains("archived"));
            assert_eq!(replace_backup(&storage, 2).await.1, []);
        }
        assert_eq!(verify_latest(&storage, None).await.unwrap().keys, 6);
    })
    .await;
}

#[tokio::test]
async fn only_an_empty_directory_is_removed() {
    with_each_provider(async |imitation, storage| {
        for file in ["emptied/file", "full/file", "nested/directory/file", "file"] {
            storage.put(file, DATA).await.unwrap();
        }
        storage.delete("emptied/file").await.unwrap();
        for path in ["emptied", "full", "nested", "file", "missing"] {
            storage.remove_if_empty(path).await;
        }
        assert_eq!(imitation.bucket().objects.len(), 3, "{}", storage.location());
        let left = &["emptied", "full", "nested"][usize::from(imitation.provider != Google)..];
        assert_eq!(storage.directories("").await.unwrap(), left, "{}", storage.location());
    })
    .await;
}

#[tokio::test]
async fn a_directory_without_files_is_no_backup() {
    with_each_provider(async |imitation, storage| {
        // Earlier releases have left such directories.
        let emptied = create(&storage, 1, None).await.directory();
        imitation.bucket().objects.clear();
        let (old, pruned) = replace_backup(&storage, 2).await;
        assert_eq!(pruned, []);
        let (new, pruned) = replace_backup(&storage, 3).await;
        assert_eq!(pruned, [old]);
        let listed = catalog::list(&storage).await.unwrap();
        assert_eq!(Vec::from_iter(listed.iter().map(|it| it.path.id)), [new]);
        let is_left = imitation.bucket().directories.contains(&format!("demo/{emptied}"));
        assert_eq!(is_left, imitation.provider == Google);
    })
    .await;
}
