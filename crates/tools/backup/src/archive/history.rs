//! Shell. Finds the points that have changed a key, by reading only the log of its shard.

mod route;
mod trail;

use std::pin::pin;
use std::sync::Arc;

use bulk::Progress;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ring::RangeSet;
use store::RecordKey;

use self::route::{Leg, Route};
pub use self::trail::Effect;
use self::trail::{Outcome, Sighting, Sightings, Trail};
use super::catalog::{Archive, MAX_CONCURRENT_READS, paths};
use super::names::{ArchivePath, PointName};
use super::segment::Segment;
use super::selection::Selection;
use super::timeline::Timeline;
use crate::crypto::{Cipher, Key};
use crate::error::{Defect, Error};
use crate::layout::BackupId;
use crate::loss::Loss;
use crate::storage::Storage;

/// Whose history to find.
#[derive(Clone, Debug)]
pub struct HistoryQuery {
    /// The database of the key.
    pub database: u8,
    /// The name of the key.
    pub name: Vec<u8>,
    /// Only the points from this Unix time on count.
    pub since_ms: u64,
}

/// A point at which a key differs from the point before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyChange {
    /// The first point that has the change.
    pub point: BackupId,
    /// The last point without it, if that can be restored. It may be in another archive.
    pub before: Option<BackupId>,
    /// The net result of the writes between the two.
    pub effect: Effect,
}

/// What one archive tells about a key.
#[derive(Clone, Debug)]
pub struct History {
    /// Whose archive it is.
    pub path: ArchivePath,
    /// Oldest first.
    pub changes: Vec<KeyChange>,
    /// The points on both sides of each period whose log may lack a change, oldest first.
    pub gaps: Vec<(BackupId, BackupId)>,
}

impl History {
    /// Adds what has happened between the points `before` and `point`.
    fn add(
        &mut self,
        before: Option<BackupId>,
        point: BackupId,
        outcome: Outcome,
        losses: &[Loss],
    ) {
        let loss = losses.iter().find(|it| outcome.is_lost && it.after == point);
        let before_loss = loss.map(|it| it.before);
        if before_loss.is_some() {
            self.changes.push(KeyChange { point, before: before_loss, effect: Effect::Lost });
        }
        self.changes.extend(outcome.effect.map(|effect| KeyChange { point, before, effect }));
        if outcome.is_uncertain && before != before_loss {
            self.gaps.extend(before.map(|id| (id, point)));
        }
    }
}

/// Finds the changes of a key in each archive of the location. A damaged file becomes a gap.
///
/// # Errors
/// There are no points, the key is not that of the newest one, or the storage failed.
pub async fn history(
    storage: &Storage,
    query: &HistoryQuery,
    key: Option<&Key>,
    progress: &Progress,
) -> Result<Vec<History>, Error> {
    let mut archives = Vec::new();
    for path in paths(storage).await? {
        archives.push(Archive::open(storage, path, 0).await?);
    }
    let heads = archives.iter().filter_map(|it| Some((it, *it.timeline.points().last()?)));
    let Some((archive, newest)) = heads.max_by_key(|(_, name)| name.id) else {
        return Err(Error::Selection(format!(
            "{} has no restore points, which only `ringkv backup --follow` writes",
            storage.location()
        )));
    };
    match archive.point(newest, key).await {
        Ok(_) | Err(Error::BrokenArchive { .. }) => {}
        Err(error) => return Err(error),
    }
    let mut histories = Vec::new();
    for archive in &archives {
        histories.push(Box::pin(search(archive, &archives, query, key, progress)).await?);
    }
    Ok(histories)
}

/// The manifests to read, oldest first. Of two archivers, this follows the one with the newest
/// point. It starts with the bases of the first wanted point, whose manifests list the ranges.
fn sequence(timeline: &Timeline, since_ms: u64) -> Vec<PointName> {
    let mut names: Vec<PointName> = Vec::new();
    let mut oldest_ms = u64::MAX;
    for name in timeline.points().iter().rev() {
        let linked = names.last().and_then(|it| timeline.get(it.previous?));
        if linked.is_some_and(|it| it.id != name.id) {
            continue;
        }
        if name.unix_ms() >= since_ms || names.last().is_some_and(|it| it.unix_ms() >= since_ms) {
            oldest_ms = oldest_ms.min(name.since_ms);
        } else if name.unix_ms() <= oldest_ms {
            break;
        }
        names.push(*name);
    }
    names.reverse();
    names
}

/// The ranges that a shard owned before its loss, unless the manifests that tell cannot be read.
async fn lost_ranges(
    archives: &[Archive<'_>],
    loss: &Loss,
    key: Option<&Key>,
    progress: &Progress,
) -> Result<Option<RangeSet>, Error> {
    let shard = loss.accepted.shard.as_str();
    let archive = archives.iter().find(|it| it.timeline.get(loss.before).is_some());
    let Some(archive) = archive else { return Ok(None) };
    let read = archive.recipe_of(loss.before, key, &Selection::All, Some(shard)).await;
    let Some((recipe, _)) = skip_unreadable(read, progress)? else { return Ok(None) };
    let mut shards = recipe.point.shards.iter().zip(recipe.shards);
    Ok(shards.find(|(listed, _)| listed.name == shard).map(|(_, it)| it.ranges.into()))
}

async fn search(
    archive: &Archive<'_>,
    archives: &[Archive<'_>],
    query: &HistoryQuery,
    key: Option<&Key>,
    progress: &Progress,
) -> Result<History, Error> {
    let timeline = &archive.timeline;
    let names = sequence(timeline, query.since_ms);
    progress.set_phase("searching the archive", Some(names.len() as u64));
    let span = names.first().zip(names.last()).map(|(oldest, newest)| (oldest.id, newest.id));
    let losses = Box::pin(archive.losses()).await?.losses;
    let mut route = Route::default();
    for loss in losses.iter().filter(|loss| loss.after.unix_ms() >= query.since_ms) {
        if timeline.get(loss.after).is_some_and(|point| point.previous.is_none()) {
            let ranges = Box::pin(lost_ranges(archives, loss, key, progress)).await?;
            route.lost_ranges.extend(ranges.map(|ranges| (loss.after, ranges)));
        }
    }
    let manifests = stream::iter(names).map(|name| archive.point(name, key));
    let reads = manifests.buffered(MAX_CONCURRENT_READS).map(|manifest| {
        let planned = manifest.map(|(point, cipher)| {
            let keys = point.source.record_keys(query.database, &query.name);
            let legs = route.advance(&point, keys, &losses);
            (point.name, point.committed, legs, cipher)
        });
        async move {
            let (name, committed, legs, cipher) = planned?;
            let is_located = !legs.is_empty();
            let mut found = Vec::new();
            // The segments of a point that cannot be restored may have been pruned.
            if name.unix_ms() >= query.since_ms && timeline.is_restorable(name.id) {
                for leg in legs {
                    found.push(read_leg(archive, name, leg, cipher.as_ref()).await?);
                }
            }
            Ok::<_, Error>(is_located.then_some((name, committed, found)))
        }
    });
    let mut reads = pin!(reads.buffered(MAX_CONCURRENT_READS));
    let mut history = History { path: archive.path.clone(), changes: Vec::new(), gaps: Vec::new() };
    let mut trail = Trail::default();
    let mut last = None;
    while let Some(read) = reads.next().await {
        progress.advance(1);
        let Some((name, committed, mut found)) = skip_unreadable(read, progress)?.flatten() else {
            continue;
        };
        if !timeline.is_restorable(name.id) {
            continue;
        }
        let before = last.replace(name.id);
        for leg in &mut found {
            leg.is_complete &= before == name.previous;
        }
        history.add(before, name.id, trail.advance(name, &committed, found), &losses);
    }
    // No later point has reported those that were skipped at the end.
    if let Some((oldest, newest)) = span
        && last != Some(newest)
    {
        history.gaps.push((last.unwrap_or(oldest), newest));
    }
    Ok(history)
}

/// One bad file must not hide the changes in all others.
fn skip_unreadable<T>(read: Result<T, Error>, progress: &Progress) -> Result<Option<T>, Error> {
    match read {
        Ok(read) => return Ok(Some(read)),
        Err(Error::BrokenArchive { .. }) => progress.warn(
            "skipped points whose files are missing or damaged; `ringkv backup verify` names them",
        ),
        Err(Error::Unusable {
            defect: Defect::KeyRequired(_) | Defect::WrongKey { .. } | Defect::NotEncrypted,
            ..
        }) => progress.warn("skipped older points whose encryption differs"),
        Err(error) => return Err(error),
    }
    Ok(None)
}

async fn read_leg(
    archive: &Archive<'_>,
    name: PointName,
    leg: Leg,
    cipher: Option<&Arc<Cipher>>,
) -> Result<Sightings, Error> {
    let Leg { key, log, former_log, is_complete, is_lost } = leg;
    let former = match former_log {
        Some(log) => Some(read_log(archive, name, &log, &key, cipher).await?),
        None => None,
    };
    let own = read_log(archive, name, &log, &key, cipher).await?;
    Ok(Sightings { key, former, own, is_complete, is_lost })
}

async fn read_log(
    archive: &Archive<'_>,
    name: PointName,
    log: &[Segment],
    key: &RecordKey,
    cipher: Option<&Arc<Cipher>>,
) -> Result<Vec<Sighting>, Error> {
    let mut sightings = Vec::new();
    let files = log.iter().map(|segment| (name.unix_ms(), segment));
    let mut segments = pin!(archive.read_all(files, cipher));
    while let Some(loaded) = segments.try_next().await? {
        sightings.extend(loaded.changes.iter().filter_map(|change| Sighting::of(change, key)));
    }
    Ok(sightings)
}
