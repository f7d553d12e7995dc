//! Shell. Deletes the old files of an archive. Manifests go first, so that a point is never listed
//! without its segments.

use futures_util::{TryStreamExt as _, stream};

use super::catalog::{Archive, MAX_CONCURRENT_FILES, paths};
use super::names::{ArchivePath, PointName, day_of, hour_of, parse_segment_name};
use super::timeline::Periods;
use crate::catalog;
use crate::error::Error;
use crate::layout::TEMPORARY_SUFFIX;
use crate::loss::Placed;
use crate::policy::{DAY_MS, Retention};
use crate::storage::Storage;

/// Applies `retention` to each archive of one cluster ID, and returns the number of manifests that
/// it has deleted. A dry run only counts them.
///
/// # Errors
/// The storage failed.
pub async fn prune(
    storage: &Storage,
    cluster_id: Option<&str>,
    retention: Retention,
    now_ms: u64,
    is_dry_run: bool,
) -> Result<u64, Error> {
    let cluster_id = catalog::only_cluster(storage, cluster_id).await?;
    let mut n_pruned = 0;
    for path in paths(storage).await? {
        if Some(&path.cluster_id) == cluster_id.as_ref() {
            n_pruned += prune_one(storage, path, retention, now_ms, is_dry_run).await?;
        }
    }
    Ok(n_pruned)
}

pub(super) async fn prune_one(
    storage: &Storage,
    path: ArchivePath,
    retention: Retention,
    now_ms: u64,
    is_dry_run: bool,
) -> Result<u64, Error> {
    let mut backups = match retention.keep_last {
        Some(1..) => catalog::list(storage).await?,
        _ => Vec::new(),
    };
    backups.retain(|it| it.summary().is_some_and(|it| it.lineage_id() == Some(&*path.lineage)));
    let Some(keep_ms) = retention.oldest_kept_ms(&backups, now_ms) else { return Ok(0) };
    let hold_ms = now_ms.saturating_sub(u64::from(retention.hold_days) * DAY_MS);
    let archive = Archive::open(storage, path, 0).await?;
    let Placed { losses, undecided } = Box::pin(archive.losses()).await?;
    let Archive { path, mut timeline, .. } = archive;
    let held = losses.iter().map(|loss| [loss.before, loss.after]).chain(undecided);
    timeline.held = held.filter(|[_, after]| after.unix_ms() >= hold_ms).flatten().collect();
    let (manifests, segments) = timeline.kept(keep_ms, hold_ms);
    if !is_dry_run {
        let time_of = |name: &str| Some(PointName::parse(name)?.unix_ms());
        sweep(storage, &path.points(), &manifests, day_of, time_of).await?;
        let time_of = |name: &str| Some(parse_segment_name(name)?.unix_ms());
        sweep(storage, &path.segments(), &segments, hour_of, time_of).await?;
    }
    Ok(timeline.points().iter().filter(|it| !manifests.contains(it.unix_ms())).count() as u64)
}

/// Deletes the files outside the `kept` periods, including any that a killed archiver has left.
async fn sweep(
    storage: &Storage,
    parent: &str,
    kept: &Periods,
    directory_of: fn(u64) -> String,
    time_of: fn(&str) -> Option<u64>,
) -> Result<(), Error> {
    for name in storage.directories(parent).await? {
        let covers = |it: &(u64, u64)| directory_of(it.0) < name && name < directory_of(it.1);
        if kept.0.iter().any(covers) {
            continue;
        }
        let directory = &format!("{parent}/{name}");
        let is_expired = |file: &String| {
            let unix_ms = time_of(file.trim_end_matches(TEMPORARY_SUFFIX));
            unix_ms.is_some_and(|ms| directory_of(ms) == name && !kept.contains(ms))
        };
        stream::iter(storage.files(directory).await?.into_keys().filter(is_expired).map(Ok))
            .try_for_each_concurrent(MAX_CONCURRENT_FILES, |file| async move {
                storage.delete(&format!("{directory}/{file}")).await
            })
            .await?;
        storage.remove_if_empty(directory).await;
    }
    Ok(())
}
