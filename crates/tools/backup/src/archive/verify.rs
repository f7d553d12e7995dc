//! Shell. Reads the files of restore points completely, and checks them.

use std::pin::pin;

use bulk::Progress;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::catalog::{Archive, MAX_CONCURRENT_FILES, paths};
use super::damage::{self, Fault};
use super::names::{ArchivePath, PointName};
use super::select::find;
use super::timeline::Periods;
use crate::catalog::Selector;
use crate::crypto::Key;
use crate::error::{Defect, Error};
use crate::storage::Storage;

/// What has been checked of one archive.
#[derive(Clone, Debug)]
pub struct Verified {
    /// Whose archive it is.
    pub path: ArchivePath,
    /// The number of restorable points.
    pub n_points: u64,
    /// The stored size of their segments.
    pub n_bytes: u64,
}

/// Checks the point with the selected ID, if there is one, or else all points of all archives.
///
/// # Errors
/// Files are missing or damaged, in which case the error names every broken period. Or the key is
/// not that of the newest point, or the storage failed.
pub async fn verify(
    storage: &Storage,
    selector: Selector,
    key: Option<&Key>,
    progress: &Progress,
) -> Result<Vec<Verified>, Error> {
    if let Selector::Id(id) = selector {
        let Some((archive, id)) = find(storage, id).await? else { return Ok(Vec::new()) };
        progress.set_phase("verifying the restore point", None);
        let (recipe, cipher) = archive.recipe(id, key).await?;
        let mut segments = pin!(archive.read_all(recipe.files(), cipher.as_ref()));
        while let Some(loaded) = segments.try_next().await? {
            progress.add(0, loaded.segment.raw_bytes);
        }
        let n_bytes = recipe.files().map(|(_, segment)| segment.bytes).sum();
        return Ok(vec![Verified { path: archive.path.clone(), n_points: 1, n_bytes }]);
    }
    let mut archives = Vec::new();
    for path in paths(storage).await? {
        archives.push(Archive::open(storage, path, 0).await?);
    }
    let heads = archives.iter().filter_map(|it| Some((it, it.timeline.points().last()?.id)));
    let mut broken = Vec::new();
    if let Some((archive, id)) = heads.max_by_key(|(_, id)| *id) {
        match archive.restorable(id) {
            Ok(name) => match archive.point(name, key).await {
                // Damage is reported below, with any other.
                Ok(_) | Err(Error::BrokenArchive { .. }) => {}
                Err(error) => return Err(error),
            },
            Err(error) => broken.push(error.to_string()),
        }
    }
    let mut all = Vec::new();
    for archive in &archives {
        let (verified, faults) = verify_archive(archive, key, progress).await?;
        broken.extend(damage::describe(&archive.timeline, &faults));
        all.push(verified);
    }
    if broken.is_empty() {
        return Ok(all);
    }
    let advice = "restore only points outside the broken periods".to_owned();
    Err(Error::BrokenArchive { problem: broken.join("\n"), advice })
}

async fn verify_archive(
    archive: &Archive<'_>,
    key: Option<&Key>,
    progress: &Progress,
) -> Result<(Verified, Vec<Fault>), Error> {
    let timeline = &archive.timeline;
    if let n_gaps @ 1.. = timeline.intervals().len().saturating_sub(1) {
        progress.warn(format!("gaps in {}: {n_gaps}; see `ringkv backup list`", archive.path));
    }
    let needed = &timeline.needed();
    let names = timeline.points().iter().filter(|name| needed.contains(name.unix_ms()));
    progress.set_phase("verifying the archive", Some(names.clone().count() as u64));
    let mut checks = stream::iter(names)
        .map(|name| async move { (name.id, read_new(archive, *name, needed, key, progress).await) })
        .buffered(MAX_CONCURRENT_FILES);
    let mut verified = Verified { path: archive.path.clone(), n_points: 0, n_bytes: 0 };
    let mut faults = Vec::new();
    while let Some((id, result)) = checks.next().await {
        progress.advance(1);
        match result {
            Err(Error::Unusable {
                defect: Defect::KeyRequired(_) | Defect::WrongKey { .. } | Defect::NotEncrypted,
                ..
            }) => progress.warn(
                "skipped older points whose encryption differs; to verify one, pass its --id",
            ),
            Err(Error::BrokenArchive { problem, .. }) => {
                faults.push(Fault { needed_ms: id.unix_ms(), problem });
            }
            result => {
                let (n_bytes, found) = result?;
                faults.extend(found);
                verified.n_bytes += n_bytes;
                verified.n_points += u64::from(timeline.is_restorable(id));
            }
        }
    }
    Ok((verified, faults))
}

/// Reads a manifest, and those of its new segments that are needed. Returns the stored size of the
/// good segments, and the faults of the others.
async fn read_new(
    archive: &Archive<'_>,
    name: PointName,
    needed: &Periods,
    key: Option<&Key>,
    progress: &Progress,
) -> Result<(u64, Vec<Fault>), Error> {
    let needed_ms = name.unix_ms();
    let (point, cipher) = archive.point(name, key).await?;
    let segments = point.segments().filter(|segment| needed.contains(segment.id.unix_ms()));
    let mut reads = pin!(archive.read_all(segments.map(|it| (needed_ms, it)), cipher.as_ref()));
    let mut n_bytes = 0;
    let mut faults = Vec::new();
    while let Some(result) = reads.next().await {
        match result {
            Ok(loaded) => {
                progress.add(0, loaded.segment.raw_bytes);
                n_bytes += loaded.segment.bytes;
            }
            Err(Error::BrokenArchive { problem, .. }) => faults.push(Fault { needed_ms, problem }),
            Err(error) => return Err(error),
        }
    }
    Ok((n_bytes, faults))
}
