//! Shell. Lists the archives in a location, and reads and checks their files.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::Change;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use ring::DatabaseSet;

use super::names::{ArchivePath, PointName, day_of, hour_of, is_lineage, segment_name};
use super::point::RestorePoint;
use super::recipe::Recipe;
use super::segment::Segment;
use super::selection::Selection;
use super::timeline::{Flush, Interval, Timeline};
use crate::budget::{Budget, Reservation};
use crate::crypto::{Cipher, Key};
use crate::error::{Defect, Error};
use crate::layout::{BackupId, BackupPath, LOG_DIRECTORY, is_cluster_id};
use crate::loss::Loss;
use crate::manifest::{MAX_MANIFEST_BYTES, Summary, authenticate};
use crate::policy::{Listed, MAX_CLOCK_SKEW_MS, State};
use crate::storage::Storage;

/// Most files of an archive are small, so their number limits the speed.
pub(super) const MAX_CONCURRENT_FILES: usize = 16;
/// The same for a reader that a user is waiting for.
pub(super) const MAX_CONCURRENT_READS: usize = 48;
const MAX_CONCURRENT_LISTINGS: usize = 4;

/// What an archive can restore, judging by its manifests' names, and by the manifests around gaps.
#[derive(Clone, Debug)]
pub struct Overview {
    /// Whose archive it is.
    pub path: ArchivePath,
    /// The number of restorable points.
    pub n_points: u64,
    /// Oldest first. There is a gap between any two.
    pub intervals: Vec<Interval>,
    /// The flushes that can be undone, oldest first.
    pub flushes: Vec<Flush>,
    /// The losses that can be undone, oldest first.
    pub losses: Vec<Loss>,
}

/// Describes all archives in the location. This needs no key.
///
/// # Errors
/// The storage failed.
pub async fn list(storage: &Storage) -> Result<Vec<Overview>, Error> {
    let mut overviews = Vec::new();
    for path in paths(storage).await? {
        let archive = Archive::open(storage, path, 0).await?;
        let losses = Box::pin(archive.losses()).await?.losses;
        let Archive { path, timeline, .. } = archive;
        let mut flushes = timeline.flushes();
        flushes.retain(|flush| timeline.is_restorable(flush.before));
        let n_points = timeline.restorable().count() as u64;
        overviews.push(Overview {
            path,
            n_points,
            intervals: timeline.intervals(),
            flushes,
            losses,
        });
    }
    Ok(overviews)
}

pub(super) async fn paths(storage: &Storage) -> Result<Vec<ArchivePath>, Error> {
    let mut paths = Vec::new();
    for cluster_id in storage.directories("").await?.iter().filter(|name| is_cluster_id(name)) {
        let names = storage.directories(&format!("{cluster_id}/{LOG_DIRECTORY}")).await?;
        let path = |lineage| ArchivePath { cluster_id: cluster_id.clone(), lineage };
        paths.extend(names.into_iter().filter(|name| is_lineage(name)).map(path));
    }
    Ok(paths)
}

async fn names_of_day(
    storage: &Storage,
    path: &ArchivePath,
    day: &str,
) -> Result<Vec<PointName>, Error> {
    let files = storage.files(&format!("{}/{day}", path.points())).await?;
    let names = files.keys().filter_map(|name| PointName::parse(name));
    Ok(names.filter(|name| day_of(name.unix_ms()) == day).collect())
}

/// Finds the newest point that is not dated in the future, without listing the whole archive.
pub(super) async fn newest(
    storage: &Storage,
    path: &ArchivePath,
    now_ms: u64,
) -> Result<Option<PointName>, Error> {
    let mut days = storage.directories(&path.points()).await?;
    days.sort_unstable();
    for day in days.iter().rev() {
        let names = names_of_day(storage, path, day).await?.into_iter();
        let past = names.filter(|name| name.unix_ms() <= now_ms.saturating_add(MAX_CLOCK_SKEW_MS));
        if let Some(name) = past.max_by_key(|name| name.id) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// The newest point of each archive as of a Unix time, described as a backup.
pub(crate) async fn newest_points(storage: &Storage, now_ms: u64) -> Result<Vec<Listed>, Error> {
    let mut points = Vec::new();
    for path in paths(storage).await? {
        if let Some(name) = newest(storage, &path, now_ms).await? {
            points.push(as_backup(storage, &path, name).await?);
        }
    }
    Ok(points)
}

pub(super) async fn as_backup(
    storage: &Storage,
    path: &ArchivePath,
    name: PointName,
) -> Result<Listed, Error> {
    let state = match peek(storage, path, name).await {
        Ok((RestorePoint { source, .. }, _)) => State::Complete(Summary {
            cluster_name: source.cluster_name,
            lineage: Some(source.lineage),
            losses: source.losses,
            during_import: source.during_import,
            is_uncounted: true,
            ..Summary::default()
        }),
        Err(Error::Unusable { defect, .. }) => State::Unreadable(defect),
        Err(error) => return Err(error),
    };
    Ok(Listed { path: BackupPath { id: name.id, cluster_id: path.cluster_id.clone() }, state })
}

/// Reads a manifest without authenticating it. Also returns its file.
pub(super) async fn peek(
    storage: &Storage,
    path: &ArchivePath,
    name: PointName,
) -> Result<(RestorePoint, Vec<u8>), Error> {
    let file = storage.get(&path.point(&name), MAX_MANIFEST_BYTES).await?;
    let unusable = |defect| storage.unusable(&path.point(&name), defect);
    let point = RestorePoint::decode(&file).map_err(unusable)?;
    if point.name != name || point.source.archive() != *path {
        return Err(unusable(Defect::corrupt("it has been renamed or moved")));
    }
    Ok((point, file))
}

/// Reads and authenticates a manifest. Also returns the cipher of its segments.
pub(super) async fn read_point(
    storage: &Storage,
    path: &ArchivePath,
    name: PointName,
    key: Option<&Key>,
) -> Result<(RestorePoint, Option<Arc<Cipher>>), Error> {
    let (point, file) = peek(storage, path, name).await?;
    let cipher = authenticate(point.encryption.as_ref(), &file, key);
    let cipher = cipher.map_err(|defect| storage.unusable(&path.point(&name), defect))?;
    Ok((point, cipher.map(Arc::new)))
}

/// An archive whose points have been listed. Its errors for damaged files name good points.
pub(crate) struct Archive<'a> {
    pub(super) storage: &'a Storage,
    pub(super) path: ArchivePath,
    pub(super) timeline: Timeline,
    budget: Budget,
}

impl<'a> Archive<'a> {
    /// Lists the points from the day of this Unix time on.
    pub(super) async fn open(
        storage: &'a Storage,
        path: ArchivePath,
        from_ms: u64,
    ) -> Result<Self, Error> {
        let mut days = storage.directories(&path.points()).await?;
        days.retain(|day| *day >= day_of(from_ms));
        let listings = stream::iter(&days).map(|day| names_of_day(storage, &path, day));
        let names = listings.buffered(MAX_CONCURRENT_LISTINGS).try_concat().await?;
        Ok(Self { storage, path, timeline: Timeline::new(names), budget: Budget::new() })
    }

    /// Adds advice to the error for a file that points need from this Unix time on.
    pub(super) fn explain(&self, error: Error, needed_ms: u64) -> Error {
        let problem = match error {
            Error::Unusable { path, defect: Defect::Missing } => format!("{path} is missing"),
            Error::Unusable { path, defect: Defect::Corrupt(reason) } => {
                format!("{path} is damaged: {reason}")
            }
            error => return error,
        };
        Error::BrokenArchive { problem, advice: self.timeline.advice(needed_ms, true) }
    }

    pub(super) async fn point(
        &self,
        name: PointName,
        key: Option<&Key>,
    ) -> Result<(RestorePoint, Option<Arc<Cipher>>), Error> {
        let read = read_point(self.storage, &self.path, name, key).await;
        read.map_err(|error| self.explain(error, name.unix_ms()))
    }

    /// Fails unless the point and all manifests that it needs exist.
    pub(super) fn restorable(&self, id: BackupId) -> Result<PointName, Error> {
        let name = self.timeline.get(id).filter(|_| self.timeline.is_restorable(id));
        name.copied().ok_or_else(|| Error::BrokenArchive {
            problem: format!("a manifest that point {id} needs is missing, or has been pruned"),
            advice: self.timeline.advice(id.unix_ms(), false),
        })
    }

    /// The databases that were colocated at a point.
    pub(crate) async fn colocated_databases(
        &self,
        id: BackupId,
        key: Option<&Key>,
    ) -> Result<DatabaseSet, Error> {
        let (point, _) = self.point(self.restorable(id)?, key).await?;
        Ok(point.source.colocated_databases)
    }

    /// Reads the manifests that a point needs, and checks that its segments exist.
    pub(super) async fn recipe(
        &self,
        id: BackupId,
        key: Option<&Key>,
    ) -> Result<(Recipe, Option<Arc<Cipher>>), Error> {
        self.recipe_of(id, key, &Selection::All, None).await
    }

    /// Like [`Self::recipe`], without the segments of the shards that have nothing selected.
    pub(super) async fn recipe_of(
        &self,
        id: BackupId,
        key: Option<&Key>,
        selection: &Selection,
        only_shard: Option<&str>,
    ) -> Result<(Recipe, Option<Arc<Cipher>>), Error> {
        let name = self.restorable(id)?;
        let (point, cipher) = self.point(name, key).await?;
        let unusable = |name: PointName, defect| {
            self.explain(self.storage.unusable(&self.path.point(&name), defect), name.unix_ms())
        };
        let mut recipe = Recipe::new(point);
        let reads = stream::iter(self.timeline.chain(name)).map(|name| self.point(name, key));
        let mut reads = reads.buffered(MAX_CONCURRENT_READS);
        while let Some((earlier, _)) = reads.try_next().await? {
            recipe.add(&earlier).map_err(|defect| unusable(earlier.name, defect))?;
        }
        recipe.check_complete().map_err(|defect| unusable(name, defect))?;
        let wanted = selection.ranges(&recipe.point.source);
        recipe.restrict(&wanted, only_shard);
        self.check_files(&recipe).await?;
        Ok((recipe, cipher))
    }

    /// Reports the oldest fault, so that the point before it is a good one.
    async fn check_files(&self, recipe: &Recipe) -> Result<(), Error> {
        let mut by_hour = BTreeMap::<_, Vec<_>>::new();
        for file in recipe.files() {
            by_hour.entry(hour_of(file.1.id.unix_ms())).or_default().push(file);
        }
        let mut oldest = None;
        for (hour, files) in by_hour {
            let sizes = self.storage.files(&format!("{}/{hour}", self.path.segments())).await?;
            let faults = files.into_iter().filter_map(|(needed_ms, segment)| {
                let found = sizes.get(&segment_name(segment.id)).copied();
                (found != Some(segment.bytes)).then_some((needed_ms, segment.id, found))
            });
            oldest = faults.chain(oldest).min();
        }
        let Some((needed_ms, id, found)) = oldest else { return Ok(()) };
        let defect = found.map_or(Defect::Missing, |_| Defect::corrupt("it has the wrong size"));
        Err(self.explain(self.storage.unusable(&self.path.segment(id), defect), needed_ms))
    }

    /// Reads and checks several segments at a time, and yields them in order. Each comes with the
    /// Unix time from which points need it.
    pub(super) fn read_all<'b>(
        &'b self,
        files: impl Iterator<Item = (u64, &'b Segment)>,
        cipher: Option<&'b Arc<Cipher>>,
    ) -> impl Stream<Item = Result<Loaded<'b>, Error>> {
        // Memory is reserved in order, so that later segments cannot take it from the next one.
        let admitted = stream::iter(files).then(move |(needed_ms, segment)| async move {
            // Decoded changes can take as much again as their keys and values.
            let memory = self.budget.reserve(segment.bytes + 2 * segment.raw_bytes).await;
            (needed_ms, *segment, memory)
        });
        let reads = admitted.map(move |(needed_ms, segment, memory)| async move {
            let changes = self.read_segment(segment, cipher.cloned()).await;
            let changes = changes.map_err(|error| self.explain(error, needed_ms))?;
            Ok(Loaded { segment, changes, _memory: memory? })
        });
        reads.buffered(MAX_CONCURRENT_READS)
    }

    async fn read_segment(
        &self,
        segment: Segment,
        cipher: Option<Arc<Cipher>>,
    ) -> Result<Vec<Change>, Error> {
        let path = self.path.segment(segment.id);
        let file = self.storage.get(&path, segment.bytes).await?;
        let changes = shell::blocking::run(move || segment.decode(file, cipher.as_deref())).await?;
        changes.map_err(|defect| self.storage.unusable(&path, defect))
    }
}

/// A segment in memory.
pub(super) struct Loaded<'a> {
    pub(super) segment: Segment,
    pub(super) changes: Vec<Change>,
    _memory: Reservation<'a>,
}
